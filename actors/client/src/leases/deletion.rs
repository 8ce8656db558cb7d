//! Deletes the keys of ended leases and sweeps stale bindings of live ones. The parent module gives
//! the rules.
use super::Leases;
use super::bindings::Binding;
use super::lifecycle::Revoked;
use crate::routing::Causes;
use crate::transactions::coordinator::{Cleanup, Finished, Transaction, bindings_of};
use crate::{CallOptions, ServiceError};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_types::key::successor;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{
    Comparison, Condition, OneShot, TxnCompare, TxnMode, TxnOp, TxnSettings,
};
use troupe_types::{Code, Key, KeyRange, Moment, RegionId, Timestamp};

/// Timeout for reading a page of bindings, and for a transaction in one Region.
const REGION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent transactions per lease and Region.
const MAX_CONCURRENT_PARTS: usize = 16;
/// A transaction must read the indexed documents that it deletes within [`REGION_TIMEOUT`]. If they
/// exceed this size, it deletes at most [`INDEXED_PART_KEYS`].
const INDEXED_PART_BYTES: u64 = 2 << 20;
const INDEXED_PART_KEYS: usize = 8;
/// How long a deletion waits for a key's lock, at the front of the queue.
const LOCK_WAIT_MS: u64 = 2_000;
/// Timeout for the lock wait and the deletion together.
const DELETE_TIMEOUT: Duration = Duration::from_millis(2 * LOCK_WAIT_MS);
/// Maximum number of locked keys that a node waits for concurrently. Half may be repeated waits.
const MAX_WAITS: usize = 256;

type Bindings = Vec<Binding>;

/// What to do with the bindings of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) enum BindingJob {
    /// The lease has ended: delete its keys.
    Delete {
        id: Timestamp,
        /// Wait for locked keys to be deleted too, instead of deleting them in the background.
        waits: bool,
    },
    /// The lease is alive: remove the bindings of keys that were deleted or rewritten without it.
    Sweep(Timestamp),
}

impl BindingJob {
    const fn lease(self) -> Timestamp {
        match self {
            Self::Delete { id, .. } | Self::Sweep(id) => id,
        }
    }
}

/// Regions that have failed and are skipped for the rest of the round.
#[derive(Default)]
pub(super) struct FailedRegions(Mutex<BTreeSet<RegionId>>);

impl FailedRegions {
    fn has(&self, region: RegionId) -> bool {
        self.0.lock().contains(&region)
    }

    fn add(&self, region: RegionId) {
        self.0.lock().insert(region);
    }
}

impl Leases {
    /// Runs `job` starting at the binding `from`, and starts no new work after `until`. If it stops
    /// early, also returns the key to resume from.
    pub(super) async fn process_bindings(
        self: &Arc<Self>,
        job: BindingJob,
        from: Key,
        until: Moment,
        failed: &FailedRegions,
        options: &CallOptions,
    ) -> (Revoked, Option<Key>) {
        let KeyRange { start, end } = bindings_of(job.lease());
        let mut done = Revoked { deleted: 0, is_done: true };
        let mut left = Some(KeyRange::new(start.max(from), end));
        while let Some(range) = &left
            && self.client.now() < until
        {
            let page = self.process_page(job, range, until, failed, options).await;
            let Ok((part, rest)) = page else { break };
            done.deleted += part.deleted;
            done.is_done &= part.is_done;
            left = rest;
        }
        (done, left.map(|range| range.start))
    }

