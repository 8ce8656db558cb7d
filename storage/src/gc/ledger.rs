//! Remembers when each span of a column family needs another look. Pure.
//!
//! The ledger only schedules work. Losing it costs a new sample, and an error in it delays a collection.
use bytes::Bytes;
use std::ops::RangeInclusive;
use troupe_types::{KeyRange, Timestamp};

/// When to look at a span again: at the safe point `due`, or after `writes` new records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Revisit {
    pub(crate) due: Timestamp,
    pub(crate) writes: u64,
}

impl Revisit {
    pub(crate) const NEVER: Self = Self::at(Timestamp::MAX);
    pub(crate) const NOW: Self = Self::at(Timestamp::ZERO);

    pub(crate) const fn at(due: Timestamp) -> Self {
        Self { due, writes: u64::MAX }
    }

    fn sooner(self, other: Self) -> Self {
        Self { due: self.due.min(other.due), writes: self.writes.min(other.writes) }
    }
}

#[derive(Debug)]
struct Span {
    start: Bytes,
    revisit: Revisit,
    written: u64,
}

impl Span {
    fn is_due(&self, safe_point: Timestamp) -> bool {
        self.revisit.due <= safe_point || self.written >= self.revisit.writes
    }
}

/// Invariant: the spans are sorted, and the first starts at the empty key.
#[derive(Debug)]
pub(crate) struct Ledger(Vec<Span>);

impl Default for Ledger {
    fn default() -> Self {
        Self(vec![Span { start: Bytes::new(), revisit: Revisit::NOW, written: 0 }])
    }
}

impl Ledger {
    /// Counts a new record.
    pub(crate) fn written(&mut self, row: &[u8]) {
        let at = self.position(row);
        self.0[at].written += 1;
    }

    /// Has the spans in `range` looked at no later than `revisit` says.
    pub(crate) fn schedule(&mut self, range: &KeyRange, revisit: Revisit) {
        let overlapping = self.overlapping(range);
        for span in &mut self.0[overlapping] {
            span.revisit = span.revisit.sooner(revisit);
        }
    }

    pub(crate) fn has_due(&self, safe_point: Timestamp) -> bool {
        self.0.iter().any(|span| span.is_due(safe_point))
    }

    /// Replaces the spans with `ranges`, which must cover all keys in order. Returns those that are
    /// due, which the caller must [schedule](Ledger::schedule) again.
    pub(crate) fn take_due(
        &mut self,
        ranges: Vec<KeyRange>,
        safe_point: Timestamp,
    ) -> Vec<KeyRange> {
        let (mut spans, mut due) = (Vec::with_capacity(ranges.len()), Vec::new());
        for range in ranges {
            let blank = || Span { start: range.start.clone(), revisit: Revisit::NEVER, written: 0 };
            let mut span = blank();
            for old in &self.0[self.overlapping(&range)] {
                span.revisit = span.revisit.sooner(old.revisit);
                span.written = span.written.max(old.written);
            }
            if span.is_due(safe_point) {
                span = blank();
                due.push(range);
            }
            spans.push(span);
        }
        self.0 = spans;
        due
    }

    fn position(&self, row: &[u8]) -> usize {
        self.0[1..].partition_point(|span| span.start <= row)
    }

    fn overlapping(&self, range: &KeyRange) -> RangeInclusive<usize> {
        let first = self.position(&range.start);
        let is_inside = |span: &Span| range.end.is_empty() || span.start < range.end;
        first..=first + self.0[first + 1..].partition_point(is_inside)
    }
}
