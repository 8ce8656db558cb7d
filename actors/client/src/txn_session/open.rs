//! The open transactions of a node. Each belongs to one shard of `TxnSessions`, but the limit on their
//! number, eviction and listing concern them all.
use super::TxnActor;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::shard::Shard;
use troupe_runtime::supervision::ChildHandle;
use troupe_types::Moment;
use troupe_types::txn::session::TxnId;

/// Counts one transaction towards the limit, until it is dropped.
pub(super) type Place = OwnedSemaphorePermit;

pub(super) struct Open {
    pub(super) slot: MailboxSlot<TxnActor>,
    pub(super) handle: ChildHandle,
    /// The time of the last client request or eviction attempt.
    pub(super) asked: Moment,
}

pub(super) struct OpenTxns {
    places: Arc<Semaphore>,
    shards: Box<[Mutex<BTreeMap<TxnId, Open>>]>,
}

impl OpenTxns {
    pub(super) fn new(limit: usize, shards: usize) -> Self {
        let places = Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS)));
        Self { places, shards: (0..shards).map(|_| Mutex::default()).collect() }
    }

    pub(super) fn take_place(&self) -> Option<Place> {
        self.places.clone().try_acquire_owned().ok()
    }

    pub(super) fn of(&self, shard: Shard) -> MutexGuard<'_, BTreeMap<TxnId, Open>> {
        self.shards[shard.index].lock()
    }

    /// Returns the transaction that appears to have been idle longest, if for at least `idle`. It then
    /// counts as asked, so that the next call picks another.
    pub(super) fn pick_idlest(&self, idle: Duration, now: Moment) -> Option<MailboxSlot<TxnActor>> {
        // Always in the same order, and nobody else holds two of these locks.
        let mut shards: Vec<_> = self.shards.iter().map(Mutex::lock).collect();
        let all = shards.iter_mut().flat_map(|shard| shard.values_mut());
        let idlest = all.min_by_key(|open| open.asked).filter(|it| now.since(it.asked) >= idle)?;
        idlest.asked = now;
        Some(idlest.slot.clone())
    }

    pub(super) fn list(&self) -> BTreeMap<TxnId, MailboxSlot<TxnActor>> {
        let mut all = BTreeMap::new();
        for shard in &self.shards {
            all.extend(shard.lock().iter().map(|(id, open)| (*id, open.slot.clone())));
        }
        all
    }
}
