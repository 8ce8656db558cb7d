//! Tests of the journal.
use super::Journal;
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
