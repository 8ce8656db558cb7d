//! The Store actor. See `mod.rs` for an overview, `messages.rs` for its messages, `core.rs` for its
//! logic and `chores.rs` for its disk work.
mod expiry;
mod garbage;
mod pd;
mod quarantine;
mod ranges;

use super::chores;
use super::collector::Collector;
use super::core::{Chore, EarlyMessages, LeaderTransfers, Timetable, one_call};
use super::messages::StoreMessage;
use super::space::Room;
use super::start::StoreParts;
use crate::replica::log_writer::LogMessage;
use crate::replica::region_peer::core::memory::EntryMemory;
use crate::replica::region_peer::{Origin, PeerMessage, PeerParts, PeerSpec};
use crate::replica::router::{PeerHandle, Router};
use crate::replica::snapshot::folders;
use crate::runtime::cell::{ActorBehavior, Cx, Mailbox, ReplyTo};
use crate::runtime::env::{Worker, essential};
use crate::runtime::supervision::{ChildHandle, CrashRateMeter, Verdict, supervise};
use crate::transport::OutgoingSnapshot;
use protobuf::Message as _;
use raft::eraftpb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_types::pd::{Orphan, RegionReport};
use troupe_types::{LogIndex, Moment, PeerId, RegionEpoch, RegionId, SYSTEM_REGION, Term};

const TIMETABLE: u64 = 1;
const STOPPING: u64 = 2;
/// Interval at which a stopping Store checks on its leader transfers.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// State of a shutdown in progress.
struct Stopping {
    until: Moment,
    reply: Option<ReplyTo<()>>,
    hand_overs: LeaderTransfers,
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
    /// Replicas without data, as described by the message that created them.
    empty: BTreeMap<RegionId, Orphan>,
    early: EarlyMessages,
    /// Absorbed Regions that still have a log. A crash could undo the merge, and repeating it needs
    /// that log, so it is deleted only after the next flush.
    absorbed: BTreeSet<RegionId>,
    storm: Arc<Mutex<CrashRateMeter>>,
    memory: Arc<EntryMemory>,
    bootstrapped: bool,
    bootstrapping: bool,
    reports: BTreeMap<RegionId, RegionReport>,
    heartbeat_in_flight: bool,
    reporting: bool,
    /// Whether `reports` should go out without waiting for the next tick.
    has_new_reports: bool,
    truncating: bool,
    space: (u64, u64),
    /// When each Region was last seen with a leader.
    led: BTreeMap<RegionId, Moment>,
    stopping: Option<Stopping>,
    hand_overs: LeaderTransfers,
    collector: Collector,
    /// Whether a scan for expired raw values is running.
    removing_expired: bool,
    /// Checks free disk space. A dedicated thread, so that a flush cannot delay heartbeats to PD.
    space_checker: Arc<dyn Worker>,
}

impl Store {
    /// See [`super::start()`].
    pub(super) fn new(me: &Mailbox<Self>, parts: StoreParts) -> Self {
        let storm = CrashRateMeter::new(parts.options.storm_min, parts.options.storm_window);
        let bootstrapped = parts.ident.bootstrapped;
        let collector = Collector::new(parts.options.collect);
        let memory = EntryMemory::new(parts.options.core.log_memory);
        let space_checker = parts.env.spawner.worker(&format!("s{}-look", parts.ident.store), 1);
        let quarantined = parts.found.quarantined.iter().copied().collect();
        Self {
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
            absorbed: BTreeSet::new(),
            storm: Arc::new(Mutex::new(storm)),
            memory,
            bootstrapped,
            bootstrapping: false,
            reports: BTreeMap::new(),
            heartbeat_in_flight: false,
            reporting: false,
            has_new_reports: false,
            truncating: false,
            space: (0, 0),
            led: BTreeMap::new(),
            stopping: None,
            hand_overs: LeaderTransfers::default(),
            collector,
            removing_expired: false,
            space_checker,
        }
    }

    fn start_peer(&mut self, region: RegionId, origin: Origin, cx: &Cx<'_, Self>) {
        let p = &self.parts;
        let spec = PeerSpec {
            region,
            store: p.ident.store,
            origin,
            env: p.env.clone(),
            options: p.options.core,
            policy: p.options.policy,
            storm: self.storm.clone(),
            engine: p.engine.clone(),
            log: p.log.clone(),
            snapshot_folder: p.snapshot_folder.clone(),
            memory: self.memory.clone(),
            router: p.router.clone(),
            parts: PeerParts {
                cluster: p.ident.cluster,
                store: self.me.clone(),
                log_writer: p.log_writer.clone(),
                apply: p.apply.clone(),
                snapshots: p.snapshots.clone(),
                scheduler: p.scheduler.clone(),
                split_check: p.split_check.clone(),
                transport: p.transport.clone(),
                space: p.space.clone(),
            },
            has_started: false,
            life: None,
            led: None,
        };
        self.led.insert(region, cx.now());
        let child = supervise(&p.env, cx.id(), spec);
        self.children.insert(region, child);
    }

