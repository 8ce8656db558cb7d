//! Remembers spans of transactional keys that are all deleted, so that scans can jump over them. Otherwise
//! each read of a queue's head would step over every job that garbage collection has yet to remove.
//!
//! ```text
//! q/1 … q/899     q/900    q/901 … q/950    q/951 …
//! └── span ──┘    held     └─── span ───┘   live
//! ```
//! A span says: none of these keys has a lock, nor a value at `since` or later. Scans report spans
//! (`mvcc::dead`), and three rules keep them true:
//!
//! 1. Before the engine writes a lock or a commit record, it cuts the key out of its span.
//! 2. A scan's report leaves out the keys of every write that its snapshot may lack.
//! 3. Only snapshots that were taken after the report use the span.
//!
//! Removing rows needs no cut, because it never uncovers a value (see [`crate::gc`]). Spans describe one
//! engine and stay in its memory, so leader changes, splits and merges do not concern them.
use super::{Cf, Modify, WriteBatch};
use crate::mvcc::keys::{TS_LEN, rows_of_key};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_types::key::TXN_PREFIX;
use troupe_types::{KeyRange, Timestamp};

const MAX_SPAN_BYTES: usize = 4 << 20;
/// A scan that has missed more writes than these reports nothing.
const MAX_FINISHED_BYTES: usize = 1 << 20;
/// The cost of a span or a written key, apart from its bounds.
const ENTRY_BYTES: usize = 128;
/// Adjacent spans stay apart up to this number. A merged span serves only the reads that its newest part
/// serves, so a slightly old read would lose all of it.
const MAX_CHAIN: usize = 16;

/// The spans of one engine.
#[derive(Default)]
pub(crate) struct DeadSpans {
    /// Advances, with `state` locked, whenever a write finishes or a scan reports.
    clock: AtomicU64,
    state: Mutex<State>,
}

/// The spans as one snapshot may use them.
#[derive(Clone)]
pub struct DeadView {
    spans: Arc<DeadSpans>,
    /// The snapshot has all writes that had finished by then.
    taken: u64,
}

/// Engine rows in which a scan has met only deleted keys.
#[derive(Clone, Debug)]
pub(crate) struct DeadRun {
    /// Has an end.
    pub(crate) rows: KeyRange,
    /// The latest of the deletions.
    pub(crate) since: Timestamp,
    pub(crate) keys: u64,
}

/// A write in progress. Drop it once new snapshots have the write.
#[must_use]
pub(crate) struct Writing<'a> {
    spans: &'a DeadSpans,
    id: u64,
}

#[derive(Clone)]
struct Span {
    end: Bytes,
    since: Timestamp,
    reported: u64,
    used: u64,
    /// An estimate, which only guides merges.
    keys: u64,
}

#[derive(Default)]
struct State {
    /// By start. They do not overlap.
    spans: BTreeMap<Bytes, Span>,
    span_bytes: usize,
    /// The rows of unfinished writes, by id.
    running: BTreeMap<u64, Vec<KeyRange>>,
    last_id: u64,
    /// The rows of the latest writes, and when they finished.
    finished: VecDeque<(u64, Vec<KeyRange>)>,
    finished_bytes: usize,
    /// When the newest write finished that is no longer listed.
    forgotten: u64,
}

impl DeadSpans {
    /// Returns the view for a snapshot, which must be taken *after* this call.
    pub(crate) fn view(self: &Arc<Self>) -> DeadView {
        DeadView { spans: self.clone(), taken: self.now() }
    }

