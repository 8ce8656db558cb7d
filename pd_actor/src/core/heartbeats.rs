//! Handles Store and Region heartbeats and replies with instructions.
use super::Turn;
use super::serving::Serving;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{
    Expulsion, Orphan, PdReply, PdResult, RegionInstruction, RegionReport, StoreInfo,
    StoreInstructions, StoreStats, StoreView, snapshot_fits,
};
use troupe_types::request::AdminCommand;
use troupe_types::{Moment, PeerId, RegionId, StoreId};

/// What Stores have reported during this leadership term.
#[derive(Clone, Debug, Default)]
pub struct StoreReports {
    /// The time of last contact and the latest statistics of each Store.
    stores: BTreeMap<StoreId, (Moment, Option<StoreStats>)>,
    /// Stores that have been sent their initial Regions.
    told: BTreeSet<StoreId>,
    /// The orphans in each Store's latest heartbeat, and when each was first reported.
    orphans: BTreeMap<StoreId, BTreeMap<(RegionId, PeerId), Moment>>,
}

impl StoreReports {
    /// Records contact with `store`.
    pub fn touch(&mut self, store: StoreId, now: Moment) {
        self.stores.entry(store).or_default().0 = now;
    }

    /// Returns the time of last contact with `store`.
    #[must_use]
    pub fn since(&self, store: StoreId) -> Option<Moment> {
        self.stores.get(&store).map(|(at, _)| *at)
    }

    /// Returns whether `store` has been in contact within `limit`.
    #[must_use]
    pub fn is_alive(&self, store: StoreId, now: Moment, limit: Duration) -> bool {
        self.since(store).is_some_and(|at| now.since(at) <= limit)
    }

    /// Returns the latest statistics of `store`.
    #[must_use]
    pub fn stats(&self, store: StoreId) -> Option<StoreStats> {
        self.stores.get(&store)?.1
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
    /// Records a Store's heartbeat and returns its instructions.
    pub(super) fn on_store_heartbeat(
        &mut self,
        (store, stats, bootstrapped): (StoreId, StoreStats, bool),
        orphans: &[Orphan],
        known_directory: u64,
        turn: &mut Turn<'_>,
    ) -> PdResult {
        self.live_store(store)?;
        self.heard.stores.insert(store, (turn.now, Some(stats)));
        self.bootstrap_regions(turn);
        let is_planned = self.state.cluster.as_ref().is_some_and(|c| c.bootstrapped);
        // Ignore `bootstrapped` until the Store has been sent the Regions to create.
        let knows = self.regions_to_create(store).is_empty() || self.heard.told.contains(&store);
        if (bootstrapped && is_planned && knows) || self.missed_bootstrap(store) {
            self.on_bootstrapped(store);
        }
        let create = self.regions_to_create(store);
        if !create.is_empty() {
            self.heard.told.insert(store);
        }
        let own = orphans.iter().filter(|orphan| orphan.peer.store == store);
        // An orphan without data knows no epoch, so its route must be newer than its first mention.
        let named = self.heard.orphans.get(&store);
        let removed = self.find_removed(own, |orphan, reported| {
            let named = named.and_then(|named| named.get(&(orphan.region, orphan.peer.id)));
            named.is_some_and(|named| reported > *named)
        });
        for orphan in orphans {
            if self.expulsion(orphan).is_some() {
                self.request_report(orphan.region, turn);
            }
        }
        self.note_orphans(store, orphans, turn.now);
        // A new PD leader cannot order the directory until the system Region has reported.
        let affects_replicas = known_directory != self.directory_version
            && self.routes.reported(SYSTEM_REGION).is_some();
        let directory = if affects_replicas { self.directory() } else { Vec::new() };
        Ok(PdReply::StoreHeartbeat(StoreInstructions { create, directory, ..removed }))
    }

    /// Returns those of `orphans` that were merged or are no longer members. `is_recent` says whether
    /// a route that was reported at some time may be used against an orphan.
    pub(super) fn find_removed<'a>(
        &self,
        orphans: impl Iterator<Item = &'a Orphan>,
        is_recent: impl Fn(&Orphan, Moment) -> bool,
    ) -> StoreInstructions {
        let (merged, mut others): (Vec<_>, Vec<_>) = orphans.partition(|it| self.was_merged(it));
        others.retain(|it| self.routes.reported(it.region).is_some_and(|at| is_recent(it, at)));
        StoreInstructions {
            merged: merged.into_iter().map(|orphan| orphan.region).collect(),
            destroy: others.into_iter().filter_map(|orphan| self.expulsion(orphan)).collect(),
            ..StoreInstructions::default()
        }
    }

