//! What Stores have reported to this PD leader, and the requests that show and tune them.
mod lost;

use super::Turn;
use super::rows::{put, tuning_key};
use super::schedule::Candidate;
use super::serving::{Serving, refuse};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::pd::schedule::{MAX_WEIGHT, SLOW_SCORE, StoreHealth, StoreScore, StoreTuning};
use troupe_types::pd::{PdError, StoreInfo, StoreState, StoreStats, StoreView, snapshot_fits};
use troupe_types::{Code, Moment, StoreId};

/// The largest limit on the snapshots of one Store.
const MAX_SNAPSHOTS: u32 = 64;

/// What one Store has reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreReport {
    /// The time of last contact.
    pub heard: Moment,
    pub stats: Option<StoreStats>,
    /// When it last started or came back.
    pub returned: Moment,
    /// When it last started, came back or reported trouble.
    pub troubled: Moment,
    /// When it last reported a high slow score.
    pub slow: Option<Moment>,
    /// Another Store has lost contact with it since it was last heard.
    pub is_missed: bool,
    health: (StoreHealth, Moment),
}

impl StoreReport {
    /// Returns its health. A Store repeats bad news, so news older than `limit` no longer holds.
    #[must_use]
    pub fn health(&self, now: Moment, limit: Duration) -> StoreHealth {
        let (health, at) = self.health;
        if now.since(at) <= limit { health } else { StoreHealth::default() }
    }
}

/// What Stores have reported during this leadership term.
#[derive(Clone, Debug, Default)]
pub struct StoreReports(BTreeMap<StoreId, StoreReport>);

impl StoreReports {
    /// Returns what `store` has reported, if anything.
    #[must_use]
    pub fn get(&self, store: StoreId) -> Option<&StoreReport> {
        self.0.get(&store)
    }

    /// Records contact with `store`. After more than `gap` without any, it counts as having come back.
    pub fn touch(&mut self, store: StoreId, now: Moment, gap: Duration) -> &mut StoreReport {
        let new =
            || StoreReport { heard: now, returned: now, troubled: now, ..StoreReport::default() };
        let report = self.0.entry(store).or_insert_with(new);
        if now.since(report.heard) > gap {
            (report.returned, report.troubled) = (now, now);
        }
        if std::mem::take(&mut report.is_missed) {
            report.troubled = now;
        }
        report.heard = now;
        report
    }

    /// Records that `store` has just started.
    pub fn restart(&mut self, store: StoreId, now: Moment) {
        let report = self.touch(store, now, Duration::ZERO);
        (report.returned, report.troubled, report.health) = (now, now, Default::default());
    }

    /// Returns the time of last contact with `store`.
    #[must_use]
    pub fn since(&self, store: StoreId) -> Option<Moment> {
        self.get(store).map(|report| report.heard)
    }

    /// Returns the time of last contact with any Store.
    pub(super) fn latest(&self) -> Moment {
        self.0.values().map(|report| report.heard).max().unwrap_or_default()
    }

    /// Returns whether `store` has been in contact within `limit`.
    #[must_use]
    pub fn is_alive(&self, store: StoreId, now: Moment, limit: Duration) -> bool {
        self.since(store).is_some_and(|at| now.since(at) <= limit)
    }

    /// Returns the latest statistics of `store`.
    #[must_use]
    pub fn stats(&self, store: StoreId) -> Option<StoreStats> {
        self.get(store)?.stats
    }

    /// Returns whether a snapshot of `bytes` fits on `store`. True until it reports its disk space.
    #[must_use]
    pub fn has_room(&self, store: StoreId, bytes: u64) -> bool {
        self.stats(store)
            .is_none_or(|it| snapshot_fits(bytes, (it.capacity_bytes, it.available_bytes)))
    }

    /// Returns the user-facing view of `store`.
    #[must_use]
    pub fn view(&self, store: &StoreInfo, now: Moment) -> StoreView {
        let silent = self.since(store.id).map(|at| now.since(at).as_millis());
        StoreView {
            info: store.clone(),
            stats: self.stats(store.id).unwrap_or_default(),
            silent_ms: silent.map(|ms| u64::try_from(ms).unwrap_or(u64::MAX)),
        }
    }
}

impl Serving {
    /// Returns whether this leader has waited in vain for `store` for `silent_after`, as of `at`.
    pub(super) fn is_missing(&self, store: StoreId, at: Moment) -> bool {
        at.since(self.store_reports.since(store).unwrap_or(self.began)) > self.options.silent_after
    }

