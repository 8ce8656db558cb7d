//! Deletes the keys of ended leases and sweeps stale bindings of live ones. See `leases` for the
//! rules and their rationale.
use super::aftermath::Cleanup;
use super::commit::Ended;
use super::core::buffer::Written;
use super::leases::{Revoked, binding, bindings_of, split_bindings};
use super::steps::Transaction;
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ServiceError};
use futures::future::join_all;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_types::txn::session::{
    Comparison, Condition, OneShot, TxnCompare, TxnMode, TxnOp, TxnSettings,
};
use troupe_types::{Code, Key, KeyRange, Moment, RegionId, Timestamp};

/// Timeout for reading a page of bindings, and for a transaction in one Region.
const REGION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent transactions per lease and Region.
const MAX_CONCURRENT_PARTS: usize = 16;

/// How long a deletion waits for a key's lock, at the front of the queue.
const LOCK_WAIT_MS: u64 = 2_000;
/// Timeout for the lock wait and the deletion together.
const DELETE_TIMEOUT: Duration = Duration::from_millis(2 * LOCK_WAIT_MS);
/// Maximum number of locked keys that a node waits for concurrently. Half may be repeated waits.
const MAX_WAITS: usize = 256;

/// A key, and the version that it had when it was bound.
type Binding = (Key, Timestamp);
type Bindings = Vec<Binding>;

/// What to do with the bindings of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) enum Job {
    /// The lease has ended: delete its keys.
    Delete {
        id: Timestamp,
        /// Wait for locked keys to be deleted too, instead of deleting them in the background.
        waits: bool,
    },
    /// The lease is alive: remove the bindings of keys that were deleted or rewritten without it.
    Sweep(Timestamp),
}

impl Job {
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&region)
    }

    fn add(&self, region: RegionId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(region);
    }
}

impl Inner {
    /// Returns a copy of `o` whose deadline is at most `timeout` away.
    pub(super) fn within(&self, timeout: Duration, o: &CallOptions) -> CallOptions {
        let deadline = self.parts.env.now().after(timeout).min(o.deadline);
        CallOptions { deadline, ..o.clone() }
    }

    /// Runs `job` starting at the binding `from`, and starts no new work after `until`. If it stops
    /// early, also returns the key to resume from.
    pub(super) async fn tend_bindings(
        self: &Arc<Self>,
        job: Job,
        (from, until): (Key, Moment),
        failed: &FailedRegions,
        o: &CallOptions,
    ) -> (Revoked, Option<Key>) {
        let KeyRange { start, end } = bindings_of(job.lease());
        let mut done = Revoked { deleted: 0, is_done: true };
        let mut left = Some(KeyRange::new(start.max(from), end));
        while let Some(range) = &left
            && self.parts.env.now() < until
        {
            let page = self.tend_page(job, (range, until), failed, o).await;
            let Ok((part, rest)) = page else { break };
            done.deleted += part.deleted;
            done.is_done &= part.is_done;
            left = rest;
        }
        (done, left.map(|range| range.start))
    }

    /// Runs `job` on the first page of `range` and returns the remaining range. Each Region is handled
    /// separately, so that an unavailable Region does not hold up the others.
    async fn tend_page(
        self: &Arc<Self>,
        job: Job,
        (range, until): (&KeyRange, Moment),
        failed: &FailedRegions,
        o: &CallOptions,
    ) -> Result<(Revoked, Option<KeyRange>), ServiceError> {
        let short = &self.within(REGION_TIMEOUT, o);
        let (page, _) = self.first_rows(range, true, short).await?;
        let bindings = split_bindings(job.lease(), &page.rows);
        let keys: Vec<Key> = bindings.iter().map(|(key, _)| key.clone()).collect();
        let all = (0..keys.len()).collect();
        let groups = self.group_keys(&keys, all, short, &mut Causes::default()).await?;
        let parts = groups.iter().map(|group| {
            let part = group.iter().map(|i| bindings[*i].clone()).collect();
            self.tend_region(job, (part, until), failed, o)
        });
        let parts = join_all(parts).await;
        let deleted = parts.iter().map(|part| part.deleted).sum();
        let is_done = parts.iter().all(|part| part.is_done);
        Ok((Revoked { deleted, is_done }, page.rest))
    }

