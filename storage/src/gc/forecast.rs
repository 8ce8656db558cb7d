//! Estimates from a sample of records when a span is worth collecting. Pure.
//!
//! Each record becomes garbage at a known safe point, or never, unless its key is written again.
//! So one sample answers for all future safe points, and covers values that expire without a write.
use super::{has_long_value, split};
use crate::mvcc::WriteRecord;
use crate::undo;
use troupe_types::Timestamp;
use troupe_types::txn::WriteKind;

pub(crate) const DAY_MS: u64 = 24 * 3600 * 1000;
/// A span is collected once one in this many of its bytes has been garbage for this long.
const THRESHOLDS: [(u64, u64); 2] = [(4, 0), (16, DAY_MS)];
/// People set a time to live to be rid of a value, so even a few such values wait no longer than this.
const EXPIRED_WAIT_MS: u64 = 2 * DAY_MS;

/// What will become of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fate {
    /// The first safe point at which it is garbage, or [`Timestamp::MAX`].
    pub(crate) due: Timestamp,
    pub(crate) has_long_value: bool,
    /// Whether a compaction cannot drop it; see [`super::Verdict::Clean`].
    needs_scan: bool,
    expires: Timestamp,
}

impl Fate {
    pub(crate) const KEPT: Self = Self {
        due: Timestamp::MAX,
        has_long_value: false,
        needs_scan: false,
        expires: Timestamp::MAX,
    };
}

/// Tells the fate of records, which must come in key order. Skipping some only delays the others.
#[derive(Debug, Default)]
pub(crate) struct Fates {
    key: Vec<u8>,
    /// The commit timestamp of the key's previous put or delete.
    newer: Option<Timestamp>,
}

impl Fates {
    pub(crate) fn of(&mut self, row: &[u8], value: &[u8]) -> Fate {
        if let Some(due) = undo::ts_of(row) {
            return Fate { due, ..Fate::KEPT };
        }
        let (Some((key, commit_ts)), Ok(record)) = (split(row), WriteRecord::decode(value)) else {
            return Fate::KEPT;
        };
        if key != self.key {
            key.clone_into(&mut self.key);
            self.newer = None;
        }
        let passed = Timestamp(commit_ts.get().saturating_add(1));
        let expires =
            record.expires_at.map_or(Timestamp::MAX, |at| later(Timestamp::ZERO, at.get()));
        let expires = expires.max(passed);
        let ends = match record.kind {
            WriteKind::Lock | WriteKind::Rollback => return Fate { due: passed, ..Fate::KEPT },
            WriteKind::Delete => passed,
            WriteKind::Put => expires,
        };
        let hidden = self.newer.replace(commit_ts).unwrap_or(Timestamp::MAX);
        let has_long_value = has_long_value(&record);
        let needs_scan = has_long_value || ends < hidden;
        Fate { due: ends.min(hidden), has_long_value, needs_scan, expires }
    }
}

pub(crate) fn later(ts: Timestamp, ms: u64) -> Timestamp {
    Timestamp(ts.get().saturating_add(ms.saturating_mul(Timestamp::compose(1, 0).get())))
}

/// The bytes of garbage in a span, by what removes them.
#[derive(Debug, Default)]
pub(crate) struct Haul {
    pub(crate) by_compaction: u64,
    pub(crate) by_scan: u64,
}

impl Haul {
    pub(crate) fn add(&mut self, fate: Fate, bytes: u64) {
        *(if fate.needs_scan { &mut self.by_scan } else { &mut self.by_compaction }) += bytes;
    }
}

/// The fates of a span's bytes.
#[derive(Debug, Default)]
pub(crate) struct Forecast {
    doomed: Vec<(Fate, u64)>,
    bytes: u64,
    /// The estimated number of records that own these bytes.
    pub(crate) records: u64,
}

impl Forecast {
    /// Adds a record that stands for `bytes` of the span.
    pub(crate) fn add(&mut self, fate: Fate, bytes: u64) {
        self.bytes += bytes;
        if fate.due != Timestamp::MAX {
            self.doomed.push((fate, bytes));
        }
    }

    /// Returns the first safe point at which the span is worth collecting, or [`Timestamp::MAX`].
    pub(crate) fn due(&mut self) -> Timestamp {
        self.doomed.sort_unstable_by_key(|(fate, _)| fate.due);
        let (mut due, mut garbage) = (Timestamp::MAX, 0);
        for (fate, bytes) in &self.doomed {
            garbage += bytes;
            let reached = THRESHOLDS.iter().filter(|(ratio, _)| garbage * ratio >= self.bytes);
            let times = reached.map(|(_, wait)| later(fate.due, *wait));
            due = times.fold(due, Ord::min).min(later(fate.expires, EXPIRED_WAIT_MS));
        }
        due
    }

    /// Takes out the garbage at `safe_point`, leaving the forecast for the collected span.
    pub(crate) fn take(&mut self, safe_point: Timestamp) -> Haul {
        let mut haul = Haul::default();
        for (fate, bytes) in self.doomed.extract_if(.., |(fate, _)| fate.due <= safe_point) {
            haul.add(fate, bytes);
            self.bytes -= bytes;
        }
        haul
    }
}
