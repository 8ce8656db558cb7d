//! Resolving transactions that started below a safe point, and removing expired values.
use super::world::{World, k, store};
use super::*;
use troupe_types::txn::session::TxnSettings;
use troupe_types::txn::{
    Assertion, Mutation, MutationOp, PessimisticAction, PessimisticLock, Prewrite, TxnCommand,
    WriteKind,
};

fn expiring(key: &str) -> TxnOp {
    TxnOp::Put { key: k(key), value: Bytes::from("v"), ttl_ms: Some(1) }
}

/// Returns the kinds of a key's write records, newest first.
async fn kinds(service: &KvService, key: &str, o: &CallOptions) -> Vec<WriteKind> {
    let history = service.txn_history(k(key), Timestamp::MAX, o).await.unwrap();
    let history = history.map(|history| history.versions).unwrap_or_default();
    history.into_iter().map(|version| version.kind).collect()
}

#[actix::test]
async fn transactions_below_a_safe_point_are_resolved_even_if_alive() {
    let world = World::new();
    let service = world.service();
    let o = options(&service, 5000);
    world.prewrite_only(&["b", "y"]);
    let safe_point = service.timestamp(&o).await.unwrap();
    world.prewrite_only(&["c"]);
    let mut left = Some(KeyRange::txn_space());
    let mut done = 0;
    while let Some(range) = left {
        let walked = service.txn_resolve_below(range, safe_point, &o).await.unwrap();
        done += walked.done;
        left = walked.rest;
    }
    assert_eq!(done, 2);
    let (locks, _) = service.txn_locks(KeyRange::txn_space(), None, 10, &o).await.unwrap();
    let keys: Vec<_> = locks.into_iter().map(|lock| lock.key).collect();
    assert_eq!(keys, [k("c")], "locks above the safe point are left alone");
    assert_eq!(kinds(&service, "b", &o).await, [WriteKind::Rollback]);
    let two = OneShot {
        then: vec![store("b", "1"), store("y", "1")],
        settings: TxnSettings { commit: CommitProtocol::TwoPhase, ..Default::default() },
        ..OneShot::default()
    };
    service.txn_once(two, &o).await.unwrap();
}

/// A client may use the protocol in ways that our coordinator never does. A single unresolvable
/// lock would block garbage collection for the whole cluster, permanently.
#[actix::test]
async fn locks_of_a_dead_client_never_block_gc() {
    let world = World::new();
    let service = world.service();
    let o = options(&service, 5000);
    let lock = |key: &str, primary: &str, start_ts| {
        TxnCommand::PessimisticLock(PessimisticLock {
            keys: vec![(k(key), false)],
            primary: k(primary),
            start_ts,
            for_update_ts: start_ts,
            lock_ttl_ms: u64::MAX,
            wait_ms: None,
            return_values: false,
            check_existence: false,
            lock_only_if_exists: false,
            allow_conflict: false,
            unchanged_since: None,
            min_commit_ts: Timestamp::ZERO,
        })
    };
    let prewrite = |key: &str, primary: &str, start_ts| {
        TxnCommand::Prewrite(Prewrite {
            mutations: vec![Mutation {
                key: k(key),
                op: MutationOp::Put { value: "v".into(), expires_at: None },
                assertion: Assertion::None,
                pessimistic: PessimisticAction::Skip,
            }],
            primary: k(primary),
            start_ts,
            lock_ttl_ms: u64::MAX,
            txn_size: 1,
            for_update_ts: start_ts,
            for_update_ts_checks: Vec::new(),
            min_commit_ts: Timestamp::ZERO,
            max_commit_ts: Timestamp::ZERO,
            async_commit: None,
            try_one_pc: false,
        })
    };
    let first = service.timestamp(&o).await.unwrap();
    let second = service.timestamp(&o).await.unwrap();
    let commands = [
        // These locks never expire.
        lock("a", "a", first),
        prewrite("b", "b", second),
        // The primary of a prewrite lock sorts after it, and its own lock names an older primary.
        prewrite("c", "d", first),
        lock("d", "e", first),
    ];
    for command in commands {
        world.engine.lock().unwrap().execute(&command).unwrap();
    }
    let safe_point = service.timestamp(&o).await.unwrap();
    let mut left = Some(KeyRange::txn_space());
    while let Some(range) = left {
        left = service.txn_resolve_below(range, safe_point, &o).await.unwrap().rest;
    }
    assert_eq!(world.engine.lock().unwrap().locks(), []);
}

#[actix::test]
async fn only_expired_values_are_removed() {
    let world = World::new();
    let service = world.service();
    let o = options(&service, 5000);
    let ops = vec![expiring("a"), store("b", "stays"), expiring("z")];
    service.txn_once(OneShot { then: ops, ..OneShot::default() }, &o).await.unwrap();
    // Advance the oracle past the TTL.
    world.pass(3);
    let rewritten = OneShot { then: vec![store("z", "new")], ..OneShot::default() };
    service.txn_once(rewritten, &o).await.unwrap();
    let (mut left, mut done) = (Some(KeyRange::txn_space()), 0);
    while let Some(range) = left {
        let walked = service.txn_remove_expired(range, &o).await.unwrap();
        done += walked.done;
        left = walked.rest;
    }
    assert_eq!(done, 1);
    assert_eq!(kinds(&service, "a", &o).await, [WriteKind::Delete, WriteKind::Put]);
    assert_eq!(kinds(&service, "b", &o).await, [WriteKind::Put]);
    assert_eq!(kinds(&service, "z", &o).await, [WriteKind::Put, WriteKind::Put]);
    let again = service.txn_remove_expired(KeyRange::txn_space(), &o).await.unwrap();
    assert_eq!(again.done, 0, "a deleted key cannot expire");
}

/// The scan finds expired values, and one of them is rewritten before they are removed.
#[actix::test]
async fn a_value_written_between_scan_and_removal_survives() {
    let world = World::new();
    let service = world.service();
    let o = options(&service, 5000);
    let ops = vec![expiring("a"), expiring("b")];
    service.txn_once(OneShot { then: ops, ..OneShot::default() }, &o).await.unwrap();
    world.pass(3);
    world.engine.lock().unwrap().after_scan = Some(k("b"));
    let walked = service.txn_remove_expired(KeyRange::txn_space(), &o).await.unwrap();
    assert_eq!(walked.done, 1);
    assert_eq!(kinds(&service, "a", &o).await, [WriteKind::Delete, WriteKind::Put]);
    let (row, _) = service.txn_get(k("b"), None, &o).await.unwrap();
    assert_eq!(row.unwrap().value, Bytes::from("meanwhile"));
}
