//! A pass over the spans that are due, in steps that each take a moment.
use super::super::layout::{self, BULKY};
use super::super::reclaim::Table;
use super::super::{RocksEngine, end_of};
use super::{lock, spans};
use crate::engine::Cf;
use crate::error::StorageError;
use crate::gc::forecast::later;
use crate::gc::ledger::Revisit;
use crate::gc::{self, CleanupQueue};
use rocksdb::{BottommostLevelCompaction, CompactOptions};
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};
use troupe_types::{KeyRange, Timestamp};

const MIB: u64 = 1 << 20;
/// Limits the work of one call. A unit is a MiB compacted, a batch of records cleaned, or a sample.
const WORK_PER_CALL: u64 = 256;
/// Only a listing shows tombstones and small files, so a pass begins this often even if no span is due.
const MAX_PASS_INTERVAL_MS: u64 = 5 * 60 * 1000;
/// Up to this size, versions are so cheap to collect that none are left.
const SMALL_BYTES: u64 = 16 * MIB;
const MIN_SPAN_BYTES: u64 = 16 * MIB;
/// Files below this size are merged with their like.
const SMALL_FILE_BYTES: u64 = 8 * MIB;
/// Small files wait this long, because the load that wrote them may still fill the gaps between them.
const MERGE_DELAY: Duration = Duration::from_secs(15 * 60);

#[derive(Debug)]
enum Step {
    /// Decides on further steps for a span.
    Judge,
    /// Removes garbage by writing tombstones. Holds the keys that are left.
    Clean(Mutex<CleanupQueue>),
    /// Compacts tombstones with the rows that they delete.
    Purge,
    /// Passes all files through the compaction filter.
    Filter,
    /// Joins small files.
    Merge,
}

#[derive(Debug, Default)]
pub(super) struct Pass {
    /// The next step comes last.
    steps: Vec<(Step, Cf, KeyRange)>,
    /// The distance between probes in bytes, or `None` to read all records.
    stride: Option<u64>,
    began_at: Timestamp,
}

impl RocksEngine {
    /// Continues the current pass, or begins one. Returns whether steps remain.
    pub(super) fn advance_pass(&self, safe_point: Timestamp) -> Result<bool, StorageError> {
        let mut pass = lock(&self.garbage.pass);
        if pass.steps.is_empty() && self.needs_pass(pass.began_at, safe_point) {
            *pass = self.plan(safe_point)?;
        }
        let mut work = 0;
        loop {
            self.garbage.steps_left.store(pass.steps.len() as u64, Ordering::Relaxed);
            let Some((step, cf, range)) = pass.steps.pop_if(|_| work < WORK_PER_CALL) else {
                return Ok(!pass.steps.is_empty());
            };
            work += 1;
            let next = match step {
                Step::Judge => self.steps_for((cf, &range), pass.stride, safe_point)?,
                Step::Clean(keys) => {
                    self.clean_some(&keys, safe_point)?;
                    let is_done = lock(&keys).is_empty();
                    if is_done { Vec::new() } else { vec![Step::Clean(keys)] }
                }
                Step::Purge | Step::Filter | Step::Merge => {
                    work += self.file_bytes(cf, &range.start, end_of(&range)) / MIB;
                    self.compact_span(&step, (cf, &range), safe_point)?;
                    Vec::new()
                }
            };
            pass.steps.extend(next.into_iter().rev().map(|step| (step, cf, range.clone())));
        }
    }

    fn needs_pass(&self, last: Timestamp, safe_point: Timestamp) -> bool {
        // While keys await cleanup, calls come too often to list the files in each.
        let has_rested = last < safe_point || self.garbage.waiting() == 0;
        later(last, MAX_PASS_INTERVAL_MS) <= safe_point
            || has_rested && lock(&self.garbage.ledgers).values().any(|it| it.has_due(safe_point))
    }

