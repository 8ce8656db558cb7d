//! Tests the bookkeeping of keyspace checks.
use super::*;

#[test]
fn overlapping_rechecks_that_are_dropped_restore_the_last_real_look() {
    for order in [[1, 2], [2, 1]] {
        let enabled = EnabledKeyspaces::new([(7, Moment(3))].into());
        for previous in order {
            drop(Recheck { enabled: &enabled, id: 7, previous: Some(Moment(previous)) });
        }
        assert_eq!(enabled.read()[&7], Moment(1));
    }
}
