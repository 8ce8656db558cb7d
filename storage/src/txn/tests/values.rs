//! Tests existence assertions and value expiry.
use super::*;
use troupe_types::txn::LockKind;
use troupe_types::{Code, KeyRange, ReadCommand, ReadReply, UnixMillis};

fn asserted(key: &Key, assertion: Assertion) -> Mutation {
    Mutation { assertion, ..put(key) }
}

fn expiring(key: &Key, at_ms: u64) -> Mutation {
    mutation(key, MutationOp::Put { value: "v".into(), expires_at: Some(UnixMillis(at_ms)) })
}

fn run_prewrite(world: &mut World, mutations: Vec<Mutation>, start_ts: u64) -> TxnResult {
    world.run(&TxnCommand::Prewrite(prewrite(mutations, start_ts)))
}

/// Extracts `exists` and the existing commit timestamp from a failed assertion.
fn failed(result: TxnResult) -> (bool, u64) {
    match result {
        Err(TxnError::AssertionFailed { exists, existing_commit_ts, .. }) => {
            (exists, existing_commit_ts.get())
        }
        other => panic!("{other:?}"),
    }
}

/// The API never sets assertions, so only commands from another coordinator can raise
/// `ASSERTION_FAILED`.
#[test]
fn a_failed_assertion_locks_nothing() {
    let (mut world, a, b) = (World::default(), key("a"), key("b"));
    world.store(put(&a), 1, 2);
    let other = put(&key("c"));
    let absent = vec![other.clone(), asserted(&a, Assertion::NotExist)];
    let refused = run_prewrite(&mut world, absent, 10);
    assert_eq!(refused.as_ref().unwrap_err().code(), Code::AssertionFailed);
    assert_eq!(failed(refused), (true, 2));
    let present = vec![other, asserted(&b, Assertion::Exist)];
    assert_eq!(failed(run_prewrite(&mut world, present, 10)), (false, 0));
    assert_eq!((world.locked(&a), world.stored(&b), world.stored(&key("c"))), (None, None, None));
}

#[test]
fn a_valid_assertion_also_passes_on_retry() {
    let (mut world, a, b) = (World::default(), key("a"), key("b"));
    world.store(put(&a), 1, 2);
    let both = vec![asserted(&a, Assertion::Exist), asserted(&b, Assertion::NotExist)];
    for _ in 0..2 {
        assert_eq!(run_prewrite(&mut world, both.clone(), 10), prewritten(0, 0));
    }
    world.run(&commit(&b, 10, 15)).unwrap();
    // The transaction's own committed value must not make the retry fail.
    assert_eq!(run_prewrite(&mut world, both, 10), prewritten(0, 0));
}

#[test]
fn conflicts_and_locks_take_precedence_over_assertions() {
    let (mut world, a, b) = (World::default(), key("a"), key("b"));
    world.store(put(&a), 20, 21);
    let late = run_prewrite(&mut world, vec![asserted(&a, Assertion::NotExist)], 10);
    assert!(matches!(late, Err(TxnError::WriteConflict { .. })), "{late:?}");
    run_prewrite(&mut world, vec![put(&b)], 5).unwrap();
    let blocked = vec![asserted(&a, Assertion::NotExist), put(&b)];
    let blocked = run_prewrite(&mut world, blocked, 30);
    assert!(matches!(blocked, Ok(TxnReply::Blocked(_))), "{blocked:?}");
}

#[test]
fn an_expired_value_is_absent_for_assertions_and_inserts() {
    let (mut world, a) = (World::default(), key("a"));
    world.store(expiring(&a, 100), at(10), at(11));
    let exists = vec![asserted(&a, Assertion::Exist)];
    assert_eq!(failed(run_prewrite(&mut world, exists.clone(), at(100))), (false, 0));
    let insert = mutation(&a, MutationOp::Insert { value: "i".into(), expires_at: None });
    let early = run_prewrite(&mut world, vec![insert.clone()], at(99));
    assert!(matches!(early, Err(TxnError::AlreadyExists { .. })), "{early:?}");
    let check = mutation(&a, MutationOp::CheckNotExists);
    assert_eq!(run_prewrite(&mut world, vec![check], at(100)), prewritten(0, 0));
    assert_eq!(run_prewrite(&mut world, vec![insert], at(100)), prewritten(0, 0));
}

