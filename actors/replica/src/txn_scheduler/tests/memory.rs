//! Tests of in-memory pessimistic locks.
use super::*;
use crate::txn_scheduler::core::memory_locks::MemoryLocks;

fn held(start_ts: u64) -> Lock {
    let start_ts = Timestamp(start_ts);
    Lock { for_update_ts: start_ts, ..new_lock(LockKind::Pessimistic, start_ts, Timestamp(0)) }
}

fn starts(locks: &MemoryLocks, names: &[&str]) -> (Term, Vec<u64>) {
    let (term, found) = locks.view(REGION, &keys(names));
    (term, found.values().map(|lock| lock.start_ts.get()).collect())
}

#[test]
fn locks_are_valid_only_in_their_term() {
    let mut locks = MemoryLocks::new(1 << 20, 1 << 20);
    locks.remember(REGION, TERM, vec![(key("a"), held(1)), (key("b"), held(2))]);
    assert_eq!(starts(&locks, &["a", "b", "c"]), (TERM, vec![1, 2]));
    // Changes from a stale term are ignored.
    locks.remember(REGION, Term(5), vec![(key("c"), held(3))]);
    locks.forget(REGION, Term(5), &keys(&["a"]));
    assert_eq!(starts(&locks, &["a", "b", "c"]), (TERM, vec![1, 2]));
    locks.forget(REGION, TERM, &keys(&["a"]));
    assert_eq!(starts(&locks, &["a", "b"]), (TERM, vec![2]));
    locks.remember(REGION, Term(7), vec![(key("c"), held(3))]);
    assert_eq!(starts(&locks, &["a", "b", "c"]), (Term(7), vec![3]));
    locks.enter_term(REGION, Term(8));
    assert_eq!(locks.bytes(), 0);
}

#[test]
fn lock_memory_is_bounded_per_region_and_per_store() {
    let one = key("a").len() + key("p").len() + 128;
    let mut locks = MemoryLocks::new(2 * one, 3 * one);
    let other = RegionId(8);
    assert!(locks.has_room(REGION));
    locks.remember(REGION, TERM, vec![(key("a"), held(1)), (key("b"), held(2))]);
    assert!(!locks.has_room(REGION) && locks.has_room(other));
    // Adding the same lock again uses no extra memory.
    locks.remember(REGION, TERM, vec![(key("a"), held(1))]);
    assert_eq!(locks.bytes(), 2 * one);
    locks.remember(other, TERM, vec![(key("c"), held(3))]);
    assert!(!locks.has_room(other));
    locks.drop_region(REGION);
    assert!(locks.has_room(REGION) && locks.has_room(other));
    assert_eq!(locks.bytes(), one);
}

#[test]
fn a_command_sees_the_locks_of_its_keys() {
    let mut script = Script::leading();
    script.submit("lock", lock(&["k"], 3, None));
    script.done("lock", remembering(&["k"], 3));
    for (names, locks) in [(["k", "l"], 1), (["l", "m"], 0)] {
        script.submit("look", commit(&names, 3));
        assert_eq!((script.memory.term, script.memory.locks.len()), (TERM, locks));
        script.no_effect("look");
    }
}

/// Returns effects that add in-memory locks on `names`.
pub(super) fn remembering(names: &[&str], start_ts: u64) -> Effects {
    let remembered = keys(names).into_iter().map(|key| (key, held(start_ts))).collect();
    Effects { remembered, ..locking(names, start_ts) }
}

/// Submits the command that precedes a leader transfer.
fn persist(script: &mut Script, term: Term) {
    script.submit("persist", TxnCommand::PersistLocks { term });
}

/// Returns the keys of the in-memory locks given to the last command.
fn told(script: &Script) -> Vec<Key> {
    script.memory.locks.keys().cloned().collect()
}

#[test]
fn locks_are_persisted_after_running_commands_and_before_later_ones() {
    let mut script = Script::leading();
    for (name, start_ts) in [("a", 1), ("b", 2)] {
        script.submit(name, lock(&[name], start_ts, None));
        script.done(name, remembering(&[name], start_ts));
    }
    // One lock is about to be replaced by a prewrite, and another is being acquired.
    script.submit("prewrite", commit(&["a"], 1));
    script.submit("lock", lock(&["c"], 3, None));
    script.lines.clear();
    persist(&mut script, TERM);
    script.submit("later", commit(&["b"], 2));
    script.saw(&[]);
    script.done("prewrite", Effects { forgotten: keys(&["a"]), ..releasing(&["a"], 1) });
    script.saw(&[]);
    script.done("lock", remembering(&["c"], 3));
    script.saw(&["run persist"]);
    assert_eq!((told(&script), script.memory.term), (keys(&["b", "c"]), TERM));
    script.done("persist", Effects { forgotten: keys(&["b", "c"]), ..effects(0) });
    script.saw(&["run later"]);
    assert!(told(&script).is_empty());
}

#[test]
fn a_region_is_closed_while_a_hand_over_is_pending() {
    let mut script = Script::leading();
    let closed = |script: &mut Script| {
        script.submit("lock", lock(&["k"], 3, None));
        script.no_effect("lock");
        script.memory.closed
    };
    assert_eq!(closed(&mut script), None);
    persist(&mut script, TERM);
    assert_eq!(closed(&mut script), Some(TERM));
    script.done("persist", effects(0));
    // Neither input says that the hand-over has ended.
    script.step(Input::NotSynced { region: REGION, tenure: TENURE });
    script.step(led(TERM, 2, "z"));
    assert_eq!(closed(&mut script), Some(TERM));
    script.step(Input::Reopen(REGION));
    assert_eq!(closed(&mut script), None, "the transfer was rejected");
    persist(&mut script, TERM);
    script.step(Input::LeadLost { region: REGION, leader: None });
    assert_eq!(closed(&mut script), None);
}

/// The command arrives after the replica has lost and regained leadership. Other transactions may have
/// locked the keys since, and its latches may not cover the new term's commands.
#[test]
fn locks_of_another_term_are_not_persisted() {
    let mut script = Script::leading();
    let later = Term(TERM.get() + 1);
    script.submit("lock", lock(&["k"], 3, None));
    script.done(
        "lock",
        Effects { tenure: Tenure { term: later, ..TENURE }, ..remembering(&["k"], 3) },
    );
    persist(&mut script, TERM);
    assert!(told(&script).is_empty());
}
