//! Lease expiry: isolation between leases, the cost of live leases, and behaviour during outages.
use super::leases::{Expirer, TTL_MS, bind, grant, records, some};
use super::session_client::meanwhile;
use super::world::{Engine, run_until_idle, values};
use super::*;
use crate::kv_service::{LeaseList, LeaseRounds};
use std::collections::BTreeSet;
use tokio::task::JoinHandle as Task;
use troupe_runtime::testing::{PausedClock, run};
use troupe_types::txn::{LockInfo, TxnCommand, TxnError};

/// How far the oracle's clock jumps.
const JUMP_MS: u64 = 600_000;

/// Binds each of `count` keys to a lease of its own.
async fn one_each(service: &KvService, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|i| format!("k/{i:04}")).collect();
    for key in &keys {
        bind(service, grant(service).await, &[key]).await.unwrap();
    }
    run_until_idle().await;
    keys
}

/// Runs the expirer until `key` is deleted. Returns the elapsed time on the node's clock.
async fn time_to_delete(world: &World, service: &KvService, key: &str) -> Duration {
    let (mut expirer, began) = (Expirer::new(service), service.env().now());
    for _ in 0..20 {
        expirer.pass(world, 1).await;
        if values(service, &[key]).await == [None] {
            return service.env().now().since(began);
        }
    }
    panic!("{key} was not deleted");
}

/// Regression: locking the keys of a thousand leases delayed all other leases for minutes.
#[test]
fn leases_with_locked_keys_do_not_delay_others() {
    run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        let keys = one_each(&service, 200).await;
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        world.prewrite_only(&keys);
        bind(&service, grant(&service).await, &["z"]).await.unwrap();
        let took = time_to_delete(&world, &service, "z").await;
        assert!(took < Duration::from_secs(2), "{took:?}");
    });
}

/// Regression: each lease with a key in an unavailable Region occupied a scarce slot for seconds.
#[test]
fn leases_in_an_unavailable_region_do_not_delay_others() {
    run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        one_each(&service, 200).await;
        bind(&service, grant(&service).await, &["z"]).await.unwrap();
        run_until_idle().await;
        world.first_region_is_dead();
        let took = time_to_delete(&world, &service, "z").await;
        assert!(took < Duration::from_secs(10), "{took:?}");
    });
}

#[test]
fn a_key_that_stays_locked_is_retried_with_backoff() {
    run(|env| async move {
        let world = World::new();
        let service = world.of_node(1).service_in(env);
        bind(&service, grant(&service).await, &["a"]).await.unwrap();
        run_until_idle().await;
        world.prewrite_only(&["a"]);
        let tries = || world.of_node(1).sent().len();
        let mut expirer = Expirer::new(&service);
        expirer.pass(&world, 60).await;
        let first_minute = tries();
        expirer.pass(&world, 540).await;
        let next_nine = tries() - first_minute;
        assert!(next_nine < first_minute, "{first_minute}, then {next_nine}");
        let locks = world.engine.lock().unwrap().locks();
        let keys = locks.iter().map(|lock| lock.key.clone()).collect();
        let rollback = TxnCommand::Rollback { keys, start_ts: locks[0].start_ts };
        world.engine.lock().unwrap().execute(&rollback).unwrap();
        expirer.pass(&world, 301).await;
        assert_eq!((values(&service, &["a"]).await, records(&service).await), (vec![None], 0));
    });
}

/// Regression: every due lease cost a transaction, even if it was alive.
#[actix::test]
async fn live_leases_are_checked_in_batches() {
    let world = World::new();
    let service = world.service();
    let keys = one_each(&service, 300).await;
    world.pass(TTL_MS);
    // The expirer is new, so all leases get their full TTL again.
    Expirer::new(&world.of_node(1).service()).look().await;
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    assert_eq!(values(&service, &keys).await, some(300));
    let sent = world.of_node(1).sent();
    assert!(sent.len() < 10, "{sent:?}");
}

/// Leaves the deleted rows of `count` leases that came due and were processed in the last 20 s.
async fn rows_deleted_lately(world: &World, count: u64) {
    let service = world.service();
    let now_ms = service.timestamp(&options(&service, 5000)).await.unwrap().physical_ms();
    let row = |i| format!("lease/due/{:020}/{i:020}", now_ms - 20_000 + i * 10_000 / count);
    let rows: Vec<Key> = (0..count).map(|i| txn_key(0x00FF_FFFE, row(i).as_bytes())).collect();
    let put = |key: &Key| TxnOp::Put { key: key.clone(), value: Bytes::new(), ttl_ms: None };
    let delete = |key: &Key| TxnOp::Delete { key: key.clone() };
    for part in rows.chunks(1_000) {
        meanwhile(world, part.iter().map(put).collect()).await;
        meanwhile(world, part.iter().map(delete).collect()).await;
    }
}

