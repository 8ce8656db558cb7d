//! One round, which is like a follower read's request to the leader, for all of a Store's leaders at once.
use super::core::Finding;
use crate::store::{StoreHandle, chores};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::ReplyTo;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::region_state::apply_state_in;
use troupe_types::resolved::{Resolution, Until};
use troupe_types::{Region, RegionId, SYSTEM_REGION, Timestamp};

/// How long a round waits for commits in flight. A Region with a slower one sits the round out.
const PATIENCE: Duration = Duration::from_millis(400);

/// After a change of support, a round may have to look at every leader. It yields after this many.
const PAGE: usize = 1024;

/// A leader that had a lease.
type Leader = (Arc<Region>, Until);

impl StoreHandle {
    /// Resolves `ts`, which PD has issued, for every leader with a lease. Rounds must not overlap.
    pub async fn resolve(&self, ts: Timestamp) {
        self.concurrency.raise(ts);
        if self.concurrency.published() > 0 {
            self.env.timeout(PATIENCE, self.scheduler.until_drained(&self.env)).await;
        }
        // Locks come before leases: a leader that loses its term withdraws locks that may yet commit.
        let mut again = self.locked_regions(ts);
        let changed = self.router.survey_leaders(self.env.now());
        let regions = self.resolved.ledger.lock().begin(changed.into_iter().chain(again.clone()));
        let mut findings = BTreeMap::new();
        for page in regions.chunks(PAGE) {
            let mut leaders = Vec::new();
            for &region in page {
                if region != SYSTEM_REGION && !again.contains(&region) {
                    leaders.extend(self.leader(region, ts, &mut again));
                }
            }
            let Some(found) = self.findings(leaders).await else { return };
            findings.extend(found);
        }
        self.resolved.ledger.lock().finish(ts, findings, again);
    }

    /// Returns the Regions in which a commit at or below `ts` may be on its way to the log.
    fn locked_regions(&self, ts: Timestamp) -> BTreeSet<RegionId> {
        let (keys, ranges) = (self.concurrency.keys_blocking(ts), self.ranges.lock());
        keys.iter().filter_map(|key| Some(ranges.holder_of(key)?.region.id)).collect()
    }

    /// Returns the leader of `region`, if it is here and has a lease.
    fn leader(
        &self,
        region: RegionId,
        ts: Timestamp,
        again: &mut BTreeSet<RegionId>,
    ) -> Option<Leader> {
        let view = self.router.get(region)?.view;
        let (delegate, is_upheld) = (view.delegate()?, self.router.is_upheld_asleep(&view));
        if !view.leads(self.env.now()) {
            // The lease may be back before the next survey notices the gap.
            again.extend(is_upheld.then_some(region));
            return None;
        }
        Some((delegate.region.clone(), if is_upheld { Until::Advancing } else { Until::Fixed(ts) }))
    }

    /// Reads the leaders' applied indexes, which may need the disk.
    async fn findings(&self, leaders: Vec<Leader>) -> Option<BTreeMap<RegionId, Finding>> {
        if leaders.is_empty() {
            return Some(BTreeMap::new());
        }
        let (snapshot, (reply, findings)) = (self.engine.snapshot(), ReplyTo::channel());
        self.point_reads.run(Box::new(move || {
            reply.send(leaders.iter().filter_map(|leader| finding(&*snapshot, leader)).collect());
        }));
        findings.await.ok()
    }
}

fn finding(snapshot: &dyn KvSnapshot, (region, until): &Leader) -> Option<(RegionId, Finding)> {
    let index = chores::or_fatal(apply_state_in(snapshot, region.id))?.applied;
    let resolution = Resolution { version: region.epoch.version, index, until: *until };
    Some((
        region.id,
        Finding { resolution, stores: region.peers.iter().map(|peer| peer.store).collect() },
    ))
}
