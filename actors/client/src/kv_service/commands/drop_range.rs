//! Drops a range with one Raft entry for each Region that has rows in it.
//!
//! A drop removes every version, so whatever relies on the history of transactional keys comes first:
//!
//! 1. Earlier transactions that reach into the range are finished. A lock outside it would be rolled
//!    back if its primary's commit record were gone.
//! 2. PD records the range. Readers of changes learn from that mark that they must start over, and
//!    Stores that they must reject earlier snapshots.
//! 3. Each Region drops its part. An entry with an unknown outcome is not sent again, because the first
//!    could then arrive after the call has succeeded, and remove newer rows.
//!
//! Indexed ranges, and parts that newer transactions have locked, are deleted row by row. So is any range
//! while an operator's barrier is set, or some Region has no leader to confirm step 1.
use super::KvService;
use super::raw_range::RangePart;
use crate::routing::{Causes, RequestOutcome};
use crate::{CallOptions, ServiceError, WriteOutcome};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use troupe_types::access::{Level, Need};
use troupe_types::bulk::BulkQuery;
use troupe_types::pd::drops::{DropMark, DropReply, DropRequest, droppable};
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::version::Feature;
use troupe_types::{Class, KeyRange, Timestamp, WriteCommand, WriteReply};

/// Bounds how long the mark of a crashed gateway keeps a range from being watched or indexed.
const MAX_DURATION: Duration = Duration::from_secs(300);
/// How long after its deadline an entry may still be applied.
const LATE_ENTRY: Duration = Duration::from_secs(30);
/// TiDB sends the same drop to every Store. The others wait this long for the first, which may have crashed.
const MAX_YIELD: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);

impl KvService {
    /// Removes the rows of `range` with their history, so that older snapshots fail. The range lies in the key
    /// space of its start. Not atomic: `written` is 0 only if no part is known to be gone, and `failed` has
    /// the first key of each part that failed or may have.
    pub async fn drop_range(&self, range: KeyRange, options: &CallOptions) -> WriteOutcome {
        self.drop_range_unless(range, async || Ok(false), options).await
    }

    /// Like [`Self::drop_range`], but deletes transactional rows one by one if `needs_history` says so.
    /// That is asked once the drop has its timestamp, so it sees every reader that the drop would fail.
    pub async fn drop_range_unless(
        &self,
        range: KeyRange,
        needs_history: impl AsyncFn() -> Result<bool, ServiceError>,
        options: &CallOptions,
    ) -> WriteOutcome {
        if let Err(error) = options.caller.check(Need::Range(Level::Write, &range)) {
            return WriteOutcome::refused(range.start, error);
        }
        let space = if range.is_raw() { KeyRange::raw_space() } else { droppable() };
        let Some(range) = range.intersect(&space) else { return WriteOutcome::default() };
        let options = &self.client.with_timeout(MAX_DURATION, &options.at_leaders());
        let options = &self.traced("drop_range", options);
        match (range.is_raw(), self.client.directory.allows(Feature::BulkData)) {
            (true, true) if !self.keeps_raw_history() => self.drop_parts(range, options).await.0,
            (true, _) => self.raw_delete_range(range, options).await,
            (false, false) => self.txn_delete_range(range, options).await,
            (false, true) => {
                self.drop_in_turn(&range, needs_history, options).await.unwrap_or_else(|error| {
                    WriteOutcome::refused(range.start, options.caller.censor(error))
                })
            }
        }
    }

    async fn drop_in_turn(
        &self,
        range: &KeyRange,
        needs_history: impl AsyncFn() -> Result<bool, ServiceError>,
        options: &CallOptions,
    ) -> Result<WriteOutcome, ServiceError> {
        if !self.may_have_rows(range, options).await {
            return Ok(WriteOutcome::default());
        }
        if !self.resolver.resolve_tied(range, self.timestamp(options).await?, options).await? {
            return Ok(self.txn_delete_range(range.clone(), options).await);
        }
        let yield_until = self.client.half_time(options).min(self.client.now().after(MAX_YIELD));
        let mut pause = FIRST_PAUSE;
        loop {
            let (id, now) = (self.timestamp(options).await?, self.client.now());
            if needs_history().await? {
                return Ok(self.txn_delete_range(range.clone(), options).await);
            }
            let left_ms = (options.deadline.since(now) + LATE_ENTRY).as_millis() as u64;
            let until = Timestamp::compose(id.physical_ms() + left_ms, 0);
            let mark = DropMark { id, range: range.clone(), until };
            let begin = DropRequest::Begin { mark: mark.clone(), yields: now < yield_until };
            match self.history.ask_drops(begin, options).await? {
                DropReply::Recorded => return Ok(self.drop_marked(mark, options).await),
                DropReply::Indexed => {
                    return Ok(self.txn_delete_range(range.clone(), options).await);
                }
                DropReply::Running => self.client.back_off(pause, yield_until).await,
                other @ (DropReply::Ranges(_) | DropReply::Marks(_)) => {
                    return Err(ServiceError::unexpected(&other));
                }
            }
            pause = MAX_PAUSE.min(pause * 2);
            if !self.may_have_rows(range, options).await {
                return Ok(WriteOutcome::default());
            }
        }
    }