/// Regression: every round rescanned two minutes of deleted rows, which could be hundreds of
/// thousands.
#[test]
fn a_round_does_not_rescan_processed_rows() {
    run(|env| async move {
        let world = World::new();
        let service = world.service_in(env.clone());
        world.pass(1_000_000);
        rows_deleted_lately(&world, 9_000).await;
        let mut expirer = Expirer::new(&service);
        let mut reads = Vec::new();
        for _ in 0..300 {
            let before = world.engine.lock().unwrap().log.len();
            expirer.pass(&world, 1).await;
            reads.push(world.engine.lock().unwrap().log.len() - before);
            env.spawner.sleep(Duration::from_secs(1)).await;
        }
        let one_for_each_list = 3;
        assert!(reads[0] > one_for_each_list, "{reads:?}");
        assert_eq!(reads[1..60], [one_for_each_list; 59], "{reads:?}");
        // By now, no late rows can appear in that range.
        assert_eq!(reads[180..], [one_for_each_list; 120], "{reads:?}");
    });
}

/// The grant commits long after the lease came due, when rounds have already moved past that time.
#[actix::test]
async fn a_lease_that_was_granted_late_is_not_missed() {
    let world = World::new();
    world.pass(200_000);
    let service = world.service();
    let slow = world.of_node(1);
    let gate = slow.hold("prewrite");
    let beside = slow.service();
    let granted = actix::spawn(async move {
        beside.grant_lease(1_000, &options(&beside, 60_000)).await.unwrap();
    });
    gate.reached.notified().await;
    let mut expirer = Expirer::new(&service);
    expirer.pass(&world, 80).await;
    gate.open.notify_one();
    granted.await.unwrap();
    assert_eq!(records(&service).await, 2);
    expirer.pass(&world, 70).await;
    assert_eq!(records(&service).await, 0);
}

/// Regression: a new PD leader's clock was ten minutes ahead, so the new expirer had already moved
/// past the lease's due time.
#[actix::test]
async fn a_lease_that_is_granted_while_the_clock_jumps_is_not_missed() {
    let world = World::new();
    world.pass(JUMP_MS);
    let slow = world.of_node(1);
    let (service, beside, gate) = (world.service(), slow.service(), slow.hold("prewrite"));
    let granted = actix::spawn(async move { grant(&beside).await });
    gate.reached.notified().await;
    world.pass(JUMP_MS);
    let mut expirer = Expirer::new(&service);
    expirer.look().await;
    gate.open.notify_one();
    bind(&service, granted.await.unwrap(), &["a"]).await.unwrap();
    expirer.pass(&world, 120).await;
    assert_eq!(values(&service, &["a"]).await, [None]);
}

/// As above, but the new expirer has moved past the time at which an expired lease's keys are due.
#[actix::test]
async fn a_lease_that_expires_while_the_clock_jumps_leaves_no_key_behind() {
    let world = World::new();
    let service = world.service();
    bind(&service, grant(&service).await, &["a"]).await.unwrap();
    run_until_idle().await;
    let former = world.of_node(1);
    let mut expirer = Expirer::new(&former.service());
    expirer.pass(&world, TTL_MS / 1_000).await;
    world.pass(1_000);
    // Pause after the lease is expired but before its keys are scheduled for deletion.
    let gate = former.hold_after(1);
    let ends = actix::spawn(async move { expirer.look().await });
    gate.reached.notified().await;
    let due_and_binding = 2;
    assert_eq!(records(&service).await, due_and_binding);
    world.pass(JUMP_MS);
    let mut lists = [LeaseList::Ended, LeaseList::Due, LeaseList::Later].map(LeaseRounds::new);
    service.run_lease_round(&mut lists[0]).await.unwrap();
    former.dies_after(0, false);
    gate.open.notify_one();
    run_until_idle().await;
    ends.abort();
    for _ in 0..120 {
        world.pass(1_000);
        for rounds in &mut lists {
            service.run_lease_round(rounds).await.unwrap();
        }
    }
    assert_eq!(values(&service, &["a"]).await, [None]);
}

