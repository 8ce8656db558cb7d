//! The expirer's rounds over the lease lists. The parent module gives the rules.
use super::Leases;
use super::deletion::{BindingJob, FailedRegions, has_version};
use super::lifecycle::{key_scan, number_at, prefix_range, ttl_of};
use crate::routing::{Causes, ScanPart};
use crate::transactions::coordinator::{DIGITS, LEASES, lease_key};
use crate::{CallOptions, ScanOptions, ServiceError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::TxnOp;
use troupe_types::{Code, Key, KeyRange, Moment, Timestamp, UnixMillis, codec};

/// Rows per page.
const ROWS: u32 = 256;
/// Maximum number of leases processed concurrently. Each may hold a page of keys in memory.
const MAX_CONCURRENT_LEASES: usize = 32;
/// A list row must be written within this long of its due time.
pub(super) const LISTED_WITHIN: Duration = Duration::from_secs(60);
/// Rows due before `t` are committed at most this long after the oracle issued `t`. Twice
/// [`LISTED_WITHIN`], measured on the node's clock because the oracle's clock can jump.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(120);
/// Most rows are committed within this time.
const TYPICAL_COMMIT_DELAY_MS: u64 = 5_000;
/// Interval between scans for late rows.
const LATE_PASS_INTERVAL_MS: u64 = 60_000;
/// A longer gap between checks counts as an outage, during which keepalives may have failed too.
const OUTAGE_THRESHOLD_MS: u64 = 3_000;
/// How much the wall clock may gain on the monotonic clock between two checks, besides 10% of drift.
const MAX_CLOCK_GAIN: Duration = Duration::from_millis(100);
/// While shorter leases exist, every check also writes. Longer leases survive a 30 s outage anyway.
const SHORT_MS: u64 = 60_000;
/// Maximum grace period for a lease after an outage.
const MAX_GRACE_MS: u64 = 600_000;
/// Interval between sweeps of a lease.
const SWEEP_INTERVAL_MS: u64 = 600_000;
/// Time budget for one lease's keys in a round. Work in progress may overrun it slightly.
const LEASE_TIME: Duration = Duration::from_secs(1);
/// Initial backoff after a failed deletion. Doubles with each failure.
const FIRST_PAUSE_MS: u64 = 250;
const MAX_PAUSE_MS: u64 = 300_000;

/// A list of leases, sorted by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseList {
    /// Leases that may have expired.
    Due,
    /// Ended leases whose keys must be deleted.
    Ended,
    /// Retries of failed deletions, and sweeps of live leases.
    Later,
}

impl LeaseList {
    /// All lists.
    pub const ALL: [Self; 3] = [Self::Due, Self::Ended, Self::Later];

    const fn name(self) -> &'static str {
        match self {
            Self::Due => "lease/due/",
            Self::Ended => "lease/ended/",
            Self::Later => "lease/later/",
        }
    }

    /// Returns the range of rows due from `from_ms` to `to_ms`, inclusive.
    fn rows(self, from_ms: u64, to_ms: u64) -> KeyRange {
        let start = |at_ms: u64| prefix_range(&format!("{}{at_ms:0DIGITS$}/", self.name())).start;
        KeyRange::new(start(from_ms), start(to_ms + 1))
    }

    fn time_at(self, key: &Key) -> Option<u64> {
        number_at(key, self.name().len())
    }

    fn id_at(self, key: &Key) -> Option<Timestamp> {
        number_at(key, self.name().len() + DIGITS + 1).map(Timestamp)
    }

    /// Returns the write that schedules lease `id` for `at_ms`. `state` is the expirer's private state.
    pub(crate) fn put(self, at_ms: u64, id: Timestamp, state: Bytes) -> TxnOp {
        let start = self.rows(at_ms, at_ms).start;
        let key = [&start[..], format!("{:0DIGITS$}", id.get()).as_bytes()].concat().into();
        TxnOp::Put { key, value: state, ttl_ms: None }
    }
}

