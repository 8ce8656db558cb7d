//! Serves Region-scoped requests on this node's Stores. This is the single entry point for both
//! local and remote gateways.
//!
//! While the lease is valid, a leader read runs on the caller's thread without messaging the
//! replica (see `../router.rs`). Scans and checksums run on the read pool. Point reads that need the
//! disk have their own pool, so they never wait for a scan. Queries have a third pool. The caller's
//! thread never blocks on disk.
use super::inbox::LocalStores;
use super::{StoreHandle, StoreMessage, chores, rows};
use crate::ranges::Phase;
use crate::region_peer::{PeerMessage, Waiter};
use crate::router::PeerHandle;
use futures::future::{BoxFuture, FutureExt, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_runtime::cell::{Refused, ReplyTo};
use troupe_runtime::trace::{self, OpenSpan, SpanKind};
use troupe_storage::engine::KvSnapshot;
use troupe_storage::region_state::{ApplyState, ReplicaState};
use troupe_storage::{StorageError, failure};
use troupe_transport::node::{LentSnapshot, RegionService, SnapshotRefusal, SnapshotRequest};
use troupe_types::command::SMALL_READ;
use troupe_types::error::{BusyReason, NotReadyReason, UnknownReason};
use troupe_types::request::{
    AdminCommand, Consistency, RegionBody, RegionReply, RegionRequest, RegionResult, RegionTarget,
};
use troupe_types::{
    Key, KeyRange, LogIndex, Moment, Peer, ReadCommand, ReadReply, Region, RegionError, RegionId,
    StoreId, Term, Timestamp, WriteCommand,
};

mod at_once;
mod bulk;
mod changes;
mod check;
mod gone;
mod last_locks;
mod lend;
mod locks;
mod middle;
mod pressure;
mod query;
mod read_index;
mod remains;
mod stale;
mod txn;

pub(super) use query::QueryPools;

#[cfg(test)]
mod tests;

/// Maximum number of keys in a point read that runs on the caller's thread.
const MAX_INLINE_KEYS: usize = 16;
/// Maximum byte limit of a point read that runs on the caller's thread, which has other work.
const MAX_INLINE_BYTES: u64 = 1 << 20;
/// Maximum number of siblings in an `EpochNotMatch` error.
const MAX_SIBLINGS: usize = 16;

impl RegionService for LocalStores {
    fn has_store(&self, store: StoreId) -> bool {
        self.get(store).is_some()
    }

    fn region_of(&self, key: &Key) -> Option<(StoreId, Arc<Region>)> {
        self.iter()
            .find_map(|store| Some((store.id, store.ranges.lock().holder_of(key)?.region.clone())))
            .filter(|(_, region)| region.range.contains(key))
    }

    fn leaseholder(&self, region: RegionId, now: Moment) -> Option<(StoreId, Term)> {
        self.iter().find_map(|store| Some((store.id, store.router.lease_term(region, now)?)))
    }

    fn is_ailing(&self, store: StoreId) -> bool {
        !planted!(AilingStoreAsked)
            && self.iter().any(|own| {
                let view = own.support_view.load();
                view.sick.contains(&store) || !view.is_usable(store)
            })
    }

    fn resolved_ts(&self) -> Timestamp {
        let reached = self.iter().map(|store| store.resolved.promises.read().reached());
        // A Store without replicas has no promises.
        reached.filter(|ts| *ts > Timestamp::ZERO).min().unwrap_or_default()
    }

    fn keeps_raw_history(&self) -> bool {
        self.iter().all(|store| store.raw_writes.stamper.is_some())
    }

    fn count_writes(&self, region: RegionId, keys: &mut dyn Iterator<Item = Key>) {
        let mut replicas = self.iter().filter_map(|store| store.router.get(region));
        if let Some(leader) = replicas.find(PeerHandle::is_leader) {
            keys.for_each(|key| leader.view.meter.count_write(&key));
        }
    }

    fn get_at_once(&self, target: RegionTarget, gets: &[ReadCommand]) -> Vec<Option<ReadReply>> {
        self.iter().find_map(|store| store.get_at_once(target, gets)).unwrap_or_default()
    }

    fn lend_snapshot(
        &self,
        request: SnapshotRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<LentSnapshot, SnapshotRefusal>> {
        Box::pin(self.clone().lend(request, deadline))
    }

    fn serve(&self, request: RegionRequest, deadline: Moment) -> BoxFuture<'static, RegionResult> {
        let (stores, RegionRequest { store, target, body }) = (self.clone(), request);
        let served = async move {
            let store = stores.get(store).ok_or(RegionError::WrongRecipient)?;
            let result = stores.dispatch(store, target, body, deadline).await;
            result.map_err(|error| store.with_siblings(error))
        };
        Box::pin(trace::scoped(trace::current().tags, served))
    }
}

impl LocalStores {
    /// Boxes each kind of request separately, so that a write does not copy the state of the largest kind.
    fn dispatch<'a>(
        &'a self,
        store: &'a StoreHandle,
        target: RegionTarget,
        body: RegionBody,
        deadline: Moment,
    ) -> BoxFuture<'a, RegionResult> {
        match body {
            RegionBody::Read {
                command: ReadCommand::ScanLocks { range, max_ts, limit },
                consistency: Consistency::Leader,
            } => store.all_locks(target, (range, max_ts, limit), deadline).boxed(),
            RegionBody::Read { command, consistency: Consistency::Stale { at, .. } } => {
                store.read_stale(target, command, at, deadline).boxed()
            }
            RegionBody::Resolved(request) => ready(store.answer_resolved(request)).boxed(),
            RegionBody::Read { command, consistency } => {
                store.read(target, command, consistency, deadline).boxed()
            }
            RegionBody::Write(WriteCommand::DropRange { range }) => {
                store.drop_range(target, range, deadline).boxed()
            }
            RegionBody::Write(command) => store.write(target, command, deadline).boxed(),
            RegionBody::Admin(command) => store.admin(target, command, deadline).boxed(),
            RegionBody::Status => Box::pin(async move {
                let query = |waiter| PeerMessage::StatusQuery { waiter };
                store.ask(&store.peer(target)?, deadline, Outcome::NoEffect, query).await
            }),
            RegionBody::ReadIndex => Box::pin(async move {
                let index = store.index_for_follower(&store.peer(target)?, deadline).await?;
                Ok(RegionReply::ReadIndex(index))
            }),
            RegionBody::ReadAt { command, index } => {
                store.read_at(target, command, index, deadline).boxed()
            }
            RegionBody::Release { force } => store.release(target, force, deadline).boxed(),
            RegionBody::Check(request) => store.check(target, request, deadline).boxed(),
            RegionBody::Txn(command) => store.txn(target, *command, deadline).boxed(),
            RegionBody::HintedTxn(command, hints) => {
                store.submit(target, *command, hints, deadline).boxed()
            }
            RegionBody::WaitTag { waiter, key } => {
                store.wait_tag(target, waiter, key, deadline).boxed()
            }
            RegionBody::SnapshotReadIndex { ranges, view } => {
                store.snapshot_read_index(target, ranges, *view, deadline).boxed()
            }
            RegionBody::Detect(request) => ready(store.detect(target, request)).boxed(),
            RegionBody::Session(request) => self.session(target, *request, deadline).boxed(),
            RegionBody::LastLocks { range, safe_point, limit } => {
                store.last_locks(target, (range, safe_point, limit), deadline).boxed()
            }
            RegionBody::StoreLocks { safe_point } => {
                store.store_locks(target.region, safe_point, deadline).boxed()
            }
            RegionBody::OldLocks { max_ts } => {
                store.old_locks(target.region, max_ts, deadline).boxed()
            }
            RegionBody::History(read) => store.read_history(target, *read, deadline).boxed(),
            RegionBody::PollChanges(poll) => store.poll_changes(target, *poll, deadline).boxed(),
            RegionBody::LockWaits => store.lock_waits(target, deadline).boxed(),
            RegionBody::ReportAll => ready(store.report_all()).boxed(),
            RegionBody::Census { of } => {
                ready(Ok(RegionReply::Census(Box::new(self.census(store, &of))))).boxed()
            }
            RegionBody::Bulk(query) => store.answer_bulk(target, *query, deadline).boxed(),
            RegionBody::MiddleKey => store.middle_key(target, deadline).boxed(),
        }
    }
}