/// Regression: a PD leader change expired every lease whose TTL was shorter than the change.
#[test]
fn leases_survive_an_outage_that_blocks_keepalives() {
    for is_other_node in [false, true] {
        run(move |env| async move {
            let world = World::new();
            let service = world.service_in(env);
            let lease = grant(&service).await;
            bind(&service, lease, &["a"]).await.unwrap();
            let mut expirer = Expirer::new(&service);
            expirer.pass(&world, 5).await;
            world.engine.lock().unwrap().pd_is_down = true;
            expirer.pass(&world, 30).await;
            world.engine.lock().unwrap().pd_is_down = false;
            if is_other_node {
                expirer = Expirer::new(&world.of_node(1).service_in(service.env().clone()));
            }
            expirer.pass(&world, 9).await;
            service.keep_lease(lease, &options(&service, 5000)).await.unwrap();
            expirer.pass(&world, 9).await;
            assert_eq!(values(&service, &["a"]).await, some(1));
            expirer.pass(&world, 3).await;
            assert_eq!(values(&service, &["a"]).await, [None]);
        });
    }
}

/// Regression: full disks rejected the write made by a keepalive, so all leases expired.
#[actix::test]
async fn leases_renew_and_expire_while_the_disks_are_full() {
    let world = World::new();
    let service = world.service();
    let lease = grant(&service).await;
    bind(&service, lease, &["a"]).await.unwrap();
    run_until_idle().await;
    world.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
        command.stores_values().then_some(Err(RegionError::DiskFull { store: StoreId(1) }))
    }));
    let mut expirer = Expirer::new(&service);
    for _ in 0..4 {
        expirer.pass(&world, 6).await;
        service.keep_lease(lease, &options(&service, 5000)).await.unwrap();
    }
    assert_eq!(values(&service, &["a"]).await, some(1));
    let granted = service.grant_lease(TTL_MS, &options(&service, 5000)).await;
    assert_eq!(granted.unwrap_err().code, Code::DiskFull);
    expirer.pass(&world, 12).await;
    assert_eq!((values(&service, &["a"]).await, records(&service).await), (vec![None], 0));
}

/// Regression: every outage restored each lease's full TTL, so frequent outages prevented expiry.
#[actix::test]
async fn long_leases_expire_despite_frequent_outages() {
    const HOUR_MS: u64 = 3_600_000;
    let world = World::new();
    let service = world.service();
    let lease = service.grant_lease(HOUR_MS, &options(&service, 5000)).await.unwrap().id;
    bind(&service, lease, &["a"]).await.unwrap();
    let mut expirer = Expirer::new(&service);
    for _ in 0..4 {
        world.pass(HOUR_MS / 4);
        expirer.pass(&world, 11 * 60).await;
    }
    assert_eq!(values(&service, &["a"]).await, [None]);
}

/// Candidates keep locking the leader's key to see whether it is free. Only a transaction that queues for the lock
/// gets it.
#[test]
fn a_key_that_is_always_locked_is_deleted() {
    run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        bind(&service, grant(&service).await, &["a"]).await.unwrap();
        run_until_idle().await;
        world.prewrite_only(&["b"]);
        let candidate = world.engine.lock().unwrap().locks()[0].clone();
        let candidate = LockInfo { key: k("a"), ..candidate };
        world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
            let has_its_turn = match command {
                TxnCommand::PessimisticLock(request) => request.wait_ms.is_some(),
                TxnCommand::Prewrite(request) => request.for_update_ts > Timestamp::ZERO,
                _ => true,
            };
            let wants = command.keys().into_iter().any(|key| *key == k("a"));
            let locked = TxnError::Locked(Box::new(candidate.clone()));
            (wants && !has_its_turn).then(|| Ok(RegionReply::Txn(Box::new(Err(locked)))))
        }));
        time_to_delete(&world, &service, "a").await;
    });
}

/// Regression: a new expirer had 20 s to skip hours of deleted rows, and kept restarting from the
/// first. If that took over 3 s, it also restored the full TTL of all leases.
#[test]
fn a_new_expirer_skips_any_number_of_deleted_rows() {
    run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        world.pass(1_000_000);
        rows_deleted_lately(&world, 20_000).await;
        bind(&service, grant(&service).await, &["a"]).await.unwrap();
        run_until_idle().await;
        world.pass(TTL_MS);
        world.engine.lock().unwrap().takes = |_, answer| match answer {
            Ok(RegionReply::Read(ReadReply::TxnRows { rows, rest: Some(_), .. }))
                if rows.is_empty() =>
            {
                2_500
            }
            _ => 0,
        };
        Expirer::new(&service).pass(&world, 3).await;
        assert_eq!(values(&service, &["a"]).await, [None]);
    });
}

