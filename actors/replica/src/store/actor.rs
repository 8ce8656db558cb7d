//! The Store actor. See `mod.rs` for an overview, `messages.rs` for its messages, `core.rs` for its
//! logic and `chores.rs` for its disk work.
mod absent;
mod expiry;
mod garbage;
mod hand_over;
mod pd;
mod quarantine;
mod ranges;
mod sickness;
mod sleepers;
mod version;
mod votes;

use super::chores;
use super::collector::Collector;
use super::core::absent::AbsentReplicas;
use super::core::log_growth::LogGrowth;
use super::core::{Chore, EarlyMessages, LeaderTransfers, LostReplicas, Timetable, one_call};
use super::messages::StoreMessage;
use super::space::Room;
use super::start::StoreParts;
use super::wake::WakeQueue;
use crate::log_writer::LogMessage;
use crate::region_peer::core::memory::EntryMemory;
use crate::region_peer::{Origin, PeerMessage, PeerParts, PeerSpec};
use crate::snapshot::folders;
use hand_over::{Stopping, shared_lead, step_aside};
use protobuf::Message as _;
use raft::eraftpb;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, ReplyTo};
use troupe_runtime::env::{Worker, essential};
use troupe_runtime::observe::memory::Pressure;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, CrashRateMeter, Verdict, supervise_on};
use troupe_transport::OutgoingSnapshot;
use troupe_types::pd::RegionReport;
use troupe_types::pd::schedule::StoreHealth;
use troupe_types::{
    Key, LogIndex, Moment, Peer, PeerId, RegionEpoch, RegionId, SYSTEM_REGION, StoreId,
};

/// PD handles a call in one piece, on the thread that also renews support.
const REPORTS_PER_CALL: usize = 512;

/// Requests wait behind the ticks of one turn, so thousands of replicas are not ticked at once.
const TICKS_PER_TURN: usize = 256;

const TIMETABLE: u64 = 1;
const STOPPING: u64 = 2;
const WAKE: u64 = 3;
const CUT: u64 = 4;
/// Interval at which a stopping Store checks on its leader transfers.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A replica without data, as described by the message that created it.
struct EmptyReplica {
    peer: Peer,
    start: Key,
    epoch: RegionEpoch,
}

/// The actor that supervises a Store's replicas, runs its chores and reports to PD.
pub struct Store {
    parts: StoreParts,
    me: Mailbox<Self>,
    timetable: Option<Timetable>,
    children: BTreeMap<RegionId, ChildHandle>,
    /// Quarantined replicas and their last known epochs.
    quarantined: BTreeMap<RegionId, (PeerId, RegionEpoch)>,
    /// Replicas whose start may have been delayed, with their epoch at the time. Entries remain
    /// after the start; the router shows which replicas are running. A replica never rejoins its
    /// group, so a newer epoch without it proves that it was removed.
    starting: BTreeMap<RegionId, (PeerId, RegionEpoch)>,
    /// Regions waiting for Apply to remove, quarantine or release their replica. Messages that
    /// arrive in the meantime are dropped; Raft re-sends them.
    changing: BTreeSet<RegionId>,
    /// Replicas that failed a consistency check and are on their way into quarantine.
    diverged: BTreeMap<RegionId, quarantine::Diverged>,
    empty: BTreeMap<RegionId, EmptyReplica>,
    early: EarlyMessages,
    lost: LostReplicas,
    absent: AbsentReplicas,
    /// Absorbed Regions that still have a log. A crash could undo the merge, and repeating it needs
    /// that log, so it is deleted only after the next flush.
    absorbed: BTreeSet<RegionId>,
    peer_parts: Arc<PeerParts>,
    wakes: WakeQueue,
    /// The last Region whose sleeping replica PD was asked about.
    audited: RegionId,
    /// Replicas that PD is asked about ahead of their turn.
    suspects: BTreeSet<RegionId>,
    /// Regions that had only a term and vote on disk when the Store started.
    bare_votes: VecDeque<RegionId>,
    /// The last Region that the current round of ticks has reached.
    ticked: RegionId,
    /// Replicas that a split gave their state while they were starting. They must start again.
    created_late: BTreeSet<RegionId>,
    /// While PD is being sent the reports of all leaders, the last Region that has been queued.
    reported_through: Option<RegionId>,
    bootstrapped: bool,
    bootstrapping: bool,
    version: version::VersionWatch,
    reports: BTreeMap<RegionId, RegionReport>,
    heartbeat_in_flight: bool,
    /// The health that PD has acknowledged.
    reported_health: StoreHealth,
    health_in_flight: bool,
    reporting: bool,
    /// Whether `reports` should go out without waiting for the next tick.
    has_new_reports: bool,
    truncating: bool,
    log_growth: LogGrowth,
    /// The replicas that fell asleep before the current flush, and whose logs are cut after it.
    uncut: BTreeSet<RegionId>,
    /// Logs still to be truncated after the last flush, each with the index to truncate to.
    cuts: Vec<(RegionId, LogIndex)>,
    space: (u64, u64),
    /// Since when each replica without a leader has had none.
    leaderless: BTreeMap<RegionId, Moment>,
    stopping: Option<Stopping>,
    hand_overs: LeaderTransfers,
    /// The last Region that a sick Store's search for sleeping leaders has reached.
    shed_through: RegionId,
    /// The neighbours that were silent when support last changed.
    silent: BTreeSet<StoreId>,
    collector: Collector,
    /// Whether a scan for expired raw values is running.
    removing_expired: bool,
    /// Checks free disk space. A dedicated thread, so that a flush cannot delay heartbeats to PD.
    space_checker: Arc<dyn Worker>,
}

