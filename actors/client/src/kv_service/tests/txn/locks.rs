//! Pessimistic locks that are denied, arrive late or are lost.
use super::session_client::{SessionClient, meanwhile, text};
use super::world::{Engine, begin, get, run_until_idle, values};
use super::*;
use crate::transactions::coordinator::session_key;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_runtime::env::Clock;
use troupe_types::UnixMillis;
use troupe_types::txn::session::{TxnId, TxnMode, TxnSettings};
use troupe_types::txn::{PessimisticLock, TxnCommand};

/// Returns pessimistic settings with the given lock wait timeout.
fn waiting(lock_wait_ms: u64) -> TxnSettings {
    let lock_wait_ms = Some(lock_wait_ms);
    TxnSettings { mode: TxnMode::Pessimistic, lock_wait_ms, ..TxnSettings::default() }
}

fn lock(keys: &[&str]) -> TxnOp {
    TxnOp::Lock { keys: keys.iter().map(|key| k(key)).collect(), wait_ms: None }
}

/// Builds a lock request for `a`, to be delivered late.
fn late_lock(id: &TxnId) -> TxnCommand {
    TxnCommand::PessimisticLock(PessimisticLock {
        keys: vec![(k("a"), false)],
        primary: session_key(id),
        start_ts: id.start_ts,
        for_update_ts: Timestamp(id.start_ts.get() + 1_000_000),
        lock_ttl_ms: 20_000,
        wait_ms: None,
        return_values: false,
        check_existence: false,
        lock_only_if_exists: false,
        allow_conflict: false,
        unchanged_since: None,
        min_commit_ts: Timestamp::ZERO,
    })
}

/// The client disconnects while its transaction is waiting for a lock. The lock request is still in
/// flight or queued, and takes effect once the holder finishes.
#[actix::test]
async fn a_lock_that_arrives_after_rollback_blocks_nothing() {
    for comes_first in [false, true] {
        let world = World::new();
        let mut holder = SessionClient::begin(&world, waiting(500)).await;
        holder.ops(vec![store("a", "1")]).await.unwrap();
        let of_session = world.of_node(2).hold("pessimistic_lock");
        let of_key = world.of_node(2).hold("pessimistic_lock");
        of_session.open.notify_one();
        let mut gone = SessionClient::begin(&world.of_node(2), waiting(500)).await;
        tokio::select! {
            biased;
            () = of_key.reached.notified() => {}
            ended = gone.ops(vec![store("a", "2")]) => panic!("{ended:?}"),
        }
        let late = late_lock(&gone.id);
        let arrives = || drop(world.engine.lock().unwrap().execute(&late));
        if comes_first {
            holder.commit().await.unwrap();
            run_until_idle().await;
            arrives();
            gone.roll_back().await;
        } else {
            gone.roll_back().await;
            holder.commit().await.unwrap();
            run_until_idle().await;
            arrives();
        }
        let mut next = SessionClient::begin(&world, waiting(500)).await;
        next.ops(vec![store("a", "3")]).await.unwrap();
        next.commit().await.unwrap();
        assert_eq!(values(&world.service(), &["a"]).await, [Some("3".to_owned())]);
    }
}

/// Regression: an unanswered lock request was resent and succeeded. The transaction's cleanup then
/// did not allow for the first request arriving late.
#[actix::test]
async fn a_duplicate_lock_request_after_rollback_blocks_nothing() {
    for is_released_before in [false, true] {
        let world = World::new();
        let mut gone = SessionClient::begin(&world, waiting(0)).await;
        gone.ops(vec![lock(&["b"])]).await.unwrap();
        let mut holder = SessionClient::begin(&world, waiting(0)).await;
        holder.ops(vec![lock(&["z"])]).await.unwrap();
        world.engine.lock().unwrap().lose.push("pessimistic_lock");
        if is_released_before {
            gone.ops(vec![lock(&["a", "z"])]).await.unwrap_err();
        } else {
            gone.ops(vec![lock(&["a"])]).await.unwrap();
        }
        let late = late_lock(&gone.id);
        gone.roll_back().await;
        let _answer = world.engine.lock().unwrap().execute(&late);
        let mut next = SessionClient::begin(&world, waiting(500)).await;
        next.ops(vec![store("a", "3")]).await.unwrap();
        next.commit().await.unwrap();
    }
}

