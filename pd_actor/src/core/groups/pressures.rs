//! How busy each Store's CPU has been in the last few seconds.
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::pd::schedule::sharing::CpuPressure;
use troupe_types::{Moment, StoreId};

/// A Store is saturated once it has been this busy for `SATURATED_AFTER`.
pub const SATURATED_PERCENT: f64 = 80.0;
const SATURATED_AFTER: Duration = Duration::from_secs(10);
/// The weight of the past in the averages, where a report weighs as much as it covers.
const MEMORY: Duration = Duration::from_secs(2);
/// An older report says nothing about the present.
const OUTDATED_AFTER: Duration = Duration::from_secs(30);

/// The average of a Store's [`CpuPressure`]. A Store that measures nothing counts as idle.
#[derive(Clone, Copy, Debug, Default)]
pub struct Strain {
    pub own_percent: f64,
    pub machine_percent: f64,
    machine: u64,
    pub is_saturated: bool,
}

impl Strain {
    /// Returns how much of the Store's CPU time is taken, by itself or by other programs.
    #[must_use]
    pub fn percent(self) -> f64 {
        self.own_percent.max(self.machine_percent)
    }

    /// Returns whether both Stores run on the same cores.
    #[must_use]
    pub fn shares_cores_with(self, other: Self) -> bool {
        self.machine != 0 && self.machine == other.machine
    }
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    strain: Strain,
    memory_bytes: u64,
    reported: Moment,
    /// When the Store last had time to spare, or began to report.
    relaxed: Moment,
}

/// What the Stores have reported to this PD leader.
#[derive(Debug, Default)]
pub struct Pressures(BTreeMap<StoreId, Entry>);

impl Pressures {
    pub(super) fn note(&mut self, store: StoreId, pressure: CpuPressure, now: Moment) {
        let before = self.recent(store, now).copied();
        let elapsed = before.map(|it| now.since(it.reported));
        let weight = elapsed.map_or(1.0, |it| it.div_duration_f64(it + MEMORY));
        let mix = |old: f64, new: u8| old + (f64::from(new) - old) * weight;
        let old = before.map(|it| it.strain).unwrap_or_default();
        let mut strain = Strain {
            own_percent: mix(old.own_percent, pressure.own_percent),
            machine_percent: mix(old.machine_percent, pressure.machine_percent),
            machine: pressure.machine,
            is_saturated: false,
        };
        let relaxed =
            before.filter(|_| strain.percent() >= SATURATED_PERCENT).map_or(now, |it| it.relaxed);
        strain.is_saturated = now.since(relaxed) >= SATURATED_AFTER;
        let memory_bytes = pressure.memory_bytes;
        self.0.insert(store, Entry { strain, memory_bytes, reported: now, relaxed });
    }

    fn recent(&self, store: StoreId, now: Moment) -> Option<&Entry> {
        self.0.get(&store).filter(|it| now.since(it.reported) < OUTDATED_AFTER)
    }

    /// Returns how busy `store` is.
    #[must_use]
    pub fn strain(&self, store: StoreId, now: Moment) -> Strain {
        self.recent(store, now).map(|it| it.strain).unwrap_or_default()
    }

    /// Returns the bytes of memory of `store`, if they are known.
    pub(super) fn memory(&self, store: StoreId) -> Option<u64> {
        self.0.get(&store).map(|it| it.memory_bytes).filter(|bytes| *bytes > 0)
    }
}
