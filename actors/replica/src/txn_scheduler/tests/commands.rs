//! Tests of latches, admission and deadlines.
use super::*;

#[test]
fn commands_run_serially_per_key_and_concurrently_across_keys() {
    let mut script = Script::new();
    script.submit("a", commit(&["k", "l"], 1));
    script.submit("b", commit(&["l", "m"], 2));
    script.submit("c", commit(&["m"], 3));
    script.submit("d", commit(&["n"], 4));
    script.saw(&["run a", "run d"]);
    // c queues after b on m, even though no running command uses m.
    script.done("a", effects(1));
    script.saw(&["run b"]);
    script.no_effect("b");
    script.saw(&["run c"]);
    script.done("c", effects(3));
    script.done("d", effects(4));
    script.saw(&[]);
    assert_eq!(script.core.running(), 0);
}

/// Commands join all their queues atomically in arrival order, so they cannot deadlock.
#[test]
fn key_order_cannot_cause_a_latch_deadlock() {
    let mut script = Script::new();
    script.submit("a", commit(&["k"], 1));
    script.submit("b", commit(&["l", "k"], 2));
    script.submit("c", commit(&["k", "l"], 3));
    script.saw(&["run a"]);
    script.done("a", effects(1));
    script.saw(&["run b"]);
    script.done("b", effects(2));
    script.saw(&["run c"]);
}

#[test]
fn a_duplicate_key_takes_one_latch() {
    let mut script = Script::new();
    script.submit("a", commit(&["k", "k"], 1));
    script.saw(&["run a"]);
    script.done("a", effects(1));
    assert_eq!(script.core.running(), 0);
}

#[test]
fn a_queued_command_fails_at_its_deadline_and_never_runs() {
    let mut script = Script::new();
    script.submit("a", commit(&["k"], 1));
    script.submit_by("b", commit(&["k"], 2), ms(50));
    script.submit_by("c", commit(&["k"], 3), ms(500));
    script.saw(&["run a"]);
    assert_eq!(script.core.next_wake(), Some(ms(50)));
    script.wake_at(ms(49));
    script.saw(&[]);
    script.wake_at(ms(50));
    script.saw(&["answer b: too late"]);
    script.done("a", effects(1));
    script.saw(&["run c"]);
    script.done("c", effects(3));
    assert_eq!((script.core.running(), script.core.next_wake()), (0, None));
}

#[test]
fn an_already_expired_command_fails_immediately() {
    let mut script = Script::new();
    script.now = ms(100);
    script.submit_by("late", commit(&["k"], 1), ms(100));
    script.submit("next", commit(&["k"], 2));
    script.saw(&["answer late: too late", "run next"]);
}

#[test]
fn a_full_scheduler_rejects_commands_until_it_has_capacity() {
    let options = SchedulerOptions { commands: 2, ..SchedulerOptions::default() };
    let mut script = Script::with(options);
    script.submit("a", commit(&["k"], 1));
    script.submit("b", commit(&["k"], 2));
    script.submit("c", commit(&["l"], 3));
    script.saw(&["run a", "answer c: busy"]);
    script.no_effect("a");
    script.submit("d", commit(&["l"], 4));
    script.saw(&["run b", "run d"]);
}

#[test]
fn bytes_are_bounded_but_one_command_always_fits() {
    let options = SchedulerOptions { bytes: 1, ..SchedulerOptions::default() };
    let mut script = Script::with(options);
    script.submit("a", commit(&["k"], 1));
    script.submit("b", commit(&["l"], 2));
    script.saw(&["run a", "answer b: busy"]);
    script.done("a", effects(1));
    script.submit("c", commit(&["l"], 3));
    script.saw(&["run c"]);
}

#[test]
fn the_bytes_in_other_shards_count() {
    let mut script = Script::new();
    let bytes = SchedulerOptions::default().bytes;
    script.core.set_load_elsewhere(Load { bytes, ..Load::default() });
    script.submit("a", commit(&["k"], 1));
    script.core.set_load_elsewhere(Load { bytes: bytes / 2, ..Load::default() });
    script.submit("b", commit(&["k"], 1));
    script.saw(&["answer a: busy", "run b"]);
    assert_eq!(script.core.load().bytes, commit(&["k"], 1).approximate_bytes());
}

fn large_commit(prefix: &str) -> TxnCommand {
    let names: Vec<_> = (0..1024_u64).map(|i| format!("{prefix}/{}", i.pow(5))).collect();
    commit(&names.iter().map(String::as_str).collect::<Vec<_>>(), 1)
}

/// Regression: a small command waited for seconds in the worker's queue, after hundreds of large ones.
#[test]
fn a_small_command_overtakes_a_backlog_of_large_ones() {
    let mut script = Script::new();
    for name in ["a", "b", "c", "d", "e", "f"] {
        script.submit(name, large_commit(name));
    }
    script.submit("small", commit(&["k"], 2));
    script.saw(&["run a", "run b", "run c", "run d", "run small"]);
    script.done("a", effects(1));
    script.saw(&["run e"]);
}

/// Regression: large commands collided in a fixed table of latches, so one of them blocked the rest.
#[test]
fn large_commands_on_different_keys_run_concurrently() {
    let mut script = Script::new();
    for name in ["a", "b", "c", "d"] {
        script.submit(name, large_commit(name));
    }
    script.saw(&["run a", "run b", "run c", "run d"]);
}

/// Regression: commands that timed out after a stuck one kept their latches and filled the scheduler.
#[test]
fn an_expired_command_releases_its_latches_and_its_capacity() {
    let mut script = Script::with(SchedulerOptions { commands: 3, ..SchedulerOptions::default() });
    script.submit("stuck", commit(&["k"], 1));
    script.submit_by("b", commit(&["k", "l"], 2), ms(50));
    script.submit("c", commit(&["l"], 3));
    script.saw(&["run stuck"]);
    script.wake_at(ms(50));
    script.submit("d", commit(&["m"], 4));
    script.saw(&["answer b: too late", "run c", "run d"]);
}

#[test]
fn a_proposal_without_a_quorum_keeps_its_latches_but_not_its_bytes() {
    let bytes = 2 * commit(&["k"], 1).approximate_bytes();
    let mut script = Script::with(SchedulerOptions { bytes, ..SchedulerOptions::default() });
    script.submit("stuck", commit(&["k"], 1));
    script.step(Input::LeadLost { region: REGION, leader: None });
    script.submit("same key", commit(&["k"], 2));
    script.submit("other key", commit(&["l"], 3));
    script.saw(&["run stuck", "run other key"]);
    script.no_effect("stuck");
    script.saw(&["run same key"]);
}