impl Store {
    /// See [`super::start()`].
    pub(super) fn new(me: &Mailbox<Self>, parts: StoreParts) -> Self {
        let bootstrapped = parts.ident.bootstrapped;
        let collector = Collector::new(parts.options.collect);
        let space_checker = parts.env.spawner.worker(&format!("s{}-space", parts.ident.store), 1);
        let wakes = WakeQueue::new(parts.options.max_waking);
        let quarantined = parts.quarantined.iter().copied().collect();
        Self {
            version: version::VersionWatch::restore(&parts),
            peer_parts: Arc::new(peer_parts(me, &parts)),
            parts,
            me: me.clone(),
            timetable: None,
            children: BTreeMap::new(),
            quarantined,
            starting: BTreeMap::new(),
            changing: BTreeSet::new(),
            diverged: BTreeMap::new(),
            empty: BTreeMap::new(),
            early: EarlyMessages::default(),
            lost: LostReplicas::default(),
            absent: AbsentReplicas::default(),
            absorbed: BTreeSet::new(),
            wakes,
            audited: RegionId(0),
            suspects: BTreeSet::new(),
            bare_votes: VecDeque::new(),
            ticked: RegionId(0),
            created_late: BTreeSet::new(),
            reported_through: None,
            bootstrapped,
            bootstrapping: false,
            reports: BTreeMap::new(),
            heartbeat_in_flight: false,
            reported_health: StoreHealth::default(),
            health_in_flight: false,
            reporting: false,
            has_new_reports: false,
            truncating: false,
            log_growth: LogGrowth::default(),
            uncut: BTreeSet::new(),
            cuts: Vec::new(),
            space: (0, 0),
            leaderless: BTreeMap::new(),
            stopping: None,
            hand_overs: LeaderTransfers::default(),
            shed_through: RegionId(0),
            silent: BTreeSet::new(),
            collector,
            removing_expired: false,
            space_checker,
        }
    }

    fn start_peer(&mut self, region: RegionId, origin: Origin, cx: &Cx<'_, Self>) {
        self.supervise(region, PeerSpec::new(region, origin, self.peer_parts.clone()), cx.id());
    }

    fn supervise(&mut self, region: RegionId, spec: PeerSpec, parent: ActorId) {
        self.children.insert(region, supervise_on(&self.parts.env, (parent, region.get()), spec));
    }

