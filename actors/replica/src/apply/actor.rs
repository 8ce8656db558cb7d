//! The Apply actor. See `mod.rs` for an overview; the logic is in `core.rs` and `executor/`.
use super::ApplyMessage;
use super::core::{ApplyCore, Input, Output};
use super::executor::{Executor, RegionOutcome, Task};
use super::install::{InstallError, Installation};
use super::installer::Chore;
use super::shards::Common;
use super::traces::RoundTraces;
use crate::region_peer::core::CommittedEntry;
use crate::region_peer::core::storage::has_files;
use crate::region_peer::{PeerMessage, Waiter};
use crate::router::Router;
use crate::snapshot::folders::{self, FoldersInUse, Hold};
use crate::store::StoreMessage;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, Port, ReplyTo};
use troupe_runtime::env::{Worker, essential, spread};
use troupe_runtime::shard::Shard;
use troupe_runtime::trace::{self, OpenSpan, SpanKind};
use troupe_storage::engine::KvEngine;
use troupe_types::{Generation, LogIndex, PeerId, RegionId};

/// Delay before retrying a job that failed because the disk was full.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_TOKEN: u64 = 1;
/// An ingestion spends most of its time in syncs, so those of different Regions overlap.
const BULK_THREADS: usize = 3;

/// Long-running work that executes concurrently with the apply rounds.
enum Job {
    Install(Install),
    Remove(Removal),
    Ingest(RegionId, Generation, CommittedEntry<Waiter>),
}

/// A queued or running removal.
pub struct Removal {
    pub(super) region: RegionId,
    pub(super) peer: PeerId,
    reply: ReplyTo<()>,
}

/// A queued or running installation. Protects its directory from cleanup.
pub struct Install {
    generation: Generation,
    pub(super) installation: Box<Installation>,
    /// Whether the files have been verified against the manifest.
    pub(super) is_checked: bool,
    _hold: Hold,
}

/// Dependencies of [`Apply`].
pub struct ApplyParts {
    pub executor: Executor,
    pub engine: Arc<dyn KvEngine>,
    /// Runs the executor.
    pub thread: Arc<dyn Worker>,
    /// The number of rounds that may run at once; at least 1.
    pub lanes: usize,
    /// Installs snapshots and removes replica data.
    pub installer: Arc<dyn Worker>,
    pub router: Arc<Router>,
    pub store: Port<StoreMessage>,
    /// Directories of snapshots that are queued or being installed.
    pub snapshots_in_use: FoldersInUse,
}

/// The Regions whose entries are applied in the same rounds. A Region never changes its lane.
#[derive(Default)]
struct Lane {
    core: ApplyCore<Task, Job, ReplyTo<()>>,
    traces: RoundTraces,
}

/// The actor that applies the committed entries of a Store's Regions, or of one shard of them.
pub struct Apply {
    /// One entry for each lane of the Store. This shard uses only its own lanes.
    lanes: Vec<Lane>,
    shard: Shard,
    common: Arc<Common>,
    /// Jobs waiting for free disk space.
    interrupted: Vec<Job>,
    me: Mailbox<Self>,
}

impl Apply {
    /// Creates an idle actor for all lanes.
    #[must_use]
    pub fn new(me: &Mailbox<Self>, parts: ApplyParts) -> Self {
        Self::of_shard(me, Shard::ONLY, Common::new(parts))
    }

    pub(super) fn of_shard(me: &Mailbox<Self>, shard: Shard, common: Arc<Common>) -> Self {
        let lanes = std::iter::repeat_with(Lane::default).take(common.lanes).collect();
        Self { lanes, shard, common, interrupted: Vec::new(), me: me.clone() }
    }

    fn lane(&self, region: RegionId) -> usize {
        spread(region.get(), self.lanes.len())
    }

