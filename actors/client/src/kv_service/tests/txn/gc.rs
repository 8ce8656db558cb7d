//! Resolving transactions that started below a safe point, and removing expired values.
use super::session_client::meanwhile;
use super::world::{World, begin, k, store, values};
use super::*;
use troupe_types::txn::session::TxnSettings;
use troupe_types::txn::{
    Assertion, Mutation, MutationOp, PessimisticAction, PessimisticLock, Prewrite, TxnCommand,
    TxnError, WriteKind,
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

/// Regression: the missing record was taken for a rollback, and a write that others had read was
/// reported as not applied.
#[actix::test]
async fn a_commit_whose_record_was_collected_has_an_unknown_outcome() {
    let world = World::new();
    let cut_off = world.of_node(1);
    world.engine.lock().unwrap().lose = vec!["prewrite"];
    let retry = cut_off.hold_after(1);
    let request = OneShot { then: vec![store("a", "1")], ..OneShot::default() };
    let running = begin(&cut_off.service(), request, 5000);
    retry.reached.notified().await;
    assert_eq!(values(&world.service(), &["a"]).await, [Some("1".to_owned())]);
    meanwhile(&world, vec![store("a", "2")]).await;
    world.pass(1);
    world.collect();
    world.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
        let TxnCommand::Prewrite(prewrite) = command else { return None };
        let gone = TxnError::SnapshotGone { ts: prewrite.start_ts, safe_point: Timestamp::MAX };
        Some(Ok(RegionReply::Txn(Box::new(Err(gone)))))
    }));
    retry.open.notify_one();
    assert_eq!(running.await.unwrap().unwrap_err().code, Code::TxnOutcomeUnknown);
}

/// Regression: behind one hung Store, all but the next 63 were asked only once the time was up.
#[test]
fn a_hung_store_does_not_keep_the_others_from_listing_their_locks() {
    const STORES: u64 = 200;
    troupe_runtime::testing::run(|env| async move {
        let (asked, began) = (Arc::new(Mutex::new(0)), env.now());
        let (count, clock) = (asked.clone(), env.clock.clone());
        let serve = move |request: RegionRequest, _| {
            if request.store == StoreId(100) {
                return std::future::pending().boxed();
            }
            *count.lock().unwrap() += u64::from(clock.now() == began);
            let (locks, clear) = Default::default();
            std::future::ready(Ok(Ok(RegionReply::StoreLocks { locks, clear }))).boxed()
        };
        let transport = Arc::new(troupe_transport::testing::FakeTransport::to_regions(serve));
        let parts = ServiceParts { env, transport, ..Fake::one_region().parts() };
        let node = troupe_types::pd::NodeInfo {
            id: NodeId(2),
            grpc_address: String::new(),
            http_address: String::new(),
            version: String::new(),
        };
        parts.directory.update(&[(node, (100..100 + STORES).map(StoreId).collect())]);
        let service = KvService::new(parts);
        let (range, o) = (KeyRange::txn_space(), options(&service, 5000));
        let resolve = service.txn_resolve_below(range, Timestamp(1), &o);
        let _ = tokio::time::timeout(Duration::from_secs(1), resolve).await;
        assert_eq!(*asked.lock().unwrap(), STORES - 1);
    });
}
