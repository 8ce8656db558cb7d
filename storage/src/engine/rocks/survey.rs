//! Surveys a range without reading all of it.
//!
//! RocksDB knows how many bytes its files hold between two keys. That figure is compressed, includes
//! deleted rows and omits the memtables, so it only serves as a measure of distance:
//!
//! ```text
//! ▓▓▓▓▓▓▓▓─▓─▓──▓──▓───▓────▓─────▓───────▓─────────▓      ▓ a probe, which counts the live rows
//!                                                          ─ a gap, assumed to be like its probe
//! ```
//! A gap is at most an eighth of the data so far. This limits the error if a gap turns out to be
//! deleted, and makes the number of probes grow with the logarithm of the size: about 45 for
//! 256 MiB. The first 2 MiB of each column family are counted exactly.
use super::super::survey::{RangeSize, Tally};
use super::snapshot::OwnedSnapshot;
use super::{Cf, RocksEngine, View, end_of};
use crate::engine::KvSnapshot;
use crate::error::StorageError;
use bytes::Bytes;
use rocksdb::ReadTier;
use std::ops::ControlFlow;
use troupe_types::KeyRange;
use troupe_types::key::prefix_end;

/// Distances in files are multiples of a block, so a probe must span many blocks.
const PROBE_BYTES: u64 = 256 << 10;
const GAP_RATIO: u64 = 8;

impl RocksEngine {
    /// Passes `rows` through `tally`, extrapolating where it can.
    pub(super) fn sample(
        &self,
        snapshot: &OwnedSnapshot,
        tally: &mut Tally,
        rows: &KeyRange,
    ) -> Result<(), StorageError> {
        let view = View { fills_cache: false, ..View::new(snapshot) };
        let (cf, end) = (tally.cf, Bytes::copy_from_slice(end_of(rows)));
        let mut rest = KeyRange::new(rows.start.clone(), end.clone());
        let mut last_distance = 0;
        loop {
            let before = tally.total;
            let Some(next) = tally.scan(&view, &rest, PROBE_BYTES)? else { return Ok(()) };
            let probed = combine(tally.total, before, |after, before| after - before);
            let distance = self.file_bytes(cf, &rest.start, &next);
            rest.start = next;
            // A probe that crossed deleted rows is long, and would justify too long a gap.
            let shorter = distance.min(std::mem::replace(&mut last_distance, distance));
            let allowed = tally.total.bytes / GAP_RATIO;
            if shorter == 0 || allowed < probed.bytes {
                continue;
            }
            let distance_to = |key: &[u8]| self.file_bytes(cf, &rest.start, key.min(&end));
            let gap_end = key_at(&rest, scale(shorter, allowed, probed.bytes), distance_to);
            let length = distance_to(&gap_end);
            let guess = combine(probed, probed, |count, _| scale(count, length, distance));
            let gap = KeyRange::new(std::mem::replace(&mut rest.start, gap_end.clone()), gap_end);
            if memtables_exceed(snapshot, cf, &gap, guess.bytes)? {
                tally.scan(&view, &gap, u64::MAX)?;
            } else {
                tally.add(guess);
            }
        }
    }
}

fn combine(a: RangeSize, b: RangeSize, with: impl Fn(u64, u64) -> u64) -> RangeSize {
    RangeSize {
        bytes: with(a.bytes, b.bytes),
        keys: with(a.keys, b.keys),
        old_versions: with(a.old_versions, b.old_versions),
        deleted_bytes: with(a.deleted_bytes, b.deleted_bytes),
    }
}

/// Returns `value * numerator / denominator`, rounded to the nearest integer.
pub(super) fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let product = u128::from(value) * u128::from(numerator) + u128::from(denominator / 2);
    u64::try_from(product / u128::from(denominator)).unwrap_or(u64::MAX)
}

/// Returns a key in the bounded `range`, or its end, that is at most `distance` from its start and
/// as a rule at least three quarters of that. The key need not exist.
pub(super) fn key_at(range: &KeyRange, distance: u64, distance_to: impl Fn(&[u8]) -> u64) -> Bytes {
    if distance_to(&range.end) <= distance {
        return range.end.clone();
    }
    // Keys often share a long prefix. Find it first, then bisect the eight bytes that follow it.
    let start = &range.start;
    let lengths: Vec<usize> = (1..=start.len()).collect();
    let shared = lengths.partition_point(|len| distance_to(&prefix_end(&start[..*len])) > distance);
    let (mut low, mut high, mut best) = (0, u64::MAX, start.clone());
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        let key = Bytes::from([&start[..shared], &middle.to_be_bytes()].concat());
        let found = distance_to(&key);
        if found > distance {
            high = middle;
            continue;
        }
        (low, best) = (middle, best.max(key));
        if found >= distance - distance / 4 {
            break;
        }
    }
    best
}

/// Returns whether the memtables hold more than `bytes` of `rows`.
fn memtables_exceed(
    snapshot: &OwnedSnapshot,
    cf: Cf,
    rows: &KeyRange,
    bytes: u64,
) -> Result<bool, StorageError> {
    let mut found = 0;
    let view = View { tier: ReadTier::Memtable, ..View::new(snapshot) };
    view.scan(cf, rows, false, &mut |row, value| {
        found += (row.len() + value.len()) as u64;
        if found > bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(found > bytes)
}
