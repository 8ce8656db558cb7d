//! Counts a replica's requests and samples their keys.
//!
//! Every request passes through here, so the counters are relaxed atomics, and a lock is taken only
//! for a sample. Which requests are sampled depends on the counters alone, which keeps the simulator
//! deterministic.
use super::core::{Activity, Figures, SAMPLES_PER_TICK, Sample, Written};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use troupe_types::command::{RawRow, TxnChange};
use troupe_types::key::decode_ordered;
use troupe_types::txn::{TxnRow, TxnValue};
use troupe_types::{Key, ReadCommand, ReadReply, WriteCommand};

/// Bounds the samples of a tick in which the load rises sharply.
const MAX_SAMPLES: usize = 4 * SAMPLES_PER_TICK as usize;

/// The request counters of one incarnation of a replica, and the figures for its reports.
#[derive(Debug, Default)]
pub struct Meter {
    reads: AtomicU64,
    read_bytes: AtomicU64,
    writes: AtomicU64,
    written_bytes: AtomicU64,
    written_rows: AtomicU64,
    deleted_ranges: AtomicU64,
    is_used: AtomicBool,
    sample_every: AtomicU64,
    /// Number of requests that could have been sampled.
    candidates: AtomicU64,
    samples: Mutex<Vec<Sample>>,
    /// Replaced after every lone request. A store to an `ArcSwap` would visit every thread's slots.
    figures: Mutex<Option<Arc<Figures>>>,
}

impl Meter {
    /// Counts a client's read. Background scans are ignored, so that an idle Region looks idle.
    pub(super) fn read(&self, command: &ReadCommand) {
        match command {
            ReadCommand::RawGet { keys, .. } | ReadCommand::TxnGet { keys, .. } => {
                self.sample(|| span(keys.iter()));
            }
            // Sampled from the reply, because the limit usually ends a scan before its range does.
            ReadCommand::RawScan { .. } | ReadCommand::TxnScan { .. } => {}
            // Not sampled: a query reads on both sides of any split key.
            ReadCommand::Query(_) => {}
            ReadCommand::RawChecksum { .. }
            | ReadCommand::SystemScan { .. }
            | ReadCommand::TxnBufferGet { .. }
            | ReadCommand::ScanLocks { .. }
            | ReadCommand::MvccByKey { .. }
            | ReadCommand::MvccByStart { .. }
            | ReadCommand::ScanExpired { .. }
            | ReadCommand::History { .. } => return,
        }
        self.reads.fetch_add(1, Relaxed);
    }