/// Regression: the keys of a large lease used up a whole round while all other leases waited.
#[test]
fn a_large_lease_does_not_delay_others() {
    run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        let large = grant(&service).await;
        let names: Vec<String> = (0..5_000).map(|i| format!("k/{i:04}")).collect();
        for part in names.chunks(500) {
            let part: Vec<&str> = part.iter().map(String::as_str).collect();
            bind(&service, large, &part).await.unwrap();
        }
        world.engine.lock().unwrap().takes = |body, _| match body {
            RegionBody::Txn(command) if command.name() == "prewrite" => {
                let keys = command.keys().into_iter().filter(|key| **key < k("m")).count();
                if keys > 100 { 800 } else { 0 }
            }
            _ => 0,
        };
        let mut expirer = Expirer::new(&service);
        expirer.pass(&world, 5).await;
        bind(&service, grant(&service).await, &["z"]).await.unwrap();
        let began = service.env().now();
        while values(&service, &["z"]).await != [None] {
            expirer.pass(&world, 1).await;
            let took = service.env().now().since(began);
            assert!(took < Duration::from_secs(12), "{took:?}");
        }
    });
}

/// Regression: leases expired while their Region was readable but could not accept keepalives.
#[actix::test]
async fn leases_survive_a_period_of_rejected_writes() {
    let world = World::new();
    let service = world.service();
    let lease = grant(&service).await;
    bind(&service, lease, &["a"]).await.unwrap();
    run_until_idle().await;
    let mut expirer = Expirer::new(&service);
    expirer.pass(&world, 5).await;
    let full =
        |_: &mut Engine, _: &TxnCommand| Some(Err(RegionError::DiskFull { store: StoreId(1) }));
    world.engine.lock().unwrap().instead = Some(Box::new(full));
    expirer.pass(&world, 15).await;
    world.engine.lock().unwrap().instead = None;
    expirer.pass(&world, 9).await;
    service.keep_lease(lease, &options(&service, 5000)).await.unwrap();
}

/// Regression: a node was paused after deciding to expire a lease. When it resumed, it scheduled the
/// keys for deletion at a time that another expirer had already moved past.
#[actix::test]
async fn a_lease_that_expires_late_leaves_no_key_behind() {
    const LONG_MS: u64 = 200_000;
    let world = World::new();
    let service = world.service();
    let lease = service.grant_lease(LONG_MS, &options(&service, 5000)).await.unwrap().id;
    bind(&service, lease, &["a"]).await.unwrap();
    run_until_idle().await;
    let (paused, beside) = (world.of_node(1), world.clone());
    let mut expirer = Expirer::new(&paused.service());
    expirer.pass(&world, 200).await;
    let gate = paused.hold("prewrite");
    let ends = actix::spawn(async move { expirer.pass(&beside, 3).await });
    gate.reached.notified().await;
    let mut other = Expirer::new(&service);
    other.pass(&world, 190).await;
    assert_eq!(values(&service, &["a"]).await, some(1));
    // The paused node expires the lease and then dies.
    paused.dies_after(0, false);
    gate.open.notify_one();
    run_until_idle().await;
    ends.abort();
    other.pass(&world, 30).await;
    assert_eq!(values(&service, &["a"]).await, [None]);
}

/// Statistics on the transactions that lock keys.
#[derive(Default)]
struct Transactions {
    /// Peak concurrency.
    at_once: usize,
    all: BTreeSet<Timestamp>,
}

impl Transactions {
    /// Watches `node` until `work` finishes. The command hook must add transactions to `locking`.
    async fn of<T>(node: &World, locking: &Mutex<BTreeSet<Timestamp>>, work: &Task<T>) -> Self {
        let mut seen = Self::default();
        while !work.is_finished() {
            node.stop();
            // Sleep until every task is blocked on a paused command.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let together = std::mem::take(&mut *locking.lock().unwrap());
            seen.at_once = seen.at_once.max(together.len());
            seen.all.extend(together);
            node.go_on();
        }
        seen
    }
}

