//! Requests that take many locks, or are blocked by many.
use super::talk::SessionClient;
use super::world::{begin, run_until_idle};
use super::*;
use crate::kv_service::core::rounds::MAX_CONCURRENT_COMMANDS;
use troupe_types::Footprint;
use troupe_types::txn::session::TxnSettings;
use troupe_types::txn::{TxnCommand, TxnReply, TxnValue};

fn names(count: usize) -> Vec<String> {
    (0..count).map(|i| format!("b{i:05}")).collect()
}

/// Locks 500 keys for a live transaction, and returns them.
fn lock_many(world: &World, primary: &str) -> Vec<Key> {
    let keys: Vec<Key> = names(500).iter().map(|name| k(name)).collect();
    world.engine.lock().unwrap().put_alone(&[&[k(primary)], &keys[..]].concat(), false);
    keys
}

async fn write_is_blocked(world: &World) {
    let then = names(500).iter().map(|name| store(name, "1")).collect();
    let settings = TxnSettings { lock_wait_ms: Some(0), ..TxnSettings::default() };
    let request = OneShot { then, settings, ..OneShot::default() };
    let error = begin(&world.service(), request, 20_000).await.unwrap().unwrap_err();
    assert_eq!(error.code, Code::LockWaitTimeout);
}

async fn read_finds_nothing(world: &World, keys: Vec<Key>) {
    let service = world.service();
    let (rows, _) = service.txn_batch_get(keys, None, &options(&service, 20_000)).await.unwrap();
    assert_eq!(rows, vec![None; 500]);
}

fn count_sent(world: &World, name: &str) -> usize {
    world.sent().into_iter().filter(|sent| *sent == name).count()
}

#[actix::test]
async fn a_blocking_transaction_is_checked_once_for_all_its_locks() {
    let world = World::new();
    let keys = lock_many(&world, "a");
    write_is_blocked(&world).await;
    assert_eq!(count_sent(&world, "check_txn_status"), count_sent(&world, "prewrite"));
    let reader = world.of_node(2);
    read_finds_nothing(&reader, keys).await;
    assert_eq!(count_sent(&reader, "check_txn_status"), 1);
}

#[actix::test]
async fn a_read_resolves_a_finished_transaction_once_per_region() {
    let world = World::new();
    let keys = lock_many(&world, "a");
    let start_ts = world.engine.lock().unwrap().locks()[0].start_ts;
    let rollback = TxnCommand::Rollback { keys: vec![k("a")], start_ts };
    world.engine.lock().unwrap().execute(&rollback).unwrap();
    read_finds_nothing(&world, keys).await;
    run_until_idle().await;
    assert_eq!(count_sent(&world, "resolve_locks"), 1);
    assert_eq!(world.engine.lock().unwrap().locks(), []);
}

/// Regression: every lock repeats its primary key, so a 15 KB request got a 4 MB reply.
#[actix::test]
async fn replies_that_list_blocking_locks_are_small() {
    let world = World::new();
    let keys = lock_many(&world, &"a".repeat(8_000));
    world.engine.lock().unwrap().takes = |_, reply| {
        let bytes = match reply {
            Ok(RegionReply::Txn(reply)) => match &**reply {
                Ok(TxnReply::Blocked(locks)) => locks.footprint(),
                _ => 0,
            },
            Ok(RegionReply::Read(ReadReply::TxnValues(values))) => {
                8_000 * values.iter().filter(|v| matches!(v, TxnValue::Locked(_))).count() as u64
            }
            _ => 0,
        };
        assert!(bytes <= crate::memory::SMALL, "{bytes} bytes of locks");
        0
    };
    write_is_blocked(&world).await;
    read_finds_nothing(&world, keys).await;
}

/// Regression: a large commit sent all its prewrites at once, ahead of every other writer.
#[test]
fn a_large_commit_limits_its_concurrent_prewrites() {
    crate::cell::tests::run(|env| async move {
        let world = World::new();
        let mut txn = SessionClient::through(world.service_in(env), TxnSettings::default()).await;
        for part in names(40_000).chunks(1_000) {
            txn.ops(part.iter().map(|name| store(name, "1")).collect()).await.unwrap();
        }
        let batches = Arc::new(Mutex::new(std::collections::BTreeMap::new()));
        let seen = batches.clone();
        // No prewrite ever finishes, so all those that are seen were in flight together.
        world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
            let TxnCommand::Prewrite(prewrite) = command else { return None };
            let has_primary = prewrite.mutations.iter().any(|one| one.key == prewrite.primary);
            seen.lock().unwrap().insert(prewrite.mutations[0].key.clone(), has_primary);
            let what = troupe_types::error::BusyReason::TxnScheduler;
            Some(Err(RegionError::ServerIsBusy { what, backoff_ms: 1_000 }))
        }));
        txn.commit().await.unwrap_err();
        let batches = batches.lock().unwrap();
        assert_eq!(batches.len(), MAX_CONCURRENT_COMMANDS);
        assert!(batches.values().any(|has_primary| *has_primary));
    });
}

#[actix::test]
async fn a_page_of_locks_is_limited_in_bytes() {
    let world = World::new();
    lock_many(&world, &"a".repeat(8_000));
    let service = world.service();
    let (mut rest, mut count) = (Some(KeyRange::txn_space()), 0);
    while let Some(range) = rest {
        let page = service.txn_locks(range, None, 1000, &options(&service, 20_000)).await.unwrap();
        assert!(page.0.footprint() < 1 << 20);
        (count, rest) = (count + page.0.len(), page.1);
    }
    assert_eq!(count, 501);
}
