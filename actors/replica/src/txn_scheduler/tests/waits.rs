//! Tests of lock waits.
use super::*;
use crate::txn_scheduler::execute::conclude::locks_taken;
use troupe_types::Peer;
use troupe_types::key::COORDINATOR_KEYSPACE;
use troupe_types::txn::TxnReply;
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::deadlock::WaitEdge;

/// Returns a script in which each `(name, start_ts)` waits for transaction 1's lock on `k`.
fn waiting(names: &[(&'static str, u64)]) -> Script {
    let mut script = Script::new();
    for (name, start_ts) in names {
        script.submit(name, lock(&["k"], *start_ts, Some(1000)));
        script.blocked(name, lock_on("k", 1));
    }
    script.lines.clear();
    script
}

#[test]
fn a_waiter_holds_no_latch_and_runs_when_the_lock_is_released() {
    let mut script = Script::new();
    script.submit("wait", lock(&["k"], 5, Some(1000)));
    script.blocked("wait", lock_on("k", 1));
    script.saw(&["run wait", "5 waits for 1"]);
    script.submit("commit", commit(&["k"], 1));
    script.saw(&["run commit"]);
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["5 waits no more", "run wait"]);
    script.done("wait", locking(&["k"], 5));
    assert!(script.core.waits().is_empty());
    script.saw(&[]);
}

#[test]
fn the_oldest_transaction_is_woken_and_becomes_the_holder() {
    let mut script = waiting(&[("c", 9), ("a", 3), ("b", 6)]);
    script.submit("commit", commit(&["k"], 1));
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["run commit", "3 waits no more", "run a"]);
    script.done("a", locking(&["k"], 3));
    script.saw(&["6 waits for 3"]);
}

/// Regression test: every change of holder was reported once per waiter.
#[test]
fn a_lock_that_changes_hands_costs_the_same_however_many_wait_for_it() {
    let mut script = Script::new();
    for start_ts in 1000..2000 {
        script.submit("waits", lock(&["k"], start_ts, Some(10_000)));
        script.blocked("waits", lock_on("k", 1));
    }
    script.lines.clear();
    for holder in 2..102 {
        script.submit("holds", lock(&["k"], holder, None));
        script.done("holds", locking(&["k"], holder));
    }
    assert!(script.lines.len() <= 300, "{}", script.lines.len());
    // Every waiter has the new holder, and the detector learns of it a second later.
    script.lines.clear();
    script.wake_at(ms(1001));
    let reported = script.lines.iter().filter(|line| line.ends_with(" waits for 101"));
    assert_eq!(reported.count(), 1000);
}

/// Regression test: the holder's prewrite queued behind hundreds of requests for its lock, each of which
/// was executed only to find the key locked.
#[test]
fn a_lock_holder_does_not_queue_behind_its_waiters() {
    let mut script = waiting(&[("a", 3)]);
    script.submit("another", commit(&["k"], 9));
    for (name, start_ts) in [("b", 4), ("c", 5), ("d", 6)] {
        script.submit(name, lock(&["k"], start_ts, Some(1000)));
    }
    script.submit("holder", commit(&["k"], 1));
    script.done("another", effects(9));
    let waits = ["4 waits for 1", "5 waits for 1", "6 waits for 1"];
    script.saw(&[&["run another"][..], &waits, &["run holder"]].concat());
    script.done("holder", releasing(&["k"], 1));
    script.saw(&["3 waits no more", "run a"]);
    // A duplicate request must not wait for its own lock.
    script.done("a", locking(&["k"], 3));
    script.submit("a again", lock(&["k"], 3, Some(1000)));
    script.saw(&["4 waits for 3", "run a again"]);
}

