//! Tests of when a Store runs garbage collection.
use super::*;

const DONE: Collected = Collected { records: 0, has_more: false };
const MORE: Collected = Collected { records: 0, has_more: true };

fn at(seconds: u64) -> Moment {
    Moment(0).after(Duration::from_secs(1000 + seconds))
}

fn collector() -> Collector {
    let (min_interval, max_interval) = (Duration::from_secs(1), Duration::from_secs(600));
    Collector::new(CollectOptions { min_interval, max_interval })
}

#[test]
fn nothing_is_collected_before_a_safe_point_is_received() {
    let mut one = collector();
    assert!(!one.begin(at(0)));
    assert!(!one.begin(at(9999)));
    one.heard(Timestamp(7));
    assert!(one.begin(at(9999)));
}

#[test]
fn a_request_triggers_one_run_without_a_safe_point() {
    let mut one = collector();
    one.request();
    assert!(one.begin(at(0)));
    one.ended(at(0), MORE);
    assert!(one.begin(at(5)), "the last run left work undone");
    one.ended(at(5), DONE);
    assert!(!one.begin(at(9999)));
}

#[test]
fn each_safe_point_triggers_one_run() {
    let mut one = collector();
    one.heard(Timestamp(7));
    assert!(one.begin(at(0)));
    assert!(!one.begin(at(0)), "one run at a time");
    one.ended(at(0), DONE);
    one.heard(Timestamp(6));
    assert!(!one.begin(at(5)), "a stale safe point starts no run");
    one.heard(Timestamp(8));
    assert!(one.begin(at(5)));
}

#[test]
fn a_safe_point_received_during_a_run_triggers_another() {
    let mut one = collector();
    one.heard(Timestamp(7));
    assert!(one.begin(at(0)));
    one.heard(Timestamp(8));
    one.ended(at(1), DONE);
    assert!(one.begin(at(10)));
    one.ended(at(11), DONE);
    assert!(!one.begin(at(30)));
}

#[test]
fn the_delay_after_a_run_matches_its_duration() {
    let mut one = collector();
    one.heard(Timestamp(7));
    assert!(one.begin(at(0)));
    one.ended(at(30), MORE);
    assert!(!one.begin(at(59)));
    assert!(one.begin(at(60)), "the last run left work undone");
    one.ended(at(60), MORE);
    assert!(!one.begin(at(60)), "the minimum delay applies after a short run");
    assert!(one.begin(at(61)));
}

#[test]
fn a_run_starts_periodically_without_a_new_safe_point() {
    let mut one = collector();
    one.heard(Timestamp(7));
    assert!(one.begin(at(0)));
    one.ended(at(1), DONE);
    assert!(!one.begin(at(600)));
    assert!(one.begin(at(601)));
}

#[test]
fn removed_records_are_announced_once_at_the_end_of_a_pass() {
    let mut one = collector();
    let some = Collected { records: 5, ..MORE };
    let announced = [(0, some), (1, some), (2, DONE), (3, DONE)].map(|(second, collected)| {
        one.request();
        assert!(one.begin(at(second)));
        one.ended(at(second), collected)
    });
    assert_eq!(announced, [false, false, true, false]);
}
