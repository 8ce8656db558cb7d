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
//!
//! A rough survey cuts the range into eight strides of equal length, and takes a short probe at the
//! start of each. That misjudges a stride that is partly deleted, so it gives way to a full survey
//! if any stride is nearly empty.
//!
//! Values in [blob files](super::blobs) have next to no distance, so a range with many of them is not sampled.
use super::super::survey::{RangeSize, Tally};
use super::snapshot::OwnedSnapshot;
use super::view::View;
use super::{Cf, RocksEngine, end_of};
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
/// A range with less in its files is surveyed in full.
pub(super) const MIN_ROUGH_BYTES: u64 = 2 << 20;
const ROUGH_STRIDES: u64 = 8;
/// At least four blocks. The rounding errors of the strides tend to cancel out.
const ROUGH_PROBE_BYTES: u64 = 64 << 10;

impl RocksEngine {
    /// Passes `rows` through `tally`, extrapolating where it can.
    pub(super) fn sample(
        &self,
        snapshot: &OwnedSnapshot,
        tally: &mut Tally,
        rows: &KeyRange,
    ) -> Result<(), StorageError> {
        if self.hides_blobs(tally.cf, rows) {
            return self.count_with_blobs(snapshot, tally, rows);
        }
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
            let gap = KeyRange::new(std::mem::replace(&mut rest.start, gap_end.clone()), gap_end);
            self.extrapolate(&view, tally, &gap, (probed, distance))?;
        }
    }

    /// Like [`RocksEngine::sample`], with a fixed number of short probes.
    pub(super) fn sample_roughly(
        &self,
        snapshot: &OwnedSnapshot,
        tally: &mut Tally,
        rows: &KeyRange,
    ) -> Result<(), StorageError> {
        if self.hides_blobs(tally.cf, rows) {
            return self.count_with_blobs(snapshot, tally, rows);
        }
        let view = View { fills_cache: false, ..View::new(snapshot) };
        let (cf, end) = (tally.cf, Bytes::copy_from_slice(end_of(rows)));
        let mut rest = KeyRange::new(rows.start.clone(), end.clone());
        let mut rough = tally.clone();
        for strides_left in (1..=ROUGH_STRIDES).rev() {
            let distance_to = |key: &[u8]| self.file_bytes(cf, &rest.start, key.min(&end));
            let stride_end = key_at(&rest, distance_to(&end) / strides_left, distance_to);
            let start = std::mem::replace(&mut rest.start, stride_end.clone());
            let (stride, before) = (KeyRange::new(start, stride_end), rough.total);
            let next = rough.scan(&view, &stride, ROUGH_PROBE_BYTES)?;
            let distance = next.as_ref().map_or(0, |next| self.file_bytes(cf, &stride.start, next));
            let Some(next) = next.filter(|_| distance > 0) else {
                return self.sample(snapshot, tally, rows);
            };
            let probed = combine(rough.total, before, |after, before| after - before);
            let gap = KeyRange::new(next, stride.end);
            self.extrapolate(&view, &mut rough, &gap, (probed, distance))?;
        }
        *tally = rough;
        Ok(())
    }

    /// Counts `gap` as if it were like a probe that found `probed` in `distance` bytes of files.
    fn extrapolate(
        &self,
        view: &View<'_>,
        tally: &mut Tally,
        gap: &KeyRange,
        (probed, distance): (RangeSize, u64),
    ) -> Result<(), StorageError> {
        let length = self.file_bytes(tally.cf, &gap.start, &gap.end);
        let guess = combine(probed, probed, |count, _| scale(count, length, distance));
        if memtables_exceed(view.of, tally.cf, gap, guess.bytes)? {
            tally.scan(view, gap, u64::MAX)?;
        } else {
            tally.add(guess);
        }
        Ok(())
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