    /// Counts the rows that a read returned.
    pub(super) fn returned(&self, reply: &ReadReply) {
        let raw = |row: &RawRow| row.key.len() + row.value.len();
        let txn = |row: &TxnRow| row.key.len() + row.value.len();
        let bytes: usize = match reply {
            ReadReply::Values(rows) => rows.iter().flatten().map(raw).sum(),
            ReadReply::TxnValues(values) => {
                let one = |value: &TxnValue| match value {
                    TxnValue::Row(Some(row)) => txn(row),
                    TxnValue::Row(None) | TxnValue::Locked(_) => 0,
                };
                values.iter().map(one).sum()
            }
            ReadReply::Rows { rows, .. } => {
                self.sample(|| span(rows.iter().map(|row| &row.key)));
                rows.iter().map(raw).sum()
            }
            ReadReply::TxnRows { rows, .. } => {
                self.sample(|| span(rows.iter().map(|row| &row.key)));
                rows.iter().map(txn).sum()
            }
            ReadReply::Query(page) => page.scanned_bytes as usize,
            ReadReply::Checksum { .. }
            | ReadReply::Locks { .. }
            | ReadReply::Mvcc(_)
            | ReadReply::Expired { .. }
            | ReadReply::ModuleMissing
            | ReadReply::Newer { .. }
            | ReadReply::TooLong(_) => return,
        };
        self.read_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts a batch like a page of a scan.
    pub(super) fn batch(&self, ends: Option<[&[u8]; 2]>, bytes: u64) {
        self.sample(|| span(ends?.map(Bytes::copy_from_slice).iter()));
        self.reads.fetch_add(1, Relaxed);
        self.read_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts a proposed write.
    pub(super) fn write(&self, command: &WriteCommand) {
        let rows = match command {
            WriteCommand::RawWrite { changes } => {
                self.sample(|| span(changes.iter().map(|(key, _)| key)));
                changes.len()
            }
            WriteCommand::RawCompareAndSwap { key, .. } => {
                self.sample(|| span([key].into_iter()));
                1
            }
            WriteCommand::RawDeleteRange { .. } | WriteCommand::DropRange { .. } => {
                self.count_deleted_range();
                0
            }
            WriteCommand::Stamped { command, .. } => return self.write(command),
            WriteCommand::System { rows, .. } => rows.len(),
            WriteCommand::Ingest(files) => {
                // Like other writes, it counts with its size before compression.
                let saved = files.row_bytes.saturating_sub(files.bytes() as u64);
                self.written_bytes.fetch_add(saved, Relaxed);
                files.rows as usize
            }
            WriteCommand::Txn { changes, .. } => {
                self.sample(|| span_of_txn(changes));
                changes.len()
            }
        };
        self.writes.fetch_add(1, Relaxed);
        self.written_rows.fetch_add(rows as u64, Relaxed);
        self.written_bytes.fetch_add(command.approximate_bytes() as u64, Relaxed);
    }

    /// Has the Region's size measured again.
    pub(crate) fn count_deleted_range(&self) {
        self.deleted_ranges.fetch_add(1, Relaxed);
    }

    /// Counts a request to write `key` that a gateway has combined with others. Its bytes are already counted.
    pub(crate) fn count_write(&self, key: &Key) {
        self.sample(|| span([key].into_iter()));
        self.writes.fetch_add(1, Relaxed);
    }

    /// Returns `true` for the first call since [`Meter::take`].
    pub(super) fn mark_used(&self) -> bool {
        !self.is_used.load(Relaxed) && !self.is_used.swap(true, Relaxed)
    }

    fn sample(&self, keys: impl FnOnce() -> Option<Sample>) {
        let every = self.sample_every.load(Relaxed);
        if every == 0 || !scramble(self.candidates.fetch_add(1, Relaxed)).is_multiple_of(every) {
            return;
        }
        let mut samples = self.samples.lock();
        if samples.len() < MAX_SAMPLES {
            samples.extend(keys());
        }
    }

    /// Returns the activity since the last call.
    pub(super) fn take(&self) -> Activity {
        self.is_used.store(false, Relaxed);
        let take = |counter: &AtomicU64| counter.swap(0, Relaxed);
        Activity {
            reads: take(&self.reads),
            read_bytes: take(&self.read_bytes),
            writes: take(&self.writes),
            written: Written {
                bytes: take(&self.written_bytes),
                rows: take(&self.written_rows),
                deleted_ranges: take(&self.deleted_ranges),
            },
            samples: std::mem::take(&mut self.samples.lock()),
        }
    }

    pub(super) fn sample_every(&self, requests: u64) {
        self.sample_every.store(requests, Relaxed);
    }

    pub(super) fn publish(&self, figures: Figures) {
        *self.figures.lock() = Some(Arc::new(figures));
    }

    pub(super) fn figures(&self) -> Option<Arc<Figures>> {
        self.figures.lock().clone()
    }

    pub(super) fn reset(&self) {
        self.sample_every(0);
        self.take();
        *self.figures.lock() = None;
    }
}

/// Mixes the bits of a counter. Taking every nth request instead would see only one key of a client
/// that cycles through n keys.
pub(super) fn scramble(count: u64) -> u64 {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    let mixed = count.wrapping_mul(ODD);
    (mixed ^ (mixed >> 32)).wrapping_mul(ODD) >> 32
}

/// Copies the keys, which may be slices of a large request body.
fn span<'a>(keys: impl Iterator<Item = &'a Key> + Clone) -> Option<Sample> {
    let (first, last) = (keys.clone().min()?, keys.max()?);
    Some(Sample { first: Bytes::copy_from_slice(first), last: Bytes::copy_from_slice(last) })
}

fn span_of_txn(changes: &[TxnChange]) -> Option<Sample> {
    let rows = changes.iter().map(|change| &change.key);
    let (first, last) = (rows.clone().min()?, rows.max()?);
    Some(Sample { first: decode_ordered(first)?.0, last: decode_ordered(last)?.0 })
}