/// A lock can be lost silently.
#[test]
fn a_contended_lock_is_rechecked_every_second() {
    let mut script = Script::new();
    script.submit("a", lock(&["k"], 3, Some(10_000)));
    script.blocked("a", lock_on("k", 1));
    script.now = ms(1000);
    script.submit("b", lock(&["k"], 4, Some(10_000)));
    script.saw(&["run a", "3 waits for 1", "4 waits for 1"]);
    script.now = ms(1001);
    script.submit("c", lock(&["k"], 5, Some(10_000)));
    script.submit("d", lock(&["k"], 6, Some(10_000)));
    script.saw(&["run c"]);
    script.blocked("c", lock_on("k", 1));
    script.saw(&["5 waits for 1", "6 waits for 1"]);
}

/// Regression test: the error named the original holder, so the caller checked the wrong transaction.
#[test]
fn a_wait_timeout_reports_the_current_holder() {
    let mut script = waiting(&[("a", 3), ("b", 6)]);
    script.submit("commit", commit(&["k"], 1));
    script.done("commit", releasing(&["k"], 1));
    script.done("a", locking(&["k"], 3));
    script.lines.clear();
    script.wake_at(ms(1001));
    script.saw(&["6 waits no more", "answer b: locked by 3"]);
}

/// Candidates to replace a dead leader may keep its key locked continuously.
#[test]
fn deleting_a_key_with_an_expired_lease_has_priority() {
    let mut script = waiting(&[("a", 3), ("b", 6)]);
    let TxnCommand::PessimisticLock(deletes) = lock(&["k"], 9, Some(1000)) else { panic!() };
    let primary = txn_key(COORDINATOR_KEYSPACE, b"leased/7/k");
    let deletes = TxnCommand::PessimisticLock(PessimisticLock { primary, ..deletes });
    script.submit("deletion", deletes);
    script.blocked("deletion", lock_on("k", 1));
    script.lines.clear();
    script.submit("commit", commit(&["k"], 1));
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["run commit", "9 waits no more", "run deletion"]);
    script.done("deletion", releasing(&["k"], 9));
    script.saw(&["3 waits no more", "run a"]);
}

/// A woken command that does not take the lock must not leave the others waiting for a free key.
#[test]
fn a_woken_command_that_does_not_take_the_lock_wakes_the_next() {
    let mut script = waiting(&[("a", 3), ("b", 6), ("c", 9)]);
    script.submit("commit", commit(&["k"], 1));
    script.done("commit", releasing(&["k"], 1));
    script.lines.clear();
    // A conflict, for example.
    script.done("a", effects(3));
    script.saw(&["6 waits no more", "run b"]);
    // Another key is locked.
    script.blocked("b", lock_on("m", 2));
    script.saw(&["9 waits no more", "6 waits for 2", "run c"]);
    // Another transaction got there first.
    script.blocked("c", lock_on("k", 8));
    script.saw(&["9 waits for 8"]);
    assert_eq!(script.core.waits().len(), 2);
}

fn giving_up(names: &[&str], start_ts: u64, for_update_ts: u64) -> Effects {
    let given_up = LockRelease { keys: keys(names), for_update_ts: Timestamp(for_update_ts) };
    Effects { given_up, ..effects(start_ts) }
}

/// A client gives up while waiting. Its lock command must not acquire the key later.
#[test]
fn giving_up_a_lock_cancels_the_wait_for_it() {
    let mut script = waiting(&[("a", 3), ("b", 6)]);
    script.submit("elsewhere", rollback(&["m"], 3));
    script.done("elsewhere", giving_up(&["m"], 3, 3));
    // A delayed rollback with an older `for_update_ts` does not cancel the newer request.
    script.submit("earlier", rollback(&["k"], 3));
    script.done("earlier", giving_up(&["k"], 3, 2));
    script.saw(&["run elsewhere", "run earlier"]);
    script.submit("over", rollback(&["k"], 3));
    script.done("over", giving_up(&["k"], 3, 3));
    let rolled_back = "answer a: the transaction that began at 3 was rolled back";
    script.saw(&["run over", "3 waits no more", rolled_back]);
    script.submit("commit", commit(&["k"], 1));
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["run commit", "6 waits no more", "run b"]);
}

