//! Removes expired raw values from the Regions that this Store leads.
//!
//! [`crate::apply::ExpirySchedule`] decides which Regions to scan and how often. The Store scans
//! one Region at a time, a few MiB per batch, and sleeps for as long as each batch took. A value is
//! removed by a compare-and-swap that expects the key to be absent as of a time after its expiry.
//! The command is replicated, so all replicas agree, and a value written in the meantime survives.
//!
//! Raw values are stamped with the cluster's time, and kept until [`GRACE`] after that has certainly
//! passed. PD's timestamps must have passed it too: among nodes of an old build they are the only witness.
use super::Store;
use crate::apply::expiry::{ExpiryScanResult, GRACE};
use crate::changes::RawWrites;
use crate::router::PeerHandle;
use crate::store::chores;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::{Cx, ReplyTo};
use troupe_runtime::env::{Env, Worker, essential};
use troupe_storage::engine::KvEngine;
use troupe_storage::expiry::{Ended, find_expired};
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{
    Key, KeyRange, Moment, RegionEpoch, RegionId, UnixMillis, WriteCommand, to_millis,
};

/// Per-batch limits: values removed and bytes of rows scanned.
const BATCH_LIMITS: (usize, usize) = (256, 2 << 20);
/// Timeout for one step: querying PD or removing a batch of values.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of Regions to skip per call, for example because another Store leads them.
const MAX_SKIPPED_REGIONS: usize = 256;

impl Store {
    /// Starts scanning the next Region that is due, unless a scan is already running.
    pub(super) fn remove_expired(&mut self, cx: &mut Cx<'_, Self>) {
        if self.removing_expired {
            return;
        }
        let Some(now) = cx.env().clock.certain_unix() else { return };
        let Some((region, walk)) = self.next_walk(now, cx) else { return };
        self.removing_expired = true;
        let began = cx.now();
        let asked = self.parts.pd.call(PdRequest::Timestamps { count: 1 }, walk.deadline());
        let walked = async move {
            match asked.await {
                Ok(PdReply::Timestamps { last, .. }) => {
                    walk.run(UnixMillis(last.physical_ms())).await
                }
                Ok(_) | Err(_) => ExpiryScanResult::Incomplete,
            }
        };
        cx.spawn(walked, move |store, result, cx| {
            store.removing_expired = false;
            let (now, took) = (cx.env().clock.certain_unix().unwrap_or(now), cx.now().since(began));
            store.parts.apply_shared.expiry.finish_scan(region, now, took, result);
        });
    }

    fn next_walk(&self, now: UnixMillis, cx: &Cx<'_, Self>) -> Option<(RegionId, Walk)> {
        let schedule = &self.parts.apply_shared.expiry;
        for _ in 0..MAX_SKIPPED_REGIONS {
            let region = schedule.take_due(now)?;
            if !self.children.contains_key(&region) {
                continue;
            }
            let peer = self.parts.router.get(region).filter(|peer| peer.view.leads(cx.now()));
            let led = peer.and_then(|peer| Some((peer.view.delegate()?, peer)));
            let Some((delegate, peer)) = led else {
                // Reschedule: this replica may become the leader later.
                schedule.note_unknown(region);
                continue;
            };
            let Some(range) = delegate.region.range.intersect(&KeyRange::raw_space()) else {
                continue;
            };
            let (env, engine) = (self.parts.env.clone(), self.parts.engine.clone());
            let (worker, epoch) = (self.parts.gc_worker.clone(), delegate.region.epoch);
            let writes = self.parts.raw_writes.clone();
            return Some((region, Walk { writes, env, engine, worker, peer, epoch, range }));
        }
        None
    }
}

/// A scan of one Region's raw rows.
struct Walk {
    writes: RawWrites,
    env: Env,
    engine: Arc<dyn KvEngine>,
    worker: Arc<dyn Worker>,
    peer: PeerHandle,
    epoch: RegionEpoch,
    range: KeyRange,
}

impl Walk {
    fn deadline(&self) -> Moment {
        self.env.now().after(STEP_TIMEOUT)
    }

    /// Removes the values that expired at least [`GRACE`] before `now`.
    async fn run(self, now: UnixMillis) -> ExpiryScanResult {
        let (mut rest, mut next) = (Some(self.range.clone()), None);
        while let Some(range) = rest {
            let began = self.env.now();
            // The time may be set back during a long scan.
            let now = now.min(self.env.clock.certain_unix().unwrap_or_default());
            let expired_by = UnixMillis(now.get().saturating_sub(to_millis(GRACE)));
            let Some(found) = self.look(range, expired_by).await else {
                return ExpiryScanResult::Incomplete;
            };
            if !found.keys.is_empty() && self.remove(found.keys, expired_by).await.is_none() {
                return ExpiryScanResult::Incomplete;
            }
            next = next.into_iter().chain(found.next).min();
            rest = found.rest;
            if rest.is_some() {
                self.env.spawner.sleep(self.env.now().since(began)).await;
            }
        }
        next.map_or(ExpiryScanResult::NoneExpire, ExpiryScanResult::NextExpiry)
    }

    async fn look(&self, range: KeyRange, expired_by: UnixMillis) -> Option<Ended> {
        let (reply, found) = ReplyTo::channel();
        let engine = self.engine.clone();
        self.worker.run(essential("the scan for expired values", move || {
            let found = find_expired(&*engine.snapshot(), &range, expired_by, BATCH_LIMITS);
            reply.send(chores::or_fatal(found));
        }));
        found.await.ok()
    }

    /// Removes the expired `keys`. Returns `None` if any of them may remain.
    async fn remove(&self, keys: Vec<Key>, expired_by: UnixMillis) -> Option<()> {
        let deadline = self.deadline();
        let mut answers = Vec::with_capacity(keys.len());
        for key in keys {
            let (expect, change) = (RawExpectation::Absent, RawChange::Delete);
            let (now, max_copied) = (expired_by, 0);
            let command = WriteCommand::RawCompareAndSwap { key, expect, change, now, max_copied };
            let (waiter, answer) = ReplyTo::channel();
            self.writes.propose((&self.peer, self.epoch), command, waiter, deadline).ok()?;
            answers.push(answer);
        }
        let answers = self.env.timeout(STEP_TIMEOUT, futures::future::join_all(answers)).await?;
        answers.iter().all(|answer| matches!(answer, Ok(Ok(_)))).then_some(())
    }
}