    /// A drop erases the versions that a write with a local timestamp would have to get above.
    async fn keep_versions_rising(&self, ts: Timestamp, range: &KeyRange, options: &CallOptions) {
        if self.known_homes().is_some() {
            // An unavailable Region fails its own part of the drop, and must leave time for the others.
            let options =
                CallOptions { deadline: self.client.half_time(options), ..options.clone() };
            let _ = self.keep_writes_above(ts, std::slice::from_ref(range), &options).await;
        }
    }

    async fn drop_marked(&self, mark: DropMark, options: &CallOptions) -> WriteOutcome {
        self.keep_versions_rising(mark.id, &mark.range, options).await;
        let (mut outcome, locked) = self.drop_parts(mark.range.clone(), options).await;
        if outcome.failed.iter().all(|(_, error)| error.code.class() != Class::Unknown)
            && let Ok(now) = self.timestamp(options).await
        {
            self.keep_versions_rising(now, &mark.range, options).await;
            let until = if outcome.written > 0 { now } else { Timestamp::ZERO };
            // If this fails, the mark ends by itself.
            let _ =
                self.history.ask_drops(DropRequest::End(DropMark { until, ..mark }), options).await;
        }
        for part in locked {
            let by_row = self.txn_delete_range(part, options).await;
            outcome.written += by_row.written;
            outcome.failed.extend(by_row.failed);
        }
        outcome
    }

    async fn may_have_rows(&self, range: &KeyRange, options: &CallOptions) -> bool {
        // One unavailable Region must leave time for the others.
        let options = &CallOptions { deadline: self.client.half_time(options), ..options.clone() };
        let is_found = &AtomicBool::new(false);
        let work = |part: KeyRange| -> BoxFuture<'_, Result<RangePart, ServiceError>> {
            Box::pin(async move {
                if !is_found.load(Relaxed) {
                    let Some(has_rows) = self.has_rows(&part, options).await? else {
                        return Ok(RangePart { rest: Some(part), ..RangePart::default() });
                    };
                    is_found.fetch_or(has_rows, Relaxed);
                }
                Ok(RangePart::default())
            })
        };
        let failed = self.for_each_region(Some(range.clone()), options, &work, |_| {}).await;
        is_found.load(Relaxed) || !failed.is_empty()
    }

    /// Returns `None` if `part` is not in one Region.
    async fn has_rows(
        &self,
        part: &KeyRange,
        options: &CallOptions,
    ) -> Result<Option<bool>, ServiceError> {
        let body = RegionBody::Bulk(Box::new(BulkQuery::HasRows(part.clone())));
        match self
            .client
            .send_to_leader(&part.start, &body, options, &mut Causes::default())
            .await?
        {
            RequestOutcome::Reply(RegionReply::HasRows(has_rows), _) => Ok(Some(has_rows)),
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(None),
        }
    }

    /// Also returns the parts that were rejected because of a lock.
    async fn drop_parts(
        &self,
        range: KeyRange,
        options: &CallOptions,
    ) -> (WriteOutcome, Vec<KeyRange>) {
        let (mut written, locked) = (0, Mutex::default());
        let work = |part: KeyRange| -> BoxFuture<'_, Result<RangePart, ServiceError>> {
            Box::pin(self.drop_part(part, &locked, options))
        };
        let count = |part: &RangePart| written += u64::from(part.region.is_some());
        let failed = self.for_each_region(Some(range), options, &work, count).await;
        (WriteOutcome { written, failed, served_by: None }, locked.into_inner())
    }

    async fn drop_part(
        &self,
        part: KeyRange,
        locked: &Mutex<Vec<KeyRange>>,
        options: &CallOptions,
    ) -> Result<RangePart, ServiceError> {
        let mut done = RangePart::default();
        if self.has_rows(&part, options).await? == Some(false) {
            return Ok(done);
        }
        let body = RegionBody::Write(WriteCommand::DropRange { range: part.clone() });
        match self
            .client
            .send_to_leader(&part.start, &body, options, &mut Causes::default())
            .await?
        {
            RequestOutcome::Reply(RegionReply::Write(WriteReply::Done), by) => {
                done.region = Some(by.region)
            }
            RequestOutcome::Reply(RegionReply::Write(WriteReply::Rejected), _) => {
                locked.lock().push(part)
            }
            RequestOutcome::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => done.rest = Some(part),
        }
        Ok(done)
    }
}
