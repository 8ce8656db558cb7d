//! Handles Store and Region heartbeats and replies with instructions.
use super::Turn;
use super::history::involves;
use super::serving::Serving;
use std::collections::BTreeMap;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{
    Expulsion, Orphan, PdReply, PdResult, RegionInstruction, RegionReport, StoreInstructions,
    StoreStats,
};
use troupe_types::request::AdminCommand;
use troupe_types::{Moment, PeerId, Region, RegionId, StoreId};

/// The orphans in each Store's latest heartbeat, and when each was first reported.
pub type Orphans = BTreeMap<StoreId, BTreeMap<(RegionId, PeerId), Moment>>;

impl Serving {
    /// Records a Store's heartbeat and returns its instructions.
    pub(super) fn on_store_heartbeat(
        &mut self,
        (store, stats, bootstrapped): (StoreId, StoreStats, bool),
        orphans: &[Orphan],
        known_directory: u64,
        turn: &mut Turn<'_>,
    ) -> PdResult {
        self.state.live_store(store)?;
        self.store_reports.touch(store, turn.now, self.options.late_after()).stats = Some(stats);
        self.bootstrap_regions(turn);
        let is_planned = self.state.cluster.as_ref().is_some_and(|c| c.bootstrapped);
        // Ignore `bootstrapped` until the Store has been sent the Regions to create.
        let knows =
            self.regions_to_create(store).is_empty() || self.sent_initial_regions.contains(&store);
        if (bootstrapped && is_planned && knows) || self.missed_bootstrap(store) {
            self.on_bootstrapped(store);
        }
        let create = self.regions_to_create(store);
        if !create.is_empty() {
            self.sent_initial_regions.insert(store);
        }
        let own = orphans.iter().filter(|orphan| orphan.peer.store == store);
        // An orphan without data knows no epoch, so its route must be newer than its first mention.
        let named = self.orphans.get(&store);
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

    /// Returns whether the orphan's Region has been absorbed. Only the history can tell for a replica
    /// that never got a snapshot and knows no range, or if the new owner of its keys has no leader. That
    /// owner may need a vote from the very Store on which the orphan is in its way.
    fn was_merged(&self, orphan: &Orphan) -> bool {
        let owner = self.routes.by_key(&orphan.start).filter(|_| orphan.version > 0);
        let is_successor =
            |it: &Region| it.id != orphan.region && it.epoch.version > orphan.version;
        owner.is_some_and(|route| is_successor(&route.region))
            || (self.routes.get(orphan.region).is_none() && self.remembers_merge(orphan.region))
            || (orphan.start.is_empty() && self.is_long_gone(orphan.region))
    }

    /// Returns whether `region` has no route, and cannot be a new child that has yet to report.
    fn is_long_gone(&self, region: RegionId) -> bool {
        self.routes.get(region).is_none()
            && self.knows_all_routes()
            && !self.state.splits.values().any(|order| order.may_create(region))
            && !self.state.history.values().any(|event| involves(event, region))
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
        let before = self.orphans.remove(&store).unwrap_or_default();
        let first_named = |orphan: &Orphan| {
            let key = (orphan.region, orphan.peer.id);
            (key, before.get(&key).copied().unwrap_or(now))
        };
        let named: BTreeMap<_, _> = orphans.iter().map(first_named).collect();
        if !named.is_empty() {
            self.orphans.insert(store, named);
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
        if self.is_removed(report.leader.store) {
            return None;
        }
        self.settle_replacement(region);
        self.store_reports.touch(report.leader.store, turn.now, self.options.late_after());
        self.settle_split(report, turn);
        let before = self.routes.get(region).filter(|_| !report.pending.is_empty()).cloned();
        for (source, boundary) in
            self.routes.report(report, self.options.schedule.hot_requests, turn.now)?
        {
            self.on_absorbed(source, &boundary, report, turn);
        }
        self.settle_merge(report, turn);
        self.troubles.behind.note(report, before.as_ref());
        if region == SYSTEM_REGION {
            self.update_directory(turn);
        }
        let step_deadline = turn.now.after(self.options.step_timeout());
        self.controller.note_progress(self.operators.on_report(report, step_deadline));
        self.review_merge(region, turn);
        self.note_troubles(report, turn);
        if self.options.auto_merge.is_some_and(|limits| limits.is_busy(report.load)) {
            self.routes.note_load(region, turn.now);
        }
        if self.view(turn.now).eviction(report.leader.store).is_some() {
            self.controller.compare_stores_soon();
        }
        self.examine(region, turn.now);
        self.merge_command(report, turn)
            .or_else(|| self.move_leader_off_full_disk(report, turn))
            .or_else(|| self.split_command(&report.region))
            .or_else(|| {
                self.operators
                    .command(report, &|store| self.view(turn.now).leader_cost(report, store))
            })
    }
}
