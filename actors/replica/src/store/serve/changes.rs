//! Serves the readers of changes, for one Region or for all that the Store leads.
//!
//! Both are snapshot reads, and their order matters: raise the maximum read timestamp, look for writes in
//! flight, take a snapshot as the leader, and only then consult the journal. See ADR 26.
use super::{Outcome, busy, check_version};
use crate::apply::expiry::{GRACE, later};
use crate::store::StoreHandle;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::Worker;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::{StorageError, changes, failure};
use troupe_types::changes::{
    ChangePoll, HistoryQuery, HistoryRead, HistoryReply, Listing, StoreChanges,
};
use troupe_types::command::SMALL_READ;
use troupe_types::error::{BusyReason, NotReadyReason};
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::{LockInfo, ReadView};
use troupe_types::{
    Footprint, KeyRange, Moment, RangeSet, RegionError, RegionId, Timestamp, UnixMillis,
};

/// How long a poll waits for writes in flight, and how long a read of their Region does.
const POLL_PATIENCE: Duration = Duration::from_millis(50);
const READ_PATIENCE: Duration = Duration::from_secs(1);
/// How long a scan waits for its turn. One that waits longer would probably miss its deadline.
const SCAN_PATIENCE: Duration = Duration::from_millis(500);
/// Beyond this size, a poll merges its uncertain ranges into a few.
const MAX_UNCERTAIN_BYTES: u64 = 96 << 10;
const MERGED_RANGES: usize = 16;
/// A range with more replicas than this is assumed to include a leader.
const MAX_CHECKED_REPLICAS: usize = 16;

impl StoreHandle {
    pub(super) async fn read_history(
        &self,
        target: RegionTarget,
        read: HistoryRead,
        deadline: Moment,
    ) -> RegionResult {
        let (handle, region) = (self.peer(target)?, target.region);
        if let Some(refusal) = self.refuse_read(target, Some(read.view.ts)).await? {
            return Ok(RegionReply::ReadRefused(Box::new(refusal)));
        }
        if matches!(read.query, HistoryQuery::List(_)) {
            self.keep_journal().await;
        }
        let published = self.settle(region, &read).await?;
        let snapshot = match handle.view.lease_snapshot(&*self.engine, &*self.env.clock) {
            Some(snapshot) => snapshot,
            None => self.confirmed_view(&handle, target, deadline).await?,
        };
        let delegate = handle.view.delegate().ok_or(Outcome::NoEffect.after_crash(region))?;
        check_version(&delegate.region, target)?;
        if !delegate.region.range.covers(&read.range) {
            return Err(RegionError::KeyNotInRegion { region });
        }
        let (oldest, max_bytes, store) = (read.oldest(), read.max_bytes, self.clone());
        let reply = match published {
            Some(lock) => HistoryReply::Locked(vec![lock]),
            None => {
                let turn = self.turn_to_scan(&read).await?;
                let pool = if turn.is_some() { &self.history_scans } else { &self.read_pool };
                let work = move || {
                    let _held = turn;
                    // The limit keeps live values in a backup even if this node has yet to learn the shift.
                    let (shift, limit) =
                        (store.env.clock.shift(), later(store.env.clock.unix(), GRACE));
                    let date_of =
                        |ts: Timestamp| shift.date_of(UnixMillis(ts.physical_ms())).min(limit);
                    store.read_or_recall(&*snapshot, read, &date_of)
                };
                self.run_on(&**pool, region, max_bytes, deadline, work).await?
            }
        };
        // The gateway asks PD about drops, because it also needs to know of those that are running.
        self.check_read(target, (Some(oldest), None), RegionReply::History(Box::new(reply)))
    }

