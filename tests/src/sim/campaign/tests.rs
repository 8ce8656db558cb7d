//! Tests of the time limit on a seed.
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
