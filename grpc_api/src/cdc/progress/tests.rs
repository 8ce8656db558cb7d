//! Tests of which resolved timestamps are reported together.
use super::*;

#[test]
fn neighbours_share_a_timestamp_that_is_new_and_true_for_each() {
    let at = |ms| Timestamp::compose(ms, 0);
    // The request, the Region, and the times that were reported and have been reached.
    let mut all = [
        (1, 1, 0, 5000),
        (1, 2, 0, 5100),
        (1, 3, 0, 100),
        (1, 4, 5050, 5200),
        (1, 5, 5000, 5000),
        (2, 1, 0, 5200),
    ]
    .map(|(request, region, reported, reached)| {
        (Name { request, region }, Progress { reported: at(reported), reached: at(reached) })
    });
    let mut next = || report(all.iter_mut().map(|(name, it)| (*name, it)));
    let expected =
        [(1, vec![3], 100), (1, vec![1, 2], 5000), (1, vec![4], 5200), (2, vec![1], 5200)]
            .map(|(request_id, regions, ms)| ResolvedTs { regions, ts: at(ms).get(), request_id });
    assert_eq!(next(), expected);
    assert_eq!(next(), []);
}