    /// Waits for a turn if `read` needs a scan.
    async fn turn_to_scan(
        &self,
        read: &HistoryRead,
    ) -> Result<Option<OwnedSemaphorePermit>, RegionError> {
        let is_in_journal =
            |first| self.apply_shared.journal.lock().is_complete(&read.range, first);
        let is_found = |window| self.scanned.lock().find(&read.range, window).is_some();
        let turn = match &read.query {
            HistoryQuery::Fetch { .. } | HistoryQuery::FetchWithTxns { .. } => return Ok(None),
            HistoryQuery::List(window) if is_in_journal(window.start.ts) || is_found(window) => {
                return Ok(None);
            }
            HistoryQuery::List(_) if read.range != KeyRange::single(&read.range.start) => {
                &self.range_list_turn
            }
            HistoryQuery::List(_) | HistoryQuery::Diff { .. } | HistoryQuery::RawRows => {
                &self.other_scan_turn
            }
        };
        let turn = self.env.timeout(SCAN_PATIENCE, turn.clone().acquire_owned()).await;
        turn.and_then(Result::ok).map(Some).ok_or(busy(BusyReason::ReadPool))
    }

    /// Keeps new writes above the read's timestamp, and waits for earlier ones. Returns the lock of a commit
    /// that is still in flight.
    async fn settle(
        &self,
        region: RegionId,
        read: &HistoryRead,
    ) -> Result<Option<LockInfo>, RegionError> {
        if matches!(read.query, HistoryQuery::Fetch { .. } | HistoryQuery::FetchWithTxns { .. }) {
            return Ok(None);
        }
        self.concurrency.raise(read.view.ts);
        if !self.await_raw_writes(READ_PATIENCE, |it| *it == region).await.is_empty() {
            return Err(RegionError::NotReady { region, why: NotReadyReason::Lagging });
        }
        let blocking = || self.concurrency.first_blocking(&read.range, false, &read.view);
        if blocking().is_some() {
            self.env.timeout(POLL_PATIENCE, self.scheduler.until_drained(&self.env)).await;
        }
        Ok(blocking())
    }

    /// Waits for the raw writes in flight. Returns the wanted Regions that still have one.
    async fn await_raw_writes(
        &self,
        patience: Duration,
        is_wanted: impl Fn(&RegionId) -> bool,
    ) -> BTreeSet<RegionId> {
        let (flight, began) = (self.raw_writes.next_flight(), self.env.now());
        loop {
            let mut pending = self.raw_writes.pending(flight, &self.router);
            pending.retain(&is_wanted);
            let waited = self.env.now().since(began);
            if pending.is_empty() || waited >= patience {
                return pending;
            }
            self.env.spawner.sleep(waited / 2 + Duration::from_millis(2)).await;
        }
    }

    async fn keep_journal(&self) {
        let journal = &self.apply_shared.journal;
        let Some(gap) = journal.lock().keep_running() else { return };
        if let Some(ts) = self.oracle_time.timestamp().await {
            journal.lock().close_gaps(gap, ts);
        }
    }

    /// Executes `read`. A listing scans only if neither the journal nor an earlier scan has its changes.
    fn read_or_recall(
        &self,
        snapshot: &dyn KvSnapshot,
        mut read: HistoryRead,
        date_of: &dyn Fn(Timestamp) -> UnixMillis,
    ) -> Result<HistoryReply, StorageError> {
        let whole = read.range.clone();
        let Some((known, part)) = self.recall(&read) else {
            let reply = changes::read_dated(snapshot, &read, None, date_of)?;
            if let HistoryReply::Listed { listing, rest } = &reply
                && listing.window().end.newest_before() <= read.view.ts
            {
                let end = rest.as_ref().map_or(whole.end, |rest| rest.start.clone());
                self.scanned.lock().keep(KeyRange::new(whole.start, end), listing.clone());
            }
            return Ok(reply);
        };
        read.range = part;
        let mut reply = changes::read_dated(snapshot, &read, Some(known), date_of)?;
        if let HistoryReply::Listed { rest, .. } = &mut reply {
            *rest = (read.range.end != whole.end).then(|| KeyRange::new(read.range.end, whole.end));
        }
        Ok(reply)
    }

    /// Returns the listing for the first part of the read's range, and that part, if they are in memory.
    fn recall(&self, read: &HistoryRead) -> Option<(Listing, KeyRange)> {
        let HistoryQuery::List(window) = &read.query else { return None };
        let mut listing = Listing::new(window.clone(), read.max_bytes);
        let journal = self.apply_shared.journal.lock().clone();
        if journal.is_complete(&read.range, window.start.ts) {
            journal.list(&read.range, &mut listing);
            return Some((listing, read.range.clone()));
        }
        let finding = self.scanned.lock().find(&read.range, window)?;
        let part = finding.list(&read.range, &journal, &mut listing)?;
        Some((listing, part))
    }