/// The outcome to report for a request that got no reply.
#[derive(Clone, Copy)]
enum Outcome {
    NoEffect,
    Unknown,
}

impl Outcome {
    fn after_crash(self, region: RegionId) -> RegionError {
        match self {
            Self::NoEffect => RegionError::NotReady { region, why: NotReadyReason::Restarting },
            Self::Unknown => RegionError::OutcomeUnknown { why: UnknownReason::ActorCrashed },
        }
    }

    fn after_deadline(self) -> RegionError {
        match self {
            Self::NoEffect => RegionError::DeadlineExceeded,
            Self::Unknown => RegionError::OutcomeUnknown { why: UnknownReason::Deadline },
        }
    }
}

impl StoreHandle {
    fn peer(&self, target: RegionTarget) -> Result<PeerHandle, RegionError> {
        let RegionTarget { region, .. } = target;
        self.router.get(region).ok_or_else(|| match self.ranges.lock().get(region) {
            // A child that was split off a moment ago.
            Some(holder) if holder.phase == Phase::Replaying => {
                RegionError::NotReady { region, why: NotReadyReason::Restarting }
            }
            Some(_) | None => RegionError::RegionNotFound { region, store: self.id },
        })
    }

    /// Tells the sender where the rest of a split Region went, which PD may not know yet.
    fn with_siblings(&self, mut error: RegionError) -> RegionError {
        if let RegionError::EpochNotMatch { current, siblings } = &mut error {
            *siblings = self.ranges.lock().siblings(current).take(MAX_SIBLINGS).cloned().collect();
        }
        error
    }

