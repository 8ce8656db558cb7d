//! Tests which timeouts belong to one series.
use super::*;

#[test]
fn a_timeout_after_a_long_gap_starts_a_new_series() {
    let (mut timeouts, region) = (RepairTimeouts::default(), RegionId(7));
    let (start, mut now) = (Moment(1), Moment(1));
    timeouts.note(region, start);
    // The gap counts from the latest timeout, so a series may last longer than that.
    for _ in 0..3 {
        now = now.after(SERIES_GAP - Duration::from_secs(1));
        timeouts.note(region, now);
        assert_eq!(timeouts.0[&region].first, start);
    }
    now = now.after(SERIES_GAP);
    timeouts.note(region, now);
    assert_eq!(timeouts.0[&region].first, now);
}