/// A scan, over one or more rounds, of all rows not known to have been processed.
#[derive(Clone, Copy, Debug)]
struct LatePass {
    reached_ms: u64,
    /// All rows due before this time were committed before the scan began.
    settled_ms: u64,
}

/// An expirer's progress through a list. Times in milliseconds use the oracle's clock.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRounds {
    list: LeaseList,
    /// Rows due before this time have been processed, except any that were committed late.
    done_ms: u64,
    /// All rows due before this time have been processed.
    all_done_ms: u64,
    /// The scan for late rows, if one is in progress.
    pass: Option<LatePass>,
    /// When the next scan for late rows starts.
    next_pass_ms: u64,
    /// A local time and the oracle's time at that moment.
    given: Option<(Moment, u64)>,
    /// When leases were last checked; 0 after a failure or a clock jump.
    checked_ms: u64,
    /// This node's monotonic and wall clocks at the last check.
    clocks: Option<(Moment, UnixMillis)>,
    /// When the last outage ended.
    since_ms: u64,
    /// When the list last had due rows. Short leases come due frequently.
    had_rows_ms: u64,
}

impl LeaseRounds {
    /// Starts at the beginning of `list`.
    #[must_use]
    pub const fn new(list: LeaseList) -> Self {
        Self {
            list,
            done_ms: 0,
            all_done_ms: 0,
            pass: None,
            next_pass_ms: 0,
            given: None,
            checked_ms: 0,
            clocks: None,
            since_ms: 0,
            had_rows_ms: 0,
        }
    }

    /// Starts a round at oracle time `began_ms` and local time `now`. Returns the time to scan from.
    fn begin(&mut self, now: Moment, began_ms: u64) -> u64 {
        if self.pass.is_none() && began_ms >= self.next_pass_ms {
            let (given_at, given_ms) = *self.given.get_or_insert((now, began_ms));
            let mut settled_ms = self.all_done_ms;
            if now.since(given_at) >= MAX_COMMIT_DELAY {
                settled_ms = given_ms;
                self.given = Some((now, began_ms));
            }
            self.pass = Some(LatePass { reached_ms: self.all_done_ms, settled_ms });
            self.next_pass_ms = began_ms + LATE_PASS_INTERVAL_MS;
        }
        self.pass.map_or(self.done_ms, |pass| pass.reached_ms)
    }

    /// Records that the round started at `began_ms` has processed all rows due before `reached_ms`.
    fn reach(&mut self, reached_ms: u64, began_ms: u64) {
        self.done_ms =
            self.done_ms.max(reached_ms.min(began_ms.saturating_sub(TYPICAL_COMMIT_DELAY_MS)));
        let Some(pass) = &mut self.pass else { return };
        pass.reached_ms = reached_ms;
        if reached_ms >= began_ms {
            self.all_done_ms = pass.settled_ms;
            self.pass = None;
        }
    }

    /// Records a check of the leases, and detects an outage or a forward jump since the previous one.
    /// The oracle normally runs on this node and follows its wall clock. Its own time is no measure of a
    /// jump, because it advances in steps while the wall clock lags.
    fn record_check(&mut self, now_ms: u64, (moment, unix): (Moment, UnixMillis)) {
        let has_jumped = self.clocks.replace((moment, unix)).is_some_and(|(then, unix_then)| {
            let shown = Duration::from_millis(unix.get().saturating_sub(unix_then.get()));
            shown > moment.since(then) * 11 / 10 + MAX_CLOCK_GAIN
        });
        let had_outage = now_ms > self.checked_ms + OUTAGE_THRESHOLD_MS;
        if (has_jumped || had_outage) && !planted!(NoLeaseGrace) {
            self.since_ms = now_ms;
        }
        // `now_ms` may predate the jump, so the next check restarts the grace period. Do not start it at
        // the wall clock's time: if PD's leader changes, the new oracle does not follow this node's jump.
        self.checked_ms = if has_jumped { 0 } else { now_ms };
    }