    fn do_chore(&mut self, chore: Chore, cx: &mut Cx<'_, Self>) {
        match chore {
            Chore::Tick => self.tick(cx),
            Chore::Heartbeat => self.measure_disk(),
            Chore::CutLogs => self.cut_logs(),
            Chore::PurgeLog => self.purge_log(),
            Chore::CheckHealth => {
                self.check_health();
                self.report_health(cx);
                if self.log_growth.check(self.parts.log.figures().bytes_written) {
                    self.cut_logs();
                }
            }
            Chore::Collect => {
                self.collect(cx.now());
                self.remove_expired(cx);
            }
        }
    }

    fn tick(&mut self, cx: &mut Cx<'_, Self>) {
        let now = cx.now();
        let page = self.parts.router.awake_after(self.ticked, TICKS_PER_TURN);
        for handle in &page {
            // Only a replica that knows its leader dozes.
            let dozes = handle.view.dozes(now);
            if !dozes {
                let _ = handle.mailbox.tell(PeerMessage::PeerTick);
            }
            if dozes || handle.knows_leader() {
                self.leaderless.remove(&handle.region);
            } else {
                self.leaderless.entry(handle.region).or_insert(now);
            }
        }
        self.ticked = page.get(TICKS_PER_TURN - 1).map_or(RegionId(0), |last| last.region);
        if let Some(timetable) = self.timetable.as_mut().filter(|_| self.ticked != RegionId(0)) {
            // The interval counts from the last turn, so that no replica's ticks come too close.
            return timetable.make_due(Chore::Tick, now);
        }
        let router = &self.parts.router;
        self.leaderless.retain(|id, _| router.get(*id).is_some_and(|it| !it.view.is_asleep()));
        self.early.expire(now, self.parts.options.core.election_timeout());
        self.follow_cluster_version(cx);
        self.advance_merges();
        self.measure_reports();
    }

    /// Runs a chore that touches the disk on the worker. Any result comes back as a message.
    fn on_disk(&self, work: impl FnOnce() + Send + 'static) {
        self.parts.chores.run(essential("the Store's chores", work));
    }

    fn measure_disk(&mut self) {
        if self.heartbeat_in_flight {
            return;
        }
        self.heartbeat_in_flight = true;
        let (space, engine) = (self.parts.space.clone(), self.parts.engine.clone());
        let me = self.me.clone();
        self.space_checker.run(essential("the disk space check", move || {
            let space = space.measure(chores::or_fatal(engine.adapt_to_disk()));
            tell(&me, StoreMessage::DiskMeasured { space });
        }));
    }

    fn measure_reports(&mut self) {
        self.queue_more_reports();
        if self.reports.is_empty() || self.reporting {
            return;
        }
        let reports = std::iter::from_fn(|| self.reports.pop_first().map(|(_, it)| it));
        let mut reports = one_call(reports.take(REPORTS_PER_CALL));
        self.reporting = true;
        self.has_new_reports = !self.reports.is_empty() || self.reported_through.is_some();
        let (split_check, me) = (self.parts.split_check.clone(), self.me.clone());
        self.on_disk(move || {
            reports.iter_mut().for_each(|report| split_check.measure(report));
            tell(&me, StoreMessage::RegionsMeasured { reports });
        });
    }

    fn cut_logs(&mut self) {
        if self.truncating || !self.cuts.is_empty() {
            return;
        }
        self.truncating = true;
        self.log_growth.cut(self.parts.log.figures().bytes_written);
        let (engine, me) = (self.parts.engine.clone(), self.me.clone());
        self.uncut.extend(self.parts.router.take_newly_asleep());
        let awake = self.parts.router.awake().into_iter().map(|handle| handle.region);
        let regions: Vec<_> = self.uncut.iter().copied().chain(awake).collect();
        let all = std::mem::take(&mut self.absorbed).into_iter();
        let (stopping, absorbed) = all.partition(|id| self.children.contains_key(id));
        self.absorbed = stopping;
        self.on_disk(move || {
            let indexes = chores::durable_indexes(engine.as_ref(), &regions);
            tell(&me, StoreMessage::LogsDurable { indexes, absorbed });
        });
    }

