//! The Apply actor and its messages. See `mod.rs` for an overview; the logic is in `core.rs` and
//! `executor.rs`.
use super::core::{ApplyCore, Input, Output};
use super::executor::{Adopted, Done, Executor, Task, Waiter};
use super::install::{InstallError, Installation, install, replace};
use super::removal::remove;
use super::traces::RoundTraces;
use crate::cell::{Acts, Cx, Delivery, Mailbox, Message, On, ReplyTo};
use crate::env::{Worker, essential};
use crate::region_peer::core::CommittedEntry;
use crate::region_peer::{EntriesApplied, SnapshotInstalled, SnapshotUnusable};
use crate::router::Router;
use crate::snapshot::folders::{self, FoldersInUse, Hold};
use crate::trace::{self, OpenSpan, SpanKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_storage::engine::KvEngine;
use troupe_storage::{StorageError, failure};
use troupe_types::{Generation, KeyRange, PeerId, RegionEpoch, RegionId};

/// RegionPeer → Apply: apply these entries in order. The reply is `EntriesApplied`.
#[derive(Debug)]
pub struct ApplyCommitted {
    pub region: RegionId,
    pub generation: Generation,
    pub entries: Vec<CommittedEntry<Waiter>>,
}

impl Message for ApplyCommitted {
    const NAME: &'static str = "ApplyCommitted";
    const DELIVERY: Delivery = Delivery::Must;

    fn bytes(&self) -> usize {
        self.entries.iter().map(|one| one.entry.data.len() + 64).sum()
    }

    fn detail(&self) -> [u64; 2] {
        [self.region.get(), self.entries.last().map_or(0, |last| last.entry.index)]
    }
}

/// RegionPeer → Apply: replace the Region's data. The reply is `SnapshotInstalled` or
/// `SnapshotUnusable`. Also sent by a replica's supervisor to resume an unfinished installation.
#[derive(Debug)]
pub struct InstallSnapshot {
    pub generation: Generation,
    pub installation: Installation,
}

impl Message for InstallSnapshot {
    const NAME: &'static str = "InstallSnapshot";
    const DELIVERY: Delivery = Delivery::Must;
}

/// RegionPeer, Store → Apply: the replica left its group; remove its data.
#[derive(Debug)]
pub struct DestroyData {
    pub region: RegionId,
    pub peer: PeerId,
    /// Notified once the removal is durable.
    pub reply: ReplyTo<()>,
}

impl Message for DestroyData {
    const NAME: &'static str = "DestroyData";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Store → Apply: quarantine a replica, or release it.
#[derive(Debug)]
pub struct SetQuarantine {
    pub region: RegionId,
    /// The reason for the quarantine, or `None` to release the replica.
    pub reason: Option<String>,
    /// Once the change is durable, receives the replica's id and epoch, if the Store has a replica.
    pub reply: ReplyTo<Option<(PeerId, RegionEpoch)>>,
}

impl Message for SetQuarantine {
    const NAME: &'static str = "SetQuarantine";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Starting RegionPeer → Apply: resume from this state.
#[derive(Debug)]
pub struct AdoptRegion(pub Adopted);

impl Message for AdoptRegion {
    const NAME: &'static str = "AdoptRegion";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Supervisor → Apply: reply once the Region has no work queued or in progress.
#[derive(Debug)]
pub struct FenceApply {
    pub region: RegionId,
    pub reply: ReplyTo<()>,
}

impl Message for FenceApply {
    const NAME: &'static str = "FenceApply";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Apply thread → Apply: the round has finished.
struct RoundDone(Vec<Done>);

impl Message for RoundDone {
    const NAME: &'static str = "RoundDone";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Installer thread → Apply: the installation finished, or the disk is full.
struct InstallEnded {
    job: Install,
    result: Result<(), InstallError>,
}

impl Message for InstallEnded {
    const NAME: &'static str = "InstallEnded";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Installer thread → Apply: a replica's data was removed, or the disk is full.
struct RemovalEnded {
    job: Removal,
    is_done: bool,
}

impl Message for RemovalEnded {
    const NAME: &'static str = "RemovalEnded";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Delay before retrying a job that failed because the disk was full.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_TOKEN: u64 = 1;

/// Long-running work that executes concurrently with the apply rounds.
enum Job {
    Install(Install),
    Remove(Removal),
}

/// A queued or running removal.
struct Removal {
    order: DestroyData,
    /// The replica's data range, kept across retries; see [`remove`].
    range: Option<KeyRange>,
}

/// A queued or running installation. Protects its directory from cleanup.
struct Install {
    generation: Generation,
    installation: Installation,
    /// Whether the files have been verified against the manifest.
    is_checked: bool,
    _hold: Hold,
}

/// Dependencies of [`Apply`].
pub struct ApplyParts {
    pub executor: Executor,
    pub engine: Arc<dyn KvEngine>,
    /// Runs the executor. Must be single-threaded.
    pub thread: Arc<dyn Worker>,
    /// Installs snapshots and removes replica data.
    pub installer: Arc<dyn Worker>,
    pub router: Arc<Router>,
    /// Directories of snapshots that are queued or being installed.
    pub snapshots_in_use: FoldersInUse,
}

/// The actor that applies the committed entries of all Regions on a Store.
pub struct Apply {
    core: ApplyCore<Task, Job, ReplyTo<()>>,
    executor: Arc<Mutex<Executor>>,
    engine: Arc<dyn KvEngine>,
    thread: Arc<dyn Worker>,
    installer: Arc<dyn Worker>,
    router: Arc<Router>,
    snapshots_in_use: FoldersInUse,
    /// Jobs waiting for free disk space.
    interrupted: Vec<Job>,
    traces: RoundTraces,
    me: Mailbox<Self>,
}

impl Apply {
    /// Creates an idle actor.
    #[must_use]
    pub fn new(me: &Mailbox<Self>, parts: ApplyParts) -> Self {
        let ApplyParts { executor, engine, thread, installer, router, snapshots_in_use } = parts;
        Self {
            core: ApplyCore::default(),
            executor: Arc::new(Mutex::new(executor)),
            engine,
            thread,
            installer,
            router,
            snapshots_in_use,
            interrupted: Vec::new(),
            traces: RoundTraces::default(),
            me: me.clone(),
        }
    }

    fn step(&mut self, input: Input<Task, Job, ReplyTo<()>>) {
        let mut out = Vec::new();
        self.core.step(input, &mut out);
        for output in out {
            match output {
                Output::Run(tasks) => self.submit(tasks),
                Output::RunJob(Job::Install(job)) => self.install(job),
                Output::RunJob(Job::Remove(job)) => self.remove(job),
                Output::Fenced(reply) => reply.send(()),
            }
        }
    }

    fn install(&self, job: Install) {
        let (engine, me) = (self.engine.clone(), self.me.clone());
        self.installer.run(essential("the installation of a snapshot", move || {
            let run = if job.is_checked { replace } else { install };
            let result = run(engine.as_ref(), &job.installation);
            let sent = me.tell(InstallEnded { job, result });
            assert!(sent.is_ok(), "Apply outlives its threads' work");
        }));
    }

    fn remove(&self, mut job: Removal) {
        let (engine, me) = (self.engine.clone(), self.me.clone());
        self.installer.run(essential("the removal of a replica", move || {
            let DestroyData { region, peer, .. } = job.order;
            let is_done = match remove(engine.as_ref(), region, peer, &mut job.range) {
                Ok(()) => true,
                Err(StorageError::DiskFull) => false,
                Err(error) => failure::fatal(&error),
            };
            let sent = me.tell(RemovalEnded { job, is_done });
            assert!(sent.is_ok(), "Apply outlives its threads' work");
        }));
    }

    fn wait_for_space(&mut self, job: Job, cx: &mut Cx<'_, Self>) {
        let region = match &job {
            Job::Install(job) => job.installation.region(),
            Job::Remove(job) => job.order.region,
        };
        tracing::warn!(
            %region,
            "disk full: retrying the snapshot installation or replica removal every second"
        );
        self.interrupted.push(job);
        cx.wake_after(RETRY_DELAY, RETRY_TOKEN);
    }

    /// Retries an installation interrupted by a full disk, unless the replica is being removed.
    fn resume(&mut self, job: Install) {
        let region = job.installation.region();
        if !self.core.queued_jobs(region).any(|job| matches!(job, Job::Remove(_))) {
            self.install(job);
            return;
        }
        tracing::info!(%region, "snapshot abandoned: the replica is being removed");
        // Delete the snapshot files first, because removing the old data also needs free space.
        // After a crash in between, the replica does not start.
        self.installer.run(Box::new(move || folders::remove(&job.installation.folder)));
        self.step(Input::JobDone(region, None));
    }

    fn submit(&mut self, tasks: Vec<Task>) {
        let (executor, me) = (self.executor.clone(), self.me.clone());
        let (traces, queued) = (self.traces.begin_round(), me.env().now());
        self.thread.run(essential("the apply thread", move || {
            let engine = (me.entry().as_ref(), "engine");
            let write = OpenSpan::begin(me.env(), &traces, SpanKind::EngineWrite, "write", engine)
                .map(|write| write.queued_at(queued));
            let done = match executor.lock() {
                Ok(mut executor) => executor.run(tasks),
                Err(_) => failure::abort_process("a panic left the apply executor inconsistent"),
            };
            let tags = trace::tags_of(write.as_ref());
            drop(write);
            let sent = trace::with_tags(tags, || me.tell(RoundDone(done)));
            assert!(sent.is_ok(), "Apply outlives its thread's work");
        }));
    }

    fn tell(&mut self, done: Done) {
        let Done { region, generation, outcome } = done;
        let tags = self.traces.next_reply_tags(region);
        if let Some(peer) = self.router.get(region) {
            let message = EntriesApplied { generation, outcome };
            let _ = trace::with_tags(tags, || peer.mailbox.tell(message));
        }
    }

    fn on_installed(&mut self, Install { generation, installation, .. }: Install) {
        let region = installation.region();
        let adopted = installation.adopted(generation);
        let (index, term) = (adopted.applied, adopted.applied_term);
        tracing::info!(%region, %index, "a snapshot is installed");
        // Runs before any entry that the peer sends once it knows that the snapshot is installed.
        self.step(Input::JobDone(region, Some(Task::Adopt(adopted))));
        if let Some(peer) = self.router.get(region) {
            let _ = peer.mailbox.tell(SnapshotInstalled { generation, index, term });
        }
    }

    fn on_unusable(&mut self, Install { generation, installation, .. }: Install, why: &str) {
        let (region, index) = (installation.region(), installation.manifest.index);
        tracing::error!(%region, %index, why, "cannot install the snapshot");
        self.step(Input::JobDone(region, None));
        if let Some(peer) = self.router.get(region) {
            let _ = peer.mailbox.tell(SnapshotUnusable { generation });
        }
    }
}

impl Acts for Apply {
    const KIND: &'static str = "apply";

    fn flush(&mut self, _cx: &mut Cx<'_, Self>) {
        self.step(Input::Flush);
    }

    fn wake(&mut self, token: u64, _cx: &mut Cx<'_, Self>) {
        assert!(token == RETRY_TOKEN, "unknown timer");
        for job in std::mem::take(&mut self.interrupted) {
            match job {
                Job::Install(job) => self.resume(job),
                Job::Remove(job) => self.remove(job),
            }
        }
    }
}

impl On<ApplyCommitted> for Apply {
    fn on(&mut self, message: ApplyCommitted, _cx: &mut Cx<'_, Self>) {
        let ApplyCommitted { region, generation, entries } = message;
        self.traces.add(region);
        self.step(Input::Task(region, Task::Entries { region, generation, entries }));
    }
}

impl On<InstallSnapshot> for Apply {
    fn on(&mut self, message: InstallSnapshot, _cx: &mut Cx<'_, Self>) {
        let InstallSnapshot { generation, installation } = message;
        let region = installation.region();
        let _hold = self.snapshots_in_use.hold(&installation.folder);
        let job = Install { generation, installation, is_checked: false, _hold };
        self.step(Input::Job(region, Job::Install(job)));
    }
}

impl On<DestroyData> for Apply {
    fn on(&mut self, message: DestroyData, _cx: &mut Cx<'_, Self>) {
        let region = message.region;
        self.step(Input::Job(region, Job::Remove(Removal { order: message, range: None })));
    }
}

impl On<SetQuarantine> for Apply {
    fn on(&mut self, message: SetQuarantine, _cx: &mut Cx<'_, Self>) {
        let SetQuarantine { region, reason, reply } = message;
        self.step(Input::Task(region, Task::SetQuarantine { region, reason, reply }));
    }
}

impl On<AdoptRegion> for Apply {
    fn on(&mut self, message: AdoptRegion, _cx: &mut Cx<'_, Self>) {
        self.step(Input::Task(message.0.region.id, Task::Adopt(message.0)));
    }
}

impl On<FenceApply> for Apply {
    fn on(&mut self, message: FenceApply, _cx: &mut Cx<'_, Self>) {
        self.step(Input::Fence(message.region, message.reply));
    }
}

impl On<InstallEnded> for Apply {
    fn on(&mut self, message: InstallEnded, cx: &mut Cx<'_, Self>) {
        let InstallEnded { job, result } = message;
        match result {
            Ok(()) => self.on_installed(job),
            Err(InstallError::Unusable(why)) => self.on_unusable(job, &why),
            Err(InstallError::DiskFull) => {
                self.wait_for_space(Job::Install(Install { is_checked: true, ..job }), cx);
            }
        }
    }
}

impl On<RemovalEnded> for Apply {
    fn on(&mut self, message: RemovalEnded, cx: &mut Cx<'_, Self>) {
        let RemovalEnded { job, is_done } = message;
        if is_done {
            let DestroyData { region, reply, .. } = job.order;
            self.step(Input::JobDone(region, Some(Task::Forget(region))));
            reply.send(());
        } else {
            self.wait_for_space(Job::Remove(job), cx);
        }
    }
}

impl On<RoundDone> for Apply {
    fn on(&mut self, message: RoundDone, _cx: &mut Cx<'_, Self>) {
        self.step(Input::Done);
        for done in message.0 {
            self.tell(done);
        }
    }
}