    /// Sends a request to the replica and waits for the reply until `deadline`.
    async fn ask(
        &self,
        handle: &PeerHandle,
        deadline: Moment,
        outcome: Outcome,
        message: impl FnOnce(Waiter) -> PeerMessage,
    ) -> RegionResult {
        let (reply, answer) = ReplyTo::channel();
        let sent = handle.mailbox.tell_by(message(reply), deadline);
        sent.map_err(|(refused, _)| refused_by(refused, handle.region))?;
        self.await_reply(answer, deadline, outcome, handle.region).await
    }

    async fn await_reply<T>(
        &self,
        answer: oneshot::Receiver<Result<T, RegionError>>,
        deadline: Moment,
        outcome: Outcome,
        region: RegionId,
    ) -> Result<T, RegionError> {
        match self.env.within(deadline, answer).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(outcome.after_crash(region)),
            None => Err(outcome.after_deadline()),
        }
    }

    async fn write(
        &self,
        target: RegionTarget,
        command: WriteCommand,
        deadline: Moment,
    ) -> RegionResult {
        self.admit_write(target.region, || command.stores_values(), deadline).await?;
        let _open = self.router.writes.begin(target.region)?;
        let handle = self.peer(target)?;
        // A leader with a full disk steps down. Once it has, let the replica return `NotLeader`:
        // `DiskFull` would keep gateways from finding the new leader.
        if handle.is_leader() && self.space.refuses(command.stores_values()) {
            handle.leave_full_disk();
            return Err(RegionError::DiskFull { store: self.id });
        }
        let (waiter, answer) = ReplyTo::channel();
        self.raw_writes.propose((&handle, target.epoch), command, waiter, deadline)?;
        self.await_reply(answer, deadline, Outcome::Unknown, target.region).await
    }

    async fn admin(
        &self,
        target: RegionTarget,
        command: AdminCommand,
        deadline: Moment,
    ) -> RegionResult {
        let handle = self.peer(target)?;
        if matches!(command, AdminCommand::Report) && self.report_if_stuck(&handle) {
            return Err(RegionError::NotLeader { region: target.region, leader: None });
        }
        if let AdminCommand::Donate(order) = &command {
            // A follower is usually a little behind, and would have to refuse.
            let query = |waiter| PeerMessage::AppliedQuery { index: order.floor, deadline, waiter };
            self.ask(&handle, deadline, Outcome::NoEffect, query).await?;
        }
        // A late duplicate of a split could reuse the id of a Region that has been merged since, and
        // nobody would lift a fence that was raised late.
        let planned_for = matches!(command, AdminCommand::Split { .. } | AdminCommand::SetFence(_))
            .then_some(target.epoch);
        let request = |waiter| PeerMessage::AdminRequest { command, planned_for, waiter };
        self.ask(&handle, deadline, Outcome::Unknown, request).await
    }

    /// Reports for a sleeping replica that cannot commit. If woken, it could not fall asleep again.
    /// Returns whether the replica must be left asleep.
    fn report_if_stuck(&self, handle: &PeerHandle) -> bool {
        let support = self.support_view.load();
        if handle.sleeping_region().is_none_or(|it| support.can_commit(&it.peers)) {
            return false;
        }
        if let Some(mut report) = handle.report() {
            let is_down = |it: &&Peer| !support.is_usable(it.store) || report.down.contains(&it.id);
            report.down = report.region.peers.iter().filter(is_down).map(|it| it.id).collect();
            let _ = self.mailbox.tell(StoreMessage::SleeperReported(Box::new(report)));
        }
        true
    }

    fn report_all(&self) -> RegionResult {
        let sent = self.mailbox.tell(StoreMessage::ReportAll);
        sent.map(|()| RegionReply::Reporting).map_err(|_| busy(BusyReason::Mailbox))
    }

    async fn release(&self, target: RegionTarget, force: bool, deadline: Moment) -> RegionResult {
        if !force {
            self.refuse_diverged(target.region).await?;
        }
        let (reply, answer) = ReplyTo::channel();
        let message = StoreMessage::ReleaseReplica { region: target.region, reply };
        let sent = self.mailbox.tell_by(message, deadline);
        sent.map_err(|_| busy(BusyReason::Mailbox))?;
        self.await_reply(answer, deadline, Outcome::Unknown, target.region).await
    }

    async fn read(
        &self,
        target: RegionTarget,
        command: ReadCommand,
        consistency: Consistency,
        deadline: Moment,
    ) -> RegionResult {
        let handle = self.peer(target)?;
        let ts = command.view().map(|view| view.ts);
        if let Some(refusal) = self.refuse_read(target, ts).await? {
            return Ok(RegionReply::ReadRefused(Box::new(refusal)));
        }
        self.split_check.record_read(target.region, &handle.view.meter, &command);
        let blocking_locks = self.note_read(&command);
        let asked = (!blocking_locks.is_empty()).then(|| command.clone());
        let command = blocking_locks.shorten(command);
        let by_lease = match consistency {
            Consistency::Leader => handle.view.lease_snapshot(&*self.engine, &*self.env.clock),
            Consistency::Linearizable | Consistency::Follower | Consistency::Stale { .. } => None,
        };
        let snapshot = match by_lease {
            Some(snapshot) => snapshot,
            None => self.confirmed_view(&handle, target, deadline).await?,
        };
        let suspect = self.suspect(&command);
        let reply = self.read_snapshot(&handle, target, command, (snapshot, deadline)).await?;
        self.split_check.record_reply(target.region, &handle.view.meter, &reply);
        let reply = match asked {
            Some(command) => blocking_locks.merge(&command, reply),
            None => reply,
        };
        self.check_read(target, (ts, suspect), reply)
    }

    /// Returns an engine view for a linearizable read without a lease.
    async fn confirmed_view(
        &self,
        handle: &PeerHandle,
        target: RegionTarget,
        deadline: Moment,
    ) -> Result<Arc<dyn KvSnapshot>, RegionError> {
        let term = handle.view.delegate().map(|delegate| delegate.term);
        self.read_index(handle, deadline).await?;
        let (view, state) = self.consistent_view(target, deadline).await?;
        // A new leader may not have applied these entries yet, so its next read could return older data.
        if Some(state.applied_term) > term {
            let leader = handle.view.delegate().and_then(|delegate| delegate.leader);
            return Err(RegionError::NotLeader { region: target.region, leader });
        }
        Ok(view)
    }

    async fn read_index(
        &self,
        handle: &PeerHandle,
        deadline: Moment,
    ) -> Result<LogIndex, RegionError> {
        let query = |waiter| PeerMessage::ReadIndexQuery { deadline, waiter };
        match self.ask(handle, deadline, Outcome::NoEffect, query).await? {
            RegionReply::ReadIndex(index) => Ok(index),
            other => unreachable!("a reader gets an index, not {other:?}"),
        }
    }

    /// Waits briefly for the replica to apply `index`. One that is low on space or needs a snapshot
    /// may lag for hours, so the caller is left enough time to try another.
    async fn wait_until_applied(
        &self,
        handle: &PeerHandle,
        index: LogIndex,
        deadline: Moment,
    ) -> RegionResult {
        const MAX_WAIT: Duration = Duration::from_millis(200);
        let now = self.env.now();
        let until = now.after(MAX_WAIT.min(deadline.since(now) / 2));
        let query = |waiter| PeerMessage::AppliedQuery { index, deadline: until, waiter };
        match self.ask(handle, until, Outcome::NoEffect, query).await {
            Err(RegionError::DeadlineExceeded) if self.env.now() < deadline => {
                Err(RegionError::NotReady { region: handle.region, why: NotReadyReason::Lagging })
            }
            result => result,
        }
    }

    async fn read_at(
        &self,
        target: RegionTarget,
        command: ReadCommand,
        index: LogIndex,
        deadline: Moment,
    ) -> RegionResult {
        let handle = self.peer(target)?;
        let ts = command.view().map(|view| view.ts);
        self.wait_until_applied(&handle, index, deadline).await?;
        let (snapshot, ApplyState { applied, .. }) = self.consistent_view(target, deadline).await?;
        let suspect = self.suspect(&command);
        let read = self.read_snapshot(&handle, target, command, (snapshot, deadline)).await?;
        match self.check_read(target, (ts, suspect), read)? {
            RegionReply::Read(reply) => Ok(RegionReply::ReadAt { reply, applied }),
            other => Ok(other),
        }
    }

    /// Returns an engine view with the Region's data, and the apply state that it shows. During a
    /// snapshot installation the engine mixes old and new rows, and after a split some keys belong
    /// to another Region. The replica's state row in the same view reveals both, whereas the replica
    /// itself may not know yet.
    ///
    /// A view taken under a lease needs no such check: a leader never installs a snapshot, and it has
    /// no lease while its range changes.
    async fn consistent_view(
        &self,
        target: RegionTarget,
        deadline: Moment,
    ) -> Result<(Arc<dyn KvSnapshot>, ApplyState), RegionError> {
        let (view, region) = (self.engine.snapshot(), target.region);
        let found = match rows::cached(&*view, region) {
            Some(found) => found,
            None => self.fetch_rows(view.clone(), region, deadline).await?,
        };
        match chores::or_fatal(found) {
            (Some(ReplicaState::Normal { region, .. }), Some(apply)) => {
                check_version(&region, target).map(|()| (view, apply))
            }
            (Some(ReplicaState::Applying { .. } | ReplicaState::Quarantined { .. }), _) => {
                Err(RegionError::NotReady { region, why: NotReadyReason::Uninitialised })
            }
            (Some(ReplicaState::Normal { .. } | ReplicaState::Tombstone { .. }) | None, _) => {
                Err(RegionError::RegionNotFound { region, store: self.id })
            }
        }
    }

    async fn fetch_rows(
        &self,
        view: Arc<dyn KvSnapshot>,
        region: RegionId,
        deadline: Moment,
    ) -> Result<rows::Rows, RegionError> {
        let room = self.point_read_budget.clone().try_acquire_many_owned(SMALL_READ as u32);
        let room = room.map_err(|_| busy(BusyReason::ReadPool))?;
        let found = rows::fetch(view, region, &*self.point_reads, room);
        let found = self.env.within(deadline, found).await.ok_or(RegionError::DeadlineExceeded)?;
        found.map_err(|_| Outcome::NoEffect.after_crash(region))
    }

    /// Reads from `snapshot`, provided the Region still has the epoch version the request was routed by.
    async fn read_snapshot(
        &self,
        handle: &PeerHandle,
        target: RegionTarget,
        command: ReadCommand,
        (snapshot, deadline): (Arc<dyn KvSnapshot>, Moment),
    ) -> RegionResult {
        let region = target.region;
        check_route(handle, target, |range| command.is_inside(range))?;
        self.reads.fetch_add(1, Ordering::Relaxed);
        let engine = (self.mailbox.entry().as_ref(), "engine");
        let causes = trace::current().tags;
        let _span = OpenSpan::begin(&self.env, &causes, SpanKind::EngineRead, "read", engine);
        if let ReadCommand::Query(task) = command {
            return self.run_query(region, *task, snapshot, deadline).await;
        }
        let now = self.env.clock.unix();
        let points = match &command {
            ReadCommand::RawGet { keys, max_bytes }
            | ReadCommand::TxnGet { keys, max_bytes, .. } => Some((keys.len(), *max_bytes)),
            _ => None,
        };
        let is_small = |(keys, bytes)| keys <= MAX_INLINE_KEYS && bytes <= MAX_INLINE_BYTES;
        if points.is_some_and(is_small) {
            let in_memory = snapshot.in_memory();
            let view = in_memory.as_deref().unwrap_or(&*snapshot);
            let found = self.lengths.read(view, &command, now);
            if !matches!(found, Err(StorageError::NotInMemory)) {
                return finish(found);
            }
        }
        // Limit checksums: each is slow, and scans would queue behind all of them.
        let turn = matches!(command, ReadCommand::RawChecksum { .. })
            .then(|| self.checksums.clone().try_acquire_owned())
            .transpose()
            .map_err(|_| busy(BusyReason::ReadPool))?;
        let (reply, answer) = ReplyTo::channel();
        let (current, lengths) = (trace::current(), self.lengths.clone());
        // Many large values would keep small reads waiting.
        let is_short = points.is_some_and(|read| read.0 == 1 || is_small(read));
        let (pool, room) = if is_short {
            (&self.point_reads, &self.point_read_budget)
        } else {
            (&self.read_pool, &self.scan_budget)
        };
        let room = room.clone().try_acquire_many_owned(queued_bytes(&command));
        let room = room.map_err(|_| busy(BusyReason::ReadPool))?;
        pool.run(Box::new(move || {
            let _held = (turn, room);
            if reply.is_abandoned() {
                return;
            }
            let result = trace::with(current, || lengths.read(&*snapshot, &command, now));
            drop(snapshot);
            reply.send(finish(result));
        }));
        self.await_reply(answer, deadline, Outcome::NoEffect, region).await
    }
}