    fn purge_log(&self) {
        let (log, router) = (self.parts.log.clone(), self.parts.router.clone());
        let mut places = self.parts.options.max_waking;
        self.on_disk(move || {
            let large = chores::unless_full(log.purge()).unwrap_or_default();
            // The message wakes a sleeper. Those over the limit are listed again by the next purge.
            for handle in large.into_iter().filter_map(|(region, _)| router.get(region)) {
                let Some(left) = places.checked_sub(handle.view.is_asleep().into()) else {
                    continue;
                };
                places = left;
                tracing::debug!(region = %handle.region, "old entries are pinning Raft log files");
                let _ = handle.mailbox.tell(PeerMessage::LogIsLarge);
            }
        });
    }

    fn check_health(&self) {
        let (now, observer) = (self.parts.env.now(), &self.parts.env.observer);
        self.parts.governor.lock().tick(now, [observer.reads.counts(), observer.writes.counts()]);
        self.peer_parts.memory.withdraw(observer.memory.pressure() > Pressure::None);
        let (space, engine) = (self.parts.space.clone(), self.parts.engine.clone());
        let meters = self.parts.meters.clone();
        self.space_checker.run(essential("the disk space check", move || {
            space.measure(chores::or_fatal(engine.adapt_to_disk()));
            meters.debt_percent.store(chores::or_fatal(engine.debt_percent()), Ordering::Relaxed);
        }));
        let (engine, health) = (self.parts.engine.clone(), self.parts.health.clone());
        self.on_disk(move || {
            health.store(Arc::new(chores::or_fatal(engine.health())));
        });
    }

    fn on_snapshot(&self, snapshot: OutgoingSnapshot, cx: &Cx<'_, Self>) {
        let OutgoingSnapshot { envelope, manifest, folder } = snapshot;
        let handle = self.parts.router.get(envelope.region);
        let Some(handle) = handle.filter(|handle| handle.peer.id == envelope.to.id) else {
            folders::discard(cx.env(), folder);
            return;
        };
        // Apply checks this again, but refusing the snapshot there costs the replica a restart.
        if let Err(why) = self.parts.ranges.lock().displaced_by(&manifest.region) {
            tracing::info!(region = %envelope.region, why, "refusing a snapshot");
            folders::discard(cx.env(), folder);
            return;
        }
        let mut message = eraftpb::Message::default();
        if message.merge_from_bytes(&envelope.message).is_err() {
            folders::discard(cx.env(), folder);
            return;
        }
        let (from, manifest) = (envelope.from, Box::new(manifest));
        let sent =
            handle.mailbox.tell(PeerMessage::SnapshotReceived { from, message, manifest, folder });
        if let Err((_, PeerMessage::SnapshotReceived { folder, .. })) = sent {
            folders::discard(cx.env(), folder);
        }
    }

    fn on_peer_destroyed(&mut self, region: RegionId) {
        let _ = self.parts.log_writer.tell(LogMessage::ForgetLog(region));
        self.stop_peer(region);
    }

    /// Stops a replica that no longer has data.
    fn stop_peer(&mut self, region: RegionId) {
        if let Some(child) = self.children.get(&region) {
            child.stop();
        }
        self.reports.remove(&region);
        self.created_late.remove(&region);
        self.leaderless.remove(&region);
        self.starting.remove(&region);
        self.empty.remove(&region);
    }

    fn on_peer_ended(&mut self, region: RegionId, verdict: Verdict, cx: &mut Cx<'_, Self>) {
        self.children.remove(&region);
        let starting = self.starting.remove(&region).filter(|_| self.stopping.is_none());
        let diverged = self.diverged.get(&region).map(|it| it.reason.clone());
        let verdict = diverged.map_or(verdict, |reason| Verdict::Quarantined { reason });
        match (verdict, starting) {
            (Verdict::Stopped, Some((peer, _))) => self.remove_expelled(region, peer, cx),
            (Verdict::Stopped, None) => self.check_stopped(),
            (Verdict::Quarantined { reason }, _) => self.quarantine(region, reason, cx),
        }
    }

