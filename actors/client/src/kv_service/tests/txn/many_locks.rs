//! Requests that take many locks, or are blocked by many.
use super::session_client::SessionClient;
use super::world::{all_settings, begin, run_until_idle};
use super::*;
use crate::routing::core::rounds::MAX_CONCURRENT_COMMANDS;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_types::Footprint;
use troupe_types::txn::session::{TxnMode, TxnSettings};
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
    // The last check makes the writer's own failure final.
    assert_eq!(count_sent(&world, "check_txn_status"), count_sent(&world, "prewrite") + 1);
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
    troupe_runtime::testing::run(|env| async move {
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

/// Commits `then` and returns the most bytes of keys that one command stored in locks or resolved.
async fn largest_command(then: Vec<TxnOp>, settings: TxnSettings) -> usize {
    let (world, largest) = (World::new(), Arc::new(Mutex::new(0)));
    let seen = largest.clone();
    world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
        let primary = match command {
            TxnCommand::Prewrite(prewrite) => prewrite.primary.len(),
            TxnCommand::PessimisticLock(lock) => lock.primary.len(),
            _ => 0,
        };
        let mut largest = seen.lock().unwrap();
        *largest = usize::max(*largest, command.keys().iter().map(|k| k.len() + primary).sum());
        None
    }));
    let request = OneShot { then, settings, ..OneShot::default() };
    begin(&world.service(), request, 20_000).await.unwrap().unwrap();
    run_until_idle().await;
    assert_eq!(world.engine.lock().unwrap().locks(), []);
    *largest.lock().unwrap()
}

/// Regression: a 35 KB request became 8 MB of locks, because its first key was long.
#[actix::test]
async fn a_long_key_is_not_chosen_as_the_primary() {
    for (name, settings) in all_settings() {
        let keys = names(500).into_iter().chain(["a".repeat(8_000)]);
        let bytes = largest_command(keys.map(|key| store(&key, "")).collect(), settings).await;
        assert!(bytes < 20_000, "{name}: {bytes}");
    }
}

/// Regression: the command that resolves the locks did not fit in a Raft entry, so they stayed.
#[actix::test]
async fn commands_on_long_keys_are_split_by_size() {
    let then = names(600).iter().map(|name| store(&name.repeat(1_300), "")).collect();
    let bytes = largest_command(then, TxnSettings::default()).await;
    assert!(bytes < 1_100_000, "{bytes}");
}

#[actix::test]
async fn copies_of_a_long_primary_count_towards_memory() {
    let service = World::new().service();
    let absent = |name: &String| TxnCompare { key: k(name), condition: Condition::Exists(false) };
    let conditions = names(500).iter().map(absent).collect();
    let then = vec![store(&"a".repeat(8_000), "")];
    let o = options(&service, 20_000);
    service.txn_once(OneShot { conditions, then, ..OneShot::default() }, &o).await.unwrap();
    assert!(o.memory.bytes() > 3_000_000, "{:?}", o.memory);
}

/// Regression: each reader resolved all of a large commit's locks, and waited until that was done.
#[actix::test]
async fn readers_of_a_large_commit_resolve_only_their_own_keys() {
    let world = World::new();
    let keys = lock_many(&world, "a");
    let start_ts = world.engine.lock().unwrap().locks()[0].start_ts;
    let commit = TxnCommand::Commit { keys: vec![k("a")], start_ts, commit_ts: start_ts.next() };
    world.engine.lock().unwrap().execute(&commit).unwrap();
    let (service, sweep) = (world.service(), world.hold("resolve_locks"));
    for key in &keys[..20] {
        let read = service.txn_get(key.clone(), None, &options(&service, 5000)).await;
        assert!(read.unwrap().0.is_some());
        run_until_idle().await;
    }
    assert_eq!(count_sent(&world, "resolve_locks"), 1);
    sweep.open.notify_one();
    run_until_idle().await;
    assert_eq!(world.engine.lock().unwrap().locks(), []);
}

#[actix::test]
async fn a_few_keys_are_locked_in_key_order_even_if_the_first_is_long() {
    let (world, long) = (World::new(), "a".repeat(200));
    let gate = world.hold_after(1);
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let then = vec![store("z", ""), store(&long, "")];
    let _running = begin(&world.service(), OneShot { then, settings, ..OneShot::default() }, 5000);
    gate.reached.notified().await;
    assert_eq!(world.engine.lock().unwrap().locks()[0].key, k(&long));
}

/// Regression: every concurrent `take` held its own copy of hundreds of long locks.
#[actix::test]
async fn a_take_lists_a_bounded_amount_of_other_transactions_locks() {
    static LISTED: AtomicU64 = AtomicU64::new(0);
    let world = World::new();
    lock_many(&world, &"a".repeat(8_000));
    world.engine.lock().unwrap().takes = |_, reply| {
        if let Ok(RegionReply::Read(ReadReply::Locks { locks, .. })) = reply {
            LISTED.fetch_add(locks.footprint(), Ordering::Relaxed);
        }
        0
    };
    let then = vec![TxnOp::Take { range: KeyRange::new(k("b"), k("c")), limit: 1 }];
    begin(&world.service(), OneShot { then, ..OneShot::default() }, 20_000).await.unwrap().unwrap();
    assert!((1..1 << 20).contains(&LISTED.load(Ordering::Relaxed)), "{LISTED:?} bytes");
}