    /// Describes `store`. If it is leaving, and died before this leader began, the routes give its counts.
    pub(super) fn view_of(&self, store: &StoreInfo, now: Moment) -> StoreView {
        let mut view = self.store_reports.view(store, now);
        if store.state == StoreState::Leaving
            && self.store_reports.stats(store.id).is_none()
            && self.is_missing(store.id, now)
            && self.knows_all_routes()
        {
            let tally = self.routes.tally(store.id);
            (view.stats.regions, view.stats.leaders) =
                (tally.replicas.unsigned_abs(), tally.leaders.unsigned_abs());
            view.silent_ms.get_or_insert(troupe_types::to_millis(now.since(self.began)));
        }
        view
    }

    /// A dead Store cannot report that its replicas have moved, which is what its administrator waits for.
    pub(super) fn recount_missing_stores(&mut self, now: Moment) {
        for (store, report) in &mut self.store_reports.0 {
            if let Some(stats) = &mut report.stats
                && now.since(report.heard) > self.options.silent_after
            {
                let tally = self.routes.tally(*store);
                (stats.regions, stats.leaders) =
                    (tally.replicas.unsigned_abs(), tally.leaders.unsigned_abs());
            }
        }
    }

    pub(super) fn is_removed(&self, store: StoreId) -> bool {
        self.state.stores.get(&store).is_some_and(|it| it.state == StoreState::Removed)
    }

    pub(super) fn on_health(
        &mut self,
        store: StoreId,
        health: StoreHealth,
        now: Moment,
    ) -> Result<(), PdError> {
        self.state.live_store(store)?;
        let report = self.store_reports.touch(store, now, self.options.late_after());
        report.health = (health, now);
        if health.is_stalled || health.is_full || health.is_stopping {
            report.troubled = now;
        }
        if health.slow_score >= SLOW_SCORE {
            report.slow = Some(now);
            self.controller.compare_stores_soon();
        }
        Ok(())
    }

    /// Keeps leaders away from the `silent` Stores until they are heard again, and have warmed up.
    pub(super) fn on_silent(
        &mut self,
        witness: StoreId,
        silent: &[StoreId],
        now: Moment,
    ) -> Result<(), PdError> {
        self.state.live_store(witness)?;
        let view = self.view(now);
        // A Store with bad links misses the healthy ones.
        if !view.is_slow(witness) && !view.is_missed(witness) {
            for store in silent {
                self.store_reports.0.entry(*store).and_modify(|it| it.is_missed = true);
            }
        }
        Ok(())
    }

    pub(super) fn scores(&self, now: Moment) -> Vec<StoreScore> {
        let view = self.view(now);
        let down_after =
            self.options.silent_after.saturating_add(self.options.schedule.replace_down_after);
        let score = |info: &StoreInfo| {
            let mut store = Candidate::new(view, info);
            store.tally = self.routes.tally(info.id);
            StoreScore {
                store: info.id,
                tuning: store.tuning,
                is_down: now.since(self.store_reports.since(info.id).unwrap_or(self.began))
                    > down_after,
                is_slow: view.is_slow(info.id),
                is_low_on_space: store.is_low_on_space(0),
                health: view.health(info.id),
                bytes: store.tally.bytes.unsigned_abs(),
                region_score: store.region_score(store.tally).unsigned_abs() >> 20,
                leader_score: store.leader_score(store.tally).unsigned_abs(),
                leader_load: store.tally.leader_load.unsigned_abs(),
                write_load: store.tally.write_load.unsigned_abs(),
            }
        };
        self.state.stores.values().filter(|it| it.state != StoreState::Removed).map(score).collect()
    }

    pub(super) fn on_tune_store(
        &mut self,
        store: StoreId,
        change: impl FnOnce(StoreTuning) -> StoreTuning,
        turn: &Turn<'_>,
    ) -> Result<(), PdError> {
        self.state.live_store(store)?;
        let tuning = change(self.view(turn.now).tuning(store));
        if !(1..=MAX_WEIGHT).contains(&tuning.region_weight) {
            return refuse(Code::BadParameter, "the Region weight must be between 0.01 and 100");
        }
        if tuning.leader_weight > MAX_WEIGHT {
            return refuse(Code::BadParameter, "the leader weight must be between 0 and 100");
        }
        if tuning.snapshots > MAX_SNAPSHOTS {
            let detail = format!("the snapshot limit must be at most {MAX_SNAPSHOTS}");
            return refuse(Code::BadParameter, detail);
        }
        self.writer.stage(put(tuning_key(store), &(store, tuning)));
        self.state.tunings.insert(store, tuning);
        self.controller.compare_stores_soon();
        Ok(())
    }
}
