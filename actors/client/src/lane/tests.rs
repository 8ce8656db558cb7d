//! Tests of when a node may use the next timestamp of its lane.
use super::core::LaneClock;
use std::time::Duration;
use troupe_types::pd::lanes::{FIRST_LANE, LaneGrant, NODE_PACE};
use troupe_types::{Moment, Timestamp};

fn at(ms: u64) -> Moment {
    Moment(0).after(Duration::from_millis(ms))
}

fn grant(from_ms: u64) -> LaneGrant {
    LaneGrant { lane: 5, from: Timestamp::compose(from_ms, 0), until_ms: from_ms + 100 }
}

#[test]
fn a_millisecond_is_used_only_after_pd_has_left_it() {
    let mut clock = LaneClock::new(grant(1000), None, at(10));
    let first = (Timestamp::compose(1000, FIRST_LANE + 5), at(10).after(NODE_PACE));
    assert_eq!((clock.peek(), clock.take()), (Some(first), Some(first)));
    let (ts, due) = std::iter::from_fn(|| clock.take()).nth(767).unwrap();
    assert_eq!((ts.physical_ms(), due), (1001, at(15)));

    clock.observe(Timestamp::compose(1050, 9), at(20));
    clock.observe(Timestamp::compose(1050, 11), at(21));
    let next = (Timestamp::compose(1050, FIRST_LANE + 5), at(20).after(NODE_PACE));
    assert_eq!(clock.take(), Some(next));
}

#[test]
fn a_grant_ends_and_the_next_one_repeats_nothing() {
    let mut clock = LaneClock::new(grant(1000), None, at(0));
    clock.observe(Timestamp::compose(1090, 0), at(1));
    let (taken, _) = clock.take().unwrap();
    let mut renewed = LaneClock::new(grant(1050), Some(clock), at(2));
    assert!(renewed.take().is_some_and(|(ts, due)| ts > taken && due == at(2).after(NODE_PACE)));

    clock.observe(Timestamp::compose(1100, 0), at(3));
    assert_eq!(clock.take(), None);
}
