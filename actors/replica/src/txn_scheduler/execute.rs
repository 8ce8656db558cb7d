//! Executes commands: checks leadership, takes a snapshot, runs the pure command, and either
//! proposes the resulting changes or reports back to the scheduler.
//!
//! The snapshot is taken after the command acquired its latches, on a replica known to lead in term
//! *T* and to have applied an entry from *T*. It therefore contains everything committed in earlier
//! terms, and every change to the same keys in *T*, because commands hold their latches until they
//! are applied. The proposal is valid only in *T*, so no other leader's entry can intervene. A
//! command that changes nothing proposes nothing, so its result must be confirmed another way: by a
//! lease that covers the snapshot, or by a subsequent ReadIndex in *T*.
//!
//! The same goes for the Region's version. The engine can be ahead of the replica's view, so the
//! snapshot may already include a split. A proposal then has no effect, because it names the old
//! version; there is no lease; and after a ReadIndex the view shows the new version.
use super::concurrency::ConcurrencyManager;
use super::core::max_ts::may_choose_commit_ts;
use super::core::{CommandId, Input, MemoryView, Task, Tenure};
use super::flights::{Flight, Flights};
use super::messages::SchedulerMessage::{self, Core, Premature};
use super::messages::Waiter;
use crate::region_peer::PeerMessage;
use crate::region_peer::core::Delegate;
use crate::router::{PeerHandle, Router};
use crate::store::space::DiskSpace;
use crate::store::{SafePointRefusal, TxnSafePoint};
use rationed::Rationed;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use troupe_runtime::cell::Port;
use troupe_runtime::env::Env;
use troupe_runtime::supervision::life::panic_message;
use troupe_runtime::trace::{self, OpenSpan, SpanKind};
use troupe_storage::engine::{KvEngine, KvSnapshot};
use troupe_storage::error::StorageError;
use troupe_storage::failure;
use troupe_storage::txn::{Executed, TxnContext, fence, sweep};
use troupe_types::command::SMALL_VALUE;
use troupe_types::error::NotReadyReason;
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::txn::{
    LockInfo, LockKind, Mutation, MutationOp, Prewrite, TxnCommand, TxnError, TxnReply,
};
use troupe_types::{Key, RegionError, StoreId, Timestamp, TraceTags, WriteCommand};

pub(super) mod conclude;
mod ingest;
mod rationed;
mod shared;

pub(super) use shared::BatchSnapshot;

/// Runs a pure command; `troupe_storage::txn::execute`, except in tests.
pub type Execute = fn(&TxnCommand, &TxnContext<'_>) -> Result<Executed, StorageError>;

/// Executes commands. Everything it refers to lives as long as the Store.
pub struct Executor {
    pub store: StoreId,
    pub env: Env,
    pub router: Arc<Router>,
    pub engine: Arc<dyn KvEngine>,
    pub concurrency: Arc<ConcurrencyManager>,
    pub flights: Arc<Flights>,
    pub space: Arc<DiskSpace>,
    /// Commands below this timestamp are rejected.
    pub safe_point: TxnSafePoint,
    pub execute: Execute,
    pub scheduler: Port<SchedulerMessage>,
}

/// A command to execute.
pub struct Job {
    pub id: CommandId,
    pub task: Task<Waiter>,
    pub memory: MemoryView,
    /// Marks the command as in flight until dropped.
    pub flight: Flight,
}

/// A command's published locks, withdrawn on drop.
struct Publication {
    concurrency: Arc<ConcurrencyManager>,
    keys: Vec<Key>,
}

impl Publication {
    /// Leaves the locks published. The caller becomes responsible for withdrawing them.
    fn keep(mut self) -> Vec<Key> {
        std::mem::take(&mut self.keys)
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        if !self.keys.is_empty() {
            self.concurrency.withdraw(&self.keys);
        }
    }
}

/// The replica, tenure and snapshot that a command executes on.
#[derive(Clone)]
struct LeaderSnapshot {
    handle: PeerHandle,
    tenure: Tenure,
    snapshot: Arc<dyn KvSnapshot>,
    /// Whether reads from the snapshot are known to be linearizable.
    is_confirmed: bool,
}

/// The result of executing a command.
struct Attempt {
    leader: LeaderSnapshot,
    executed: Executed,
    publication: Publication,
    /// What an ingestion proposes in place of changes.
    built: Option<Box<WriteCommand>>,
}

/// Why a command was not executed.
enum Refusal {
    Region(RegionError),
    Txn(TxnError),
    NotSynced(Tenure),
    /// It needs more than [`Reach::Memory`].
    NotInMemory,
}

/// What a command may read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    Memory,
    Disk,
}