/// The lock is released while the rollback is waiting for latches, so the woken command queues after the
/// rollback.
#[test]
fn a_woken_command_of_a_transaction_that_gives_up_does_not_run() {
    let mut script = waiting(&[("a", 3), ("b", 6)]);
    script.submit("commit", commit(&["k"], 1));
    script.submit("over", rollback(&["k"], 3));
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["run commit", "3 waits no more", "run over"]);
    script.done("over", giving_up(&["k"], 3, 3));
    let rolled_back = "answer a: the transaction that began at 3 was rolled back";
    script.saw(&[rolled_back, "6 waits no more", "run b"]);
    script.done("b", locking(&["k"], 6));
    assert_eq!(script.core.running(), 0);
    script.wake_at(Moment::NEVER);
    script.saw(&[]);
}

#[test]
fn a_woken_command_that_expires_wakes_the_next() {
    let mut script = Script::new();
    for (name, start_ts, deadline) in [("a", 3, ms(60)), ("b", 6, ms(900))] {
        script.submit_by(name, lock(&["k"], start_ts, Some(1000)), deadline);
        script.blocked(name, lock_on("k", 1));
    }
    script.submit("first", commit(&["k"], 1));
    script.submit("second", commit(&["k"], 2));
    script.done("first", releasing(&["k"], 1));
    script.lines.clear();
    // `a` is now queued after `second` in the latches.
    script.wake_at(ms(60));
    script.saw(&["answer a: too late", "6 waits no more"]);
    script.done("second", effects(2));
    script.saw(&["run b"]);
}

#[test]
fn the_wait_timeout_is_not_reset_by_a_wake_up() {
    let mut script = waiting(&[("a", 3)]);
    assert_eq!(script.core.next_wake(), Some(ms(1001)));
    script.now = ms(400);
    script.submit("commit", commit(&["k"], 1));
    script.done("commit", releasing(&["k"], 1));
    script.blocked("a", lock_on("k", 2));
    script.lines.clear();
    script.wake_at(ms(1000));
    script.saw(&[]);
    script.wake_at(ms(1001));
    script.saw(&["3 waits no more", "answer a: locked by 2"]);
    assert!(script.core.waits().is_empty());
}

#[test]
fn a_wait_also_ends_at_the_request_deadline() {
    let mut script = Script::new();
    script.submit_by("a", lock(&["k"], 3, Some(60_000)), ms(70));
    script.blocked("a", lock_on("k", 1));
    script.lines.clear();
    script.wake_at(ms(70));
    script.saw(&["3 waits no more", "answer a: locked by 1"]);
}

#[test]
fn a_no_wait_request_fails_immediately() {
    for wait in [None, Some(0)] {
        let mut script = Script::new();
        script.submit("a", lock(&["k"], 3, wait));
        script.blocked("a", lock_on("k", 1));
        script.saw(&["run a", "answer a: locked by 1"]);
    }
}

fn edge(waiter: u64, holder: u64) -> WaitEdge {
    WaitEdge { waiter: Timestamp(waiter), holder: Timestamp(holder), key: key("k") }
}

#[test]
fn a_deadlock_ends_the_wait_unless_the_holder_has_changed() {
    let mut script = waiting(&[("a", 3)]);
    let judged = |holder| Input::Deadlock(vec![edge(3, holder), edge(holder, 3)]);
    script.step(judged(2));
    script.saw(&[]);
    script.step(judged(1));
    script.saw(&["3 waits no more", "answer a: deadlock of 2"]);
    script.step(judged(1));
    script.saw(&[]);
}

#[test]
fn waits_are_resent_every_second() {
    let mut script = Script::new();
    script.submit("a", lock(&["k"], 3, Some(10_000)));
    script.blocked("a", lock_on("k", 1));
    script.lines.clear();
    for second in 1..=2 {
        script.wake_at(ms(1 + 1000 * second));
        script.saw(&["3 waits for 1", "check [7]"]);
    }
}

