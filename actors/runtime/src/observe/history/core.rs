//! Two rings of periods: 5 seconds each for the last hour, and 2 minutes each for the last day.
//!
//! The only time here is the node's uptime, so a wrong or jumping wall clock changes nothing. The
//! node that asks lays a [`Grid`] over its own clock, and tells the others how long ago that begins:
//!
//! ```text
//! a node's slots   | 7 | 8 | 9 |   |   | 12| 13|       10 and 11 were never sampled
//! the grid        |   0   |   1   |   2   |
//! the points        7 + 8     9     12 + 13            each slot goes where its middle is
//! ```
//!
//! Periods hold counts and histograms, never rates or percentiles, so they can be added up.
use crate::observe::histogram::Counts;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::{UnixMillis, to_millis};

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// How far back a node remembers.
pub const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// The most points in a [`Grid`].
pub const MAX_POINTS: u64 = 240;

/// The finer one first.
const TIERS: [Tier; 2] = [
    Tier { slot_ms: SAMPLE_INTERVAL.as_secs() * 1000, span_ms: 3_600_000 },
    Tier { slot_ms: 120_000, span_ms: KEPT_FOR.as_secs() * 1000 },
];
/// A grid ends a little before now, so it also begins a little earlier than its span suggests.
const SPARE_SLOTS: u64 = 4;
/// How late a sample may be before the newest point misses it.
const GRACE_MS: u64 = 1500;

#[derive(Clone, Copy)]
struct Tier {
    slot_ms: u64,
    span_ms: u64,
}

/// What a node did in some time, or several nodes together. The default is a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// The time that the counts cover. A rate divides by this, not by the length of a slot.
    pub covered_ms: u64,
    pub reads: Counts,
    pub writes: Counts,
    pub failures: u64,
    /// The requests of TiKV's clients alone.
    pub tikv_calls: Counts,
    /// Syncs of the Raft log, by the name of the Store.
    pub syncs: Vec<(String, Counts)>,
    pub cpu_us: u64,
    /// The highest sample of the resident memory, or 0 if the system does not report it.
    pub memory_bytes: u64,
}

impl Period {
    /// Returns the syncs of the Store called `store`.
    #[must_use]
    pub fn syncs_of(&self, store: &str) -> Option<&Counts> {
        self.syncs.iter().find(|(name, _)| name == store).map(|(_, syncs)| syncs)
    }

    /// Returns what happened between two totals since the node's start.
    fn since(&self, earlier: &Self) -> Self {
        let none = Counts::default();
        let syncs = |(store, syncs): &(String, Counts)| {
            (store.clone(), syncs.since(earlier.syncs_of(store).unwrap_or(&none)))
        };
        Self {
            covered_ms: self.covered_ms.saturating_sub(earlier.covered_ms),
            reads: self.reads.since(&earlier.reads),
            writes: self.writes.since(&earlier.writes),
            failures: self.failures.saturating_sub(earlier.failures),
            tikv_calls: self.tikv_calls.since(&earlier.tikv_calls),
            syncs: self.syncs.iter().map(syncs).collect(),
            cpu_us: self.cpu_us.saturating_sub(earlier.cpu_us),
            memory_bytes: self.memory_bytes,
        }
    }

    fn extend(&mut self, later: &Self) {
        self.covered_ms += later.covered_ms;
        self.reads = self.reads.plus(&later.reads);
        self.writes = self.writes.plus(&later.writes);
        self.failures += later.failures;
        self.tikv_calls = self.tikv_calls.plus(&later.tikv_calls);
        for (store, added) in &later.syncs {
            match self.syncs.iter_mut().find(|(name, _)| name == store) {
                Some((_, syncs)) => *syncs = syncs.plus(added),
                None => self.syncs.push((store.clone(), added.clone())),
            }
        }
        self.cpu_us += later.cpu_us;
        self.memory_bytes = self.memory_bytes.max(later.memory_bytes);
    }
}

