//! Tests the spans of deleted keys.
use super::*;
use crate::mvcc::keys::Ordered;
use troupe_types::key::txn_key;

fn row(n: u64) -> Bytes {
    Ordered::of(&txn_key(0, &n.to_be_bytes())).bytes().clone()
}

fn run(from: u64, to: u64, since: u64) -> DeadRun {
    DeadRun { rows: KeyRange::new(row(from), row(to)), since: Timestamp(since), keys: to - from }
}

fn lock(n: u64) -> WriteBatch {
    WriteBatch { changes: vec![Modify::Put(Cf::Lock, row(n), Bytes::new())] }
}

fn skipped_to(spans: &Arc<DeadSpans>, from: u64, ts: u64) -> Option<Bytes> {
    spans.view().around(&row(from), Timestamp(ts)).map(|rows| rows.end)
}

#[test]
fn a_report_leaves_out_a_write_that_is_still_running() {
    let spans = Arc::new(DeadSpans::default());
    let writing = spans.write(&lock(5));
    spans.view().report(&run(0, 10, 1), Vec::new());
    assert_eq!(skipped_to(&spans, 0, 1), Some(row(5)));
    drop(writing);
    assert_eq!((skipped_to(&spans, 5, 1), skipped_to(&spans, 6, 1)), (None, Some(row(10))));
}

#[test]
fn a_scan_that_has_missed_forgotten_writes_reports_nothing() {
    let spans = Arc::new(DeadSpans::default());
    let old = spans.view();
    (5..10_000).for_each(|n| drop(spans.write(&lock(n))));
    old.report(&run(0, 6, 1), Vec::new());
    assert_eq!(skipped_to(&spans, 5, 1), None);
    assert!(spans.state.lock().finished_bytes <= MAX_FINISHED_BYTES);
}

#[test]
fn an_old_read_loses_only_recent_spans() {
    let spans = Arc::new(DeadSpans::default());
    (0..5000).for_each(|n| spans.view().report(&run(n * 8, n * 8 + 8, n), Vec::new()));
    assert_eq!(spans.state.lock().spans.len(), MAX_CHAIN);
    assert_eq!(skipped_to(&spans, 0, 4999), Some(row(40_000)));
    for age in [1, 10, 100, 500] {
        assert!(skipped_to(&spans, 0, 4999 - age) >= Some(row((5000 - 8 * age) * 8)), "{age}");
    }
}

#[test]
fn writes_into_a_span_use_bounded_memory_and_spare_what_follows_them() {
    let spans = Arc::new(DeadSpans::default());
    spans.view().report(&run(0, 1_000_000, 1), Vec::new());
    (1..40_000).for_each(|n| drop(spans.write(&lock(n))));
    assert!(spans.state.lock().span_bytes <= MAX_SPAN_BYTES);
    assert_eq!(skipped_to(&spans, 40_000, 1), Some(row(1_000_000)));
}
