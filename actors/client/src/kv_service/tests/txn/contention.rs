//! Contended keys.
use super::world::{begin, run_until_idle};
use super::*;
use troupe_types::txn::session::{TxnMode, TxnSettings};
use troupe_types::txn::{TxnCommand, TxnError};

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