/// The request locks one of its keys but fails to lock another.
#[actix::test]
async fn a_request_that_fails_leaves_no_lock() {
    let world = World::new();
    let mut holder = SessionClient::begin(&world, waiting(100)).await;
    holder.ops(vec![lock(&["z"])]).await.unwrap();
    let mut txn = SessionClient::begin(&world, waiting(100)).await;
    txn.ops(vec![store("b", "kept")]).await.unwrap();
    for refused in [vec![lock(&["a", "b", "z"])], vec![store("a", "1"), lock(&["z"])]] {
        let refused = txn.ops(refused).await.unwrap_err();
        assert_eq!(refused.code, Code::LockWaitTimeout);
        meanwhile(&world, vec![store("a", "free")]).await;
    }
    let mut other = SessionClient::begin(&world, waiting(0)).await;
    let refused = other.ops(vec![lock(&["b"])]).await.unwrap_err();
    assert_eq!(refused.code, Code::LockWaitTimeout, "earlier locks are kept");
    assert_eq!(text(&txn.ops(vec![get("a", true)]).await.unwrap()[0]), ["free"]);
    txn.commit().await.unwrap();
    assert_eq!(values(&world.service(), &["b"]).await, [Some("kept".to_owned())]);
}

/// A release that was sent in the background could arrive after the next request had locked the key again.
#[actix::test]
async fn locks_not_released_in_time_are_released_when_the_transaction_ends() {
    let world = World::new();
    let mut holder = SessionClient::begin(&world, waiting(0)).await;
    holder.ops(vec![lock(&["z"])]).await.unwrap();
    let mut txn = SessionClient::begin(&world.of_node(1), waiting(0)).await;
    world.refuse_releases();
    let refused = txn.ops_within(vec![lock(&["a", "z"])], 300).await.unwrap_err();
    assert_eq!(refused.code, Code::LockWaitTimeout);
    world.engine.lock().unwrap().instead = None;
    let sent = world.of_node(1).sent();
    run_until_idle().await;
    assert_eq!(world.of_node(1).sent(), sent, "a background release could arrive late");
    holder.roll_back().await;
    txn.ops(vec![store("a", "1"), store("z", "1")]).await.unwrap();
    txn.roll_back().await;
    assert_eq!(world.engine.lock().unwrap().locks(), []);
}

/// Regression: their keys piled up outside every memory limit.
#[actix::test]
async fn unreleased_locks_count_towards_the_memory_limit() {
    let world = World::new();
    let mut holder = SessionClient::begin(&world, waiting(0)).await;
    holder.ops(vec![lock(&["z"])]).await.unwrap();
    let mut txn = SessionClient::begin(&world.of_node(1), waiting(0)).await;
    let memory = crate::memory::MemoryLimit::strict(150_000, "the limit");
    txn.charge_to(&memory);
    world.refuse_releases();
    tokio::time::pause();
    for (prefix, code) in [('a', Code::LockWaitTimeout), ('b', Code::ServerBusy)] {
        let keys: Vec<_> = (0..100).map(|number| format!("{prefix}{number:01000}")).collect();
        let keys: Vec<_> = keys.iter().map(String::as_str).chain(["z"]).collect();
        let refused = txn.ops_within(vec![lock(&keys)], 2000).await.unwrap_err();
        assert_eq!(refused.code, code, "{refused}");
        assert!((100_000..110_000).contains(&memory.bytes()), "{}", memory.bytes());
    }
    world.engine.lock().unwrap().instead = None;
    holder.roll_back().await;
    txn.roll_back().await;
    assert_eq!((world.engine.lock().unwrap().locks(), memory.bytes()), (vec![], 0));
}