    fn do_chore(&mut self, chore: Chore, cx: &mut Cx<'_, Self>) {
        match chore {
            Chore::Tick => self.tick(cx),
            Chore::Heartbeat => self.measure(),
            Chore::CutLogs => self.cut_logs(),
            Chore::PurgeLog => self.purge_log(),
            Chore::CheckHealth => self.check_health(),
            Chore::Collect => {
                self.collect(cx.now());
                self.remove_expired(cx);
            }
        }
    }

    fn tick(&mut self, cx: &mut Cx<'_, Self>) {
        let now = cx.now();
        for (region, handle) in self.parts.router.list() {
            let _ = handle.mailbox.tell(PeerMessage::PeerTick);
            if handle.view.delegate().is_some_and(|delegate| delegate.leader.is_some()) {
                self.led.insert(region, now);
            }
        }
        self.early.expire(now, self.parts.options.core.election_timeout());
        self.advance_merges();
        self.measure_reports();
    }

    /// Runs a chore that touches the disk on the worker. Any result comes back as a message.
    fn on_disk(&self, name: &'static str, work: impl FnOnce() + Send + 'static) {
        self.parts.chores.run(essential(name, work));
    }

    fn measure(&mut self) {
        if self.heartbeat_in_flight {
            return;
        }
        self.heartbeat_in_flight = true;
        let (space, engine) = (self.parts.space.clone(), self.parts.engine.clone());
        let me = self.me.clone();
        self.space_checker.run(essential("the disk space check", move || {
            let space = space.look(chores::or_fatal(engine.adapt_to_disk()));
            tell(&me, StoreMessage::DiskMeasured { space });
        }));
    }

    fn measure_reports(&mut self) {
        if self.reports.is_empty() || self.reporting {
            return;
        }
        let mut reports =
            one_call(std::iter::from_fn(|| self.reports.pop_first().map(|(_, it)| it)));
        (self.reporting, self.has_new_reports) = (true, !self.reports.is_empty());
        let (split_check, me) = (self.parts.split_check.clone(), self.me.clone());
        self.on_disk("the Store's chores", move || {
            reports.iter_mut().for_each(|report| split_check.measure(report));
            tell(&me, StoreMessage::RegionsMeasured { reports });
        });
    }

    fn cut_logs(&mut self) {
        if self.truncating {
            return;
        }
        self.truncating = true;
        let (engine, me) = (self.parts.engine.clone(), self.me.clone());
        let regions: Vec<_> = self.parts.router.list().into_iter().map(|(id, _)| id).collect();
        let all = std::mem::take(&mut self.absorbed).into_iter();
        let (stopping, absorbed) = all.partition(|id| self.children.contains_key(id));
        self.absorbed = stopping;
        self.on_disk("the Store's chores", move || {
            let indexes = chores::durable_indexes(engine.as_ref(), &regions);
            tell(&me, StoreMessage::LogsDurable { indexes, absorbed });
        });
    }

    fn purge_log(&self) {
        let (log, router) = (self.parts.log.clone(), self.parts.router.clone());
        self.on_disk("the Store's chores", move || {
            for (region, _) in chores::unless_full(log.purge()).unwrap_or_default() {
                tracing::debug!(%region, "old entries are pinning Raft log files");
                if let Some(handle) = router.get(region) {
                    let _ = handle.mailbox.tell(PeerMessage::LogIsLarge);
                }
            }
        });
    }

