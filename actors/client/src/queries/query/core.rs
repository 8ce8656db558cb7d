//! Tracks which parts of a query's range remain, and decides which to run and to merge.
//!
//! Invariant: the parts are disjoint and in key order. Every row of the query's range is in an
//! output that has been taken, in the outputs of a part, or in the `rest` of a part.
use crate::transactions::resolver::ReadContext;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use troupe_types::command::{QueryPage, SMALL_READ};
use troupe_types::key::successor;
use troupe_types::txn::LockInfo;
use troupe_types::{Footprint, Key, KeyRange};

/// Maximum number of concurrent tasks of one query.
const MAX_CONCURRENCY: usize = 16;
/// Memory limits for outputs that are in flight or unmerged, for streaming and for other queries. The
/// first task of a round may exceed them.
const STREAM_BYTES: u64 = 4 << 20;
const MERGE_BYTES: u64 = 16 << 20;
/// A part's allowance grows by this factor when a task fills it, up to a quarter of the memory limit.
const GROWTH: u64 = 4;
/// The total size of the keys that one task looks up.
const LOOKUP_BYTES: usize = 64 << 10;

/// A key range that runs one task at a time.
pub(super) struct Part {
    pub(super) rest: Option<KeyRange>,
    /// If set, only these keys matter. They are sorted, and `rest` starts with one of them.
    keys: Option<Arc<[Key]>>,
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
    fn new(range: KeyRange, keys: Option<Arc<[Key]>>, context: ReadContext) -> Self {
        Self {
            rest: skip_to_key(range, keys.as_deref()),
            keys,
            lock: None,
            context,
            allowance_bytes: SMALL_READ,
            max_allowance_bytes: SMALL_READ,
            is_deferred: false,
            outputs: Vec::new(),
            output_bytes: 0,
        }
    }

    /// Returns the keys for a task to look up in `range`, and shortens the range if there are too many.
    pub(super) fn keys_for(&self, range: &mut KeyRange) -> Option<Vec<Key>> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for key in keys_in(self.keys.as_ref()?, range) {
            if bytes >= LOOKUP_BYTES {
                range.end = key.clone();
                break;
            }
            bytes += key.len();
            keys.push(key.clone());
        }
        Some(keys)
    }

    /// Records the result of a task, after which `rest` remains of this part.
    pub(super) fn record(&mut self, page: QueryPage, rest: Option<KeyRange>) {
        let growth = if page.is_full { GROWTH } else { 1 };
        self.allowance_bytes = (self.allowance_bytes * growth).min(self.max_allowance_bytes);
        self.rest =
            rest.filter(|_| !page.has_failed).and_then(|it| skip_to_key(it, self.keys.as_deref()));
        self.lock =
            page.lock.filter(|lock| self.rest.as_ref().is_some_and(|it| it.start == lock.key));
        self.output_bytes += page.memory_bytes;
        self.outputs.push(page.output);
    }
}

fn keys_in<'a>(keys: &'a [Key], range: &KeyRange) -> &'a [Key] {
    let from_start = &keys[keys.partition_point(|key| *key < range.start)..];
    &from_start[..from_start.partition_point(|key| range.contains(key))]
}

/// Starts `range` at the first of `keys`, so that Regions without any get no task.
fn skip_to_key(range: KeyRange, keys: Option<&[Key]>) -> Option<KeyRange> {
    let Some(keys) = keys else { return Some(range) };
    Some(KeyRange::new(keys_in(keys, &range).first()?.clone(), range.end))
}

/// The unfinished parts of a query.
pub(super) struct Parts {
    all: VecDeque<Part>,
    /// Only this many parts at the front run. It starts at one if streaming, so a small `limit` costs a single task.
    concurrency: usize,
    /// Outputs are merged in key order, so all parts but the first only read ahead.
    pub(super) is_streaming: bool,
    key_bytes: u64,
}

impl Parts {
    pub(super) fn new(is_streaming: bool) -> Self {
        let concurrency = if is_streaming { 1 } else { MAX_CONCURRENCY / 4 };
        Self { all: VecDeque::new(), concurrency, is_streaming, key_bytes: 0 }
    }

    /// Starts scanning `range`. No parts may remain.
    pub(super) fn scan(&mut self, range: &KeyRange, context: ReadContext) {
        let range = range.intersect(&KeyRange::txn_space());
        self.all.extend(range.map(|range| Part::new(range, None, context)));
    }

    /// Starts looking up `keys`. No parts may remain.
    pub(super) fn look_up(&mut self, mut keys: Vec<Key>, context: ReadContext) {
        keys.sort_unstable();
        keys.dedup();
        self.key_bytes = keys.footprint();
        if let (Some(first), Some(last)) = (keys.first(), keys.last()) {
            let range = KeyRange::new(first.clone(), successor(last));
            self.all.push_back(Part::new(range, Some(keys.into()), context));
        }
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
        let next = Part::new(after, part.keys.clone(), part.context.clone());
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

    /// Returns the memory for the keys, and for the outputs that are waiting.
    pub(super) fn bytes(&self) -> u64 {
        self.key_bytes + self.output_bytes()
    }

    fn output_bytes(&self) -> u64 {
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
