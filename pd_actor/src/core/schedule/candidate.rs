//! A Store as the schedulers see it: its scores, what it may take, and its limits.
use crate::core::rules::layout::Place;
use crate::core::tally::Tally;
use crate::core::view::View;
use troupe_types::StoreId;
use troupe_types::pd::schedule::{DEFAULT_WEIGHT, Priority, StoreTuning};
use troupe_types::pd::{StoreInfo, StoreState, snapshot_fits};

/// The limit on a Store's leader transfers and removals, unless they only serve balance.
const MAX_URGENT_CHANGES: i64 = 64;
/// Repairs fill a Store up to this share, or to `schedule.low-space-percent` if that is higher.
const MAX_REPAIR_PERCENT: i128 = 90;
/// The score starts to rise this many percent before a Store is low on space.
const PRESSURE_MARGIN: i128 = 10;
/// Each further percent of used space adds this many percent to the score.
const PRESSURE_SLOPE: i128 = 30;

/// A Store, with the effect of running and planned operators.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    pub id: StoreId,
    pub place: Place<'a>,
    pub tally: Tally,
    pub tuning: StoreTuning,
    /// It is up, and may take replicas in a repair.
    pub is_usable: bool,
    /// It has also been free of trouble for a while, and may take replicas and leaders for balance.
    pub is_steady: bool,
    /// It will be steady in a moment, unless it runs into trouble.
    pub is_warming_up: bool,
    /// It has been given a replica within `schedule.snapshot-interval`.
    is_resting: bool,
    /// Capacity and free bytes of its disk; zero if unknown.
    space: (u64, u64),
    /// The size of its replicas plus its free space. Others may use the same disk.
    usable_bytes: i128,
    view: View<'a>,
}

impl<'a> Candidate<'a> {
    pub(in crate::core) fn new(view: View<'a>, info: &'a StoreInfo) -> Self {
        let (id, options) = (info.id, view.options);
        let (held, health, stats) =
            (view.routes.tally(id), view.health(id), view.store_reports.stats(id));
        // A Store's free space is unknown until its first heartbeat to this PD leader.
        let is_usable = info.state == StoreState::Up
            && stats.is_some()
            && !(view.is_silent(id) || health.is_stalled || health.is_stopping);
        let is_punctual = is_usable
            && !view.is_missed(id)
            && view.store_reports.is_alive(id, view.now, options.late_after());
        let is_new = view
            .store_reports
            .get(id)
            .is_none_or(|it| view.now.since(it.troubled) < options.warm_up);
        let space = stats.map_or((0, 0), |it| (it.capacity_bytes, it.available_bytes));
        Self {
            id,
            place: view.layout.place(info),
            tally: held + view.operators.influence(id),
            tuning: view.tuning(id),
            is_usable,
            is_steady: is_punctual && !is_new && !view.is_slow(id),
            is_warming_up: (is_punctual && is_new && !health.is_full)
                || view.awaits_first_heartbeat(id),
            is_resting: view
                .controller
                .last_arrival(id)
                .is_some_and(|at| view.now.since(at) < options.schedule.snapshot_interval),
            space,
            usable_bytes: i128::from(held.bytes) + i128::from(space.1),
            view,
        }
    }

    /// Adds the effect of a planned operator.
    pub(super) fn add(&mut self, change: Tally) {
        self.tally = self.tally + change;
        self.is_resting |=
            change.receiving > 0 && !self.view.options.schedule.snapshot_interval.is_zero();
    }

    /// Returns whether a snapshot of `bytes` fits on the disk.
    #[must_use]
    pub fn has_room(&self, bytes: u64) -> bool {
        snapshot_fits(bytes, self.space)
    }

    /// Returns whether the Store would be low on space with `more` bytes.
    #[must_use]
    pub fn is_low_on_space(&self, more: i64) -> bool {
        let limit = i128::from(self.view.options.schedule.low_space_percent);
        !self.has_room(more.unsigned_abs())
            || self.used_permille(self.tally.bytes + more) >= limit * 10
    }

