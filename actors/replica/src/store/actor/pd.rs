//! Sends a Store's reports to PD and carries out PD's instructions.
use super::Store;
use crate::apply::ApplyMessage;
use crate::apply::executor::Task;
use crate::region_peer::PeerMessage;
use crate::store::core::{Chore, one_call};
use crate::store::space::Room;
use std::time::Duration;
use troupe_runtime::cell::{Cx, ReplyTo};
use troupe_runtime::trace;
use troupe_storage::failure::redact;
use troupe_storage::region_state::{StoreIdent, ident_row_at};
use troupe_types::pd::homes::GeoRequest;
use troupe_types::pd::schedule::{ScheduleRequest, StoreHealth};
use troupe_types::pd::{
    Expulsion, Orphan, PdReply, PdRequest, PdResult, RegionInstruction, RegionReport,
    StoreInstructions, StoreStats,
};
use troupe_types::request::AdminCommand;
use troupe_types::trace::{merge_trace, split_trace};
use troupe_types::version::Feature;
use troupe_types::{Moment, Peer, PeerId, Region, RegionEpoch, RegionId, TraceTags};

/// Minimum timeout for a call to PD.
const PD_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of replicas that are audited with each heartbeat.
const AUDITED_PER_HEARTBEAT: usize = 64;

impl Store {
    fn stats(&self, now: Moment) -> StoreStats {
        let leaders = self.parts.router.leaders(now);
        let halted = self.parts.router.awake().iter().filter(|handle| handle.is_halted()).count();
        let lost = self.lost.count_halted(now, self.parts.options.core.down_after);
        use std::sync::atomic::Ordering::Relaxed;
        StoreStats {
            capacity_bytes: self.space.0,
            available_bytes: self.space.1,
            regions: (self.children.len() + self.quarantined.len()) as u64,
            leaders: leaders as u64,
            halted: (halted + self.quarantined.len() + lost) as u64,
            writes_total: self.parts.apply_shared.commands.load(Relaxed),
            reads_total: self.parts.reads.load(Relaxed),
        }
    }

    /// Returns the replicas that may have been removed or merged without knowing it: those that have long had
    /// no leader, and those that cannot apply entries or receive messages.
    fn orphans(&self, now: Moment) -> Vec<Orphan> {
        let (store, patience) = (self.parts.ident.store, self.parts.options.orphan_after);
        let is_lost = |region: &RegionId| {
            self.leaderless.get(region).is_some_and(|since| now.since(*since) > patience)
        };
        let awake = self.parts.router.awake().into_iter();
        let awake = awake.filter(|handle| is_lost(&handle.region) || handle.is_halted());
        let running = awake.map(|handle| (handle.region, handle.peer));
        let starting = self.starting.iter();
        let starting = starting.filter(|(region, _)| self.parts.router.get(**region).is_none());
        let not_running = self.quarantined.iter().chain(starting);
        let not_running =
            not_running.map(|(region, (peer, _))| (*region, Peer::learner(*peer, store)));
        let all = not_running.chain(running).filter_map(|(region, peer)| self.orphan(region, peer));
        one_call(all.chain(self.lost.orphans()))
    }

    fn orphan(&self, region: RegionId, peer: Peer) -> Option<Orphan> {
        let ranges = self.parts.ranges.lock();
        let (peer, start, epoch) = match ranges.get(region) {
            Some(holder) => (peer, &holder.keys().start, holder.region.epoch),
            None => self.empty.get(&region).map(|it| (it.peer, &it.start, it.epoch))?,
        };
        Some(Orphan { region, peer, start: start.clone(), version: epoch.version })
    }

    /// A sleeping follower would never notice that it was removed, so PD is asked about each in turn.
    fn audit_sleepers(&mut self, cx: &mut Cx<'_, Self>) {
        let router = &self.parts.router;
        let page = router.page_after(self.audited, AUDITED_PER_HEARTBEAT);
        self.audited = page.get(AUDITED_PER_HEARTBEAT - 1).map_or(RegionId(0), |last| last.region);
        let suspects = std::mem::take(&mut self.suspects).into_iter();
        let handles = suspects.filter_map(|region| router.get(region)).chain(page);
        let asleep = handles.filter(|it| it.view.is_asleep() && !it.is_leader());
        let replicas = one_call(asleep.filter_map(|it| self.orphan(it.region, it.peer)));
        if !replicas.is_empty() {
            self.ask_pd(PdRequest::AuditReplicas { replicas }, cx, Self::on_instructions);
        }
    }

