//! Tests of what a split or merge does to in-memory locks, lock waits and commit timestamps.
use super::memory::remembering;
use super::*;
use crate::txn_scheduler::core::max_ts::may_choose_commit_ts;

fn in_memory(script: &Script) -> Vec<Key> {
    script.core.remembered().keys(REGION).cloned().collect()
}

#[test]
fn locks_stay_inside_the_range_and_do_not_return_with_a_merge() {
    let mut script = Script::leading();
    script.submit("lock", lock(&["a", "x"], 3, None));
    script.done("lock", remembering(&["a", "x"], 3));
    let both = script.core.remembered().bytes();
    for (version, end) in [(2, "m"), (3, "m"), (6, "z")] {
        script.step(led(TERM, version, end));
        assert_eq!(in_memory(&script), keys(&["a"]), "at version {version}");
    }
    assert_eq!(script.core.remembered().bytes(), both / 2);
}

#[test]
fn a_command_that_outlasts_a_change_keeps_only_locks_on_keys_that_never_left() {
    let frozen = Input::LeadLost { region: REGION, leader: None };
    let cases = [
        (vec![led(TERM, 2, "m")], keys(&["a"])),
        (vec![led(TERM, 2, "m"), led(TERM, 3, "m"), led(TERM, 6, "z")], Vec::new()),
        (vec![frozen], Vec::new()),
    ];
    for (changes, kept) in cases {
        let mut script = Script::leading();
        script.submit("lock", lock(&["a", "x"], 3, None));
        changes.into_iter().for_each(|change| script.step(change));
        script.done("lock", remembering(&["a", "x"], 3));
        assert_eq!(in_memory(&script), kept);
    }
}

#[test]
fn waiters_are_sent_to_the_new_ranges() {
    let mut script = Script::leading();
    script.submit("waiting", lock(&["x"], 3, Some(1000)));
    script.blocked("waiting", lock_on("x", 1));
    script.submit("running", lock(&["y"], 4, Some(1000)));
    script.lines.clear();
    script.step(led(TERM, 2, "m"));
    script.saw(&["3 waits no more", "answer waiting: now at 2", "ask PD"]);
    script.blocked("running", lock_on("y", 1));
    script.saw(&["answer running: now at 2"]);
}

#[test]
fn a_latch_taken_in_the_parent_holds_in_the_child() {
    let mut script = Script::leading();
    script.submit("in parent", commit(&["x"], 1));
    script.step(led(TERM, 2, "m"));
    let target = RegionTarget { region: RegionId(8), ..target() };
    let (command, deadline) = (Box::new(commit(&["x"], 2)), Moment::NEVER);
    script.step(Input::Submit(Task {
        command,
        target,
        deadline,
        wait_until: None,
        last_wait: None,
        hints: Default::default(),
        waiter: "in child",
    }));
    script.saw(&["run in parent", "ask PD"]);
    script.no_effect("in parent");
    script.saw(&["run in child"]);
}

/// B19: the source's leader may have served reads until just before the merge.
#[test]
fn a_merge_needs_a_timestamp_that_was_requested_after_it() {
    let mut script = Script::leading();
    let may_choose = |script: &mut Script| {
        script.submit("prewrite", commit(&["a"], 1));
        script.no_effect("prewrite");
        may_choose_commit_ts(script.memory.synced, Tenure { version: 5, ..TENURE })
    };
    script.step(led(TERM, 2, "z"));
    script.step(led(TERM, 5, "zz"));
    script.step(Input::TimestampAnswered { is_raised: true });
    script.saw(&["ask PD", "ask PD"]);
    assert!(!may_choose(&mut script));
    script.step(Input::TimestampAnswered { is_raised: true });
    assert!(may_choose(&mut script));
    script.step(Input::LeadLost { region: REGION, leader: None });
    assert!(!may_choose(&mut script), "nothing is kept for a Region that is gone");
}