    fn on_logs_durable(
        &mut self,
        indexes: Option<Vec<(RegionId, LogIndex)>>,
        absorbed: BTreeSet<RegionId>,
        cx: &mut Cx<'_, Self>,
    ) {
        self.truncating = false;
        let Some(indexes) = indexes else { return self.absorbed.extend(absorbed) };
        for region in absorbed {
            let _ = self.parts.log_writer.tell(LogMessage::ForgetLog(region));
        }
        // The flush may have written deletes, and nothing else compacts them on a full disk.
        if self.parts.space.room() != Room::Enough {
            self.collector.request();
        }
        self.uncut.clear();
        self.cuts = indexes;
        self.cut_some_logs(cx);
    }

    fn on_disk_measured(&mut self, space: (u64, u64), cx: &mut Cx<'_, Self>) {
        self.space = space;
        // Once values are rejected the normal interval is enough, and each extra flush adds
        // files that a full disk has no space to compact.
        if self.parts.space.is_nearly_full() && self.parts.space.room() == Room::Enough {
            self.cut_logs();
        }
        self.heartbeat(cx);
        self.refresh_safe_points(cx);
        self.refresh_oracle_time(cx);
    }

    fn stop(&mut self, within: Duration, reply: ReplyTo<()>, cx: &mut Cx<'_, Self>) {
        self.stopping = Some(Stopping::new(cx.now().after(within), reply));
        // PD would otherwise move leaders back here.
        self.report_health(cx);
        self.hand_over(cx);
    }

    fn hand_over(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(stopping) = &mut self.stopping else { return };
        if stopping.advance(&self.parts.router, cx.now()) {
            return self.stop_children();
        }
        cx.wake_after(STOP_POLL_INTERVAL, STOPPING);
    }

    /// Transfers leaders away if writes were rejected for lack of disk space.
    fn relieve_disk(&mut self) {
        let space = &self.parts.space;
        let (was_refused, log_waits) = (space.take_refused(), space.log_waits());
        if space.room() == Room::Enough && !log_waits {
            self.hand_overs = LeaderTransfers::default();
        } else if was_refused {
            // Move the system Region only if the log is blocked on a full disk: it stores no client
            // values, and a new PD leader has to collect all reports again.
            let awake = self.parts.router.awake();
            let asked = step_aside(&awake, &mut self.hand_overs, log_waits);
            // If leadership has come back, transfer it again only to a replica with free space.
            for handle in awake.iter().filter(|handle| shared_lead(handle).is_some()) {
                let region = handle.region;
                if !asked.contains(&region) && (log_waits || region != SYSTEM_REGION) {
                    let _ =
                        handle.mailbox.tell(PeerMessage::StepAside { require_free_space: true });
                }
            }
        }
    }

    fn stop_children(&mut self) {
        for child in self.children.values() {
            child.stop();
        }
        self.check_stopped();
    }

    fn check_stopped(&mut self) {
        if !self.children.is_empty() || !self.changing.is_empty() {
            return;
        }
        if let Some(reply) = self.stopping.as_mut().and_then(|stopping| stopping.reply.take()) {
            let engine = self.parts.engine.clone();
            self.on_disk(move || {
                // If the disk is full, the unflushed data is replayed from the log after a restart.
                let _ = chores::unless_full(engine.make_durable());
                reply.send(());
            });
        }
    }
}

fn peer_parts(store: &Mailbox<Store>, parts: &StoreParts) -> PeerParts {
    let options = &parts.options;
    PeerParts {
        env: parts.env.clone(),
        cluster: parts.ident.cluster,
        id: parts.ident.store,
        options: options.core,
        policy: options.policy,
        storm: Mutex::new(CrashRateMeter::new(options.storm_min, options.policy.storm_window)),
        engine: parts.engine.clone(),
        log: parts.log.clone(),
        wake_reads: parts.wake_reads.clone(),
        ranges: parts.ranges.clone(),
        snapshot_folder: parts.snapshot_folder.clone(),
        memory: EntryMemory::new(options.core.log_memory),
        router: parts.router.clone(),
        store: store.clone(),
        log_writer: parts.log_writer.clone(),
        apply: parts.apply.clone(),
        snapshots: parts.snapshots.clone(),
        scheduler: parts.scheduler.clone(),
        split_check: parts.split_check.clone(),
        support: parts.support.clone(),
        support_view: parts.support_view.clone(),
        transport: parts.transport.clone(),
        directory: parts.directory.clone(),
        space: parts.space.clone(),
    }
}

