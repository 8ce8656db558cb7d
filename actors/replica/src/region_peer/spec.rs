//! How a Store builds, fences and restarts a replica, and builds it again after it has slept.
use super::RegionPeer;
use super::core::memory::EntryMemory;
use super::core::sleep::{Sleeper, Slot};
use super::core::{CoreOptions, Delegate, RegionCore};
use crate::apply::executor::Task;
use crate::apply::install::Installation;
use crate::apply::{Apply, ApplyMessage};
use crate::log_writer::{LogMessage, LogWriter};
use crate::ranges::Ranges;
use crate::router::{PeerHandle, RegionView, Router};
use crate::snapshot::SnapshotMessage;
use crate::split_check::SplitCheckHandle;
use crate::store::space::DiskSpace;
use crate::store::{Store, StoreMessage, recovery, rows};
use crate::support::{SharedSupport, SupportMessage};
use crate::txn_scheduler::SchedulerMessage;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use troupe_runtime::cell::{Mailbox, Port, ReplyTo};
use troupe_runtime::env::{Env, Worker};
use troupe_runtime::supervision::{ChildSpec, CrashRateMeter, Policy, StartFailure, Verdict};
use troupe_storage::engine::KvEngine;
use troupe_storage::raft_log::{RaftLog, RegionLogWrite};
use troupe_storage::region_state::{ReplicaState, read_replica_state};
use troupe_transport::Transport;
use troupe_transport::node::SharedDirectory;
use troupe_types::{Class, ClusterId, Generation, LogIndex, Peer, PeerId, RegionId, StoreId, Term};

/// How a replica came to be on its Store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It has a state row.
    Stored,
    /// A message created it with this id. It has no row until it gets data.
    Empty(PeerId),
    /// It is new and campaigns at once. It was split off a Region that this Store leads, or is the
    /// first member of an initial Region.
    FirstLeader,
}

/// What all replicas of a Store depend on.
pub struct PeerParts {
    pub env: Env,
    pub cluster: ClusterId,
    pub id: StoreId,
    pub options: CoreOptions,
    /// How often a replica may crash and be restarted.
    pub policy: Policy,
    /// Counts crashes across all replicas on the Store.
    pub storm: Mutex<CrashRateMeter>,
    pub engine: Arc<dyn KvEngine>,
    pub log: Arc<dyn RaftLog>,
    /// Reads waking replicas' rows and old log entries, which must not queue behind clients' reads.
    pub wake_reads: Arc<dyn Worker>,
    /// The directory of received snapshots.
    pub snapshot_folder: PathBuf,
    /// The Store-wide memory budget for log entries.
    pub memory: Arc<EntryMemory>,
    pub router: Arc<Router>,
    pub ranges: Ranges,
    pub store: Mailbox<Store>,
    pub log_writer: Mailbox<LogWriter>,
    pub apply: Mailbox<Apply>,
    pub snapshots: Port<SnapshotMessage>,
    pub scheduler: Port<SchedulerMessage>,
    pub split_check: SplitCheckHandle,
    pub support: Port<SupportMessage>,
    pub support_view: SharedSupport,
    pub transport: Arc<dyn Transport>,
    pub directory: SharedDirectory,
    pub space: Arc<DiskSpace>,
}

/// The supervision spec of one replica on a Store.
pub struct PeerSpec {
    region: RegionId,
    origin: Origin,
    parts: Arc<PeerParts>,
    /// Whether there was a previous incarnation.
    has_started: bool,
    /// The current incarnation.
    life: Option<(Peer, Arc<RegionView>)>,
    generation: Generation,
    /// Whether Apply knows the current incarnation.
    is_adopted: bool,
    /// The term of the previous incarnation, if it crashed as leader.
    led: Option<Term>,
}

impl PeerSpec {
    /// Creates the spec of a replica that starts at once.
    #[must_use]
    pub fn new(region: RegionId, origin: Origin, parts: Arc<PeerParts>) -> Self {
        let generation = Generation::default();
        Self {
            region,
            origin,
            parts,
            has_started: false,
            life: None,
            generation,
            is_adopted: false,
            led: None,
        }
    }