    /// Announces `batch`. Returns `None` if it cannot affect a span.
    pub(crate) fn write(&self, batch: &WriteBatch) -> Option<Writing<'_>> {
        let keys = batch.changes.iter().filter_map(written_key);
        let rows: Vec<_> =
            keys.filter(|key| key.first() == Some(&TXN_PREFIX)).map(rows_of_key).collect();
        (!rows.is_empty()).then(|| self.begin(rows))
    }

    /// Announces any change to the engine rows in `rows`.
    pub(crate) fn replace(&self, rows: &KeyRange) -> Writing<'_> {
        self.begin(vec![rows.clone()])
    }

    /// Announces a file, whose keys are unknown.
    pub(crate) fn ingest(&self, cf: Cf) -> Option<Writing<'_>> {
        matches!(cf, Cf::Lock | Cf::Write).then(|| self.replace(&KeyRange::default()))
    }

    fn begin(&self, mut rows: Vec<KeyRange>) -> Writing<'_> {
        rows.retain(|rows| !rows.is_empty());
        let (mut state, now) = (self.state.lock(), self.now());
        rows.iter().for_each(|rows| state.cut(rows, now));
        state.evict();
        state.last_id += 1;
        let id = state.last_id;
        state.running.insert(id, rows);
        Writing { spans: self, id }
    }

    fn now(&self) -> u64 {
        self.clock.load(Ordering::Acquire)
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::AcqRel) + 1
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        let mut state = self.spans.state.lock();
        let rows = state.running.remove(&self.id).unwrap_or_default();
        state.finished_bytes += bytes_of(&rows);
        state.finished.push_back((self.spans.tick(), rows));
        while state.finished_bytes > MAX_FINISHED_BYTES
            && let Some((at, rows)) = state.finished.pop_front()
        {
            state.finished_bytes -= bytes_of(&rows);
            state.forgotten = at;
        }
    }
}

impl DeadView {
    /// Returns the rows that a read at `ts` may skip, if they include `row`. They start where its span does.
    pub(crate) fn around(&self, row: &[u8], ts: Timestamp) -> Option<KeyRange> {
        let (mut state, now) = (self.spans.state.lock(), self.spans.now());
        let start = state.start_of(row)?.clone();
        let mut end = start.clone();
        for (next, span) in state.spans.range_mut(start.clone()..) {
            if *next != end || span.since > ts || span.reported > self.taken {
                break;
            }
            span.used = now;
            end = span.end.clone();
        }
        (end != start).then_some(KeyRange { start, end })
    }

    /// Remembers `run`, except for the rows in `locked`.
    pub(crate) fn report(&self, run: &DeadRun, locked: Vec<KeyRange>) {
        let mut state = self.spans.state.lock();
        if state.forgotten > self.taken {
            return;
        }
        let missed = state.finished.iter().rev().take_while(|(at, _)| *at > self.taken);
        let written = missed.map(|(_, rows)| rows).chain(state.running.values()).flatten();
        let known = state.overlapping(&run.rows);
        let mut holes = locked;
        holes.extend(written.filter_map(|rows| rows.intersect(&run.rows)));
        holes.extend(known.map(|(start, span)| KeyRange::new(start.clone(), span.end.clone())));
        holes.sort();
        let (gaps, now) = (without(&run.rows, &holes), self.spans.tick());
        for KeyRange { start, end } in &gaps {
            let (end, keys) = (end.clone(), run.keys / gaps.len() as u64);
            let span = Span { end, since: run.since, reported: now, used: now, keys };
            state.insert(start.clone(), span);
        }
        gaps.iter().for_each(|gap| state.shorten_chain(&gap.start, now));
        state.evict();
    }
}

impl State {
    /// Returns the start of the span that contains `row`.
    fn start_of(&self, row: &[u8]) -> Option<&Bytes> {
        let upto = (Bound::Unbounded, Bound::Included(row));
        let (start, span) = self.spans.range::<[u8], _>(upto).next_back()?;
        (row < &span.end[..]).then_some(start)
    }

