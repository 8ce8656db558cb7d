//! Tests when an outage is logged.
use super::*;

#[test]
fn an_outage_is_logged_when_it_begins_changes_or_ends_and_rarely_in_between() {
    let regions = |count| Outage::Regions(WithoutMajority { count, ..Default::default() });
    let steps = [
        (0, None, None),
        (10, Some(Outage::Pd), Some(Line::Warn(Outage::Pd))),
        (600, Some(Outage::Pd), None),
        (610, Some(Outage::Pd), Some(Line::Warn(Outage::Pd))),
        (620, Some(regions(2)), Some(Line::Warn(regions(2)))),
        (630, Some(regions(3)), None),
        (640, None, Some(Line::Ended { lasted: Duration::from_secs(630) })),
        (650, None, None),
    ];
    let mut log = OutageLog::default();
    for (second, outage, line) in steps {
        let now = Moment(0).after(Duration::from_secs(second));
        assert_eq!(log.observe(outage, now), line, "after {second} s");
    }
}