    /// Creates the spec of a stored replica that is not recovered until it is needed.
    #[must_use]
    pub fn asleep(
        (peer, origin): (Peer, Origin),
        (delegate, slot): (Delegate, Slot),
        parts: Arc<PeerParts>,
    ) -> Self {
        let spec = Self::new(delegate.region.id, origin, parts);
        let view = Arc::new(RegionView::asleep(spec.parts.support_view.clone(), delegate, slot));
        Self { has_started: true, life: Some((peer, view)), ..spec }
    }

    fn failure(&self, why: String, is_transient: bool) -> StartFailure {
        StartFailure { name: self.name(), why, is_transient }
    }

    /// Tells Apply of the new incarnation, which retries any entry that halted the last one.
    fn adopt(&mut self, generation: Generation, committed: LogIndex) {
        if !std::mem::replace(&mut self.is_adopted, true) {
            let task = Task::AdoptRegion { region: self.region, generation, committed };
            let sent = self.parts.apply.tell(ApplyMessage::Task(task));
            assert!(sent.is_ok(), "Apply outlives the peers");
        }
    }

    /// Notifies the Store that the next incarnation may have to wait for an installation or for its
    /// predecessor's outstanding work. On a full disk, either can block indefinitely.
    fn announce_wait(&mut self) {
        let has_started = std::mem::replace(&mut self.has_started, true);
        // `build`, which runs next, reports a row that cannot be read.
        let row = read_replica_state(&*self.parts.engine, self.region).ok().flatten();
        let row = row.filter(|row| has_started || matches!(row, ReplicaState::Applying { .. }));
        if let Some(replica) = row.and_then(|row| row.member()) {
            let _ =
                self.parts.store.tell(StoreMessage::PeerStarting { region: self.region, replica });
        }
    }

    /// Resets the log. There is no need to wait: all the replica's own writes queue after this one.
    fn begin_log(&self, write: Option<RegionLogWrite>) {
        let Some(write) = write else { return };
        let message = LogMessage::append(self.region, Generation::default(), 0, write);
        let sent = self.parts.log_writer.tell(message);
        assert!(sent.is_ok(), "the log writer outlives the peers");
    }

    /// Builds the core from disk. `cut` may not have been carried out yet, but may be at any moment.
    fn recover(
        &mut self,
        generation: Generation,
        cut: Option<(LogIndex, Term)>,
    ) -> Result<(Peer, RegionCore<super::Waiter>), StartFailure> {
        let parts = self.parts.clone();
        let empty = match self.origin {
            Origin::Empty(peer) => Some(peer),
            Origin::Stored | Origin::FirstLeader => None,
        };
        let found = recovery::recover(self.region, (parts.id, empty), &*parts.engine, &*parts.log);
        let mut found = found.map_err(|error| {
            // A full disk may be temporary; a decoding error is permanent.
            self.failure(error.to_string(), error.class() == Class::Retry)
        })?;
        found.state.truncated = found.state.truncated.max(cut.unwrap_or_default());
        self.adopt(generation, LogIndex(found.state.hard_state.commit));
        self.begin_log(found.new_log);
        let seed = parts.env.rngs.rng(&format!("{}#{generation}", self.name())).next_u64();
        let start = (parts.env.now(), seed);
        let core =
            RegionCore::new(parts.options, found.peer, &found.state, parts.log.clone(), start);
        let mut core = core.map_err(|error| self.failure(error.to_string(), false))?;
        core.share_memory(&parts.memory);
        core.set_support_view(&parts.support_view.load());
        Ok((found.peer, core))
    }
}

/// Completes when Apply has no work queued or in progress for `region`.
fn fence(apply: &Mailbox<Apply>, region: RegionId) -> oneshot::Receiver<()> {
    let (reply, fenced) = ReplyTo::channel();
    let _ = apply.tell(ApplyMessage::FenceApply { region, reply });
    fenced
}

impl ChildSpec for PeerSpec {
    type Actor = RegionPeer;

    fn name(&self) -> String {
        format!("store-{}/region-{}", self.parts.id, self.region)
    }

    fn policy(&self) -> Policy {
        self.parts.policy
    }

    fn starts_asleep(&self) -> bool {
        self.life.is_some()
    }