    fn step(&mut self, lane: usize, input: Input<Task, Job, ReplyTo<()>>) {
        let mut out = Vec::new();
        self.lanes[lane].core.step(input, &mut out);
        for output in out {
            match output {
                Output::Run(tasks) => self.submit(lane, tasks),
                Output::RunJob(Job::Install(job)) => self.install(job),
                Output::RunJob(Job::Remove(job)) => self.remove(job),
                Output::RunJob(Job::Ingest(region, generation, entry)) => {
                    self.ingest(region, generation, entry)
                }
                Output::Fenced(reply) => reply.send(()),
            }
        }
    }

    /// Queues each entry with files as a job, and the entries between them as tasks.
    fn queue_with_files(
        &mut self,
        region: RegionId,
        generation: Generation,
        mut left: Vec<CommittedEntry<Waiter>>,
    ) {
        while !left.is_empty() {
            let input = match left.iter().take_while(|it| !has_files(&it.entry)).count() {
                0 => Input::Job(region, Job::Ingest(region, generation, left.remove(0))),
                count => {
                    let entries = left.drain(..count).collect();
                    Input::Task(region, Task::ApplyCommitted { region, generation, entries })
                }
            };
            self.step(self.lane(region), input);
        }
    }

    fn ingest(&mut self, region: RegionId, generation: Generation, entry: CommittedEntry<Waiter>) {
        let (executor, me) = (self.common.executor.clone(), self.me.clone());
        let start = || {
            self.me.env().spawner.worker(&format!("s{}-bulk", self.common.store_id), BULK_THREADS)
        };
        self.common.bulk.get_or_init(start).run(essential("the ingestion of files", move || {
            executor.ingest((region, generation), entry, |done| {
                let sent = me.tell(ApplyMessage::IngestEnded(region, done));
                assert!(sent.is_ok(), "Apply outlives its threads' work");
            });
        }));
    }

    fn install(&self, job: Install) {
        self.common.queue_chore(Chore::Install(job), self.me.clone());
    }

    fn remove(&self, job: Removal) {
        self.common.queue_chore(Chore::Remove(job), self.me.clone());
    }

    fn wait_for_space(&mut self, job: Job, cx: &mut Cx<'_, Self>) {
        let region = match &job {
            Job::Install(job) => job.installation.region(),
            Job::Remove(job) => job.region,
            Job::Ingest(region, ..) => *region,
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
        if !self.lanes[self.lane(region)]
            .core
            .queued_jobs(region)
            .any(|job| matches!(job, Job::Remove(_)))
        {
            self.install(job);
            return;
        }
        tracing::info!(%region, "snapshot abandoned: the replica is being removed");
        // Delete the snapshot files first, because removing the old data also needs free space.
        // After a crash in between, the replica does not start.
        self.common.installer.run(Box::new(move || folders::remove(&job.installation.folder)));
        self.step(self.lane(region), Input::JobDone(region, None));
    }

    fn submit(&mut self, lane: usize, tasks: Vec<Task>) {
        let (common, me) = (self.common.clone(), self.me.clone());
        let (traces, queued) = (self.lanes[lane].traces.begin_round(), me.env().now());
        self.common.thread.run(essential("the apply thread", move || {
            let engine = (me.entry().as_ref(), "engine");
            let write = OpenSpan::begin(me.env(), &traces, SpanKind::EngineWrite, "write", engine)
                .map(|write| write.queued_at(queued));
            let began = me.env().now();
            common.executor.run(tasks, |mut done| {
                common.pass_on(lane, &mut done);
                me.entry().add_busy(me.env().now().since(began));
                let tags = trace::tags_of(write.as_ref());
                drop(write);
                let sent =
                    trace::with_tags(tags, || me.tell(ApplyMessage::RoundDone(lane, done)).is_ok());
                assert!(sent, "Apply outlives its thread's work");
            });
        }));
    }

    fn tell_peers(&mut self, lane: usize, round: Vec<RegionOutcome>) {
        for RegionOutcome { region, generation, outcome } in round {
            let tags = self.lanes[lane].traces.next_reply_tags(region);
            let message = PeerMessage::EntriesApplied(outcome);
            trace::with_tags(tags, || self.common.router.complete(region, generation, message));
        }
    }

    fn tell_store(&self) {
        // Locked until the events are sent, or those that another shard takes could overtake them.
        let mut ranges = self.common.ranges.lock();
        let events = ranges.take_events();
        if !events.is_empty() {
            self.common.store.cast(StoreMessage::RangesChanged(events));
        }
    }

    fn on_installed(&mut self, Install { generation, installation, .. }: Install) {
        let region = installation.region();
        let (index, term) = (installation.manifest.index, installation.manifest.term);
        let adopt = Task::AdoptRegion { region, generation, committed: LogIndex(0) };
        tracing::info!(%region, %index, "a snapshot is installed");
        // Runs before any entry that the peer sends once it knows that the snapshot is installed.
        self.step(self.lane(region), Input::JobDone(region, Some(adopt)));
        self.common.router.complete(
            region,
            generation,
            PeerMessage::SnapshotInstalled { index, term },
        );
    }

    fn on_unusable(&mut self, Install { generation, installation, .. }: Install, why: &str) {
        let (region, index) = (installation.region(), installation.manifest.index);
        tracing::error!(%region, %index, why, "cannot install the snapshot");
        self.step(self.lane(region), Input::JobDone(region, None));
        self.common.router.complete(region, generation, PeerMessage::SnapshotUnusable);
    }
}

impl ActorBehavior for Apply {
    const KIND: &'static str = "apply";
    const GATHERS: bool = true;
    type Message = ApplyMessage;

