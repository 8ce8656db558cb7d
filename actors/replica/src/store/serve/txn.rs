//! Transactional requests on a Store: scheduler commands, snapshot reads that race with in-flight
//! commits, and Store-wide queries.
use super::{Outcome, refused_by};
use crate::store::StoreHandle;
use crate::store::inbox::LocalStores;
use crate::store::oracle_time::Issued;
use crate::txn_scheduler::SchedulerMessage;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_runtime::cell::ReplyTo;
use troupe_storage::read::txn_values;
use troupe_types::error::NotReadyReason;
use troupe_types::key::successor;
use troupe_types::request::{Consistency, RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::deadlock::DetectRequest;
use troupe_types::txn::session::{SessionReply, SessionRequest};
use troupe_types::txn::{
    ClientHints, LockInfo, ReadView, TxnCommand, TxnError, TxnReply, TxnRow, TxnValue,
};
use troupe_types::{
    Key, KeyRange, Moment, ReadCommand, ReadReply, RegionError, SYSTEM_REGION, Timestamp,
};

/// Extra time after the deadline for the scheduler to report a command's outcome. It can usually
/// report that there was no effect, whereas the Store would have to report an unknown outcome.
const GRACE: Duration = Duration::from_millis(100);
/// Number of locks scanned per page when resolving the locks in a range.
const RESOLVE_PAGE: u32 = 256;

/// The published locks that blocked a snapshot read before its snapshot was taken.
#[derive(Default)]
pub(super) struct BlockingLocks {
    /// For a point read: each blocked key's position and its lock.
    pub(super) of_keys: Vec<(usize, LockInfo)>,
    /// For a scan or query: the first blocking lock.
    pub(super) of_scan: Option<LockInfo>,
}

impl StoreHandle {
    /// Performs steps 1 and 2 of the reader protocol (see `txn_scheduler/concurrency.rs`).
    pub(super) fn note_read(&self, command: &ReadCommand) -> BlockingLocks {
        let mut found = BlockingLocks::default();
        let Some(view) = command.view() else { return found };
        self.concurrency.note_read(view);
        match command {
            ReadCommand::TxnGet { keys, .. } => {
                for (place, key) in keys.iter().enumerate() {
                    let lock = self.concurrency.blocking(key, view);
                    found.of_keys.extend(lock.map(|lock| (place, lock)));
                }
            }
            ReadCommand::TxnScan { range, reverse, .. } => {
                found.of_scan = self.concurrency.first_blocking(range, *reverse, view);
            }
            ReadCommand::Query(task) => {
                found.of_scan = self.concurrency.first_blocking(&task.range, false, view);
            }
            ReadCommand::RawGet { .. }
            | ReadCommand::RawScan { .. }
            | ReadCommand::RawChecksum { .. }
            | ReadCommand::SystemScan { .. }
            | ReadCommand::TxnBufferGet { .. }
            | ReadCommand::ScanLocks { .. }
            | ReadCommand::MvccByKey { .. }
            | ReadCommand::MvccByStart { .. }
            | ReadCommand::ScanExpired { .. }
            | ReadCommand::History { .. } => {}
        }
        found
    }

    /// Returns the error to reject a request with if PD has not issued `ts`.
    async fn refuse_future(
        &self,
        target: RegionTarget,
        ts: Timestamp,
    ) -> Result<Option<TxnError>, RegionError> {
        match self.oracle_time.judge(ts).await {
            Issued::Possibly => Ok(None),
            Issued::Never => Ok(Some(TxnError::FutureTimestamp { ts })),
            Issued::Unknown => {
                let (region, why) = (target.region, NotReadyReason::TimestampUnchecked);
                Err(RegionError::NotReady { region, why })
            }
        }
    }

    /// Like `refuse_future`, for a read. [`Timestamp::MAX`] is allowed: it reads the newest version
    /// and is not recorded.
    pub(super) async fn refuse_read(
        &self,
        target: RegionTarget,
        ts: Option<Timestamp>,
    ) -> Result<Option<TxnError>, RegionError> {
        match ts {
            None | Some(Timestamp::MAX) => Ok(None),
            Some(ts) => self.refuse_future(target, ts).await,
        }
    }

    /// Executes a transactional command.
    pub(super) async fn txn(
        &self,
        target: RegionTarget,
        command: TxnCommand,
        deadline: Moment,
    ) -> RegionResult {
        match command {
            TxnCommand::ResolveLocks { range, txns } => {
                self.resolve_locks(target, range, txns, deadline).await
            }
            command => self.submit(target, command, ClientHints::default(), deadline).await,
        }
    }

    pub(super) async fn submit(
        &self,
        target: RegionTarget,
        command: TxnCommand,
        hints: ClientHints,
        deadline: Moment,
    ) -> RegionResult {
        self.admit_write(target.region, || command.stores_values(), deadline).await?;
        let _open = self.router.writes.begin(target.region)?;
        // Reject an unknown Region without involving the scheduler.
        self.peer(target)?;
        if let Some(refusal) = self.refuse_future(target, command.newest_ts()).await? {
            return Ok(RegionReply::Txn(Box::new(Err(refusal))));
        }
        self.split_check.record_txn(target.region, &command);
        let (reply, answer) = ReplyTo::channel();
        let message = SchedulerMessage::submit_hinted(command, hints, target, deadline, reply);
        let sent = self.scheduler.port.tell_by(message, deadline);
        sent.map_err(|(refused, _)| refused_by(refused, target.region))?;
        let patience = deadline.after(GRACE);
        self.await_reply(answer, patience, Outcome::Unknown, target.region).await
    }

    /// Scans for the locks of `txns` page by page and resolves each page with ordinary commands.
    /// Finished transactions take no new locks, so one pass is enough.
    async fn resolve_locks(
        &self,
        target: RegionTarget,
        range: KeyRange,
        txns: Vec<(Timestamp, Timestamp)>,
        deadline: Moment,
    ) -> RegionResult {
        let outcomes: BTreeMap<Timestamp, Timestamp> = txns.into_iter().collect();
        let done = || Ok(RegionReply::Txn(Box::new(Ok(TxnReply::Done))));
        let Some(max_ts) = outcomes.keys().next_back().copied() else { return done() };
        let mut left = Some(range);
        while let Some(range) = left {
            let scan = ReadCommand::ScanLocks { range, max_ts, limit: RESOLVE_PAGE };
            let page = self.read(target, scan, Consistency::Leader, deadline).await?;
            let RegionReply::Read(ReadReply::Locks { locks, rest }) = page else {
                return Err(RegionError::Malformed {
                    what: format!("expected locks, got {page:?}"),
                });
            };
            left = rest;
            for (start_ts, keys) in by_txn(locks, &outcomes) {
                let commit_ts = outcomes.get(&start_ts).copied().unwrap_or_default();
                let command = TxnCommand::ResolveKeys { keys, start_ts, commit_ts };
                let answer = self.submit(target, command, ClientHints::default(), deadline).await?;
                if !matches!(&answer, RegionReply::Txn(reply) if reply.is_ok()) {
                    return Ok(answer);
                }
            }
        }
        done()
    }

    /// Performs a ReadIndex on the leader for a snapshot read that another replica will serve.
    pub(super) async fn snapshot_read_index(
        &self,
        target: RegionTarget,
        ranges: Vec<KeyRange>,
        view: ReadView,
        deadline: Moment,
    ) -> RegionResult {
        let handle = self.peer(target)?;
        if let Some(delegate) = handle.view.delegate() {
            let shape = &delegate.region;
            if shape.epoch.version != target.epoch.version {
                return Err(RegionError::epoch_not_match(shape));
            }
            if ranges.iter().any(|range| !shape.range.covers(range)) {
                return Err(RegionError::KeyNotInRegion { region: target.region });
            }
        }
        if let Some(refusal) = self.refuse_read(target, Some(view.ts)).await? {
            return Ok(RegionReply::ReadRefused(Box::new(refusal)));
        }
        self.concurrency.note_read(&view);
        let blocking =
            ranges.iter().find_map(|range| self.concurrency.first_blocking(range, false, &view));
        // Only the leader's view of the locks is valid, and this confirms leadership.
        let index = self.index_for_follower(&handle, deadline).await?;
        Ok(match blocking {
            Some(lock) => RegionReply::ReadBlocked(Box::new(lock)),
            None => RegionReply::ReadIndex(index),
        })
    }

    /// Queries the wait-for graph. This Store must lead the system Region.
    pub(super) fn detect(&self, target: RegionTarget, request: DetectRequest) -> RegionResult {
        let region = target.region;
        if region != SYSTEM_REGION {
            return Err(RegionError::WrongRecipient);
        }
        let delegate = self.peer(target)?.view.delegate();
        let leads = delegate.as_ref().is_some_and(|delegate| delegate.may_serve);
        let Some(delegate) = delegate.filter(|_| leads) else {
            let peer = self.peer(target)?;
            let leader = peer.view.delegate().and_then(|delegate| delegate.leader);
            let leader = leader.filter(|leader| leader.id != peer.peer.id);
            return Err(RegionError::NotLeader { region, leader });
        };
        let clock = (self.env.now(), self.env.clock.unix());
        Ok(RegionReply::Detected(self.deadlocks.answer(delegate.term, clock, request)))
    }

    pub(super) async fn wait_tag(
        &self,
        target: RegionTarget,
        waiter: Timestamp,
        key: Key,
        deadline: Moment,
    ) -> RegionResult {
        // Requests wait at the leader, and the sender's route may be old.
        self.read_index(&self.peer(target)?, deadline).await?;
        let (reply, answer) = ReplyTo::channel();
        let query = SchedulerMessage::WaitTagQuery { waiter, key, reply };
        let sent = self.scheduler.port.tell_by(query, deadline);
        sent.map_err(|(refused, _)| refused_by(refused, target.region))?;
        self.await_reply(answer, deadline, Outcome::NoEffect, target.region).await
    }

    pub(super) async fn lock_waits(&self, target: RegionTarget, deadline: Moment) -> RegionResult {
        let (reply, answer) = ReplyTo::channel();
        let sent =
            self.scheduler.port.tell_by(SchedulerMessage::LockWaitsQuery { reply }, deadline);
        sent.map_err(|(refused, _)| refused_by(refused, target.region))?;
        let waits = match self.env.within(deadline, answer).await {
            Some(Ok(waits)) => waits,
            Some(Err(_)) => return Err(Outcome::NoEffect.after_crash(target.region)),
            None => return Err(RegionError::DeadlineExceeded),
        };
        Ok(RegionReply::Session(Box::new(Ok(SessionReply::Waits(waits)))))
    }
}

impl LocalStores {
    pub(super) async fn session(
        &self,
        target: RegionTarget,
        request: SessionRequest,
        deadline: Moment,
    ) -> RegionResult {
        let Some(sessions) = self.sessions() else {
            let (region, why) = (target.region, NotReadyReason::Restarting);
            return Err(RegionError::NotReady { region, why });
        };
        let result = sessions.serve(request, deadline).await?;
        Ok(RegionReply::Session(Box::new(result)))
    }
}

impl BlockingLocks {
    /// Returns whether no lock blocked the read.
    pub(super) fn is_empty(&self) -> bool {
        self.of_keys.is_empty() && self.of_scan.is_none()
    }

    /// Ends a query at the blocking lock, because rows cannot be taken out of its result afterwards.
    pub(super) fn shorten(&self, mut command: ReadCommand) -> ReadCommand {
        if let (ReadCommand::Query(task), Some(lock)) = (&mut command, &self.of_scan) {
            task.range.end = lock.key.clone();
        }
        command
    }

    /// Applies the blocking locks to `reply`, hiding the values that they block.
    pub(super) fn merge(self, command: &ReadCommand, reply: RegionReply) -> RegionReply {
        let Self { of_keys, of_scan } = self;
        match (reply, command) {
            // Only small reads wait for locks, so they must see the lock and not the value's length.
            (RegionReply::Read(ReadReply::TooLong(bytes)), _) => {
                RegionReply::Read(match of_keys.into_iter().next() {
                    Some((0, lock)) => txn_values(vec![TxnValue::Locked(Box::new(lock))]),
                    _ => ReadReply::TooLong(bytes),
                })
            }
            (RegionReply::Read(ReadReply::TxnValues(mut values)), _) => {
                for (place, lock) in of_keys {
                    // Keys omitted from the reply are requested again.
                    if let Some(value) = values.get_mut(place) {
                        *value = TxnValue::Locked(Box::new(lock));
                    }
                }
                RegionReply::Read(txn_values(values))
            }
            (
                RegionReply::Read(ReadReply::TxnRows { rows, rest, lock }),
                ReadCommand::TxnScan { range, reverse, .. },
            ) => {
                let page = Page { rows, rest, lock };
                let page = match of_scan {
                    Some(published) => page.cut(range, *reverse, published),
                    None => page,
                };
                let Page { rows, rest, lock } = page;
                RegionReply::Read(ReadReply::TxnRows { rows, rest, lock })
            }
            (RegionReply::Read(ReadReply::Query(mut page)), ReadCommand::Query(task)) => {
                if let (None, Some(lock)) = (&page.rest, of_scan) {
                    page.rest = Some(KeyRange::new(lock.key.clone(), task.range.end.clone()));
                    page.lock = Some(Box::new(lock));
                }
                RegionReply::Read(ReadReply::Query(page))
            }
            (reply, _) => reply,
        }
    }
}

/// A page of a scan.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page {
    pub(super) rows: Vec<TxnRow>,
    pub(super) rest: Option<KeyRange>,
    pub(super) lock: Option<Box<LockInfo>>,
}

