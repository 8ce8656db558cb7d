//! Tests of how seeds are shared out, and of their time limit.
use super::*;

const LIMIT: Duration = Duration::from_millis(1);

#[test]
fn a_child_that_had_a_core_times_out() {
    let (_child, lines) = channel();
    assert_eq!(next_line(&lines, LIMIT, || LIMIT * 7), Err(RecvTimeoutError::Timeout));
}

#[test]
fn a_child_that_waited_for_a_core_gets_more_time() {
    let (child, lines) = channel();
    let mut waited = Duration::ZERO;
    let excused = || {
        waited += LIMIT;
        if waited == LIMIT * 3 {
            child.send("done".to_owned()).unwrap();
        }
        waited
    };
    assert_eq!(next_line(&lines, LIMIT, excused), Ok("done".to_owned()));
}

#[test]
fn each_seed_has_one_watched_run_and_one_repeat_in_another_process() {
    let campaign = Campaign { first: 1, seeds: 2, runs: 2, jobs: 2, stops_early: false, test: "" };
    assert_eq!(campaign.share(0), [(1, true), (2, false)]);
    assert_eq!(campaign.share(1), [(1, false), (2, true)]);
}
