//! Tracks which parts of a query's range remain, and decides which to run and to merge.
//!
//! Invariant: the parts are disjoint and in key order. Every row of the query's range is in an
//! output that has been taken, in the outputs of a part, or in the `rest` of a part.
use super::super::resolver::ReadContext;
use bytes::Bytes;
use std::collections::VecDeque;
use troupe_types::command::{QueryPage, SMALL_READ};
use troupe_types::txn::LockInfo;
use troupe_types::{Key, KeyRange};

/// Maximum number of concurrent tasks of one query.
const MAX_CONCURRENCY: usize = 16;
/// Memory limits for outputs that are in flight or unmerged, for streaming and for other queries. The
/// first task of a round may exceed them.
const STREAM_BYTES: u64 = 4 << 20;
const MERGE_BYTES: u64 = 16 << 20;
/// A part's allowance grows by this factor when a task fills it, up to a quarter of the memory limit.
const GROWTH: u64 = 4;

/// A key range that runs one task at a time.
pub(super) struct Part {
    pub(super) rest: Option<KeyRange>,
    /// The lock at the start of `rest`.
    pub(super) lock: Option<Box<LockInfo>>,
    pub(super) context: ReadContext,
    /// The limit for the result of the next task.
    pub(super) allowance_bytes: u64,
    max_allowance_bytes: u64,
    /// Reading ahead has failed, so the part waits until it is the first.
    pub(super) is_deferred: bool,
    /// Outputs that have not been merged yet, and the memory they need.
    outputs: Vec<Bytes>,
    output_bytes: u64,
}

impl Part {
    fn new(range: KeyRange, context: ReadContext) -> Self {
        Self {
            rest: Some(range),
            lock: None,
            context,
            allowance_bytes: SMALL_READ,
            max_allowance_bytes: SMALL_READ,
            is_deferred: false,
            outputs: Vec::new(),
            output_bytes: 0,
        }
    }

    /// Records the result of a task, after which `rest` remains of this part.
    pub(super) fn record(&mut self, page: QueryPage, rest: Option<KeyRange>) {
        let growth = if page.is_full { GROWTH } else { 1 };
        self.allowance_bytes = (self.allowance_bytes * growth).min(self.max_allowance_bytes);
        (self.rest, self.lock) = (rest.filter(|_| !page.has_failed), page.lock);
        self.output_bytes += page.memory_bytes;
        self.outputs.push(page.output);
    }
}

/// The unfinished parts of a query.
pub(super) struct Parts {
    all: VecDeque<Part>,
    /// Only this many parts at the front run. It starts at one, so a small `limit` costs a single task.
    concurrency: usize,
    /// Outputs are merged in key order, so all parts but the first only read ahead.
    pub(super) is_streaming: bool,
}

impl Parts {
    pub(super) fn new(range: Option<KeyRange>, context: ReadContext, is_streaming: bool) -> Self {
        let all = range.map(|range| Part::new(range, context)).into_iter().collect();
        Self { all, concurrency: 1, is_streaming }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the part at `position` if it is one of those that may run.
    pub(super) fn get(&self, position: usize) -> Option<&Part> {
        self.all.get(position).filter(|_| position < self.concurrency)
    }

    /// Splits the part at `position` at `boundary`, if it has keys on both sides.
    pub(super) fn split(&mut self, position: usize, boundary: &Key) {
        let part = &mut self.all[position];
        let Some(rest) =
            part.rest.as_mut().filter(|it| it.start < *boundary && it.contains(boundary))
        else {
            return;
        };
        let after =
            KeyRange::new(boundary.clone(), std::mem::replace(&mut rest.end, boundary.clone()));
        let next = Part::new(after, part.context.clone());
        self.all.insert(position + 1, next);
    }

    /// Returns the parts to run in the next round, within `fair_bytes` of memory. The query needs the
    /// first to make progress.
    pub(super) fn begin_round(&mut self, fair_bytes: u64) -> Option<(&mut Part, Vec<&mut Part>)> {
        let max_bytes = fair_bytes.min(if self.is_streaming { STREAM_BYTES } else { MERGE_BYTES });
        for part in &mut self.all {
            part.max_allowance_bytes = SMALL_READ.max(max_bytes / 4);
        }
        let mut bytes = self.output_bytes();
        let mut unfinished =
            self.all.iter_mut().take(self.concurrency).filter(|part| part.rest.is_some());
        let first = unfinished.next()?;
        bytes += first.allowance_bytes;
        let others = unfinished.filter(|part| !part.is_deferred).take_while(|part| {
            bytes += part.allowance_bytes;
            bytes <= max_bytes
        });
        Some((first, others.collect()))
    }

    /// Returns the memory for the outputs that are waiting.
    pub(super) fn output_bytes(&self) -> u64 {
        self.all.iter().map(|part| part.output_bytes).sum()
    }

    /// Returns the outputs that can be merged, and drops the parts that are finished.
    pub(super) fn end_round(&mut self) -> Vec<Bytes> {
        let mut outputs = Vec::new();
        for part in &mut self.all {
            outputs.append(&mut part.outputs);
            part.output_bytes = 0;
            if self.is_streaming && part.rest.is_some() {
                break;
            }
        }
        self.all.retain(|part| part.rest.is_some() || !part.outputs.is_empty());
        self.concurrency = (self.concurrency * 2).min(MAX_CONCURRENCY);
        outputs
    }
}
