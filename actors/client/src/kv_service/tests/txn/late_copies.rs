//! A copy of a rejected prewrite arrives after the client was told that its transaction failed.
use super::world::{Engine, all_settings, begin, run_until_idle, values};
use super::*;
use troupe_types::txn::{LockInfo, TxnCommand, TxnError, TxnReply};

/// Has the leader answer the first prewrite with `first`, and the others with `then`. Delivers
/// copies of all of them just before the cleanup, or at the end if there is none.
async fn fails_for_good(
    first: fn(&TxnCommand, LockInfo) -> RegionResult,
    then: fn(&TxnCommand, LockInfo) -> RegionResult,
    lock_wait_ms: u64,
) {
    for (name, mut settings) in all_settings() {
        let (world, copies) = (World::new(), Arc::new(Mutex::new(Vec::new())));
        world.prewrite_only(&["other"]);
        let (seen, lock) = (copies.clone(), world.engine.lock().unwrap().locks().remove(0));
        world.engine.lock().unwrap().instead = Some(Box::new(move |_: &mut Engine, command| {
            let mut seen = seen.lock().unwrap();
            let answer = if seen.is_empty() { first } else { then };
            matches!(command, TxnCommand::Prewrite(_)).then(|| {
                seen.push(command.clone());
                answer(command, lock.clone())
            })
        }));
        let _cleanup_is_late = world.hold("rollback");
        settings.lock_wait_ms = Some(lock_wait_ms);
        let request = OneShot { then: vec![store("a", "1")], settings, ..OneShot::default() };
        let error = begin(&world.service(), request, 200).await.unwrap().unwrap_err();
        run_until_idle().await;
        assert_ne!(error.code, Code::TxnOutcomeUnknown, "{name}");
        for copy in copies.lock().unwrap().iter() {
            let _ = world.engine.lock().unwrap().execute(copy);
        }
        world.pass(60_000);
        assert_eq!(values(&world.of_node(1).service(), &["a"]).await, [None], "{name}: {error}");
    }
}

fn blocked(_: &TxnCommand, lock: LockInfo) -> RegionResult {
    Ok(RegionReply::Txn(Box::new(Ok(TxnReply::Blocked(vec![lock])))))
}

fn lock_lost(command: &TxnCommand, _: LockInfo) -> RegionResult {
    let TxnCommand::Prewrite(prewrite) = command else { panic!("{command:?}") };
    let (start_ts, key) = (prewrite.start_ts, prewrite.primary.clone());
    Ok(RegionReply::Txn(Box::new(Err(TxnError::PessimisticLockNotFound { start_ts, key }))))
}

fn too_large(_: &TxnCommand, _: LockInfo) -> RegionResult {
    Err(RegionError::EntryTooLarge { actual: 2, limit: 1 })
}

/// Regression: a prewrite that did not wait for a lock left no record.
#[actix::test]
async fn a_copy_of_a_prewrite_that_did_not_wait_cannot_commit() {
    fails_for_good(blocked, blocked, 0).await;
}

#[actix::test]
async fn a_copy_of_a_blocked_prewrite_cannot_commit_after_another_error() {
    fails_for_good(blocked, too_large, 1_000).await;
}

#[actix::test]
async fn a_copy_of_a_prewrite_that_had_lost_its_lock_cannot_commit() {
    fails_for_good(lock_lost, lock_lost, 1_000).await;
}