impl From<RegionError> for Refusal {
    fn from(error: RegionError) -> Self {
        Self::Region(error)
    }
}

impl Executor {
    /// Executes `jobs` sequentially.
    pub fn run(self: &Arc<Self>, jobs: Vec<Job>) {
        let mut shared = BatchSnapshot::default();
        for job in jobs {
            self.run_within(job, Reach::Disk, &mut shared);
        }
    }

    /// Executes `job` on a thread that must not block. Returns it, without any effect, if it needs the disk
    /// or large values.
    pub(super) fn run_in_memory(
        self: &Arc<Self>,
        job: Job,
        shared: &mut BatchSnapshot,
    ) -> Option<Job> {
        self.run_within(job, Reach::Memory, shared)
    }

    fn run_within(
        self: &Arc<Self>,
        job: Job,
        reach: Reach,
        shared: &mut BatchSnapshot,
    ) -> Option<Job> {
        let current = job.task.waiter.current.clone();
        let conclude = |job, attempt| self.conclude(job, attempt);
        let attempt = |this: &Self, job: &Job| this.attempt(job, reach, shared);
        trace::with(current, || self.run_one(job, attempt, conclude))
    }

    /// Returns the job only after [`Refusal::NotInMemory`].
    fn run_one(
        &self,
        job: Job,
        attempt: impl FnOnce(&Self, &Job) -> Result<Attempt, Refusal>,
        conclude: impl FnOnce(Job, Attempt),
    ) -> Option<Job> {
        let Task { command, target, waiter, .. } = &job.task;
        if command.lock_request().is_some() && waiter.reply.is_abandoned() {
            // The caller is gone, perhaps after a long wait, and would never release the locks.
            self.scheduler.cast(Core(Input::NoEffect(job.id)));
            return None;
        }
        let region = target.region;
        let _scope = failure::RegionScope::enter(region);
        let span = self.span(&waiter.current.tags);
        let attempt = catch_unwind(AssertUnwindSafe(|| attempt(self, &job)));
        drop(span);
        match attempt {
            Ok(Ok(attempt)) => conclude(job, attempt),
            Ok(Err(Refusal::NotInMemory)) => return Some(job),
            Ok(Err(Refusal::Region(error))) => {
                self.end(job.task.waiter, Core(Input::NoEffect(job.id)), Err(error));
            }
            Ok(Err(Refusal::Txn(error))) => {
                let answer = Ok(RegionReply::Txn(Box::new(Err(error))));
                self.end(job.task.waiter, Core(Input::NoEffect(job.id)), answer);
            }
            Ok(Err(Refusal::NotSynced(tenure))) => {
                let error = RegionError::MaxTimestampNotSynced { region };
                self.end(job.task.waiter, Premature { id: job.id, region, tenure }, Err(error));
            }
            Err(panic) => {
                // Nothing was proposed, so only this command fails. Do not log its keys.
                let name = job.task.command.name();
                let panic = failure::redact(&panic_message(panic.as_ref()));
                tracing::error!(%region, command = name, %panic, "a command panicked");
                let error = RegionError::Malformed { what: format!("{name} panicked") };
                self.end(job.task.waiter, Core(Input::NoEffect(job.id)), Err(error));
            }
        }
        None
    }

    /// Opens a span for the reads and checks of a command, if it is traced.
    fn span(&self, tags: &TraceTags) -> Option<OpenSpan> {
        let mut open = OpenSpan::begin(&self.env, tags, SpanKind::EngineRead, "execute", "engine")?;
        open.span.to.name = format!("store-{}/engine", self.store).into();
        Some(open)
    }

    /// Reports to the scheduler before replying, so the report precedes the caller's next command.
    fn end(&self, waiter: Waiter, report: SchedulerMessage, answer: RegionResult) {
        let Waiter { reply, current } = waiter;
        trace::with(current, || self.scheduler.cast(report));
        reply.send(answer);
    }