impl Page {
    /// Truncates the page at `lock`, if the lock falls within it.
    pub(super) fn cut(mut self, range: &KeyRange, reverse: bool, lock: LockInfo) -> Self {
        let key = lock.key.clone();
        let is_behind = match &self.rest {
            None => false,
            Some(rest) if reverse => !rest.end.is_empty() && key < rest.end,
            Some(rest) => key >= rest.start,
        };
        // The page already ends at or before this key, possibly at a stored lock.
        if is_behind {
            return self;
        }
        let is_before = |row: &TxnRow| if reverse { row.key > key } else { row.key < key };
        self.rows.retain(is_before);
        self.rest = Some(match reverse {
            true => KeyRange::new(range.start.clone(), successor(&key)),
            false => KeyRange::new(key.clone(), range.end.clone()),
        });
        self.lock = Some(Box::new(lock));
        self
    }
}

/// Groups the keys of `locks` by transaction, skipping transactions with no known outcome.
fn by_txn(
    locks: Vec<LockInfo>,
    outcomes: &BTreeMap<Timestamp, Timestamp>,
) -> BTreeMap<Timestamp, Vec<Key>> {
    let mut found: BTreeMap<Timestamp, Vec<Key>> = BTreeMap::new();
    for lock in locks.into_iter().filter(|lock| outcomes.contains_key(&lock.start_ts)) {
        found.entry(lock.start_ts).or_default().push(lock.key);
    }
    found
}
