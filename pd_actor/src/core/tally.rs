//! What Regions and operators add up to on each Store.
use std::collections::BTreeMap;
use std::ops::{Add, Neg};
use troupe_types::StoreId;
use troupe_types::pd::RegionReport;

/// This many bytes read or written weigh as much as one request.
const BYTES_PER_REQUEST: u64 = 8 << 10;
/// Larger sizes and rates are cut to this, so that no sum overflows.
const MAX_FIGURE: u64 = 1 << 40;

/// A Region's size, and its load in requests per second. Only a hot Region has a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub bytes: i64,
    pub reads: i64,
    pub writes: i64,
}

impl Figures {
    /// Returns the figures in `report`. Any load below `hot` counts as none.
    #[must_use]
    pub fn of(report: &RegionReport, hot: u64) -> Self {
        let figure = |value: u64| value.min(MAX_FIGURE).cast_signed();
        let (reads, writes) = (figure(report.load.reads), figure(report.load.writes));
        let traffic = figure(report.load.bytes / BYTES_PER_REQUEST);
        let bytes = figure(report.approximate_bytes);
        if reads + writes + traffic < figure(hot) {
            return Self { bytes, reads: 0, writes: 0 };
        }
        // Reports do not say which requests caused the traffic.
        let written = traffic.saturating_mul(writes) / (reads + writes).max(1);
        Self { bytes, reads: reads + traffic - written, writes: writes + written }
    }

    /// Returns the load on the leader.
    #[must_use]
    pub fn load(self) -> i64 {
        self.reads + self.writes
    }

    /// Returns what one replica adds to its Store.
    #[must_use]
    pub fn replica(self) -> Tally {
        Tally { replicas: 1, bytes: self.bytes, write_load: self.writes, ..Tally::default() }
    }

    /// Returns what leading the Region adds to a Store.
    #[must_use]
    pub fn leader(self) -> Tally {
        Tally { leaders: 1, leader_load: self.load(), ..Tally::default() }
    }
}

/// The sums for one Store, or a change to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub replicas: i64,
    pub bytes: i64,
    pub leaders: i64,
    pub leader_load: i64,
    pub write_load: i64,
    /// Operators that give the Store a replica.
    pub arriving: i64,
    /// Automatic operators that wait for a snapshot to reach the Store.
    pub receiving: i64,
    /// Automatic operators that wait for a snapshot from the Store.
    pub sending: i64,
    /// Automatic operators that need no snapshot: leader transfers and removals.
    pub changes: i64,
}

impl Tally {
    fn combine(self, other: Self, join: fn(i64, i64) -> i64) -> Self {
        Self {
            replicas: join(self.replicas, other.replicas),
            bytes: join(self.bytes, other.bytes),
            leaders: join(self.leaders, other.leaders),
            leader_load: join(self.leader_load, other.leader_load),
            write_load: join(self.write_load, other.write_load),
            arriving: join(self.arriving, other.arriving),
            receiving: join(self.receiving, other.receiving),
            sending: join(self.sending, other.sending),
            changes: join(self.changes, other.changes),
        }
    }
}

impl Add for Tally {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, i64::add)
    }
}

impl Neg for Tally {
    type Output = Self;

    fn neg(self) -> Self {
        Self::default().combine(self, |_, value| -value)
    }
}

/// A [`Tally`] for each Store.
#[derive(Clone, Debug, Default)]
pub struct Tallies(BTreeMap<StoreId, Tally>);

impl Tallies {
    /// Returns the sums for `store`.
    #[must_use]
    pub fn get(&self, store: StoreId) -> Tally {
        self.0.get(&store).copied().unwrap_or_default()
    }

    /// Applies `change` to the sums for `store`.
    pub fn add(&mut self, store: StoreId, change: Tally) {
        let tally = self.0.entry(store).or_default();
        *tally = *tally + change;
    }
}