    fn attempt(
        &self,
        job: &Job,
        reach: Reach,
        shared: &mut BatchSnapshot,
    ) -> Result<Attempt, Refusal> {
        let Task { command, target, .. } = &job.task;
        let handle = self.router.get(target.region);
        let handle = handle
            .ok_or(RegionError::RegionNotFound { region: target.region, store: self.store })?;
        let (tenure, fence) = self.admit(&handle, &job.task)?;
        let term = tenure.term;
        if chooses_commit_ts(command) && !may_choose_commit_ts(job.memory.synced, tenure) {
            return Err(Refusal::NotSynced(tenure));
        }
        self.concurrency.raise(command.read_ts());
        let publication = self.publish_provisional(command);
        // This must come after publishing; see `concurrency.rs`.
        let max_ts = self.concurrency.max_ts();
        let leader = shared.get(self, handle, tenure)?;
        let (nothing, knows_gc) = (BTreeMap::new(), self.safe_point.knows_gc());
        let memory = if job.memory.term == term { &job.memory.locks } else { &nothing };
        let view = match reach {
            Reach::Memory => leader.snapshot.in_memory(),
            Reach::Disk => sweep(command, &*leader.snapshot),
        };
        let rows = view.as_deref().unwrap_or(&*leader.snapshot);
        let rationed = Rationed::new(rows);
        let context = TxnContext {
            snapshot: if reach == Reach::Memory { &rationed } else { rows },
            memory,
            max_ts,
            may_remember: job.memory.may_remember && job.memory.closed != Some(term),
            gc_safe_point: self.safe_point.gc(),
        };
        let execute = |command: &TxnCommand| (self.execute)(command, &context);
        let executed = match fence {
            Some(fence) => fence::execute(fence, command, execute),
            None => execute(command),
        };
        let mut executed = match executed {
            Err(StorageError::NotInMemory) if reach == Reach::Memory => {
                return Err(Refusal::NotInMemory);
            }
            executed => executed.map_err(failure::malformed_or_fatal)?,
        };
        drop(view);
        if job.task.hints.small_values_only {
            drop_large_values(&mut executed);
        }
        // Check after reading the engine, since GC may have removed versions in the meantime.
        self.check_safe_point(job)?;
        if !knows_gc && relies_on_absence(command, &executed) {
            let (region, why) = (target.region, NotReadyReason::SafePointUnknown);
            return Err(RegionError::NotReady { region, why }.into());
        }
        self.check_absence(command, &executed)?;
        if let (Some(Ok(_)), Some(conflict)) = (&executed.result, job.task.conflict_after_wait()) {
            return Err(Refusal::Txn(conflict));
        }
        let locks = std::mem::take(&mut executed.published);
        let publication = self.publish_final(publication, locks);
        Ok(Attempt { leader, executed, publication, built: None })
    }

    /// Checks leadership, epoch and key range, and returns the leader's tenure and the Region's fence.
    fn admit(
        &self,
        handle: &PeerHandle,
        task: &Task<Waiter>,
    ) -> Result<(Tenure, Option<Timestamp>), RegionError> {
        let delegate = self.serving(handle, task.target.epoch.version)?;
        if !task.command.is_inside(&delegate.region.range) {
            return Err(RegionError::KeyNotInRegion { region: handle.region });
        }
        Ok((Tenure::of(&delegate.region, delegate.term), delegate.region.merge.fence()))
    }

    /// Checks that the replica still serves in `tenure`.
    fn check_tenure(&self, handle: &PeerHandle, tenure: Tenure) -> Result<(), RegionError> {
        let delegate = self.serving(handle, tenure.version)?;
        if delegate.term == tenure.term { Ok(()) } else { Err(RegionError::StaleCommand) }
    }

    /// Returns the replica's delegate, provided that it serves as leader at `version`.
    fn serving(&self, handle: &PeerHandle, version: u64) -> Result<Arc<Delegate>, RegionError> {
        let region = handle.region;
        let not_ready = |why| RegionError::NotReady { region, why };
        let delegate = handle.view.delegate().ok_or(not_ready(NotReadyReason::Restarting))?;
        if delegate.halted {
            return Err(RegionError::RegionHalted { region, store: self.store });
        }
        if delegate.leader.is_none_or(|leader| leader.id != handle.peer.id) {
            // The leader may be dead, and the replica far back in the queue of those to wake.
            let _ = handle.mailbox.tell(PeerMessage::LeaderSought);
            return Err(RegionError::NotLeader { region, leader: delegate.leader });
        }
        if !delegate.may_serve {
            let is_frozen = delegate.region.is_frozen();
            let why = if is_frozen { NotReadyReason::Merging } else { NotReadyReason::NewTerm };
            return Err(not_ready(why));
        }
        if delegate.region.epoch.version != version {
            return Err(RegionError::epoch_not_match(&delegate.region));
        }
        Ok(delegate)
    }

    /// Rejects a commit that finds no lock below the safe point: GC may have removed its record.
    fn check_absence(&self, command: &TxnCommand, executed: &Executed) -> Result<(), Refusal> {
        let safe_point = self.safe_point.get();
        match (command, &executed.result) {
            (TxnCommand::Commit { start_ts, .. }, Some(Err(TxnError::LockNotFound { .. })))
                if *start_ts < safe_point =>
            {
                Err(Refusal::Txn(TxnError::SnapshotGone { ts: *start_ts, safe_point }))
            }
            _ => Ok(()),
        }
    }