    fn settled(&mut self) -> Pin<Box<dyn Future<Output = ()>>> {
        let (region, parts) = (self.region, self.parts.clone());
        self.announce_wait();
        let fences = (!planted!(FenceForgotten)).then(|| {
            let (reply, log) = ReplyTo::channel();
            let _ = parts.log_writer.tell(LogMessage::FenceLog(region, reply));
            (log, fence(&parts.apply, region))
        });
        Box::pin(async move {
            let PeerParts { engine, apply, snapshot_folder, .. } = &*parts;
            if let Some((log, applied)) = fences {
                let _ = log.await;
                let _ = applied.await;
            }
            // A row that cannot be read fails the build, which comes next.
            let row = read_replica_state(&**engine, region);
            if matches!(row, Ok(Some(ReplicaState::Tombstone { merged: true, .. }))) {
                // The Region was absorbed, and the Store is about to end its supervision.
                std::future::pending::<()>().await;
            }
            let Ok(Some(installation)) =
                Installation::unfinished(&**engine, region, snapshot_folder)
            else {
                return;
            };
            let (generation, installation) = (Generation::default(), Box::new(installation));
            let _ = apply.tell(ApplyMessage::InstallSnapshot { generation, installation });
            let _ = fence(apply, region).await;
        })
    }

    /// Caches the rows that `build` reads, so that it does not block the actors' thread.
    fn prepare_to_wake(&mut self) -> Option<Pin<Box<dyn Future<Output = ()>>>> {
        let view = self.parts.engine.snapshot();
        if rows::cached(&*view, self.region).is_some() {
            return None;
        }
        let fetched = rows::fetch(view, self.region, &*self.parts.wake_reads, ());
        // `build` reports a row that cannot be read.
        Some(Box::pin(async { drop(fetched.await) }))
    }

    fn build(&mut self, generation: Generation) -> Result<RegionPeer, StartFailure> {
        let slept = self.life.as_ref().map(|(_, view)| view.clone());
        let slot = slept.as_ref().and_then(|view| self.parts.router.wake(self.region, view));
        // A split may have given an empty replica its data while it slept.
        self.is_adopted &= slot.as_ref().is_none_or(|it| it.role != Sleeper::Empty);
        let (peer, mut core) = self.recover(generation, slot.as_ref().and_then(|slot| slot.cut))?;
        let is_new = slot.as_ref().is_none_or(|it| matches!(it.role, Sleeper::Stored { .. }));
        let view =
            slept.unwrap_or_else(|| Arc::new(RegionView::new(self.parts.support_view.clone())));
        if let Some((slot, delegate)) = slot.zip(view.delegate()) {
            core.wake(slot, Delegate::clone(&delegate), view.backing());
        }
        if is_new && let Some(term) = self.led.take().or_else(|| core.term_led_before_restart()) {
            core.resume_lead(term);
        }
        if self.origin == Origin::FirstLeader {
            self.origin = Origin::Stored;
            core.campaign_at_once();
        }
        self.life = Some((peer, view.clone()));
        Ok(RegionPeer::new(peer, generation, core, view, self.parts.clone()))
    }

    fn install(&mut self, mailbox: &Mailbox<RegionPeer>) {
        let Some((peer, view)) = self.life.clone() else { return };
        self.generation = mailbox.entry().generation();
        let (region, generation, mailbox) = (self.region, self.generation, mailbox.clone());
        let is_awake = !view.is_asleep();
        self.parts.router.install(PeerHandle { region, peer, generation, mailbox, view });
        if is_awake {
            let _ = self.parts.store.tell(StoreMessage::PeerStarted(region));
        }
    }

    fn fence(&mut self) {
        self.is_adopted = false;
        let Some((peer, view)) = self.life.take() else { return };
        let led = view.delegate().filter(|it| it.leader.is_some_and(|leader| leader.id == peer.id));
        self.led = led.map(|delegate| delegate.term);
        self.parts.router.remove(self.region, self.generation);
        view.close();
        self.parts.split_check.forget(self.region);
    }

    fn restarts_after_stop(&self) -> bool {
        true
    }

    fn crashed(&mut self, _panic: &str) {
        let PeerParts { router, storm, env, .. } = &*self.parts;
        if storm.lock().map_or(true, |mut meter| meter.on_crash(env.now(), router.count())) {
            troupe_storage::failure::abort_process(
                "many Regions on one Store are crashing, which indicates a Store-wide fault",
            );
        }
    }

    fn ended(&mut self, verdict: &Verdict) {
        let (region, verdict) = (self.region, verdict.clone());
        let _ = self.parts.store.tell(StoreMessage::PeerEnded { region, verdict });
    }
}