    pub(super) fn ask_pd(
        &self,
        request: PdRequest,
        cx: &mut Cx<'_, Self>,
        then: impl FnOnce(&mut Self, PdResult, &mut Cx<'_, Self>) + 'static,
    ) {
        let deadline = self.pd_deadline(cx.now());
        cx.spawn(self.parts.pd.call(request, deadline), then);
    }

    pub(super) fn pd_deadline(&self, now: Moment) -> Moment {
        now.after(self.parts.options.times.heartbeat.max(PD_TIMEOUT))
    }

    pub(super) fn heartbeat(&mut self, cx: &mut Cx<'_, Self>) {
        self.relieve_disk();
        self.announce_quarantines();
        self.announce_absent(cx.now());
        let stats = self.stats(cx.now());
        self.parts.stats.store(stats.into());
        let request = PdRequest::StoreHeartbeat {
            store: self.parts.ident.store,
            stats,
            bootstrapped: self.bootstrapped,
            orphans: self.orphans(cx.now()),
            directory: self.parts.directory.load().version,
        };
        self.ask_pd(request, cx, |store, result, cx| {
            store.heartbeat_in_flight = false;
            store.on_instructions(result, cx);
        });
        self.audit_sleepers(cx);
        self.audit_votes(cx);
        self.report_round_trips(cx);
    }

    /// Sends nothing in a cluster that is in one place.
    fn report_round_trips(&self, cx: &mut Cx<'_, Self>) {
        let directory = &self.parts.directory;
        if directory.has_far_nodes() && directory.allows(Feature::Homes) {
            let in_ms =
                |(node, took): (_, Duration)| Some((node, u32::try_from(took.as_millis()).ok()?));
            let round_trips =
                directory.direct_round_trips().into_iter().filter_map(in_ms).collect();
            let request =
                GeoRequest::ReportRoundTrips { store: self.parts.ident.store, round_trips };
            self.ask_pd(request.into(), cx, |_, _, _| {});
        }
    }

    /// Sends nothing while all is well. PD forgets bad news unless it is repeated.
    pub(super) fn report_health(&mut self, cx: &mut Cx<'_, Self>) {
        let view = self.parts.support_view.load();
        let health = StoreHealth {
            slow_score: 100 * u8::from(view.sick.contains(&self.parts.ident.store)),
            is_stalled: view.is_stalled,
            is_full: self.parts.space.room() != Room::Enough,
            is_stopping: self.stopping.is_some(),
        };
        let is_old_news = [health, self.reported_health] == [StoreHealth::default(); 2];
        if is_old_news || (self.health_in_flight && !health.is_stopping) {
            return;
        }
        self.health_in_flight = true;
        let request = ScheduleRequest::ReportHealth { store: self.parts.ident.store, health };
        self.ask_pd(request.into(), cx, move |store, result, _| {
            store.health_in_flight = false;
            if result.is_ok() {
                store.reported_health = health;
            }
        });
    }

    fn on_instructions(&mut self, result: PdResult, cx: &mut Cx<'_, Self>) {
        match result {
            Ok(PdReply::StoreHeartbeat(instructions)) => self.follow_instructions(instructions, cx),
            Ok(_) => tracing::error!("unexpected reply from PD to a store heartbeat"),
            Err(error) => tracing::debug!(%error, "cannot send the store heartbeat to PD"),
        }
    }

    fn follow_instructions(&mut self, instructions: StoreInstructions, cx: &mut Cx<'_, Self>) {
        self.parts.directory.update(&instructions.directory);
        for expulsion in instructions.destroy {
            self.expel(&expulsion, cx);
        }
        for region in instructions.merged {
            self.on_merged(region, cx);
        }
        let mut regions = instructions.create;
        // Any Region at a later epoch replaces a range that was given up.
        regions.retain(|region| match region.epoch {
            RegionEpoch::INITIAL => !self.bootstrapped,
            _ => self.parts.ranges.lock().get(region.id).is_none(),
        });
        if !regions.is_empty() && !self.bootstrapping {
            self.create_replicas(regions, cx);
        }
    }

    fn create_replicas(&mut self, regions: Vec<Region>, cx: &mut Cx<'_, Self>) {
        self.bootstrapping = true;
        let is_first = !self.bootstrapped;
        let ident = StoreIdent { bootstrapped: true, ..self.parts.ident.clone() };
        let rows = vec![ident_row_at(&ident, self.version.recorded)];
        let (reply, created) = ReplyTo::channel();
        let task = Task::CreateReplicas { regions, rows, reply };
        let sent = self.parts.apply.tell(ApplyMessage::Task(task));
        assert!(sent.is_ok(), "Apply outlives the Store's work");
        cx.spawn(created, move |store, _, cx| {
            (store.bootstrapped, store.bootstrapping) = (true, false);
            if let Some(timetable) = store.timetable.as_mut().filter(|_| is_first) {
                timetable.make_due(Chore::Heartbeat, cx.now());
            }
        });
    }

    /// Handles PD's notice that a replica is no longer a member. A running replica gets `Expelled`,
    /// as it would from a peer. Any other is removed here, after the same epoch comparison.
    fn expel(&mut self, Expulsion { region, peer, epoch }: &Expulsion, cx: &mut Cx<'_, Self>) {
        self.lost.expel(*region, peer.id);
        // An empty replica has no epoch of its own to show that PD's route is stale.
        if self.empty.get(region).is_some_and(|it| epoch.conf_ver <= it.epoch.conf_ver) {
            return;
        }
        if let Some(handle) = self.parts.router.get(*region) {
            if handle.peer.id == peer.id {
                let _ = handle.mailbox.tell(PeerMessage::Expelled { epoch: *epoch });
            }
            return;
        }
        let has_left =
            |(id, known): &(PeerId, RegionEpoch)| *id == peer.id && epoch.conf_ver > known.conf_ver;
        if self.quarantined.get(region).is_some_and(has_left) {
            self.remove_quarantined(*region, peer.id, cx);
        } else if self.starting.get(region).is_some_and(has_left) {
            self.stop_starting(*region);
        }
    }

    pub(super) fn send_reports(&mut self, reports: Vec<RegionReport>, cx: &mut Cx<'_, Self>) {
        let again = reports.clone();
        self.ask_pd(PdRequest::RegionHeartbeat { reports }, cx, move |store, result, cx| {
            store.reporting = false;
            match result {
                Ok(PdReply::RegionHeartbeat(steps)) => store.take_steps(steps, &again, cx),
                Ok(_) => tracing::error!("unexpected reply from PD to region reports"),
                Err(error) => {
                    tracing::debug!(%error, "cannot send region reports to PD");
                    store.has_new_reports = false;
                    for report in again {
                        store.reports.entry(report.region.id).or_insert(report);
                    }
                }
            }
        });
    }

    /// Executes the `steps` that PD planned from `reports`, which are sorted by Region.
    fn take_steps(
        &mut self,
        steps: Vec<(RegionId, RegionInstruction)>,
        reports: &[RegionReport],
        cx: &mut Cx<'_, Self>,
    ) {
        for (region, RegionInstruction::Do(command)) in steps {
            let Some(handle) = self.parts.router.get(region) else { continue };
            let Ok(at) = reports.binary_search_by_key(&region, |it| it.region.id) else { continue };
            let planned_for = Some(reports[at].region.epoch);
            let (waiter, done) = ReplyTo::channel();
            tracing::info!(%region, command = redact(&format!("{command:?}")), "executing an operator step from PD");
            let tags = trace_of(&command, region).map_or(TraceTags::NONE, TraceTags::start);
            let request = PeerMessage::AdminRequest { command, planned_for, waiter };
            if trace::with_tags(tags, || handle.mailbox.tell(request).is_ok()) {
                cx.spawn(done, move |_, result, _| {
                    if let Ok(Err(error)) = result {
                        tracing::info!(%region, %error, "an operator step from PD was rejected");
                    }
                });
            }
        }
    }
}

/// Returns the id of the trace that `command` belongs to, if it splits or merges `region`.
fn trace_of(command: &AdminCommand, region: RegionId) -> Option<u64> {
    match command {
        AdminCommand::Split { children } => children.first().map(|child| split_trace(child.id)),
        AdminCommand::Merge { source } => Some(merge_trace(source.id)),
        AdminCommand::CancelMerge => Some(merge_trace(region)),
        _ => None,
    }
}