    async fn tend_region(
        self: &Arc<Self>,
        job: Job,
        (bindings, until): (Bindings, Moment),
        failed: &FailedRegions,
        o: &CallOptions,
    ) -> Revoked {
        let mut done = Revoked { deleted: 0, is_done: false };
        let route = self.route_or_wait(&bindings[0].0, o, &mut Causes::default()).await;
        let Ok(region) = route.map(|route| route.region.id) else { return done };
        if failed.has(region) {
            return done;
        }
        let tended = match job {
            Job::Delete { id, waits } => {
                self.delete_bindings(id, &bindings, (waits, until), &mut done, o).await
            }
            Job::Sweep(id) => {
                self.remove_stale(id, &bindings, &self.within(REGION_TIMEOUT, o)).await
            }
        };
        match tended {
            Ok(is_done) => done.is_done = is_done,
            Err(error) => failed.add(error.region.unwrap_or(region)),
        }
        done
    }

    /// Deletes the bound keys in one Region, in a single transaction if none is locked. Counts them
    /// in `done` and returns whether all are gone.
    async fn delete_bindings(
        self: &Arc<Self>,
        id: Timestamp,
        bindings: &[Binding],
        (waits, until): (bool, Moment),
        done: &mut Revoked,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let (mut parts, mut locked) = (VecDeque::from([bindings]), Vec::new());
        while !parts.is_empty() && self.parts.env.now() < until {
            let some = parts.split_off(parts.len().saturating_sub(MAX_CONCURRENT_PARTS));
            let short = &self.within(REGION_TIMEOUT, o);
            let tries = some.iter().map(|part| self.delete_if_bound(id, part, short));
            let mut refused = None;
            for (part, deleted) in some.iter().zip(join_all(tries).await) {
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
        if waits && self.delete_locked(id, &locked, until, done).await {
            return Ok(is_done);
        }
        // Wait in the background for keys that are still locked.
        for bound in &locked {
            if self.claim_wait(&binding(id, &bound.0), MAX_WAITS) {
                self.delete_when_free(id, bound.clone());
            }
        }
        Ok(is_done && locked.is_empty())
    }

    /// Registers a wait for a key's lock. Returns `false` if this node is already waiting for that
    /// key, or for `most` other keys.
    fn claim_wait(&self, row: &Key, most: usize) -> bool {
        self.txn.awaited_keys.begin(row, (most, DELETE_TIMEOUT), self.parts.env.now())
    }

    /// Deletes bound keys that are locked by other transactions, a few at a time.
    async fn delete_locked(
        self: &Arc<Self>,
        id: Timestamp,
        bindings: &[Binding],
        until: Moment,
        done: &mut Revoked,
    ) -> bool {
        let mut is_done = true;
        for some in bindings.chunks(MAX_CONCURRENT_PARTS) {
            if self.parts.env.now() >= until {
                return false;
            }
            let tries = some.iter().map(|bound| self.delete_in_turn(id, bound.clone(), until));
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
        self: &Arc<Self>,
        id: Timestamp,
        bindings: &[Binding],
        o: &CallOptions,
    ) -> Result<u64, ServiceError> {
        let settings = TxnSettings { lock_wait_ms: Some(0), ..TxnSettings::default() };
        loop {
            let now = self.timestamp(o).await?;
            let bound = self.still_bound(bindings, now, o).await?;
            let keys = bound.iter().map(|(key, _)| key.clone());
            let rows = bindings.iter().map(|(key, _)| binding(id, key));
            let then = keys.chain(rows).map(|key| TxnOp::Delete { key }).collect();
            let conditions = bound.iter().map(has_version).collect();
            let request = OneShot { conditions, then, settings, ..OneShot::default() };
            // If the conditions fail, one of the keys was written concurrently. Retry.
            if self.run_once(request, o).await?.succeeded {
                return Ok(bound.len() as u64);
            }
        }
    }

    /// Deletes a bound key in the background as soon as its lock is released. Waits indefinitely
    /// unless too many other keys are being waited for.
    fn delete_when_free(self: &Arc<Self>, id: Timestamp, bound: Binding) {
        let (inner, row) = (self.clone(), binding(id, &bound.0));
        self.spawn(async move {
            loop {
                let deleted = inner.delete_in_turn(id, bound.clone(), Moment::NEVER).await;
                inner.txn.awaited_keys.forget(&row);
                let is_locked = matches!(&deleted, Ok(Err(e)) if e.code == Code::LockWaitTimeout);
                if !is_locked || !inner.claim_wait(&row, MAX_WAITS / 2) {
                    return;
                }
            }
        });
    }

    /// Deletes a locked key if its lock is released soon, and before `until`. The receiver yields
    /// whether the key was still bound; dropping it does not cancel the deletion.
    fn delete_in_turn(
        self: &Arc<Self>,
        id: Timestamp,
        bound: Binding,
        until: Moment,
    ) -> oneshot::Receiver<Result<bool, ServiceError>> {
        let (tell, answer) = oneshot::channel();
        let inner = self.clone();
        self.spawn(async move {
            let o = CallOptions { deadline: until, ..inner.background() };
            let o = inner.within(DELETE_TIMEOUT, &o);
            let _receiver_may_be_gone = tell.send(inner.lock_and_delete(id, &bound, &o).await);
        });
        answer
    }

    async fn lock_and_delete(
        self: &Arc<Self>,
        id: Timestamp,
        bound: &Binding,
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let began = self.parts.env.now();
        let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
        let mut txn = Transaction::new(settings, self.timestamp(o).await?, began);
        let (key, row) = (&bound.0, binding(id, &bound.0));
        // This primary puts the transaction at the front of the queue: see `TxnCommand::ends_lease`.
        txn.primary = Some(row.clone());
        let keys = vec![key.clone(), row.clone()];
        let is_bound = async {
            self.lock(&mut txn, keys, LOCK_WAIT_MS, o).await?;
            let bound = self.still_bound(std::slice::from_ref(bound), txn.for_update_ts, o).await?;
            Ok(!bound.is_empty())
        };
        let is_bound = match is_bound.await {
            Ok(is_bound) => is_bound,
            Err(error) => {
                let keys = txn.may_be_locked.into_iter().collect();
                self.finish(Cleanup::RollBack { keys, start_ts: txn.start_ts });
                return Err(error);
            }
        };
        if is_bound {
            txn.buffer.write(key.clone(), Written::Deleted);
        } else {
            txn.buffer.guard(key.clone());
        }
        txn.buffer.write(row, Written::Deleted);
        let Ended { outcome, then } = self.commit(&txn, Timestamp::ZERO, o).await;
        self.finish(then);
        outcome.map(|_| is_bound)
    }

    /// Removes the bindings whose keys are no longer bound. Returns whether it succeeded.
    async fn remove_stale(
        self: &Arc<Self>,
        id: Timestamp,
        bindings: &[(Key, Timestamp)],
        o: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let now = self.timestamp(o).await?;
        let bound: BTreeSet<_> = self.still_bound(bindings, now, o).await?.into_iter().collect();
        let stale = bindings.iter().filter(|binding| !bound.contains(*binding));
        let rows: Bindings = stale.map(|(key, version)| (binding(id, key), *version)).collect();
        if rows.is_empty() {
            return Ok(true);
        }
        // If a key is rebound concurrently, the other bindings are left to the next sweep.
        let conditions = rows.iter().map(has_version).collect();
        let then = rows.into_iter().map(|(key, _)| TxnOp::Delete { key }).collect();
        self.change(conditions, then, o).await.map(|outcome| outcome.succeeded)
    }
}

pub(super) fn has_version((key, version): &(Key, Timestamp)) -> TxnCompare {
    TxnCompare { key: key.clone(), condition: Condition::Version(Comparison::Eq, *version) }
}
