//! Borrows a snapshot from this node's replica of a Region. A replica that does not lead serves as a
//! follower, so an election delays the read but does not fail it.
use super::RegionClient;
use super::core::cache::Route;
use super::core::causes::Causes;
use super::core::retry::{RetryAction, RetryBackoff};
use super::read::ReadIndexOutcome;
use super::stale::not_ready;
use crate::{CallOptions, ServiceError};
use troupe_transport::node::{Freshness, LentSnapshot, SnapshotRefusal, SnapshotRequest};
use troupe_types::request::{Consistency, RegionBody, RegionTarget};
use troupe_types::txn::{LockInfo, ReadIsolation, ReadView};
use troupe_types::{Code, KeyRange, RegionError};

/// How often the local replica may fail before the client is told to try another node.
const MAX_FAILURES: u32 = 6;

/// The outcome of a request for a snapshot.
pub(crate) enum Borrowed {
    Snapshot(LentSnapshot, Freshness),
    /// The leader has a lock that is not stored yet.
    Blocked(Box<LockInfo>),
    /// No replica on this node has the whole range.
    Moved,
}

impl From<SnapshotRefusal> for ServiceError {
    fn from(refusal: SnapshotRefusal) -> Self {
        match refusal {
            SnapshotRefusal::Region(error @ RegionError::DeadlineExceeded) => {
                Self::new(Code::DeadlineExceeded, error.to_string())
            }
            SnapshotRefusal::Region(error) => Self::new(Code::NotReady, error.to_string()),
            SnapshotRefusal::Timestamp(error) => Self::from(*error),
            SnapshotRefusal::Unresolved => not_ready(None, &Causes::default()),
        }
    }
}

impl RegionClient {
    /// Returns a snapshot from which `view` can read `range`, at the requested consistency.
    pub(crate) async fn borrow_snapshot(
        &self,
        range: &KeyRange,
        view: &ReadView,
        rejects_newer: bool,
        options: &CallOptions,
    ) -> Result<Borrowed, ServiceError> {
        let Some((store, region)) = self.local.region_of(&range.start) else {
            return Ok(Borrowed::Moved);
        };
        if !region.range.covers(range) {
            self.learn_route(&region);
            return Ok(Borrowed::Moved);
        }
        let target = RegionTarget { region: region.id, epoch: region.epoch };
        let borrow = async |freshness| {
            let (range, view) = (range.clone(), view.clone());
            let request = SnapshotRequest { store, target, range, view, freshness, rejects_newer };
            let snapshot = self.local.lend_snapshot(request, options.deadline).await?;
            Ok::<_, SnapshotRefusal>(Borrowed::Snapshot(snapshot, freshness))
        };
        let is_stale = matches!(options.consistency, Consistency::Stale { .. });
        // `stale::bypasses_locks` explains why a view that bypasses locks needs the leader.
        let may_lag = (is_stale || options.consistency == Consistency::Follower)
            && view.isolation == ReadIsolation::Snapshot
            && view.bypass.is_empty()
            && !rejects_newer;
        match borrow(if may_lag { Freshness::Resolved } else { Freshness::Leader }).await {
            Err(SnapshotRefusal::Unresolved) if !is_stale => {}
            Err(SnapshotRefusal::Region(_)) => {}
            result => return Ok(result?),
        }
        self.learn_route(&region);
        let route = Route { region: (*region).clone(), leader: None };
        let body = RegionBody::SnapshotReadIndex {
            ranges: vec![range.clone()],
            view: view.clone().into(),
        };
        let causes = &mut Causes::default();
        let index = match self.read_index(&range.start, &route, &body, options, causes).await? {
            ReadIndexOutcome::At(index) => index,
            ReadIndexOutcome::Blocked(lock) => return Ok(Borrowed::Blocked(lock)),
            ReadIndexOutcome::Moved => return Ok(Borrowed::Moved),
        };
        let (mut backoff, mut failures) = (RetryBackoff::default(), 0);
        loop {
            match borrow(Freshness::Applied(index)).await {
                Err(SnapshotRefusal::Region(
                    RegionError::EpochNotMatch { .. } | RegionError::RegionNotFound { .. },
                )) => return Ok(Borrowed::Moved),
                Err(SnapshotRefusal::Region(_)) if failures < MAX_FAILURES => failures += 1,
                result => return Ok(result?),
            }
            self.back_off(backoff.next(&RetryAction::NextReplica), options.deadline).await;
        }
    }
}
