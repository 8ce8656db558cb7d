//! Regression tests of status checks and heartbeats. The scripts cover the ordinary cases.
use super::*;
use troupe_types::txn::command::StatusAction;
use troupe_types::txn::{HeartBeat, LockKind};

fn beat(primary: &Key, start_ts: u64, ttl_ms: u64) -> TxnCommand {
    let (start_ts, readers_wait_until) = (Timestamp(start_ts), Timestamp::ZERO);
    let primary = primary.clone();
    TxnCommand::HeartBeat(HeartBeat { primary, start_ts, ttl_ms, readers_wait_until })
}

fn ask(primary: &Key, start_ts: u64, current_ts: u64) -> TxnCommand {
    TxnCommand::CheckTxnStatus(CheckTxnStatus {
        primary: primary.clone(),
        start_ts: Timestamp(start_ts),
        caller_start_ts: Timestamp::ZERO,
        current_ts: Timestamp(current_ts),
        rollback_if_not_exist: true,
        force_sync_commit: false,
        resolving_pessimistic_lock: false,
        verify_is_primary: true,
    })
}

/// Returns a key locked at 100 ms with a TTL of 50 ms.
fn one_locked() -> (World, Key) {
    let (mut world, a) = (World::default(), key("a"));
    let mut request = prewrite(vec![put(&a)], at(100));
    request.lock_ttl_ms = 50;
    request.min_commit_ts = request.start_ts.next();
    world.run(&TxnCommand::Prewrite(request)).unwrap();
    (world, a)
}

/// Runs a status check for a reader at `ms`. Returns the action and the lock's `min_commit_ts`.
fn read_at(world: &mut World, primary: &Key, ms: u64) -> (StatusAction, u64) {
    let TxnCommand::CheckTxnStatus(check) = ask(primary, at(100), at(ms)) else { unreachable!() };
    let check = CheckTxnStatus { caller_start_ts: Timestamp(at(ms)), ..check };
    match world.run(&TxnCommand::CheckTxnStatus(check)) {
        Ok(TxnReply::Status(TxnStatus::Alive { lock, action })) => {
            (action, lock.min_commit_ts.get())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn readers_push_a_transaction_unless_they_must_wait() {
    let (mut world, a) = one_locked();
    world.run(&beat(&a, at(100), 500)).unwrap();
    let behind = |ms| (StatusAction::MinCommitTsPushed, at(ms) + 1);
    assert_eq!(read_at(&mut world, &a, 110), behind(110));
    for until in [at(150), 0] {
        let (start_ts, readers_wait_until) = (Timestamp(at(100)), Timestamp(until));
        let primary = a.clone();
        let beat = HeartBeat { primary, start_ts, ttl_ms: 0, readers_wait_until };
        assert_eq!(world.run(&TxnCommand::HeartBeat(beat)), Ok(TxnReply::Alive { ttl_ms: 500 }));
        assert_eq!(read_at(&mut world, &a, 149), (StatusAction::None, at(110) + 1));
        assert_eq!(read_at(&mut world, &a, 110), behind(110), "the commit comes later anyway");
    }
    assert_eq!(read_at(&mut world, &a, 150), behind(150));
}

/// A client locks a key under one primary, later makes that key the primary of its prewrites, and
/// dies before prewriting it. The transaction's other locks must still be resolvable.
#[test]
fn a_pessimistic_lock_under_an_older_primary_does_not_decide() {
    for may_remember in [false, true] {
        let mut world = World { may_remember, ..World::default() };
        let (old, primary, other) = (key("a"), key("b"), key("c"));
        let mut request = lock_request(&primary, at(100), at(100));
        (request.primary, request.lock_ttl_ms) = (old, u64::MAX);
        world.run(&TxnCommand::PessimisticLock(request)).unwrap();
        let mut phase_one = prewrite(vec![put(&other)], at(100));
        (phase_one.primary, phase_one.for_update_ts) = (primary.clone(), Timestamp(at(100)));
        world.run(&TxnCommand::Prewrite(phase_one)).unwrap();
        let TxnCommand::CheckTxnStatus(mut check) = ask(&primary, at(100), at(9_000)) else {
            panic!()
        };
        check.rollback_if_not_exist = false;
        let open = world.run(&TxnCommand::CheckTxnStatus(check.clone()));
        assert!(matches!(open, Err(TxnError::TxnNotFound { .. })), "{open:?}");
        let is_locked =
            |world: &World| world.memory.contains_key(&primary) || world.locked(&primary).is_some();
        assert!(is_locked(&world), "a rejected check changes nothing");
        check.rollback_if_not_exist = true;
        let over = world.run(&TxnCommand::CheckTxnStatus(check));
        assert!(matches!(over, Ok(TxnReply::Status(TxnStatus::RolledBack { .. }))), "{over:?}");
        assert!(!is_locked(&world));
        world.run(&rollback(&primary, at(200))).unwrap();
        let mut late = prewrite(vec![put(&primary)], at(100));
        late.for_update_ts = Timestamp(at(100));
        let late = world.run(&TxnCommand::Prewrite(late));
        assert!(is_rejected_as_rolled_back(&late), "{late:?}");
    }
}

/// A long transaction's primary lock must survive a leader crash. Otherwise a request that runs
/// into one of its other locks would conclude that the transaction is dead.
#[test]
fn a_heartbeat_replicates_a_lock_that_is_held_in_memory() {
    let (mut world, a) = (World { may_remember: true, ..World::default() }, key("a"));
    world.run(&TxnCommand::PessimisticLock(lock_request(&a, 10, 10))).unwrap();
    assert_eq!(world.run(&beat(&a, 10, 777)), Ok(TxnReply::Alive { ttl_ms: 777 }));
    assert!(world.memory.is_empty());
    let lock = world.locked(&a).unwrap();
    assert_eq!((lock.kind, lock.ttl_ms), (LockKind::Pessimistic, 777));
    assert_eq!(world.run(&beat(&a, 10, 700)), Ok(TxnReply::Alive { ttl_ms: 777 }));
}