    fn check_health(&self) {
        let (space, engine) = (self.parts.space.clone(), self.parts.engine.clone());
        self.space_checker.run(essential("the disk space check", move || {
            space.look(chores::or_fatal(engine.adapt_to_disk()));
        }));
        let (engine, health) = (self.parts.engine.clone(), self.parts.health.clone());
        self.on_disk("the Store's chores", move || {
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
        // Apply has the last word, but refusing the snapshot there costs the replica a restart.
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
        let told =
            handle.mailbox.tell(PeerMessage::SnapshotReceived { from, message, manifest, folder });
        if let Err((_, PeerMessage::SnapshotReceived { folder, .. })) = told {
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
        self.led.remove(&region);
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
        let is_nearly_full = self.parts.space.is_nearly_full();
        for (region, durable) in indexes {
            if let Some(handle) = self.parts.router.get(region) {
                let _ = handle.mailbox.tell(PeerMessage::LogMayBeCut { durable, is_nearly_full });
            }
        }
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
        let until = cx.now().after(within);
        let (reply, hand_overs) = (Some(reply), LeaderTransfers::default());
        self.stopping = Some(Stopping { until, reply, hand_overs });
        self.hand_over(cx);
    }

    fn hand_over(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(stopping) = &mut self.stopping else { return };
        let is_late = cx.now() >= stopping.until;
        if is_late || step_aside(&self.parts.router, &mut stopping.hand_overs, true).is_empty() {
            self.stop_children();
            return;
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
            // values, and each move stalls PD for seconds.
            let asked = step_aside(&self.parts.router, &mut self.hand_overs, log_waits);
            // If leadership has come back, transfer it again only to a replica with free space.
            for (region, _, handle) in leaders(&self.parts.router) {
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
            self.on_disk("the Store's chores", move || {
                // If the disk is full, the unflushed data is replayed from the log after a restart.
                let _ = chores::unless_full(engine.make_durable());
                reply.send(());
            });
        }
    }
}

/// Requests a transfer from each local leader that `hand_overs` selects. Returns their Regions.
fn step_aside(
    router: &Router,
    hand_overs: &mut LeaderTransfers,
    with_system_region: bool,
) -> Vec<RegionId> {
    let leaders = leaders(router);
    let led: Vec<_> = leaders.iter().map(|(region, term, _)| (*region, *term)).collect();
    let chosen = hand_overs.choose(&led, with_system_region);
    for (_, _, handle) in leaders.iter().filter(|led| chosen.contains(&led.0)) {
        let _ = handle.mailbox.tell(PeerMessage::StepAside { require_free_space: false });
    }
    chosen
}

/// Returns the local leaders of Regions with more than one replica, and their terms.
fn leaders(router: &Router) -> Vec<(RegionId, Term, PeerHandle)> {
    let led = |(region, handle): (RegionId, PeerHandle)| {
        let delegate = handle.view.delegate()?;
        let leads = delegate.leader.is_some_and(|leader| leader.id == handle.peer.id);
        (leads && delegate.region.peers.len() > 1).then_some((region, delegate.term, handle))
    };
    router.list().into_iter().filter_map(led).collect()
}

/// Sends a worker's result to the Store, which outlives its worker's jobs.
fn tell(store: &Mailbox<Store>, message: StoreMessage) {
    let told = store.tell(message);
    assert!(told.is_ok(), "the Store outlives its worker's jobs");
}

impl ActorBehavior for Store {
    const KIND: &'static str = "store";
    type Message = StoreMessage;

    fn on(&mut self, message: StoreMessage, cx: &mut Cx<'_, Self>) {
        match message {
            StoreMessage::UnroutedRaft(envelope) => self.on_unrouted(*envelope, cx),
            StoreMessage::SnapshotArrived(snapshot) => self.on_snapshot(*snapshot, cx),
            StoreMessage::RegionReported(report) => {
                self.reports.insert(report.region.id, *report);
                self.has_new_reports = true;
            }
            StoreMessage::PeerDestroyed(region) => self.on_peer_destroyed(region),
            StoreMessage::PeerStarting { region, replica } => {
                self.starting.insert(region, replica);
            }
            StoreMessage::PeerEnded { region, verdict } => self.on_peer_ended(region, verdict, cx),
            StoreMessage::ReleaseReplica { region, reply } => self.release(region, reply, cx),
            StoreMessage::QuarantineReplica { region, peer, reason, reply } => {
                self.stop_diverged(region, peer, quarantine::Diverged { reason, reply });
            }
            StoreMessage::StopStore { within, reply } => self.stop(within, reply, cx),
            StoreMessage::PeerStarted(region) => self.on_peer_started(region),
            StoreMessage::RangesChanged(events) => self.on_ranges_changed(events, cx),
            StoreMessage::LogsDurable { indexes, absorbed } => {
                self.on_logs_durable(indexes, absorbed)
            }
            StoreMessage::DiskMeasured { space } => self.on_disk_measured(space, cx),
            StoreMessage::RegionsMeasured { reports } => self.send_reports(reports, cx),
            StoreMessage::GarbageCollected(collected) => self.on_collected(collected, cx.now()),
        }
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.timetable = Some(Timetable::new(self.parts.options.times, cx.now()));
        for region in std::mem::take(&mut self.parts.found.replicas) {
            self.start_peer(region, Origin::Stored, cx);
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
        if token == STOPPING {
            self.hand_over(cx);
            return;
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