    /// Returns whether a repair may add a replica of `bytes`. A Region that is a replica short is
    /// better than Stores that reject all writes and cannot create snapshots.
    #[must_use]
    pub fn can_hold(&self, bytes: u64) -> bool {
        let limit = MAX_REPAIR_PERCENT.max(self.view.options.schedule.low_space_percent.into());
        let after = self.tally.bytes.saturating_add_unsigned(bytes);
        self.has_room(bytes) && self.used_permille(after) < limit * 10
    }

    /// Returns how full the Store would be if its replicas totalled `bytes`. Uses the lower of two
    /// estimates: disk usage includes other files, and replica sizes ignore compression.
    fn used_permille(&self, bytes: i64) -> i128 {
        let (capacity, bytes) = (i128::from(self.space.0), i128::from(bytes));
        if capacity == 0 {
            return 0;
        }
        let of_disk = (capacity - (self.usable_bytes - bytes)) * 1000 / capacity;
        of_disk.min(bytes * 1000 / self.usable_bytes.max(1))
    }

    /// Returns the score that `balance-regions` evens out, if the Store had `tally`. An empty replica
    /// counts too, because it takes memory and may grow.
    #[must_use]
    pub fn region_score(&self, tally: Tally) -> i64 {
        let options = self.view.options;
        let size = i128::from(tally.bytes)
            + i128::from(tally.replicas) * i128::from(options.replica_bytes);
        let relaxed = (i128::from(options.schedule.low_space_percent) - PRESSURE_MARGIN) * 10;
        let pressure =
            1000 + (self.used_permille(tally.bytes).min(1000) - relaxed).max(0) * PRESSURE_SLOPE;
        let weight = i128::from(self.tuning.region_weight.max(1));
        i64::try_from(size * pressure * i128::from(DEFAULT_WEIGHT) / weight / 1000)
            .unwrap_or(i64::MAX)
    }

    /// Returns the score that `balance-leaders` evens out, in hundredths of a leader.
    #[must_use]
    pub fn leader_score(&self, tally: Tally) -> i64 {
        tally.leaders * 100 * i64::from(DEFAULT_WEIGHT)
            / i64::from(self.tuning.leader_weight.max(1))
    }

    /// Returns the number of snapshots that the Store may receive at a time, and also send.
    fn snapshot_limit(&self) -> i64 {
        let own = self.tuning.snapshots;
        i64::from(if own == 0 { self.view.options.schedule.snapshots_per_store } else { own })
    }

    /// Returns whether the Store can receive another snapshot now.
    #[must_use]
    pub fn can_receive(&self) -> bool {
        self.tally.receiving < self.snapshot_limit() && !self.is_resting
    }

    /// Returns the limit that keeps the Store from taking on `work`, if any.
    #[must_use]
    pub fn limit_for(&self, work: Tally, priority: Priority) -> Option<String> {
        let Self { id, tally: Tally { receiving, sending, changes, .. }, .. } = *self;
        let most_changes = match priority {
            Priority::Low => i64::from(self.view.options.schedule.transfers_per_store),
            Priority::Normal | Priority::High | Priority::Manual => MAX_URGENT_CHANGES,
        };
        if work.receiving > 0 && receiving >= self.snapshot_limit() {
            Some(format!("Store {id} is at its limit of incoming snapshots ({receiving})"))
        } else if work.receiving > 0 && self.is_resting && priority < Priority::High {
            Some(format!("Store {id} has just been given a replica (schedule.snapshot-interval)"))
        } else if work.sending > 0 && sending >= self.snapshot_limit() {
            Some(format!("Store {id} is at its limit of outgoing snapshots ({sending})"))
        } else if work.changes > 0 && changes >= most_changes {
            Some(format!("Store {id} is at its limit of transfers and removals ({changes})"))
        } else {
            None
        }
    }
}