    /// Runs `job` on the first page of `range` and returns the remaining range. Each Region is handled
    /// separately, so that an unavailable Region does not hold up the others.
    async fn process_page(
        self: &Arc<Self>,
        job: BindingJob,
        range: &KeyRange,
        until: Moment,
        failed: &FailedRegions,
        options: &CallOptions,
    ) -> Result<(Revoked, Option<KeyRange>), ServiceError> {
        let short = &self.client.with_timeout(REGION_TIMEOUT, options);
        let (page, at) = self.first_rows(range, true, short).await?;
        // Of a home that is lost, not even the routes or the names of the keys may be known.
        let (homes, prefix) =
            (self.coordinator.homes_at(at, short).await?, bindings_of(job.lease()).start.len());
        let mut by_home = BTreeMap::<_, Vec<TxnRow>>::new();
        for row in page.rows {
            let home = homes.as_ref().and_then(|it| it.of(&row.key[prefix..]));
            by_home.entry(home.map(|it| it.area)).or_default().push(row);
        }
        let parts =
            by_home.values().map(|rows| self.process_home(job, (rows, at), until, failed, options));
        let or_skipped =
            |part: Result<_, _>| part.unwrap_or(Revoked { deleted: 0, is_done: false });
        let parts = Vec::from_iter(join_all(parts).await.into_iter().map(or_skipped));
        Ok((sum(&parts), page.rest))
    }

    async fn process_home(
        self: &Arc<Self>,
        job: BindingJob,
        rows: (&[TxnRow], Timestamp),
        until: Moment,
        failed: &FailedRegions,
        options: &CallOptions,
    ) -> Result<Revoked, ServiceError> {
        let short = &self.client.with_timeout(REGION_TIMEOUT, options);
        let bindings = self.bindings_in(job.lease(), rows, short).await?;
        let keys: Vec<Key> = bindings.iter().map(|it| it.key.clone()).collect();
        let all = (0..keys.len()).collect();
        let groups = self.client.group_keys(&keys, all, short, &mut Causes::default()).await?;
        let parts = groups.iter().map(|group| {
            let part = group.iter().map(|i| bindings[*i].clone()).collect();
            self.process_region(job, part, until, failed, options)
        });
        Ok(sum(&join_all(parts).await))
    }

    async fn process_region(
        self: &Arc<Self>,
        job: BindingJob,
        bindings: Bindings,
        until: Moment,
        failed: &FailedRegions,
        options: &CallOptions,
    ) -> Revoked {
        let mut done = Revoked { deleted: 0, is_done: false };
        let route =
            self.client.route_or_wait(&bindings[0].key, options, &mut Causes::default()).await;
        let Ok(region) = route.map(|route| route.region.id) else { return done };
        if failed.has(region) {
            return done;
        }
        let result = match job {
            BindingJob::Delete { waits, .. } => {
                self.delete_bindings(&bindings, waits, until, &mut done, options).await
            }
            BindingJob::Sweep(_) => {
                let short = self.client.with_timeout(REGION_TIMEOUT, options);
                self.remove_stale(&bindings, &short).await
            }
        };
        match result {
            Ok(is_done) => done.is_done = is_done,
            Err(error) => failed.add(error.region.unwrap_or(region)),
        }
        done
    }

    /// Deletes the bound keys in one Region, in a single transaction if none is locked. Counts them
    /// in `done` and returns whether all are gone.
    async fn delete_bindings(
        self: &Arc<Self>,
        bindings: &[Binding],
        waits: bool,
        until: Moment,
        done: &mut Revoked,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let (part_keys, concurrency) = if self.has_large_documents(bindings, options).await? {
            (INDEXED_PART_KEYS, 1)
        } else {
            (bindings.len(), MAX_CONCURRENT_PARTS)
        };
        let (mut parts, mut locked) = (VecDeque::from_iter(bindings.chunks(part_keys)), Vec::new());
        while !parts.is_empty() && self.client.now() < until {
            let chunk = parts.split_off(parts.len().saturating_sub(concurrency));
            let short = &self.client.with_timeout(REGION_TIMEOUT, options);
            let tries = chunk.iter().map(|part| self.delete_if_bound(part, short));
            let mut refused = None;
            for (part, deleted) in chunk.iter().zip(join_all(tries).await) {
                match deleted {
                    Ok(deleted) => done.deleted += deleted,
                    Err(error) if error.code != Code::LockWaitTimeout => refused = Some(error),
                    // Bisect, so that a locked key does not hold up the others.
                    Err(_) if part.len() > 1 => parts.extend(part.chunks(part.len().div_ceil(2))),
                    Err(_) => locked.extend_from_slice(part),
                }
            }
            if let Some(error) = refused {
                return Err(error);
            }
        }
        let is_done = parts.is_empty();
        if waits && self.delete_locked(&locked, until, done).await {
            return Ok(is_done);
        }
        // Wait in the background for keys that are still locked.
        for bound in &locked {
            if self.claim_wait(&bound.row, MAX_WAITS) {
                self.delete_when_free(bound.clone());
            }
        }
        Ok(is_done && locked.is_empty())
    }

