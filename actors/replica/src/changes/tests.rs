//! Tests of the journal, and of the findings that fill its gaps.
use super::{Findings, Journal};
use troupe_types::changes::{ChangeId, Listing};
use troupe_types::{KeyRange, Timestamp};

fn started_at(ts: u64) -> Journal {
    let mut journal = Journal::default();
    let gap = journal.keep_running().unwrap();
    journal.close_gaps(gap, Timestamp(ts));
    journal
}

fn note(journal: &mut Journal, ts: u64, key: &'static str) {
    journal.note(ChangeId { ts: Timestamp(ts), key: key.into() });
}

/// Returns the changes of `a` and `b` after `ts`, if the journal knows them all.
fn after(journal: &Journal, ts: u64) -> Option<Vec<u64>> {
    let mut listing =
        Listing::new(ChangeId::after(Timestamp(ts))..ChangeId::after(Timestamp::MAX), u64::MAX);
    let gaps = journal.list(&KeyRange::new("a", "c"), &mut listing);
    gaps.is_empty().then(|| listing.ids().map(|id| id.ts.get()).collect())
}

#[test]
fn it_knows_only_the_changes_after_its_start() {
    assert_eq!(after(&Journal::default(), 10), None);
    let mut journal = started_at(10);
    [(13, "a"), (12, "c"), (11, "b")].into_iter().for_each(|(ts, key)| note(&mut journal, ts, key));
    assert_eq!(
        [9, 10, 11].map(|ts| after(&journal, ts)),
        [None, Some(vec![11, 13]), Some(vec![13])]
    );
}

#[test]
fn a_gap_needs_a_timestamp_that_was_requested_after_it() {
    let mut journal = started_at(10);
    journal.note_gap(KeyRange::new("x", "y"));
    assert_eq!(after(&journal, 10), Some(vec![]));
    let earlier = journal.keep_running().unwrap();
    journal.note_gap(KeyRange::new("b", "d"));
    journal.close_gaps(earlier, Timestamp(20));
    assert_eq!(after(&journal, 99), None);
    let later = journal.keep_running().unwrap();
    journal.close_gaps(later, Timestamp(30));
    assert_eq!([29, 30].map(|ts| after(&journal, ts)), [None, Some(vec![])]);
}

#[test]
fn it_forgets_old_changes_and_stops_without_readers() {
    let mut journal = started_at(0);
    for ts in 1..=1000 {
        note(&mut journal, ts, "a");
        journal.keep_running();
    }
    assert_eq!([487, 488].map(|ts| after(&journal, ts)), [None, Some((489..=1000).collect())]);
    (1001..2000).for_each(|ts| note(&mut journal, ts, "a"));
    assert!(!journal.is_running());
    journal.keep_running();
    assert_eq!(after(&journal, 1999), None);
}

fn window(after: u64, upto: u64) -> std::ops::Range<ChangeId> {
    ChangeId::after(Timestamp(after))..ChangeId::after(Timestamp(upto))
}

/// Holds one scan of `b` to `d`, which has covered the times 11 to 20.
fn one_finding() -> Findings {
    let (mut findings, mut listing) = (Findings::default(), Listing::new(window(10, 20), 1 << 20));
    for (ts, key) in [(12, "b"), (20, "c")] {
        listing.add(ChangeId { ts: Timestamp(ts), key: key.into() });
    }
    findings.keep(KeyRange::new("b", "d"), listing);
    findings
}

/// Returns the changes from `start` on between two times, and the time up to which they are complete.
fn recall(journal: &Journal, start: &'static str, times: [u64; 2]) -> Option<(Vec<u64>, u64)> {
    let (range, window) = (KeyRange::new(start, "z"), window(times[0], times[1]));
    let mut listing = Listing::new(window.clone(), 1 << 20);
    let part = one_finding().find(&range, &window)?.list(&range, journal, &mut listing);
    assert_eq!(part, Some(KeyRange::new(start, "d")));
    Some((listing.ids().map(|id| id.ts.get()).collect(), listing.window().end.resolved().get()))
}

#[test]
fn a_finding_serves_only_the_keys_and_times_that_were_scanned() {
    let stopped = Journal::default();
    assert_eq!(recall(&stopped, "b", [10, 30]), Some((vec![12, 20], 20)));
    assert_eq!(recall(&stopped, "b", [12, 30]), Some((vec![20], 20)));
    assert_eq!(recall(&stopped, "c", [10, 30]), Some((vec![20], 20)));
    for (start, after) in [("a", 10), ("d", 10), ("b", 9), ("b", 20)] {
        assert_eq!(recall(&stopped, start, [after, 30]), None);
    }
}

#[test]
fn the_journal_continues_a_finding_unless_it_began_later() {
    let mut journal = started_at(20);
    [(21, "b"), (22, "d")].into_iter().for_each(|(ts, key)| note(&mut journal, ts, key));
    assert_eq!(recall(&journal, "b", [10, 30]), Some((vec![12, 20, 21], 30)));
    assert_eq!(recall(&journal, "b", [10, 15]), Some((vec![12], 15)));
    assert_eq!(recall(&started_at(21), "b", [10, 30]), Some((vec![12, 20], 20)));
}

#[test]
fn old_findings_make_way() {
    let mut findings = one_finding();
    (0..1024).for_each(|_| findings.keep(KeyRange::new("x", "y"), Listing::new(window(1, 2), 0)));
    assert!(findings.find(&KeyRange::new("b", "c"), &window(10, 20)).is_none());
}