/// Sends a worker's result to the Store, which outlives its worker's jobs.
fn tell(store: &Mailbox<Store>, message: StoreMessage) {
    let sent = store.tell(message);
    assert!(sent.is_ok(), "the Store outlives its worker's jobs");
}

impl ActorBehavior for Store {
    const KIND: &'static str = "store";
    const IS_SHARED: bool = true;
    type Message = StoreMessage;

    fn on(&mut self, message: StoreMessage, cx: &mut Cx<'_, Self>) {
        match message {
            StoreMessage::UnroutedRaft(envelope) => self.on_unrouted(*envelope, cx),
            StoreMessage::SnapshotArrived(snapshot) => self.on_snapshot(*snapshot, cx),
            StoreMessage::RegionReported(report) => {
                self.reports.insert(report.region.id, *report);
                self.has_new_reports = true;
            }
            StoreMessage::SleeperReported(report) => {
                self.reports.insert(report.region.id, *report);
            }
            StoreMessage::PeerDestroyed(region) => self.on_peer_destroyed(region),
            StoreMessage::PeerStarting { region, replica } => {
                self.starting.insert(region, replica);
                self.watch_start(region, replica.0, cx.now());
            }
            StoreMessage::PeerEnded { region, verdict } => self.on_peer_ended(region, verdict, cx),
            StoreMessage::ReleaseReplica { region, reply } => self.release(region, reply, cx),
            StoreMessage::QuarantineReplica { region, peer, reason, reply } => {
                self.stop_diverged(region, peer, quarantine::Diverged { reason, reply });
            }
            StoreMessage::StopStore { within, reply } => self.stop(within, reply, cx),
            StoreMessage::PeerStarted(region) => self.on_peer_started(region),
            StoreMessage::RangesChanged(events) => self.on_ranges_changed(events, cx),
            StoreMessage::SupportChanged => self.on_support_changed(None, cx),
            StoreMessage::StandingChanged(stores) => self.on_support_changed(Some(&stores), cx),
            StoreMessage::FoundSick => self.shed_leaders(),
            StoreMessage::CatchUpPostponed(region) => self.on_catch_up_postponed(region, cx),
            StoreMessage::ReportAll => {
                (self.reported_through, self.has_new_reports) = (Some(RegionId(0)), true);
            }
            StoreMessage::LogsDurable { indexes, absorbed } => {
                self.on_logs_durable(indexes, absorbed, cx)
            }
            StoreMessage::DiskMeasured { space } => self.on_disk_measured(space, cx),
            StoreMessage::RegionsMeasured { reports } => self.send_reports(reports, cx),
            StoreMessage::GarbageCollected(collected) => self.on_collected(collected, cx.now()),
        }
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.timetable =
            Some(Timetable::new(self.parts.options.times, self.parts.ident.store, cx.now()));
        if let Some((first, _)) = self.quarantined.first_key_value() {
            let (store, count) = (self.parts.ident.store, self.quarantined.len());
            tracing::warn!(%store, count, %first, "replicas are still quarantined; see `troupe ctl region release`");
        }
        self.follow_drops(cx);
        self.find_bare_votes();
        self.find_absent(cx.now());
        for region in std::mem::take(&mut self.parts.replicas) {
            self.start_asleep(region, Origin::Stored, cx);
        }
        cx.wake_after(Duration::from_millis(1), TIMETABLE);
    }

    fn flush(&mut self, _cx: &mut Cx<'_, Self>) {
        // Gateways wait for PD to learn of a split or merge.
        if self.has_new_reports {
            self.measure_reports();
        }
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        match token {
            STOPPING => return self.hand_over(cx),
            WAKE => return self.wake_sleepers(cx),
            CUT => return self.cut_some_logs(cx),
            _ => {}
        }
        let now = cx.now();
        let Some(timetable) = &mut self.timetable else { return };
        for chore in timetable.due(now) {
            self.do_chore(chore, cx);
        }
        let wait = self.timetable.as_ref().map_or(STOP_POLL_INTERVAL, |table| table.wait(cx.now()));
        cx.wake_after(wait, TIMETABLE);
    }
}