    fn overlapping<'a>(
        &'a self,
        rows: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Span)> {
        let first = self.start_of(&rows.start).unwrap_or(&rows.start);
        let later = self.spans.range::<Bytes, _>(first..);
        later.take_while(move |(start, _)| rows.end.is_empty() || **start < rows.end)
    }

    fn insert(&mut self, start: Bytes, span: Span) {
        self.span_bytes += ENTRY_BYTES + start.len() + span.end.len();
        self.spans.insert(start, span);
    }

    fn remove(&mut self, start: &Bytes) -> Span {
        let span = self.spans.remove(start).expect("invariant: the span was just listed");
        self.span_bytes -= ENTRY_BYTES + start.len() + span.end.len();
        span
    }

    fn cut(&mut self, rows: &KeyRange, now: u64) {
        let starts: Vec<_> = self.overlapping(rows).map(|(start, _)| start.clone()).collect();
        for start in starts {
            let span = self.remove(&start);
            let keys = span.keys / 2;
            if start < rows.start {
                self.insert(start, Span { end: rows.start.clone(), keys, ..span });
            }
            if !rows.end.is_empty() && rows.end < span.end {
                // Ascending writes leave many empty spans behind, which must not crowd this one out.
                self.insert(rows.end.clone(), Span { keys, used: now, ..span });
            }
        }
    }

    /// Returns the starts of the span that contains `row` and of those that adjoin it, in order.
    fn chain(&self, row: &Bytes) -> Vec<Bytes> {
        let Some(mut first) = self.start_of(row) else { return Vec::new() };
        for (start, span) in self.spans.range::<Bytes, _>(..first).rev() {
            if span.end != *first {
                break;
            }
            first = start;
        }
        let (mut starts, mut end) = (Vec::new(), first);
        for (start, span) in self.spans.range::<Bytes, _>(first..) {
            if start != end {
                break;
            }
            starts.push(start.clone());
            end = &span.end;
        }
        starts
    }

    /// Merges the small and the old spans around `row`, which costs old reads the least.
    fn shorten_chain(&mut self, row: &Bytes, now: u64) {
        let starts = self.chain(row);
        let harm = |at: &usize| {
            let (left, right) = (&self.spans[&starts[at - 1]], &self.spans[&starts[*at]]);
            let age = now - left.reported.max(right.reported);
            (left.keys + right.keys + 1).saturating_mul(1 << 20) / (age + 1)
        };
        let mut joints: Vec<usize> = (1..starts.len()).collect();
        joints.sort_by_cached_key(harm);
        joints.truncate(starts.len().saturating_sub(MAX_CHAIN));
        // From the back, so that the left span still has its start.
        joints.sort_unstable();
        for at in joints.into_iter().rev() {
            let (left, right) = (self.remove(&starts[at - 1]), self.remove(&starts[at]));
            let merged = Span {
                end: right.end,
                since: left.since.max(right.since),
                reported: left.reported.max(right.reported),
                used: left.used.max(right.used),
                keys: left.keys + right.keys,
            };
            self.insert(starts[at - 1].clone(), merged);
        }
    }

    /// If the spans are over their limit, forgets the half that has gone unused longest.
    fn evict(&mut self) {
        if self.span_bytes <= MAX_SPAN_BYTES {
            return;
        }
        let mut all: Vec<_> =
            self.spans.iter().map(|(start, span)| (span.used, span.keys, start.clone())).collect();
        all.sort_unstable();
        for (_, _, start) in all {
            if self.span_bytes > MAX_SPAN_BYTES / 2 {
                self.remove(&start);
            }
        }
    }
}

/// Returns the encoded key to which `change` adds a lock or a commit record.
fn written_key(change: &Modify) -> Option<&[u8]> {
    match change {
        Modify::Put(Cf::Lock, key, _) => Some(key),
        Modify::Put(Cf::Write, row, _) | Modify::ReplaceRecord(row, _) => {
            Some(&row[..row.len().saturating_sub(TS_LEN)])
        }
        Modify::Put(..) | Modify::Delete(..) | Modify::DeleteRange(..) => None,
    }
}

fn bytes_of(rows: &[KeyRange]) -> usize {
    ENTRY_BYTES + rows.iter().map(|it| ENTRY_BYTES + it.start.len() + it.end.len()).sum::<usize>()
}

/// Returns the parts of `rows` outside `holes`, which must be sorted by start and have ends.
pub(crate) fn without(rows: &KeyRange, holes: &[KeyRange]) -> Vec<KeyRange> {
    let (mut parts, mut rest) = (Vec::new(), rows.clone());
    for hole in holes {
        let Some(hole) = hole.intersect(&rest) else { continue };
        if rest.start < hole.start {
            parts.push(KeyRange::new(rest.start, hole.start));
        }
        rest.start = hole.end;
    }
    parts.extend(Some(rest).filter(|rest| !rest.is_empty()));
    parts
}

#[cfg(test)]
mod tests;