    /// Returns when a lease expires if it gets no more keepalives.
    fn end_of(&self, record: &TxnRow) -> u64 {
        let ttl_ms = ttl_of(record).unwrap_or_default();
        let after_break_ms = self.since_ms + ttl_ms.min(MAX_GRACE_MS);
        record.commit_ts.physical_ms().saturating_add(ttl_ms).max(after_break_ms)
    }
}

struct ListEntry {
    id: Timestamp,
    state: Bytes,
    /// `None` if the lease has ended.
    record: Option<TxnRow>,
}

impl Leases {
    /// Processes the due rows of a list. A failed round counts as an outage.
    pub(crate) async fn run_round(
        self: &Arc<Self>,
        rounds: &mut LeaseRounds,
    ) -> Result<(), ServiceError> {
        let done = self.process_list(rounds).await;
        if done.is_err() {
            rounds.checked_ms = 0;
        }
        done
    }

    async fn process_list(self: &Arc<Self>, rounds: &mut LeaseRounds) -> Result<(), ServiceError> {
        let began_ms =
            self.oracle.timestamp(&self.client.background_options()).await?.physical_ms();
        let (list, start_ms) = (rounds.list, rounds.begin(self.client.now(), began_ms));
        let failed = FailedRegions::default();
        let mut left = Some(list.rows(start_ms, began_ms));
        while let Some(range) = left {
            // New rows are dated from now and must not be written late, so use a single deadline.
            let deadline = self.client.now().after(LISTED_WITHIN);
            let options = &CallOptions { deadline, ..self.client.background_options() };
            let (part, now) = self.first_rows(&range, false, options).await?;
            rounds
                .record_check(now.physical_ms(), (self.client.now(), self.client.env.clock.unix()));
            if !part.rows.is_empty() {
                self.process_rows(rounds, &part.rows, now, &failed, options).await?;
                rounds.had_rows_ms = now.physical_ms();
            } else if list == LeaseList::Due && now.physical_ms() < rounds.had_rows_ms + SHORT_MS {
                // This write blocks as long as a keepalive would, so the next check detects an outage.
                self.write_if(
                    Vec::new(),
                    vec![TxnOp::Delete { key: prefix_range(LEASES).start }],
                    options,
                )
                .await?;
            }
            let next_ms = |rest: &KeyRange| list.time_at(&rest.start).unwrap_or(start_ms);
            rounds.reach(part.rest.as_ref().map_or(began_ms, next_ms), began_ms);
            left = part.rest;
        }
        Ok(())
    }

    /// Returns the first rows of `range` at the current time. The result may be empty before the end
    /// of the range, because one scan skips only a few thousand deleted rows.
    pub(super) async fn first_rows(
        &self,
        range: &KeyRange,
        keys_only: bool,
        options: &CallOptions,
    ) -> Result<(ScanPart<TxnRow>, Timestamp), ServiceError> {
        let now = self.oracle.timestamp(options).await?;
        let (mut context, mut causes) = (self.reader.context(now), Causes::default());
        let scan = ScanOptions { keys_only, ..key_scan(ROWS) };
        loop {
            let part =
                self.reader.scan_region(range, scan, &mut context, &mut causes, options).await?;
            match &part.lock {
                Some(lock) if part.rows.is_empty() => {
                    let locks = std::slice::from_ref(&**lock);
                    self.resolver.unblock_read(locks, &mut context, options).await?;
                }
                _ => return Ok((part, now)),
            }
        }
    }

    /// Processes the leases listed in `rows` and replaces the rows with their successors.
    async fn process_rows(
        self: &Arc<Self>,
        rounds: &LeaseRounds,
        rows: &[TxnRow],
        now: Timestamp,
        failed: &FailedRegions,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (list, now_ms) = (rounds.list, now.physical_ms());
        let entries = rows.iter().filter_map(|row| Some((list.id_at(&row.key)?, &row.value)));
        let entries: Vec<_> = entries.collect();
        let keys = entries.iter().map(|(id, _)| lease_key(*id)).collect();
        let (records, _) = self.reader.batch_get(keys, Some(now), options).await?;
        let leases = entries.into_iter().zip(records);
        let leases =
            leases.map(|((id, state), record)| ListEntry { id, state: state.clone(), record });
        let next = futures::stream::iter(leases).map(|lease| async move {
            match list {
                LeaseList::Due => self.expire_if_due(lease, now_ms, rounds, options).await,
                LeaseList::Ended | LeaseList::Later => {
                    Ok(self.process_keys(lease, list, now_ms, failed).await)
                }
            }
        });
        let next: Vec<Vec<TxnOp>> =
            next.buffer_unordered(MAX_CONCURRENT_LEASES).try_collect().await?;
        let done = rows.iter().map(|row| TxnOp::Delete { key: row.key.clone() });
        self.write_if(Vec::new(), done.chain(next.into_iter().flatten()).collect(), options)
            .await?;
        Ok(())
    }