/// Checks that the replica has the version of `target`, and that a read `is_inside` its range.
fn check_route(
    handle: &PeerHandle,
    target: RegionTarget,
    is_inside: impl FnOnce(&KeyRange) -> bool,
) -> Result<(), RegionError> {
    let region = target.region;
    let restarting = RegionError::NotReady { region, why: NotReadyReason::Restarting };
    let delegate = handle.view.delegate().ok_or(restarting)?;
    check_version(&delegate.region, target)?;
    if !is_inside(&delegate.region.range) && !planted!(VersionUnchecked) {
        return Err(RegionError::KeyNotInRegion { region });
    }
    Ok(())
}

/// Checks that `region` serves reads that were routed by `target`.
fn check_version(region: &Region, target: RegionTarget) -> Result<(), RegionError> {
    if region.is_frozen() && !planted!(FrozenServes) {
        Err(RegionError::NotReady { region: region.id, why: NotReadyReason::Merging })
    } else if region.epoch.version != target.epoch.version && !planted!(VersionUnchecked) {
        Err(RegionError::epoch_not_match(region))
    } else {
        Ok(())
    }
}

/// Returns the bytes charged to a queued or running read. A read with no limit of its own is
/// internal and rarely large.
fn queued_bytes(command: &ReadCommand) -> u32 {
    const MAX_BYTES: u64 = 64 << 20;
    let bytes = command.max_bytes().unwrap_or(SMALL_READ).clamp(SMALL_READ, MAX_BYTES);
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Converts a read result. Aborts on an engine error, so that other replicas take over.
fn finish(result: Result<ReadReply, StorageError>) -> RegionResult {
    result.map(RegionReply::Read).map_err(failure::malformed_or_fatal)
}

fn busy(what: BusyReason) -> RegionError {
    RegionError::ServerIsBusy { what, backoff_ms: 10 }
}

/// Converts a mailbox rejection into an error that tells the sender the request had no effect.
pub(crate) fn refused_by(refused: Refused, region: RegionId) -> RegionError {
    match refused {
        Refused::Full { .. } => busy(BusyReason::Mailbox),
        Refused::Down { .. } => RegionError::NotReady { region, why: NotReadyReason::Restarting },
    }
}