    fn check_safe_point(&self, job: &Job) -> Result<(), Refusal> {
        let Some(ts) = job.task.command.snapshot_ts() else { return Ok(()) };
        let region = job.task.target.region;
        let since = || self.router.get(region)?.view.serves_since();
        self.safe_point.admit_at_leader(ts, self.env.now(), since).map_err(
            |refusal| match refusal {
                SafePointRefusal::Gone(error) => Refusal::Txn(error),
                SafePointRefusal::Unknown => {
                    let why = NotReadyReason::SafePointUnknown;
                    Refusal::Region(RegionError::NotReady { region, why })
                }
            },
        )
    }

    fn publish_provisional(&self, command: &TxnCommand) -> Publication {
        let mut keys = Vec::new();
        if let TxnCommand::Prewrite(prewrite) = command
            && chooses_commit_ts(command)
        {
            keys = prewrite.mutations.iter().map(|mutation| mutation.key.clone()).collect();
            self.concurrency.publish(provisional(prewrite));
        }
        Publication { concurrency: self.concurrency.clone(), keys }
    }

    fn publish_final(&self, publication: Publication, locks: Vec<LockInfo>) -> Publication {
        let provisional = publication.keep();
        let keys = locks.iter().map(|lock| lock.key.clone()).collect();
        if !provisional.is_empty() || !locks.is_empty() {
            self.concurrency.replace(&provisional, locks);
        }
        Publication { concurrency: self.concurrency.clone(), keys }
    }

    fn snapshot(&self, handle: PeerHandle, tenure: Tenure) -> Result<LeaderSnapshot, RegionError> {
        let by_lease = handle.view.lease_snapshot(&*self.engine, &*self.env.clock);
        let is_confirmed = by_lease.is_some();
        let snapshot = by_lease.unwrap_or_else(|| self.engine.snapshot());
        // The lease may belong to a later tenure.
        self.check_tenure(&handle, tenure)?;
        Ok(LeaderSnapshot { handle, tenure, snapshot, is_confirmed })
    }
}

/// Leaves large values for the caller to read, once it has reserved memory for them.
fn drop_large_values(executed: &mut Executed) {
    let Some(Ok(TxnReply::Locked(keys))) = &mut executed.result else { return };
    let bytes: usize = keys.iter().filter_map(|key| Some(key.value.as_ref()?.len())).sum();
    if bytes as u64 > SMALL_VALUE {
        keys.iter_mut().for_each(|key| key.value = None);
    }
}

/// Returns whether `command` derives its commit timestamp from this Store's `max_ts`.
fn chooses_commit_ts(command: &TxnCommand) -> bool {
    matches!(command, TxnCommand::Prewrite(p) if p.async_commit.is_some() || p.try_one_pc)
}

/// Returns locks that block every reader at or above `start_ts`, until `min_commit_ts` is known.
fn provisional(prewrite: &Prewrite) -> Vec<LockInfo> {
    let kind = |op: &MutationOp| match op {
        MutationOp::Put { .. } | MutationOp::Insert { .. } | MutationOp::Formula(_) => {
            LockKind::Put
        }
        MutationOp::Delete => LockKind::Delete,
        MutationOp::Lock | MutationOp::SharedLock | MutationOp::CheckNotExists => LockKind::Lock,
    };
    let changing = prewrite.mutations.iter().filter(|m| m.op != MutationOp::CheckNotExists);
    let lock = |mutation: &Mutation| LockInfo {
        key: mutation.key.clone(),
        primary: prewrite.primary.clone(),
        start_ts: prewrite.start_ts,
        kind: kind(&mutation.op),
        ttl_ms: prewrite.lock_ttl_ms,
        txn_size: prewrite.txn_size,
        for_update_ts: prewrite.for_update_ts,
        min_commit_ts: Timestamp::ZERO,
        use_async_commit: prewrite.async_commit.is_some(),
        secondaries: Vec::new(),
    };
    changing.map(lock).collect()
}

/// Returns whether the command may have drawn conclusions from a missing record, which GC may have
/// removed. A rollback would then overwrite that record on replicas that still have it.
fn relies_on_absence(command: &TxnCommand, executed: &Executed) -> bool {
    let may_roll_back = matches!(
        command,
        TxnCommand::Rollback { .. }
            | TxnCommand::Cleanup { .. }
            | TxnCommand::CheckTxnStatus(_)
            | TxnCommand::CheckSecondaryLocks { .. }
            | TxnCommand::ResolveKeys { commit_ts: Timestamp::ZERO, .. }
    );
    may_roll_back || matches!(executed.result, Some(Err(TxnError::LockNotFound { .. })))
}