    fn on(&mut self, message: ApplyMessage, cx: &mut Cx<'_, Self>) {
        match message {
            ApplyMessage::Task(Task::ApplyCommitted { region, generation, entries })
                if entries.iter().any(|it| has_files(&it.entry)) =>
            {
                self.queue_with_files(region, generation, entries);
            }
            ApplyMessage::Task(task) => {
                let lane = self.lane(task.region());
                if let Task::ApplyCommitted { region, .. } = task {
                    self.lanes[lane].traces.add(region);
                }
                self.step(lane, Input::Task(task.region(), task));
            }
            ApplyMessage::InstallSnapshot { generation, installation } => {
                let region = installation.region();
                let _hold = self.common.snapshots_in_use.hold(&installation.folder);
                let job = Install { generation, installation, is_checked: false, _hold };
                self.step(self.lane(region), Input::Job(region, Job::Install(job)));
            }
            ApplyMessage::DestroyData { region, peer, reply } => {
                let job = Removal { region, peer, reply };
                self.step(self.lane(region), Input::Job(region, Job::Remove(job)));
            }
            ApplyMessage::FenceApply { region, reply } => {
                self.step(self.lane(region), Input::Fence(region, reply))
            }
            ApplyMessage::RoundDone(lane, done) => {
                // Another shard's round is reported here if it merged one of this shard's Regions.
                if lane % self.shard.count == self.shard.index {
                    self.step(lane, Input::Done);
                }
                self.tell_peers(lane, done);
                self.tell_store();
            }
            ApplyMessage::IngestEnded(region, done) => {
                self.step(self.lane(region), Input::JobDone(region, None));
                self.tell_peers(self.lane(region), done);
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
                self.step(self.lane(job.region), Input::JobDone(job.region, None));
                job.reply.send(());
            }
            ApplyMessage::RemovalEnded { job, is_done: false } => {
                self.wait_for_space(Job::Remove(job), cx);
            }
        }
    }

    fn flush(&mut self, _cx: &mut Cx<'_, Self>) {
        for lane in (self.shard.index..self.lanes.len()).step_by(self.shard.count) {
            self.step(lane, Input::Flush);
        }
    }

    fn wake(&mut self, token: u64, _cx: &mut Cx<'_, Self>) {
        assert!(token == RETRY_TOKEN, "unknown timer");
        for job in std::mem::take(&mut self.interrupted) {
            match job {
                Job::Install(job) => self.resume(job),
                Job::Remove(job) => self.remove(job),
                Job::Ingest(..) => unreachable!("an ingestion waits for space on its own thread"),
            }
        }
    }
}
