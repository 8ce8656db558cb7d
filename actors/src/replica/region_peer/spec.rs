//! How a Store builds, fences and restarts a replica.
use super::core::memory::EntryMemory;
use super::core::{CoreOptions, RegionCore};
use super::{PeerParts, RegionPeer};
use crate::replica::apply::executor::Task;
use crate::replica::apply::install::Installation;
use crate::replica::apply::{Apply, ApplyMessage};
use crate::replica::log_writer::LogMessage;
use crate::replica::router::{PeerHandle, RegionView, Router};
use crate::replica::store::{StoreMessage, recovery};
use crate::runtime::cell::{Mailbox, ReplyTo};
use crate::runtime::env::Env;
use crate::runtime::supervision::{ChildSpec, CrashRateMeter, Policy, StartFailure, Verdict};
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use troupe_storage::engine::KvEngine;
use troupe_storage::raft_log::{RaftLog, RegionLogWrite};
use troupe_storage::region_state::{ReplicaState, read_replica_state};
use troupe_types::{Class, Generation, LogIndex, Peer, PeerId, RegionId, StoreId, Term};

/// How a replica came to be on its Store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It has a state row.
    Stored,
    /// A message created it with this id. It has no row until it gets data.
    Empty(PeerId),
    /// It was just split off a Region that this Store leads.
    ChildOfLeader,
}

/// The supervision spec of one replica on a Store.
pub struct PeerSpec {
    pub region: RegionId,
    pub store: StoreId,
    pub origin: Origin,
    pub env: Env,
    pub options: CoreOptions,
    /// How often the replica may crash and be restarted.
    pub policy: Policy,
    /// Counts crashes across all replicas on the Store.
    pub storm: Arc<Mutex<CrashRateMeter>>,
    pub engine: Arc<dyn KvEngine>,
    pub log: Arc<dyn RaftLog>,
    /// The directory of received snapshots.
    pub snapshot_folder: PathBuf,
    /// The Store-wide memory budget for log entries.
    pub memory: Arc<EntryMemory>,
    pub router: Arc<Router>,
    pub parts: PeerParts,
    /// Whether there was a previous incarnation.
    pub has_started: bool,
    /// The running incarnation.
    pub life: Option<Incarnation>,
    /// The term of the previous incarnation, if it crashed as leader.
    pub led: Option<Term>,
}

/// The supervisor's record of one incarnation.
pub struct Incarnation {
    generation: Generation,
    peer: Peer,
    view: Arc<RegionView>,
}

impl PeerSpec {
    fn failure(&self, why: String, is_transient: bool) -> StartFailure {
        StartFailure { name: self.name(), why, is_transient }
    }

    /// Tells Apply of the new incarnation, which retries any entry that halted the last one.
    fn adopt(&self, generation: Generation, committed: LogIndex) {
        let task = Task::AdoptRegion { region: self.region, generation, committed };
        let told = self.parts.apply.tell(ApplyMessage::Task(task));
        assert!(told.is_ok(), "Apply outlives the peers");
    }

    /// Notifies the Store that the next incarnation may have to wait for an installation or for its
    /// predecessor's outstanding work. On a full disk, either can block indefinitely.
    fn announce_wait(&mut self) {
        let has_started = std::mem::replace(&mut self.has_started, true);
        // `build`, which runs next, reports a row that cannot be read.
        let row = read_replica_state(&*self.engine, self.region).ok().flatten();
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
        let told = self.parts.log_writer.tell(message);
        assert!(told.is_ok(), "the log writer outlives the peers");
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
        format!("store-{}/region-{}", self.store, self.region)
    }

    fn policy(&self) -> Policy {
        self.policy
    }

    fn settled(&mut self) -> Pin<Box<dyn Future<Output = ()>>> {
        let (region, engine, apply) = (self.region, self.engine.clone(), self.parts.apply.clone());
        let folder = self.snapshot_folder.clone();
        self.announce_wait();
        let fences = (!planted!(FenceForgotten)).then(|| {
            let (reply, log) = ReplyTo::channel();
            let _ = self.parts.log_writer.tell(LogMessage::FenceLog(region, reply));
            (log, fence(&apply, region))
        });
        Box::pin(async move {
            if let Some((log, applied)) = fences {
                let _ = log.await;
                let _ = applied.await;
            }
            // A row that cannot be read fails the build, which comes next.
            let row = read_replica_state(&*engine, region);
            if matches!(row, Ok(Some(ReplicaState::Tombstone { merged: true, .. }))) {
                // The Region was absorbed, and the Store is about to end its supervision.
                std::future::pending::<()>().await;
            }
            let Ok(Some(installation)) = Installation::unfinished(&*engine, region, &folder) else {
                return;
            };
            let (generation, installation) = (Generation::default(), Box::new(installation));
            let _ = apply.tell(ApplyMessage::InstallSnapshot { generation, installation });
            let _ = fence(&apply, region).await;
        })
    }

    fn build(&mut self, generation: Generation) -> Result<RegionPeer, StartFailure> {
        let empty = match self.origin {
            Origin::Empty(peer) => Some(peer),
            Origin::Stored | Origin::ChildOfLeader => None,
        };
        let found = recovery::recover(self.region, (self.store, empty), &*self.engine, &*self.log);
        let found = found.map_err(|error| {
            // A full disk may be temporary; a decoding error is permanent.
            self.failure(error.to_string(), error.class() == Class::Retry)
        })?;
        let peer = found.peer;
        self.adopt(generation, LogIndex(found.state.hard_state.commit));
        self.begin_log(found.new_log.clone());
        let seed = self.env.rngs.rng(&format!("{}#{generation}", self.name())).next_u64();
        let start = (self.env.now(), seed);
        let core = RegionCore::new(self.options, peer, &found.state, self.log.clone(), start);
        let mut core = core.map_err(|error| self.failure(error.to_string(), false))?;
        core.share_memory(&self.memory);
        if let Some(term) = self.led.take() {
            core.resume_lead(term);
        }
        if self.origin == Origin::ChildOfLeader {
            self.origin = Origin::Stored;
            core.campaign_as_child();
        }
        let view = Arc::new(RegionView::default());
        self.life = Some(Incarnation { generation, peer, view: view.clone() });
        let who = (self.region, peer, found.state.region.epoch);
        Ok(RegionPeer::new(who, generation, core, view, self.parts.clone()))
    }

    fn install(&mut self, mailbox: &Mailbox<RegionPeer>) {
        let Some(Incarnation { generation, peer, view }) = &self.life else { return };
        let (generation, peer, view) = (*generation, *peer, view.clone());
        let (region, mailbox) = (self.region, mailbox.clone());
        self.router.install(PeerHandle { region, peer, generation, mailbox, view });
        let _ = self.parts.store.tell(StoreMessage::PeerStarted(region));
    }

    fn fence(&mut self) {
        let Some(life) = self.life.take() else { return };
        let delegate = life.view.delegate();
        let led = delegate.filter(|d| d.leader.is_some_and(|leader| leader.id == life.peer.id));
        self.led = led.map(|delegate| delegate.term);
        life.view.close();
        self.router.remove(self.region, life.generation);
        self.parts.split_check.forget(self.region);
    }

    fn restarts_after_stop(&self) -> bool {
        true
    }

    fn crashed(&mut self, _panic: &str) {
        let children = self.router.list().len();
        let is_storm =
            self.storm.lock().map_or(true, |mut meter| meter.on_crash(self.env.now(), children));
        if is_storm {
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
