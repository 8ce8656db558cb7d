//! Lends a snapshot to a caller on this node, who reads it on a thread of its own. The checks are
//! those of any other read: most come before the snapshot, and the safe point comes after each batch.
use crate::router::PeerHandle;
use crate::store::StoreHandle;
use crate::store::inbox::LocalStores;
use std::sync::atomic::Ordering;
use troupe_transport::node::{Freshness, Lender, LentSnapshot, SnapshotRefusal, SnapshotRequest};
use troupe_types::key::successor;
use troupe_types::pd::drops::DroppedKeys;
use troupe_types::request::RegionTarget;
use troupe_types::txn::{LockInfo, ReadView};
use troupe_types::{KeyRange, Moment, RegionError, RegionId, StoreId, Timestamp};

struct Replica {
    stores: LocalStores,
    store: StoreId,
    handle: PeerHandle,
    target: RegionTarget,
    ts: Timestamp,
    dropped: Option<DroppedKeys>,
}

impl Lender for Replica {
    fn check(&self) -> Result<(), SnapshotRefusal> {
        let store = self.stores.get(self.store).ok_or(RegionError::WrongRecipient)?;
        let gone = store.refuse_collected(self.target, self.ts)?;
        gone.map_or(Ok(()), |error| Err(SnapshotRefusal::Timestamp(error.into())))
    }

    fn dropped(&self) -> Option<&DroppedKeys> {
        self.dropped.as_ref()
    }

    fn region(&self) -> RegionId {
        self.target.region
    }

    fn record(&self, ends: Option<[&[u8]; 2]>, bytes: u64) {
        let Some(store) = self.stores.get(self.store) else { return };
        store.reads.fetch_add(1, Ordering::Relaxed);
        if self.handle.is_leader() {
            store.split_check.record_batch(
                self.target.region,
                &self.handle.view.meter,
                ends,
                bytes,
            );
        }
    }
}

impl LocalStores {
    pub(super) async fn lend(
        self,
        request: SnapshotRequest,
        deadline: Moment,
    ) -> Result<LentSnapshot, SnapshotRefusal> {
        let SnapshotRequest { store, target, range, mut view, freshness, rejects_newer } = request;
        let store = self.get(store).ok_or(RegionError::WrongRecipient)?;
        let (handle, ts, mut unwritten_locks) = (store.peer(target)?, view.ts, Vec::new());
        let data = match freshness {
            Freshness::Leader => {
                if let Some(error) = store.refuse_read(target, Some(ts)).await? {
                    return Err(SnapshotRefusal::Timestamp(error.into()));
                }
                store.concurrency.note_read(&view);
                if rejects_newer {
                    view.ts = Timestamp::MAX;
                }
                unwritten_locks = store.published_locks(range.clone(), &view);
                match handle.view.lease_snapshot(&*store.engine, &*store.env.clock) {
                    Some(data) => data,
                    None => store.confirmed_view(&handle, target, deadline).await?,
                }
            }
            Freshness::Applied(index) => {
                store.wait_until_applied(&handle, index, deadline).await?;
                store.consistent_view(target, deadline).await?.0
            }
            Freshness::Resolved => match store.resolved_view(&handle, target, deadline).await? {
                (data, resolved) if resolved >= ts.max(Timestamp(1)) => data,
                _ => return Err(SnapshotRefusal::Unresolved),
            },
        };
        super::check_route(&handle, target, |region| region.covers(&range))?;
        let dropped = store.dropped_keys(target, ts, || vec![range])?;
        let lender = Replica { stores: self.clone(), store: store.id, handle, target, ts, dropped };
        lender.check()?;
        Ok(LentSnapshot { data, unwritten_locks, lender: Box::new(lender) })
    }
}

impl StoreHandle {
    /// Returns all published locks in `range` that block `view`, in key order.
    fn published_locks(&self, mut range: KeyRange, view: &ReadView) -> Vec<LockInfo> {
        let next = || {
            let lock = self.concurrency.first_blocking(&range, false, view)?;
            range.start = successor(&lock.key);
            Some(lock)
        };
        std::iter::from_fn(next).collect()
    }
}
