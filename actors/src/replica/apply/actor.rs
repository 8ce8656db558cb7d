//! The Apply actor. See `mod.rs` for an overview; the logic is in `core.rs` and `executor/`.
use super::ApplyMessage;
use super::core::{ApplyCore, Input, Output};
use super::executor::{Done, Executor, SharedExecutor, Task};
use super::install::{InstallError, Installation, install, replace};
use super::removal::remove;
use super::traces::RoundTraces;
use crate::replica::ranges::Ranges;
use crate::replica::region_peer::PeerMessage;
use crate::replica::router::Router;
use crate::replica::snapshot::folders::{self, FoldersInUse, Hold};
use crate::replica::store::StoreMessage;
use crate::runtime::cell::{ActorBehavior, Cx, Mailbox, Port, ReplyTo};
use crate::runtime::env::{Worker, essential};
use crate::runtime::trace::{self, OpenSpan, SpanKind};
use std::sync::Arc;
use std::time::Duration;
use troupe_storage::engine::KvEngine;
use troupe_storage::{StorageError, failure};
use troupe_types::{Generation, LogIndex, PeerId, RegionId};

/// Delay before retrying a job that failed because the disk was full.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_TOKEN: u64 = 1;

/// Long-running work that executes concurrently with the apply rounds.
enum Job {
    Install(Install),
    Remove(Removal),
}

/// A queued or running removal.
pub struct Removal {
    region: RegionId,
    peer: PeerId,
    reply: ReplyTo<()>,
}

/// A queued or running installation. Protects its directory from cleanup.
pub struct Install {
    generation: Generation,
    installation: Box<Installation>,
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
    pub store: Port<StoreMessage>,
    /// Directories of snapshots that are queued or being installed.
    pub snapshots_in_use: FoldersInUse,
}

/// The actor that applies the committed entries of all Regions on a Store.
pub struct Apply {
    core: ApplyCore<Task, Job, ReplyTo<()>>,
    executor: SharedExecutor,
    ranges: Ranges,
    engine: Arc<dyn KvEngine>,
    thread: Arc<dyn Worker>,
    installer: Arc<dyn Worker>,
    router: Arc<Router>,
    store: Port<StoreMessage>,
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
        let ApplyParts { executor, engine, thread, installer, router, store, snapshots_in_use } =
            parts;
        Self {
            core: ApplyCore::default(),
            ranges: executor.ranges().clone(),
            executor: SharedExecutor::new(executor),
            engine,
            thread,
            installer,
            router,
            store,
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
        let (engine, executor, me) = (self.engine.clone(), self.executor.clone(), self.me.clone());
        self.installer.run(essential("the installation of a snapshot", move || {
            let run = if job.is_checked { replace } else { install };
            let result = run(engine.as_ref(), &executor, &job.installation);
            let sent = me.tell(ApplyMessage::InstallEnded { job, result });
            assert!(sent.is_ok(), "Apply outlives its threads' work");
        }));
    }

    fn remove(&self, job: Removal) {
        let (engine, executor, me) = (self.engine.clone(), self.executor.clone(), self.me.clone());
        self.installer.run(essential("the removal of a replica", move || {
            let is_done = match remove(engine.as_ref(), &executor, job.region, job.peer) {
                Ok(()) => true,
                Err(StorageError::DiskFull) => false,
                Err(error) => failure::fatal(&error),
            };
            let sent = me.tell(ApplyMessage::RemovalEnded { job, is_done });
            assert!(sent.is_ok(), "Apply outlives its threads' work");
        }));
    }

    fn wait_for_space(&mut self, job: Job, cx: &mut Cx<'_, Self>) {
        let region = match &job {
            Job::Install(job) => job.installation.region(),
            Job::Remove(job) => job.region,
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
            let done = executor.lock().run(tasks);
            let tags = trace::tags_of(write.as_ref());
            drop(write);
            let is_sent = trace::with_tags(tags, || me.tell(ApplyMessage::RoundDone(done)).is_ok());
            assert!(is_sent, "Apply outlives its thread's work");
        }));
    }

    fn on_round_done(&mut self, round: Vec<Done>) {
        self.step(Input::Done);
        for Done { region, generation, outcome } in round {
            let tags = self.traces.next_reply_tags(region);
            let message = PeerMessage::EntriesApplied(outcome);
            trace::with_tags(tags, || self.router.complete(region, generation, message));
        }
    }

    fn tell_store(&self) {
        let events = self.ranges.lock().take_events();
        if !events.is_empty() {
            self.store.cast(StoreMessage::RangesChanged(events));
        }
    }

    fn on_installed(&mut self, Install { generation, installation, .. }: Install) {
        let region = installation.region();
        let (index, term) = (installation.manifest.index, installation.manifest.term);
        let adopt = Task::AdoptRegion { region, generation, committed: LogIndex(0) };
        tracing::info!(%region, %index, "a snapshot is installed");
        // Runs before any entry that the peer sends once it knows that the snapshot is installed.
        self.step(Input::JobDone(region, Some(adopt)));
        self.router.complete(region, generation, PeerMessage::SnapshotInstalled { index, term });
    }

    fn on_unusable(&mut self, Install { generation, installation, .. }: Install, why: &str) {
        let (region, index) = (installation.region(), installation.manifest.index);
        tracing::error!(%region, %index, why, "cannot install the snapshot");
        self.step(Input::JobDone(region, None));
        self.router.complete(region, generation, PeerMessage::SnapshotUnusable);
    }
}

impl ActorBehavior for Apply {
    const KIND: &'static str = "apply";
    type Message = ApplyMessage;

    fn on(&mut self, message: ApplyMessage, cx: &mut Cx<'_, Self>) {
        match message {
            ApplyMessage::Task(task) => {
                if let Task::ApplyCommitted { region, .. } = task {
                    self.traces.add(region);
                }
                self.step(Input::Task(task.region(), task));
            }
            ApplyMessage::InstallSnapshot { generation, installation } => {
                let region = installation.region();
                let _hold = self.snapshots_in_use.hold(&installation.folder);
                let job = Install { generation, installation, is_checked: false, _hold };
                self.step(Input::Job(region, Job::Install(job)));
            }
            ApplyMessage::DestroyData { region, peer, reply } => {
                let job = Removal { region, peer, reply };
                self.step(Input::Job(region, Job::Remove(job)));
            }
            ApplyMessage::FenceApply { region, reply } => self.step(Input::Fence(region, reply)),
            ApplyMessage::RoundDone(done) => {
                self.on_round_done(done);
                self.tell_store();
            }
            ApplyMessage::InstallEnded { job, result } => {
                match result {
                    Ok(()) => self.on_installed(job),
                    Err(InstallError::Unusable(why)) => self.on_unusable(job, &why),
                    Err(InstallError::DiskFull) => {
                        self.wait_for_space(Job::Install(Install { is_checked: true, ..job }), cx);
                    }
                }
                self.tell_store();
            }
            ApplyMessage::RemovalEnded { job, is_done: true } => {
                self.step(Input::JobDone(job.region, None));
                job.reply.send(());
            }
            ApplyMessage::RemovalEnded { job, is_done: false } => {
                self.wait_for_space(Job::Remove(job), cx);
            }
        }
    }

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