#[test]
fn expiry_depends_only_on_the_read_timestamp() {
    let (mut world, a) = (World::default(), key("a"));
    world.store(expiring(&a, 100), at(10), at(11));
    assert_eq!(world.value(&a, at(100) - 1), Some("v".into()));
    assert_eq!(world.value(&a, at(100)), None);
    // A read of the latest value has no clock, so the caller checks expiry.
    let newest = world.get(&a, &ReadView::at(Timestamp::MAX));
    let TxnValue::Row(Some(row)) = newest else { panic!("{newest:?}") };
    assert_eq!(row.expires_at, Some(UnixMillis(100)));
    // Expiry does not expose an older version.
    world.store(put(&a), at(200), at(201));
    world.store(expiring(&a, 300), at(210), at(211));
    assert_eq!(world.value(&a, at(300)), None);
}

#[test]
fn every_commit_mode_preserves_the_expiry_time() {
    for mode in ["two phases", "asynchronous", "one phase"] {
        let (mut world, a) = (World { max_ts: at(11), ..World::default() }, key("a"));
        let mut request = prewrite(vec![expiring(&a, 100)], at(10));
        request.async_commit = (mode == "asynchronous").then(Vec::new);
        request.try_one_pc = mode == "one phase";
        world.run(&TxnCommand::Prewrite(request)).unwrap();
        if mode != "one phase" {
            world.run(&commit(&a, at(10), at(12))).unwrap();
        }
        let stored = world.stored(&a).unwrap();
        assert_eq!(stored.versions[0].expires_at, Some(UnixMillis(100)), "{mode}");
        assert_eq!(world.value(&a, at(99)), Some("v".into()), "{mode}");
        assert_eq!(world.value(&a, at(100)), None, "{mode}");
    }
}

#[test]
fn a_long_history_is_truncated() {
    let (mut world, a) = (World::default(), key("a"));
    for i in 1..=10 {
        let op = MutationOp::Put { value: vec![b'x'; 1 << 20].into(), expires_at: None };
        world.store(Mutation { op, ..put(&a) }, i * 10, i * 10 + 1);
        let stored = world.stored(&a).unwrap();
        assert_eq!((stored.versions.len() as u64, stored.is_cut), (i.min(8), i > 8));
    }
    assert_eq!(world.stored(&a).unwrap().versions[0].commit_ts, Timestamp(101));
    let older = crate::mvcc::history::by_key(&*world.engine.snapshot(), &a, Timestamp(21));
    let older = older.unwrap().unwrap();
    assert_eq!(older.versions.iter().map(|v| v.commit_ts.get()).collect::<Vec<_>>(), [21, 11]);
}

#[test]
fn scans_and_pessimistic_locks_ignore_expired_values() {
    let (mut world, a, b) = (World::default(), key("a"), key("b"));
    world.store(expiring(&a, 100), at(10), at(11));
    world.store(put(&b), at(10), at(11));
    let scan = ReadCommand::TxnScan {
        range: KeyRange::txn_space(),
        view: ReadView::at(Timestamp(at(100))),
        limit: 10,
        max_bytes: 1 << 20,
        reverse: false,
        keys_only: false,
    };
    let page = crate::read::read(&*world.engine.snapshot(), &scan, UnixMillis(0)).unwrap();
    let ReadReply::TxnRows { rows, .. } = page else { panic!("{page:?}") };
    assert_eq!(rows.iter().map(|row| &row.key).collect::<Vec<_>>(), [&b]);
    let mut request = lock_request(&a, at(100), at(100));
    request.return_values = true;
    match world.run(&TxnCommand::PessimisticLock(request)) {
        Ok(TxnReply::Locked(keys)) => assert!(!keys[0].exists && keys[0].value.is_none()),
        other => panic!("{other:?}"),
    }
    assert_eq!(world.locked(&a).unwrap().kind, LockKind::Pessimistic);
}