    async fn has_large_documents(
        &self,
        bindings: &[Binding],
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let is_indexed =
            |key: &Key| self.coordinator.is_indexed(&KeyRange::new(key.clone(), successor(key)));
        let keys: Vec<Key> = bindings.iter().map(|it| it.key.clone()).filter(is_indexed).collect();
        if keys.len() <= INDEXED_PART_KEYS {
            return Ok(false);
        }
        let mut context = self.reader.context(Timestamp::MAX).read_committed();
        context.max_bytes = INDEXED_PART_BYTES;
        match self
            .reader
            .read_rows(&keys, &context, &self.client.with_timeout(REGION_TIMEOUT, options))
            .await
        {
            Err(error) if error.code == Code::TooLarge => Ok(true),
            read => read.map(|_| false),
        }
    }

    /// Registers a wait for a key's lock. Returns `false` if this node is already waiting for that
    /// key, or for `max_waits` other keys.
    fn claim_wait(&self, row: &Key, max_waits: usize) -> bool {
        self.awaited_keys.try_start(row, max_waits, DELETE_TIMEOUT, self.client.now())
    }

    /// Deletes bound keys that are locked by other transactions, a few at a time.
    async fn delete_locked(
        self: &Arc<Self>,
        bindings: &[Binding],
        until: Moment,
        done: &mut Revoked,
    ) -> bool {
        let mut is_done = true;
        for chunk in bindings.chunks(MAX_CONCURRENT_PARTS) {
            if self.client.now() >= until {
                return false;
            }
            let tries = chunk.iter().map(|bound| self.spawn_delete(bound.clone(), until));
            for deleted in join_all(tries).await {
                match deleted {
                    Ok(Ok(deleted)) => done.deleted += u64::from(deleted),
                    Ok(Err(_)) | Err(_) => is_done = false,
                }
            }
        }
        is_done
    }

    /// Deletes `bindings` and the keys still bound by them in one transaction. Never waits for locks.
    async fn delete_if_bound(
        &self,
        bindings: &[Binding],
        options: &CallOptions,
    ) -> Result<u64, ServiceError> {
        let settings = TxnSettings { lock_wait_ms: Some(0), ..TxnSettings::default() };
        loop {
            let now = self.oracle.timestamp(options).await?;
            let bound = self.still_bound(bindings, now, options).await?;
            let keys = bound.iter().map(|it| it.key.clone());
            let rows = bindings.iter().flat_map(Binding::rows);
            let then = keys.chain(rows).map(|key| TxnOp::Delete { key }).collect();
            let conditions =
                bound.iter().map(|it| has_version(&(it.key.clone(), it.version))).collect();
            let request = OneShot { conditions, then, settings, ..OneShot::default() };
            // If the conditions fail, one of the keys was written concurrently. Retry.
            if self.coordinator.run_one_shot(request, options).await?.succeeded {
                return Ok(bound.len() as u64);
            }
        }
    }