/// Evenly spaced points in the past. The last one also takes everything newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grid {
    /// How long ago the first point began.
    pub age_ms: u64,
    pub step_ms: u64,
    pub points: u64,
}

impl Grid {
    /// Returns a grid for the `last` period, or for [`KEPT_FOR`] if that is shorter. Its points begin
    /// at round times, so that a chart keeps its shape as it moves on.
    #[must_use]
    pub fn new(now: UnixMillis, last: Duration) -> Self {
        let last_ms = to_millis(last.min(KEPT_FOR)).max(1);
        let Tier { slot_ms, .. } = TIERS[usize::from(last_ms > TIERS[0].span_ms)];
        let step_ms = last_ms.div_ceil(MAX_POINTS).next_multiple_of(slot_ms);
        let points = last_ms.div_ceil(step_ms);
        // Every running node must have a sample in the last point, or sums would dip at the end.
        let settled_ms = slot_ms / 2 + TIERS[0].slot_ms + GRACE_MS;
        let newest_age_ms = settled_ms + now.get().saturating_sub(settled_ms) % step_ms;
        Self { age_ms: newest_age_ms + (points - 1) * step_ms, step_ms, points }
    }
}

/// A node's history.
#[derive(Default)]
pub struct Rings {
    /// The totals at the last sample.
    totals: Period,
    /// The last sample alone.
    latest: Period,
    /// For each tier, the slots that have samples and their numbers, oldest first.
    slots: [VecDeque<(u64, Period)>; 2],
}

impl Rings {
    /// Creates empty rings that count from `totals`.
    #[must_use]
    pub fn new(totals: Period) -> Self {
        Self { totals, ..Self::default() }
    }

    /// Adds a sample of the node's `totals`, whose `covered_ms` is its uptime. After a pause, the slots
    /// in between stay empty, and the last one gets all that happened meanwhile.
    pub fn record(&mut self, totals: Period) {
        let uptime_ms = totals.covered_ms;
        if uptime_ms <= self.totals.covered_ms {
            return;
        }
        self.latest = totals.since(&self.totals);
        self.totals = totals;
        // A sample is taken just after the end of the slot that it describes.
        let within_slot_ms = uptime_ms.saturating_sub(TIERS[0].slot_ms);
        for (slots, Tier { slot_ms, span_ms }) in self.slots.iter_mut().zip(TIERS) {
            let number = within_slot_ms / slot_ms;
            match slots.back_mut() {
                Some((last, period)) if *last == number => period.extend(&self.latest),
                _ => slots.push_back((number, self.latest.clone())),
            }
            let oldest = number.saturating_sub(span_ms / slot_ms + SPARE_SLOTS);
            slots.drain(..slots.partition_point(|(number, _)| *number < oldest));
        }
    }

    /// Returns the last sample.
    #[must_use]
    pub fn latest(&self) -> &Period {
        &self.latest
    }

    /// Returns a period for each point of `grid`, oldest first, but at most [`MAX_POINTS`].
    #[must_use]
    pub fn points(&self, grid: Grid, uptime_ms: u64) -> Vec<Period> {
        let mut points = vec![Period::default(); grid.points.min(MAX_POINTS) as usize];
        let Some(last) = points.len().checked_sub(1) else { return points };
        let tier = usize::from(grid.step_ms >= TIERS[1].slot_ms);
        let slot_ms = TIERS[tier].slot_ms;
        for (number, period) in &self.slots[tier] {
            let middle_ms = number * slot_ms + slot_ms / 2;
            if let Some(offset_ms) = middle_ms.saturating_add(grid.age_ms).checked_sub(uptime_ms) {
                let point = usize::try_from(offset_ms / grid.step_ms.max(1)).unwrap_or(last);
                points[point.min(last)].extend(period);
            }
        }
        points
    }

    #[cfg(test)]
    pub(super) fn slot_count(&self) -> usize {
        self.slots.iter().map(VecDeque::len).sum()
    }
}