/// Regression: a duplicate release arrived after the transaction had locked the key again. For a
/// previously read key, the release could not tell the two locks apart.
#[actix::test]
async fn a_late_release_does_not_remove_a_newer_lock() {
    for is_read_before in [false, true] {
        let world = World::new();
        meanwhile(&world, vec![store("a", "1")]).await;
        let mut holder = SessionClient::begin(&world, waiting(0)).await;
        holder.ops(vec![lock(&["z"])]).await.unwrap();
        let mut txn = SessionClient::begin(&world, waiting(0)).await;
        if is_read_before {
            txn.ops(vec![get("a", false)]).await.unwrap();
        }
        let released = Arc::new(Mutex::new(Vec::new()));
        let seen = released.clone();
        world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
            if let TxnCommand::PessimisticRollback { .. } = command {
                seen.lock().unwrap().push(command.clone());
            }
            None
        }));
        txn.ops(vec![lock(&["a", "z"])]).await.unwrap_err();
        txn.ops(vec![store("a", "2")]).await.unwrap();
        let late = std::mem::take(&mut *released.lock().unwrap());
        assert_eq!(late.len(), 2, "one for each Region");
        late.iter().for_each(|late| drop(world.engine.lock().unwrap().execute(late).unwrap()));
        let request = OneShot { then: vec![store("a", "lost")], ..OneShot::default() };
        let other = begin(&world.service(), request, 100).await.unwrap();
        let refused = other.err().map(|error| error.code);
        assert_eq!(refused, Some(Code::LockWaitTimeout), "read before: {is_read_before}");
        txn.commit().await.unwrap();
    }
}

/// A clock that can be advanced.
struct Ahead {
    real: Arc<dyn Clock>,
    by_ms: AtomicU64,
}

impl Clock for Ahead {
    fn now(&self) -> Moment {
        self.real.now().after(Duration::from_millis(self.by_ms.load(Ordering::Relaxed)))
    }

    fn unix(&self) -> UnixMillis {
        self.real.unix()
    }
}

/// Regression: the leader crashed with the only copy of the lock, and the client got `TXN_NOT_FOUND`.
#[actix::test]
async fn a_one_shot_transaction_that_loses_its_locks_is_retried() {
    let world = World::new();
    let mut holder = SessionClient::begin(&world, waiting(100)).await;
    holder.ops(vec![lock(&["z"])]).await.unwrap();
    let env = real_env(CellOptions::default(), 100);
    let clock = Arc::new(Ahead { real: env.clock.clone(), by_ms: AtomicU64::new(0) });
    let service = world.of_node(1).service_in(env.with(|it| it.clock = clock.clone()));
    world.engine.lock().unwrap().instead = Some(Box::new(|engine: &mut Engine, command| {
        if let TxnCommand::HeartBeat(beat) = command {
            let (keys, start_ts) = (vec![beat.primary.clone()], beat.start_ts);
            let for_update_ts = Timestamp::MAX;
            let lost = TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts };
            engine.execute(&lost).unwrap();
        }
        None
    }));
    let then = vec![store("a", "1"), store("z", "1")];
    let request = OneShot { then, settings: waiting(30_000), ..OneShot::default() };
    let running = begin(&service, request, 60_000);
    while world.of_node(1).sent().len() < 3 {
        tokio::task::yield_now().await;
    }
    let beat = world.of_node(1).hold("heart_beat");
    clock.by_ms.store(7_000, Ordering::Relaxed);
    beat.reached.notified().await;
    holder.commit().await.unwrap();
    beat.open.notify_one();
    let outcome = running.await.unwrap().unwrap();
    assert_eq!(outcome.attempts, 2);
}

/// A Region with a full wait queue replies immediately, so the waiter must back off.
#[actix::test]
async fn a_lock_waiter_backs_off() {
    let world = World::new();
    let mut holder = SessionClient::begin(&world, waiting(100)).await;
    holder.ops(vec![lock(&["a"])]).await.unwrap();
    let mut waiter = SessionClient::begin(&world.of_node(1), waiting(200)).await;
    assert_eq!(waiter.ops(vec![lock(&["a"])]).await.unwrap_err().code, Code::LockWaitTimeout);
    let asked = world.of_node(1).sent().iter().filter(|name| **name == "pessimistic_lock").count();
    assert!((3..25).contains(&asked), "{asked} requests in 200 ms");
}

/// Regression: steps that were undone and rerun conflicted with their own earlier read.
#[actix::test]
async fn a_read_that_was_undone_does_not_cause_a_conflict() {
    let world = World::new();
    let mut txn = SessionClient::begin(&world, waiting(100)).await;
    meanwhile(&world, vec![store("a", "1")]).await;
    txn.limit(1_000);
    let too_large = vec![get("a", false), store("b", &"x".repeat(2_000))];
    assert_eq!(txn.ops(too_large).await.unwrap_err().code, Code::TooLarge);
    txn.ops(vec![store("a", "2")]).await.unwrap();
}