    /// Expires a lease unless it was kept alive. Returns the rows that replace its due row.
    async fn expire_if_due(
        &self,
        ListEntry { id, state, record }: ListEntry,
        now_ms: u64,
        rounds: &LeaseRounds,
        options: &CallOptions,
    ) -> Result<Vec<TxnOp>, ServiceError> {
        let ended = vec![LeaseList::Ended.put(now_ms, id, Bytes::new())];
        // The lease was revoked, or expired by an expirer that was then interrupted.
        let Some(record) = record else { return Ok(ended) };
        let end_ms = rounds.end_of(&record);
        if end_ms <= now_ms {
            let again = || vec![LeaseList::Due.put(now_ms, id, state)];
            return Ok(if self.expire(&record, options).await? { ended } else { again() });
        }
        let sweep_ms: u64 = codec::decode(&state).unwrap_or_default();
        if now_ms < sweep_ms {
            return Ok(vec![LeaseList::Due.put(end_ms, id, state)]);
        }
        let state = codec::encode(&(now_ms + SWEEP_INTERVAL_MS)).into();
        let sweep = LeaseList::Later.put(now_ms, id, Bytes::new());
        Ok(vec![LeaseList::Due.put(end_ms, id, state), sweep])
    }

    /// Expires a lease, unless it was kept alive after its record was read.
    async fn expire(&self, record: &TxnRow, options: &CallOptions) -> Result<bool, ServiceError> {
        let unchanged = has_version(&(record.key.clone(), record.commit_ts));
        let delete = TxnOp::Delete { key: record.key.clone() };
        match self.write_if(vec![unchanged], vec![delete], options).await {
            Err(error) if error.code == Code::LockWaitTimeout => Ok(false),
            ended => Ok(ended?.succeeded),
        }
    }

    /// Deletes the keys of an ended lease, or sweeps the bindings of a live one. Returns the row that
    /// schedules any remaining work. `state` holds the last backoff, whether any keys were skipped,
    /// and the key to resume from.
    async fn process_keys(
        self: &Arc<Self>,
        ListEntry { id, state, record }: ListEntry,
        list: LeaseList,
        now_ms: u64,
        failed: &FailedRegions,
    ) -> Vec<TxnOp> {
        let (pause_ms, mut has_left, from): (u64, bool, Key) =
            codec::decode(&state).unwrap_or_default();
        let job = match record {
            Some(_) => BindingJob::Sweep(id),
            None => BindingJob::Delete { id, waits: false },
        };
        let until = self.client.now().after(LEASE_TIME);
        let options = &self.client.background_options();
        let (done, rest) = self.process_bindings(job, from, until, failed, options).await;
        has_left |= !done.is_done;
        if let Some(from) = rest {
            let state = codec::encode(&(pause_ms, has_left, from)).into();
            return vec![list.put(now_ms, id, state)];
        }
        // An incomplete sweep needs no retry, because sweeps are periodic.
        if !has_left || matches!(job, BindingJob::Sweep(_)) {
            return Vec::new();
        }
        let pause_ms = (pause_ms * 2).clamp(FIRST_PAUSE_MS, MAX_PAUSE_MS);
        let state = codec::encode(&(pause_ms, false, Key::new())).into();
        vec![LeaseList::Later.put(now_ms + pause_ms, id, state)]
    }
}

#[cfg(test)]
mod tests;
