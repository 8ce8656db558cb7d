//! Judges a span by at most about a hundredth of its bytes.
//!
//! The span is cut into strides of equal size on disk, and the first records of each stride stand
//! for all of it. Long values are judged by their records, so they are rarely read.
use super::super::survey::{key_at, scale};
use super::super::{RocksEngine, end_of};
use crate::engine::{Cf, KvEngine, KvSnapshot};
use crate::error::StorageError;
use crate::gc;
use crate::gc::forecast::{Fate, Fates, Forecast, Haul};
use crate::gc::ledger::Revisit;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::{KeyRange, Timestamp};

/// A probe usually reads one or two blocks of each level.
const PROBE_BYTES: u64 = 8 << 10;
/// A span is sampled again once one in this many of its records is new.
const RESAMPLE_RATIO: u64 = 16;

/// The first records of a stride.
#[derive(Default)]
struct Probe {
    /// The fate and size of those that own bytes in the sampled column family.
    records: Vec<(Fate, u64)>,
    /// The size of all that were read.
    bytes: u64,
}

impl RocksEngine {
    /// Returns the garbage in the rows of `cf` in `range`, if it is worth collecting, and when to look
    /// again. Without a `stride`, reads every record and finds any garbage worth collecting.
    pub(super) fn judge(
        &self,
        (cf, range): (Cf, &KeyRange),
        stride: Option<u64>,
        safe_point: Timestamp,
    ) -> Result<(Haul, Revisit), StorageError> {
        let snapshot = self.snapshot();
        let uncached = snapshot.uncached();
        let view = uncached.as_deref().unwrap_or(&*snapshot);
        let Some(stride) = stride else { return count(view, (cf, range), safe_point) };
        let mut forecast = self.forecast(view, (cf, range), stride)?;
        let is_due = forecast.due() <= safe_point;
        let haul = if is_due { forecast.take(safe_point) } else { Haul::default() };
        Ok((haul, Revisit { due: forecast.due(), writes: forecast.records / RESAMPLE_RATIO + 1 }))
    }

    fn forecast(
        &self,
        view: &dyn KvSnapshot,
        (cf, range): (Cf, &KeyRange),
        stride: u64,
    ) -> Result<Forecast, StorageError> {
        let (mut forecast, mut fates) = (Forecast::default(), Fates::default());
        let mut rest = KeyRange::new(range.start.clone(), end_of(range).to_vec());
        if cf == Cf::Default {
            // Removing long values also takes a scan of the records between them.
            forecast.add(Fate::KEPT, self.file_bytes(Cf::Write, &rest.start, &rest.end));
        }
        loop {
            let end_after = |first: &[u8]| {
                let ahead = KeyRange::new(first.to_vec(), rest.end.clone());
                let distance_to = |key: &[u8]| self.file_bytes(cf, first, key.min(&rest.end));
                key_at(&ahead, stride, distance_to).max([first, &[0]].concat().into())
            };
            let Some((covered, mut found)) = probe(view, (cf, &rest), &mut fates, end_after)?
            else {
                return Ok(forecast);
            };
            rest.start = covered.end.clone();
            let size = |cf| self.stored_bytes(cf, &covered.start, &covered.end);
            let (bytes, seen) = (size(cf), found.records.len() as u64);
            let is_partial = found.bytes >= PROBE_BYTES;
            forecast.records +=
                if is_partial { scale(seen, size(Cf::Write), found.bytes) } else { seen };
            if is_partial && seen == 0 {
                found = probe_at_value(view, &covered)?;
            }
            let probed = found.records.iter().map(|(_, size)| size).sum();
            for (fate, size) in found.records {
                forecast.add(fate, scale(bytes, size, probed).max(1));
            }
        }
    }
}

/// Probes the stride that begins at the first record of `range`, if any. Also returns its keys.
fn probe(
    view: &dyn KvSnapshot,
    (cf, range): (Cf, &KeyRange),
    fates: &mut Fates,
    end_after: impl Fn(&[u8]) -> Bytes,
) -> Result<Option<(KeyRange, Probe)>, StorageError> {
    let (mut covered, mut found) = (None, Probe::default());
    view.scan(Cf::Write, range, false, &mut |row, value| {
        let covered = covered.get_or_insert_with(|| KeyRange::new(row.to_vec(), end_after(row)));
        if covered.end <= row {
            // The value of the last record sorts between that record and this one.
            covered.end = Bytes::copy_from_slice(row);
            return ControlFlow::Break(());
        }
        let (fate, size) = (fates.of(row, value), (row.len() + value.len()) as u64);
        found.records.extend(owns_bytes(fate, cf).then_some((fate, size)));
        // Even with very long keys, it takes several records to see that one hides another.
        found.bytes += size.min(PROBE_BYTES / 8);
        if found.bytes < PROBE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(covered.map(|covered| (covered, found)))
}

/// Probes at the first long value of `range`, for ranges in which few records have one.
fn probe_at_value(view: &dyn KvSnapshot, range: &KeyRange) -> Result<Probe, StorageError> {
    let mut rest = KeyRange::new(range.end.clone(), range.end.clone());
    view.scan(Cf::Default, range, false, &mut |row, _| {
        rest.start = Bytes::copy_from_slice(gc::without_version(row));
        ControlFlow::Break(())
    })?;
    let found = probe(view, (Cf::Default, &rest), &mut Fates::default(), |_| range.end.clone())?;
    Ok(found.map(|(_, found)| found).unwrap_or_default())
}

fn count(
    view: &dyn KvSnapshot,
    (cf, range): (Cf, &KeyRange),
    safe_point: Timestamp,
) -> Result<(Haul, Revisit), StorageError> {
    let (mut haul, mut due, mut fates) = (Haul::default(), Timestamp::MAX, Fates::default());
    view.scan(Cf::Write, range, false, &mut |row, value| {
        match fates.of(row, value) {
            fate if !owns_bytes(fate, cf) => {}
            fate if fate.due <= safe_point => haul.add(fate, (row.len() + value.len()) as u64),
            fate => due = due.min(fate.due),
        }
        ControlFlow::Continue(())
    })?;
    Ok((haul, Revisit { due, writes: 1 }))
}

fn owns_bytes(fate: Fate, cf: Cf) -> bool {
    cf == Cf::Write || fate.has_long_value
}