/// Regression: after any error, the keys were retried in ever smaller batches, all concurrently.
#[test]
fn revoking_a_lease_uses_a_bounded_number_of_transactions() {
    run(|env| async move {
        let names: Vec<String> = (0..250).map(|i| format!("k/{i:04}")).collect();
        let keys: Vec<&str> = names.iter().map(String::as_str).collect();
        for is_locked in [false, true] {
            let world = World::new();
            let node = world.of_node(1);
            let service = node.service_in(env.clone());
            let lease = grant(&service).await;
            bind(&service, lease, &keys).await.unwrap();
            run_until_idle().await;
            if is_locked {
                world.prewrite_only(&keys);
            }
            let locking: Arc<Mutex<BTreeSet<Timestamp>>> = Arc::default();
            let started = locking.clone();
            world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
                if matches!(command.name(), "prewrite" | "pessimistic_lock") {
                    started.lock().unwrap().extend(command.start_ts());
                }
                let is_refused = !is_locked && command.keys().into_iter().any(|key| *key < k("m"));
                is_refused.then_some(Err(RegionError::DiskFull { store: StoreId(1) }))
            }));
            let (before, o) = (node.sent().len(), options(&service, 5000));
            let revoked = actix::spawn(async move { service.revoke_lease(lease, &o).await });
            let seen = Transactions::of(&node, &locking, &revoked).await;
            revoked.await.unwrap().unwrap();
            let sent = node.sent().split_off(before);
            assert!(seen.at_once <= 16, "{} transactions at the same time", seen.at_once);
            // Batches are bisected down to single keys, each of which is tried once more.
            assert!(seen.all.len() < 3 * keys.len(), "{} transactions", seen.all.len());
            assert!(is_locked || sent.len() < 20, "{sent:?}");
        }
    });
}

/// Sends keepalives until the lease is gone. Retries one second after a failure.
async fn hold(service: KvService, lease: Timestamp) {
    loop {
        let pause = match service.keep_lease(lease, &options(&service, 100)).await {
            Ok(_) => Duration::from_secs(2),
            Err(error) if error.code == Code::LeaseNotFound => return,
            Err(_) => Duration::from_secs(1),
        };
        service.env().spawner.sleep(pause).await;
    }
}

/// Runs the expirer once a second while advancing all clocks.
async fn expire(world: World, service: KvService) {
    let (beside, env) = (world.clone(), service.env().clone());
    actix::spawn(async move {
        loop {
            env.spawner.sleep(Duration::from_millis(10)).await;
            beside.pass(10);
        }
    });
    let mut expirer = Expirer::new(&service);
    loop {
        service.env().spawner.sleep(Duration::from_secs(1)).await;
        expirer.look().await;
    }
}

/// Regression: a jump too small to look like an outage ended leases early.
#[test]
fn a_small_clock_jump_does_not_shorten_a_lease() {
    run(move |env| async move {
        let sleep = |ms| env.spawner.sleep(Duration::from_millis(ms));
        let world = World::new();
        let service = world.service_in(env.clone());
        let clock = Arc::new(PausedClock::starting_at(env.now(), env.clock.unix()));
        let leader = env.clone().with(|it| it.clock = clock.clone());
        actix::spawn(expire(world.clone(), world.of_node(1).service_in(leader)));
        sleep(3_500).await;
        bind(&service, grant(&service).await, &["a"]).await.unwrap();
        sleep(2_000).await;
        world.pass(1_800);
        clock.jump(1_800);
        sleep(TTL_MS - 2_100).await;
        assert_eq!(values(&service, &["a"]).await, some(1));
        sleep(6_000).await;
        assert_eq!(values(&service, &["a"]).await, [None]);
    });
}

/// Regression: a leader without a quorum accepts no keepalives but serves reads for a few seconds.
/// While no lease was due, the expirer only read, and so missed the outage.
#[test]
fn short_leases_survive_a_write_outage() {
    let soon_and_later = [1_100, 1_600, 11_500, 12_500, 13_500, 14_000];
    let cases = soon_and_later.map(|break_ms| [0, 600, 900].map(|grant_ms| (grant_ms, break_ms)));
    for (grant_ms, break_ms) in cases.into_iter().flatten() {
        run(move |env| async move {
            let sleep = |ms| env.spawner.sleep(Duration::from_millis(ms));
            let world = World::new();
            let service = world.service_in(env.clone());
            actix::spawn(expire(world.clone(), world.of_node(1).service_in(env.clone())));
            sleep(3_000 + grant_ms).await;
            let lease = service.grant_lease(6_000, &options(&service, 5000)).await.unwrap().id;
            let holder = actix::spawn(hold(service, lease));
            sleep(break_ms).await;
            world.engine.lock().unwrap().instead = Some(Box::new(|_, _| {
                let why = NotReadyReason::Restarting;
                Some(Err(RegionError::NotReady { region: RegionId(2), why }))
            }));
            sleep(4_500).await;
            world.engine.lock().unwrap().instead = None;
            sleep(8_000).await;
            assert!(!holder.is_finished(), "granted {grant_ms}, outage after {break_ms}");
        });
    }
}