    /// Like a lease read of all Regions that the Store leads, but without visiting those that sleep.
    pub(super) async fn poll_changes(
        &self,
        target: RegionTarget,
        poll: ChangePoll,
        deadline: Moment,
    ) -> RegionResult {
        let ts = poll.window.end.newest_before();
        if let Some(refusal) = self.refuse_read(target, Some(ts)).await? {
            return Ok(RegionReply::ReadRefused(Box::new(refusal)));
        }
        self.keep_journal().await;
        self.concurrency.raise(ts);
        if self.concurrency.published() > 0 {
            self.env.timeout(POLL_PATIENCE, self.scheduler.until_drained(&self.env)).await;
        }
        let has_raw = poll.ranges.iter().any(KeyRange::is_raw);
        let writing = self.await_raw_writes(POLL_PATIENCE, |_| has_raw).await.into_iter();
        let writing =
            writing.filter_map(|id| Some(self.ranges.lock().get(id)?.region.range.clone()));
        let in_flight: Vec<_> = writing.chain(self.concurrency.ranges_blocking(ts)).collect();
        let store = self.clone();
        let work = move || {
            let before = store.router.tenures(store.env.now());
            let (listing, uncertain) =
                store.list_all(&*store.engine.snapshot(), poll, &in_flight)?;
            let led = Some(store.router.tenures(store.env.now()))
                .filter(|it| *it == before)
                .unwrap_or_default();
            let uncertain = if led.count == 0 { Vec::new() } else { uncertain };
            Ok(StoreChanges { listing, uncertain, led: led.ranges, led_raw: led.raw_ranges })
        };
        let found =
            self.run_on(&*self.read_pool, target.region, SMALL_READ, deadline, work).await?;
        Ok(RegionReply::StoreChanges(Box::new(found)))
    }

    /// Returns the changes in the journal, and the ranges of leaders that may have others.
    fn list_all(
        &self,
        snapshot: &dyn KvSnapshot,
        poll: ChangePoll,
        in_flight: &[KeyRange],
    ) -> Result<(Listing, Vec<KeyRange>), StorageError> {
        let view = ReadView::at(poll.window.end.newest_before());
        let mut listing = Listing::new(poll.window, SMALL_READ / 2);
        let journal = self.apply_shared.journal.lock().clone();
        let mut uncertain = Vec::new();
        for range in &poll.ranges {
            uncertain.extend(in_flight.iter().filter_map(|it| it.intersect(range)));
            let (locks, rest) = changes::blocking_locks(snapshot, range, &view)?;
            uncertain.extend(locks.iter().map(|lock| KeyRange::single(&lock.key)).chain(rest));
            uncertain.extend(journal.list(range, &mut listing));
        }
        uncertain.retain(|range| self.may_lead_in(range));
        if uncertain.footprint() > MAX_UNCERTAIN_BYTES {
            uncertain = RangeSet::new(uncertain).hulls(MERGED_RANGES);
        }
        Ok((listing, uncertain))
    }

    fn may_lead_in(&self, range: &KeyRange) -> bool {
        let regions: Vec<_> = self
            .ranges
            .lock()
            .overlapping(range)
            .take(MAX_CHECKED_REPLICAS)
            .map(|it| it.region.id)
            .collect();
        regions.len() == MAX_CHECKED_REPLICAS
            || regions.into_iter().any(|id| self.router.get(id).is_some_and(|it| it.is_leader()))
    }

    pub(super) async fn run_on<T: Send + 'static>(
        &self,
        pool: &dyn Worker,
        region: RegionId,
        bytes: u64,
        deadline: Moment,
        work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, RegionError> {
        let room = self
            .scan_budget
            .clone()
            .try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        let (room, (reply, answer)) =
            (room.map_err(|_| busy(BusyReason::ReadPool))?, ReplyTo::channel());
        pool.run(Box::new(move || {
            let _held = room;
            if !reply.is_abandoned() {
                reply.send(work().map_err(failure::malformed_or_fatal));
            }
        }));
        self.await_reply(answer, deadline, Outcome::NoEffect, region).await
    }
}