    fn plan(&self, safe_point: Timestamp) -> Result<Pass, StorageError> {
        let files = self.list_files()?;
        let (mut steps, mut merges, mut bytes) = (Vec::new(), Vec::new(), 0);
        for cf in BULKY {
            let (tables, all) = (Table::all_of(cf, &files), versions_in(cf));
            bytes += self.file_bytes(cf, &all.start, &all.end);
            let spans = spans::divide(&tables, MIN_SPAN_BYTES);
            let deleted = spans.iter().filter(|it| it.has_tombstones()).filter(|it| {
                let blob_bytes = self.blob_bytes(cf, &it.range.start, end_of(&it.range));
                it.bytes + blob_bytes >= MIB && it.has_many_tombstones(blob_bytes)
            });
            steps.extend(deleted.map(|span| (Step::Purge, cf, span.range.clone())));

            let ranges = spans.into_iter().map(|span| span.range).collect();
            let due =
                lock(&self.garbage.ledgers).entry(cf).or_default().take_due(ranges, safe_point);
            steps.extend(due.iter().filter_map(|it| Some((Step::Judge, cf, it.intersect(&all)?))));

            let max_bytes = layout::compaction_bytes(tables.iter().map(|it| it.bytes).sum());
            let small = spans::to_merge(&tables, max_bytes, |it| self.is_mergeable(it, safe_point));
            merges.extend(small.into_iter().map(|range| (Step::Merge, cf, range)));
        }
        steps.extend(merges);
        steps.reverse();
        // More data has more levels, which make a probe dearer, and larger files. After a restart, a
        // probe also opens its file, which reads the whole filter.
        let stride = (bytes > SMALL_BYTES).then(|| (bytes / 256).clamp(2 * MIB, 16 * MIB));
        Ok(Pass { steps, stride, began_at: safe_point })
    }

    fn is_mergeable(&self, table: &Table, safe_point: Timestamp) -> bool {
        let now = UNIX_EPOCH + Duration::from_millis(safe_point.physical_ms());
        let written = || self.db.path().join(&table.name).metadata()?.modified();
        table.bytes < SMALL_FILE_BYTES && written().is_ok_and(|at| at + MERGE_DELAY <= now)
    }

    fn steps_for(
        &self,
        (cf, range): (Cf, &KeyRange),
        stride: Option<u64>,
        safe_point: Timestamp,
    ) -> Result<Vec<Step>, StorageError> {
        let (haul, revisit) = self.judge((cf, range), stride, safe_point)?;
        self.garbage.schedule(cf, range, revisit);
        let mut keys = CleanupQueue::default();
        keys.add(range.clone());
        let clean = Step::Clean(Mutex::new(keys));
        Ok(match (haul.by_compaction, haul.by_scan) {
            (0, 0) => Vec::new(),
            (_, 0) => vec![Step::Filter],
            (by_compaction, by_scan) if by_compaction >= by_scan => vec![Step::Filter, clean],
            _ => vec![clean, Step::Purge],
        })
    }

    fn compact_span(
        &self,
        step: &Step,
        (cf, range): (Cf, &KeyRange),
        safe_point: Timestamp,
    ) -> Result<(), StorageError> {
        let (start, end) = (&range.start[..], end_of(range));
        if !self.has_space_to_compact(cf, start, end)? {
            self.garbage.schedule(cf, range, Revisit::at(later(safe_point, 1)));
            return Ok(());
        }
        let mut options = CompactOptions::default();
        // Let other compactions and flushes run concurrently.
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(if matches!(step, Step::Purge) {
            // RocksDB may have compacted the tombstones by itself.
            BottommostLevelCompaction::Skip
        } else {
            BottommostLevelCompaction::ForceOptimized
        });
        let is_merging = &self.garbage.costs.is_merging;
        is_merging.store(matches!(step, Step::Merge), Ordering::Relaxed);
        self.db.compact_range_cf_opt(self.cf(cf), Some(start), Some(end), &options);
        is_merging.store(false, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the rows of `cf` that have versions.
fn versions_in(cf: Cf) -> KeyRange {
    if cf == Cf::Write { gc::all_records() } else { KeyRange::txn_space() }
}