    /// Returns whether the orphan's Region has been absorbed. Only the history can tell for a
    /// replica that never got a snapshot, because it knows no range.
    fn was_merged(&self, orphan: &Orphan) -> bool {
        if orphan.version == 0 {
            return self.routes.get(orphan.region).is_none() && self.remembers_merge(orphan.region);
        }
        let owner = self.routes.by_key(&orphan.start).map(|route| &route.region);
        owner.is_some_and(|it| it.id != orphan.region && it.epoch.version > orphan.version)
    }

    /// Returns an expulsion if the orphan is no longer a member: the Region's route omits it, and no
    /// operator could be adding it. The route may be stale, so the expulsion carries its epoch for
    /// the orphan to check.
    fn expulsion(&self, &Orphan { region, peer, .. }: &Orphan) -> Option<Expulsion> {
        let shape = &self.routes.get(region)?.region;
        let is_out = shape.peer(peer.id).is_none() && !self.operators.is_busy(region);
        is_out.then_some(Expulsion { region, peer, epoch: shape.epoch })
    }

    /// Records when each orphan was first reported and forgets orphans that are no longer listed.
    fn note_orphans(&mut self, store: StoreId, orphans: &[Orphan], now: Moment) {
        let before = self.heard.orphans.remove(&store).unwrap_or_default();
        let first_named = |orphan: &Orphan| {
            let key = (orphan.region, orphan.peer.id);
            (key, before.get(&key).copied().unwrap_or(now))
        };
        let named: BTreeMap<_, _> = orphans.iter().map(first_named).collect();
        if !named.is_empty() {
            self.heard.orphans.insert(store, named);
        }
    }

    /// Records the leaders' reports and returns the next step of each Region's operator.
    pub(super) fn on_region_heartbeat(
        &mut self,
        reports: Vec<RegionReport>,
        turn: &mut Turn<'_>,
    ) -> PdResult {
        let mut instructions = Vec::new();
        for report in reports {
            if let Some(command) = self.on_report(&report, turn) {
                instructions.push((report.region.id, RegionInstruction::Do(command)));
            }
        }
        Ok(PdReply::RegionHeartbeat(instructions))
    }

    fn on_report(&mut self, report: &RegionReport, turn: &mut Turn<'_>) -> Option<AdminCommand> {
        let region = report.region.id;
        self.heard.touch(report.leader.store, turn.now);
        self.settle_split(report, turn);
        let before = self.routes.get(region).filter(|_| !report.pending.is_empty()).cloned();
        for (source, boundary) in self.routes.report(report, turn.now)? {
            self.on_absorbed(source, &boundary, report, turn);
        }
        self.settle_merge(report, turn);
        self.placement.behind.note(report, before.as_ref());
        if region == SYSTEM_REGION {
            self.update_directory(turn);
        }
        self.operators.on_report(report);
        // In this order, a merge gives way to a repair and never starts ahead of one.
        self.review_merge(region, turn);
        self.place(report, turn);
        self.consider_merge(&report.region, turn);
        self.merge_command(report, turn)
            .or_else(|| self.move_leader_off_full_disk(report, turn))
            .or_else(|| self.split_command(&report.region))
            .or_else(|| self.operators.command(report, &|store| self.burden(report, store)))
    }
}
