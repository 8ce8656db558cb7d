//! Contended keys.
use super::world::{begin, run_until_idle};
use super::*;
use crate::transactions::coordinator::retry_queue::RetryQueues;
use futures::FutureExt;
use troupe_types::txn::session::{TxnMode, TxnSettings};
use troupe_types::txn::{Mutation, MutationOp, TxnCommand, TxnError};

/// Each time the lock is checked, its holder has committed and another transaction has taken it.
#[actix::test]
async fn a_starved_transaction_honours_its_lock_wait_timeout() {
    let world = World::new();
    world.engine.lock().unwrap().instead = Some(Box::new(|engine, command| {
        let TxnCommand::PessimisticLock(_) = command else { return None };
        engine.put_alone(&[k("b"), k("a")], false);
        let lock = engine.locks().into_iter().find(|lock| lock.key == k("a")).unwrap();
        let (keys, start_ts) = (vec![k("a"), k("b")], lock.start_ts);
        let commit = TxnCommand::Commit { keys, start_ts, commit_ts: start_ts.next() };
        engine.execute(&commit).unwrap();
        Some(Ok(RegionReply::Txn(Box::new(Err(TxnError::Locked(Box::new(lock)))))))
    }));
    let mode = TxnMode::Pessimistic;
    let settings = TxnSettings { mode, lock_wait_ms: Some(100), ..TxnSettings::default() };
    let request = OneShot { then: vec![store("a", "1")], settings, ..OneShot::default() };
    let service = world.service();
    let began = service.env().now();
    let refused = begin(&service, request, 20_000).await.unwrap().unwrap_err();
    assert_eq!(refused.code, Code::LockWaitTimeout);
    let took = service.env().now().since(began);
    assert!(took < Duration::from_secs(10), "{took:?}");
}

/// Regression: after each commit, every waiter for the key was rejected and had to rejoin the queue.
#[actix::test]
async fn a_lock_is_granted_immediately_despite_newer_commits() {
    let world = World::new();
    world.engine.lock().unwrap().instead = Some(Box::new(|engine, command| {
        if let TxnCommand::PessimisticLock(_) = command {
            engine.put_alone(&[k("a")], true);
        }
        None
    }));
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let request = OneShot { then: vec![store("a", "1")], settings, ..OneShot::default() };
    begin(&world.service(), request, 5000).await.unwrap().unwrap();
    assert_eq!(world.sent(), ["pessimistic_lock", "prewrite"]);
}

/// The lock is granted at a newer timestamp than the one requested, and the oracle is then down.
#[actix::test]
async fn a_lock_granted_after_newer_commits_is_released_without_the_oracle() {
    let world = World::new();
    world.engine.lock().unwrap().instead = Some(Box::new(|engine, command| {
        if let TxnCommand::PessimisticLock(_) = command {
            engine.put_alone(&[k("a")], true);
            engine.pd_is_down = true;
        }
        None
    }));
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let request = OneShot { then: vec![store("a", "1")], settings, ..OneShot::default() };
    begin(&world.service(), request, 300).await.unwrap().unwrap_err();
    run_until_idle().await;
    assert!(world.sent().contains(&"pessimistic_rollback"));
    assert_eq!(world.engine.lock().unwrap().locks(), []);
}

#[actix::test]
async fn turns_on_a_key_are_fifo_and_leave_no_state() {
    let turns = Arc::new(RetryQueues::default());
    let first = turns.wait(k("a")).await;
    assert!(turns.wait(k("b")).now_or_never().is_some(), "another key");
    let mut second = Box::pin(turns.wait(k("a")));
    let mut third = Box::pin(turns.wait(k("a")));
    assert!((&mut second).now_or_never().is_none());
    assert!((&mut third).now_or_never().is_none());
    drop(first);
    assert!((&mut third).now_or_never().is_none(), "the second waiter goes first");
    // The second waiter gives up just as its turn comes.
    drop(second);
    drop(third.now_or_never().unwrap());
    assert_eq!(turns.len(), 0);
}

/// Regression: a transaction kept its turn while releasing locks in an unresponsive Region.
#[test]
fn a_dead_region_does_not_block_turns_on_a_healthy_key() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let conflicts = Arc::new(Mutex::new(0));
        let seen = conflicts.clone();
        world.engine.lock().unwrap().instead = Some(Box::new(move |engine, command| {
            let mut conflicts = seen.lock().unwrap();
            let is_hot = command.keys().into_iter().any(|key| *key == k("z"));
            // The first transaction conflicts twice on the hot key, the second once.
            if is_hot && command.name() == "prewrite" && *conflicts < 3 {
                *conflicts += 1;
                engine.put_alone(&[k("z")], true);
            }
            // The other Region loses its majority after the first conflict.
            let is_dead = *conflicts >= 2 && command.keys().into_iter().any(|key| *key < k("m"));
            is_dead.then_some(Err(RegionError::NotLeader { region: RegionId(2), leader: None }))
        }));
        let service = world.service_in(env.clone());
        let both = OneShot { then: vec![store("a", "1"), store("z", "1")], ..OneShot::default() };
        let first = begin(&service, both, 60_000);
        while *conflicts.lock().unwrap() < 2 {
            env.spawner.sleep(Duration::from_millis(1)).await;
        }
        let began = env.now();
        let one = OneShot { then: vec![store("z", "2")], ..OneShot::default() };
        let second = begin(&service, one, 30_000).await.unwrap();
        let took = env.now().since(began);
        drop(first);
        assert!(second.is_ok() && took < Duration::from_secs(2), "{second:?} after {took:?}");
    });
}

/// Regression: a transaction whose short attempts always lost to other nodes kept its turn until
/// its deadline.
#[test]
fn a_losing_transaction_releases_its_turn() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let writes = |body: &RegionBody, text: &str| {
            let RegionBody::Txn(command) = body else { return false };
            let TxnCommand::Prewrite(prewrite) = &**command else { return false };
            let mutation =
                |one: &Mutation| matches!(&one.op, MutationOp::Put { value, .. } if value == text);
            prewrite.mutations.iter().any(mutation)
        };
        let mut quick_ones = 0;
        {
            let mut engine = world.engine.lock().unwrap();
            engine.instead = Some(Box::new(move |engine, command| {
                let body = RegionBody::Txn(Box::new(command.clone()));
                quick_ones += u32::from(writes(&body, "quick"));
                if writes(&body, "slow") || (writes(&body, "quick") && quick_ones == 1) {
                    engine.put_alone(&[k("z")], true);
                }
                None
            }));
            engine.takes = |body, _| if format!("{body:?}").contains("slow") { 300 } else { 0 };
        }
        let service = world.service_in(env.clone());
        let one = |text: &str| OneShot { then: vec![store("z", text)], ..OneShot::default() };
        let slow = begin(&service, one("slow"), 60_000);
        env.spawner.sleep(Duration::from_millis(700)).await;
        let began = env.now();
        let quick = begin(&service, one("quick"), 30_000).await.unwrap();
        let took = env.now().since(began);
        drop(slow);
        assert!(quick.is_ok() && took < Duration::from_secs(2), "{quick:?} after {took:?}");
    });
}
