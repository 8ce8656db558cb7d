//! Tests of how lanes divide the timestamps.
use super::*;
use std::collections::BTreeSet;
use std::iter::successors;

#[test]
fn the_lanes_divide_the_rest_of_each_granted_millisecond() {
    let (from, mut all) = (Timestamp::compose(7, 3), BTreeSet::new());
    for lane in 0..=u8::MAX {
        let grant = LaneGrant { lane, from, until_ms: 9 };
        let own = Vec::from_iter(successors(grant.after(Timestamp::ZERO), |ts| grant.after(*ts)));
        assert_eq!(own.len(), 2 * 768);
        assert!(own.iter().all(|ts| ts.is_in_lane() && *ts > from && all.insert(*ts)));
    }
    assert_eq!(all.last().map(|ts| ts.next()), Some(Timestamp::compose(9, 0)));
}