    /// Deletes a bound key in the background as soon as its lock is released. Waits indefinitely
    /// unless too many other keys are being waited for.
    fn delete_when_free(self: &Arc<Self>, bound: Binding) {
        let (this, row) = (self.clone(), bound.row.clone());
        self.client.spawn(async move {
            loop {
                let deleted = this.spawn_delete(bound.clone(), Moment::NEVER).await;
                this.awaited_keys.forget(&row);
                let is_locked = matches!(&deleted, Ok(Err(e)) if e.code == Code::LockWaitTimeout);
                if !is_locked || !this.claim_wait(&row, MAX_WAITS / 2) {
                    return;
                }
            }
        });
    }

    /// Deletes a locked key if its lock is released soon, and before `until`. The receiver yields
    /// whether the key was still bound; dropping it does not cancel the deletion.
    fn spawn_delete(
        self: &Arc<Self>,
        bound: Binding,
        until: Moment,
    ) -> oneshot::Receiver<Result<bool, ServiceError>> {
        let (sender, receiver) = oneshot::channel();
        let this = self.clone();
        self.client.spawn(async move {
            let options = CallOptions { deadline: until, ..this.client.background_options() };
            let options = this.client.with_timeout(DELETE_TIMEOUT, &options);
            let _receiver_may_be_gone = sender.send(this.lock_and_delete(&bound, &options).await);
        });
        receiver
    }

    async fn lock_and_delete(
        &self,
        bound: &Binding,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let began = self.client.now();
        let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
        let mut txn = Transaction::new(settings, self.oracle.timestamp(options).await?, began);
        let (key, row) = (&bound.key, &bound.row);
        // This primary puts the transaction at the front of the queue: see `TxnCommand::ends_lease`.
        txn.primary = Some(row.clone());
        let keys = bound.rows().chain([key.clone()]).collect();
        let is_bound = async {
            self.coordinator.lock(&mut txn, keys, Some(LOCK_WAIT_MS), options).await?;
            let bound =
                self.still_bound(std::slice::from_ref(bound), txn.for_update_ts, options).await?;
            Ok(!bound.is_empty())
        };
        let is_bound = match is_bound.await {
            Ok(is_bound) => is_bound,
            Err(error) => {
                let keys = txn.may_be_locked.iter().cloned().collect();
                self.coordinator.clean_up(Cleanup::RollBack { keys, start_ts: txn.start_ts });
                return Err(error);
            }
        };
        if is_bound {
            txn.buffer.delete(key.clone());
        } else {
            txn.buffer.guard(key.clone());
        }
        bound.rows().for_each(|row| txn.buffer.delete(row));
        let Finished { outcome, cleanup } =
            self.coordinator.commit(&txn, Timestamp::ZERO, options).await;
        self.coordinator.clean_up(cleanup);
        outcome.map(|_| is_bound)
    }

    /// Removes the bindings whose keys are no longer bound. Returns whether it succeeded.
    async fn remove_stale(
        &self,
        bindings: &[Binding],
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let now = self.oracle.timestamp(options).await?;
        let bound: BTreeSet<_> =
            self.still_bound(bindings, now, options).await?.into_iter().collect();
        let stale = bindings.iter().filter(|binding| !bound.contains(*binding));
        let rows = Vec::from_iter(stale.flat_map(|it| it.rows().map(|row| (row, it.version))));
        if rows.is_empty() {
            return Ok(true);
        }
        // If a key is rebound concurrently, the other bindings are left to the next sweep.
        let conditions = rows.iter().map(has_version).collect();
        let then = rows.into_iter().map(|(key, _)| TxnOp::Delete { key }).collect();
        self.write_if(conditions, then, options).await.map(|outcome| outcome.succeeded)
    }
}

fn sum(parts: &[Revoked]) -> Revoked {
    Revoked {
        deleted: parts.iter().map(|it| it.deleted).sum(),
        is_done: parts.iter().all(|it| it.is_done),
    }
}

pub(super) fn has_version((key, version): &(Key, Timestamp)) -> TxnCompare {
    TxnCompare { key: key.clone(), condition: Condition::Version(Comparison::Eq, *version) }
}