#[test]
fn waiters_are_redirected_when_leadership_is_lost() {
    let mut script = waiting(&[("a", 3), ("b", 6)]);
    let leader = Some(Peer::voter(troupe_types::PeerId(9), troupe_types::StoreId(2)));
    script.step(Input::LeadLost { region: RegionId(8), leader });
    script.saw(&[]);
    script.step(Input::LeadLost { region: REGION, leader });
    script.saw(&[
        "3 waits no more",
        "answer a: not the leader",
        "6 waits no more",
        "answer b: not the leader",
    ]);
}

/// Commands that release locks must be admitted however many waiters there are.
#[test]
fn waiters_do_not_crowd_out_commits() {
    let options = SchedulerOptions { commands: 2, waits: 2, ..SchedulerOptions::default() };
    let mut script = Script::with(options);
    for (name, start_ts) in [("a", 3), ("b", 6), ("c", 9)] {
        script.submit(name, lock(&["k"], start_ts, Some(1000)));
        script.blocked(name, lock_on("k", 1));
    }
    // The third command exceeds the wait limit.
    script.saw(&["run a", "3 waits for 1", "6 waits for 1", "answer c: locked by 1"]);
    script.submit("commit", commit(&["k"], 1));
    script.saw(&["run commit"]);
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["3 waits no more", "run a"]);
}

#[test]
fn waiters_have_a_separate_byte_limit() {
    let options = SchedulerOptions { bytes: 1000, wait_bytes: 1, ..SchedulerOptions::default() };
    let mut script = Script::with(options);
    for _ in 0..20 {
        script.submit("a", lock(&["k"], 3, Some(1000)));
        script.blocked("a", lock_on("k", 1));
        script.saw(&["run a", "answer a: locked by 1"]);
    }
}

#[test]
fn the_waiters_in_other_shards_count() {
    let SchedulerOptions { waits, wait_bytes, .. } = SchedulerOptions::default();
    for load in [Load { waits, ..Load::default() }, Load { wait_bytes, ..Load::default() }] {
        let mut script = Script::new();
        script.core.set_load_elsewhere(load);
        script.submit("a", lock(&["k"], 3, Some(1000)));
        script.blocked("a", lock_on("k", 1));
        script.saw(&["run a", "answer a: locked by 1"]);
    }
}

/// A client locks one key and makes large commands wait for it.
#[test]
fn large_waiters_do_not_crowd_out_small_ones() {
    let options = SchedulerOptions { wait_bytes: 1 << 20, ..SchedulerOptions::default() };
    let mut script = Script::with(options);
    let mut wait = |names: &[&str], times: u64| {
        let before = script.core.waits().len();
        for start_ts in 0..times {
            script.submit("a", lock(names, 2 + start_ts, Some(1000)));
            script.blocked("a", lock_on("k", 1));
        }
        script.core.waits().len() - before
    };
    // 50 keys take about 4 KiB, so 256 such commands would use the whole budget.
    let large = wait(&["k"; 50], 300);
    assert!((100..250).contains(&large), "{large}");
    assert_eq!(wait(&["k"], 100), 100);
    assert_eq!(wait(&["k"; 1000], 1), 0);
}

/// Regression test: a take lets the Region choose its primary, and waiters saw an empty primary.
#[test]
fn a_waiter_for_a_taken_row_learns_its_primary() {
    let TxnCommand::PessimisticLock(lock) = lock(&["a", "b", "c"], 10, None) else {
        unreachable!()
    };
    let lock = PessimisticLock { primary: Key::new(), ..lock };
    let passed_over = LockedKey { skipped: true, ..LockedKey::default() };
    let found = vec![passed_over, LockedKey::default(), LockedKey::default()];
    let command = TxnCommand::LockFirst { lock, rows: 2, bytes: 100 };
    let taken = locks_taken(&command, &Ok(TxnReply::Locked(found)));
    let names: Vec<_> = taken.into_iter().map(|lock| (lock.key, lock.primary)).collect();
    assert_eq!(names, [(key("b"), key("b")), (key("c"), key("b"))]);
}
