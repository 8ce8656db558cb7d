//! Tests of how often a Region is scanned for expired values.
use super::*;

const REGION: RegionId = RegionId(7);

fn seconds(count: u64) -> UnixMillis {
    UnixMillis(count * 1000)
}

/// Finishes a scan that ran for `took` seconds and found no expiring values.
fn finish(schedule: &ExpirySchedule, second: u64, took: u64) {
    let took = Duration::from_secs(took);
    schedule.finish_scan(REGION, seconds(second), took, ExpiryScanResult::NoneExpire);
}

/// Regression: writing a value with a one-second TTL every second made the Store scan the Region's
/// raw rows continuously.
#[test]
fn short_lived_values_cause_one_scan_per_minute() {
    let schedule = ExpirySchedule::default();
    let (mut scans, mut busy_until) = (Vec::new(), 0);
    for second in 1000..2000 {
        schedule.note(REGION, seconds(second + 1));
        if busy_until == second {
            finish(&schedule, second, 5);
        }
        if busy_until <= second && schedule.take_due(seconds(second)) == Some(REGION) {
            scans.push(second);
            busy_until = second + 5;
        }
    }
    assert_eq!(scans[0], 1061, "a minute after the first expiry");
    let pauses: Vec<_> = scans.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses.iter().all(|pause| *pause == 65), "{pauses:?}");
}

#[test]
fn the_most_overdue_region_comes_first() {
    let schedule = ExpirySchedule::default();
    schedule.note(RegionId(1), seconds(300));
    schedule.note(RegionId(2), seconds(200));
    schedule.note(RegionId(2), seconds(250));
    schedule.note(RegionId(3), seconds(100));
    schedule.forget(RegionId(3));
    let due = |now| schedule.take_due(seconds(now));
    assert_eq!(due(259), None);
    assert_eq!((due(400), due(400), due(400)), (Some(RegionId(2)), Some(RegionId(1)), None));
    // A Region that could not be scanned is due again after the minimum interval.
    schedule.note_unknown(RegionId(1));
    assert_eq!((due(459), due(460)), (None, Some(RegionId(1))));
}

/// Regression: one short-lived value in a large Region kept the disk busy half of the time.
#[test]
fn the_scan_interval_grows_with_the_scan_duration() {
    let schedule = ExpirySchedule::default();
    schedule.note_unknown(REGION);
    assert_eq!(schedule.take_due(seconds(100)), Some(REGION));
    finish(&schedule, 1100, 1000);
    schedule.note(REGION, seconds(1101));
    assert_eq!(
        (schedule.take_due(seconds(11_099)), schedule.take_due(seconds(11_100))),
        (None, Some(REGION))
    );
}

#[test]
fn the_absence_of_expiring_values_is_reported_once() {
    let schedule = ExpirySchedule::default();
    assert!(!schedule.take_none_expire(REGION), "not scanned yet");
    finish(&schedule, 0, 0);
    assert!(schedule.take_none_expire(REGION) && !schedule.take_none_expire(REGION));
    finish(&schedule, 0, 0);
    schedule.note(REGION, seconds(1));
    assert!(!schedule.take_none_expire(REGION));
    // The value was stored during the scan.
    finish(&schedule, 0, 0);
    assert!(!schedule.take_none_expire(REGION));
}

/// Regression: a Region that was scanned while the clock was far ahead was never scanned again.
#[test]
fn scans_resume_once_the_clock_is_corrected() {
    let schedule = ExpirySchedule::default();
    schedule.note(REGION, seconds(100));
    assert_eq!(schedule.take_due(seconds(1_000_000)), Some(REGION));
    finish(&schedule, 1_000_000, 0);
    schedule.note(REGION, seconds(200));
    assert_eq!(
        (schedule.take_due(seconds(259)), schedule.take_due(seconds(260))),
        (None, Some(REGION))
    );
}
