//! Maps a Store's Regions to their replicas' current mailboxes and published state.
//!
//! A read on the leader sends no message; it uses the replica's *view*. The order matters: check
//! the delegate and the lease, take the engine snapshot, then check both again with a fresh clock
//! reading. A leader that stalled past its lease in between fails the second check.
use crate::replica::region_peer::core::Delegate;
use crate::replica::region_peer::{PeerMessage, RegionPeer};
use crate::replica::split_check::Meter;
use crate::runtime::cell::Mailbox;
use crate::runtime::env::Clock;
use arc_swap::ArcSwapOption;
use dashmap::DashMap;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use troupe_storage::engine::{KvEngine, KvSnapshot};
use troupe_types::{Generation, Moment, Peer, RegionId};

/// The state that one incarnation of a replica publishes for readers.
#[derive(Debug, Default)]
pub struct RegionView {
    delegate: ArcSwapOption<Delegate>,
    lease_until: AtomicU64,
    pub meter: Meter,
}

impl RegionView {
    /// Returns the latest delegate, or `None` if none has been published or the view is closed.
    #[must_use]
    pub fn delegate(&self) -> Option<Arc<Delegate>> {
        self.delegate.load_full()
    }

    /// Publishes a delegate. If it may not serve, the lease is revoked first.
    pub fn publish(&self, delegate: Delegate) {
        if !delegate.may_serve {
            self.set_lease(Moment(0));
        }
        self.delegate.store(Some(Arc::new(delegate)));
    }

    /// Sets the lease's expiry time.
    pub fn set_lease(&self, until: Moment) {
        self.lease_until.store(until.0, Ordering::SeqCst);
    }

    /// Revokes the lease and withdraws the delegate.
    pub fn close(&self) {
        self.set_lease(Moment(0));
        self.delegate.store(None);
    }

    fn has_lease(&self, now: Moment) -> bool {
        now.0 < self.lease_until.load(Ordering::SeqCst)
    }

    /// Returns a snapshot for a linearizable read if the lease is valid before and after taking it.
    #[must_use]
    pub fn lease_snapshot(
        &self,
        engine: &dyn KvEngine,
        clock: &dyn Clock,
    ) -> Option<Arc<dyn KvSnapshot>> {
        let before = self.delegate()?;
        if !before.may_serve || !(self.has_lease(clock.now()) || planted!(LeaseUnchecked)) {
            return None;
        }
        let snapshot = engine.snapshot();
        let after = self.delegate()?;
        let is_same_leader = after.may_serve && after.term == before.term;
        let has_lease = self.has_lease(clock.now()) || planted!(LeaseUnchecked);
        (is_same_leader && has_lease).then_some(snapshot)
    }

    /// Returns whether the replica may serve and holds a valid lease at `now`.
    #[must_use]
    pub fn leads(&self, now: Moment) -> bool {
        self.has_lease(now) && self.delegate().is_some_and(|delegate| delegate.may_serve)
    }
}

/// A handle to one incarnation of a replica.
#[derive(Clone)]
pub struct PeerHandle {
    pub region: RegionId,
    pub peer: Peer,
    pub generation: Generation,
    pub mailbox: Mailbox<RegionPeer>,
    pub view: Arc<RegionView>,
}

impl PeerHandle {
    /// Returns whether the replica last considered itself the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        let leader = self.view.delegate().and_then(|delegate| delegate.leader);
        leader.is_some_and(|leader| leader.id == self.peer.id)
    }

    /// Returns whether the replica cannot apply an entry.
    #[must_use]
    pub fn is_halted(&self) -> bool {
        self.view.delegate().is_some_and(|delegate| delegate.halted)
    }
}

/// The replicas on a Store that currently accept messages.
#[derive(Default)]
pub struct Router {
    peers: DashMap<RegionId, PeerHandle>,
    /// The keys of `peers`, in order.
    ids: Mutex<BTreeSet<RegionId>>,
}

impl Router {
    /// Returns the replica of `region`.
    #[must_use]
    pub fn get(&self, region: RegionId) -> Option<PeerHandle> {
        self.peers.get(&region).map(|handle| handle.value().clone())
    }

    /// Reports finished work to the incarnation that requested it. If that incarnation is gone, the
    /// message is dropped: its successor recovers from disk and must not see it.
    pub fn complete(&self, region: RegionId, generation: Generation, message: PeerMessage) {
        let is_requester =
            |peer: &PeerHandle| peer.generation == generation || planted!(FenceForgotten);
        if let Some(peer) = self.get(region).filter(is_requester) {
            let _ = peer.mailbox.tell(message);
        }
    }

    /// Registers an incarnation, replacing any previous one.
    pub fn install(&self, handle: PeerHandle) {
        self.ids().insert(handle.region);
        self.peers.insert(handle.region, handle);
    }

    /// Removes the replica of `region` and closes its view, if its generation still matches.
    pub fn remove(&self, region: RegionId, generation: Generation) {
        if let Some((_, handle)) =
            self.peers.remove_if(&region, |_, handle| handle.generation == generation)
        {
            handle.view.close();
            self.ids().remove(&region);
        }
    }

    /// Returns the number of replicas.
    #[must_use]
    pub fn count(&self) -> usize {
        self.ids().len()
    }

    /// Returns the next Region after `cursor`, which may be any number. Ids wrap around after the
    /// highest one in use.
    #[must_use]
    pub fn next_after(&self, cursor: RegionId) -> Option<RegionId> {
        let ids = self.ids();
        let first = cursor.get().wrapping_add(1) % ids.last()?.next().get();
        ids.range(RegionId(first)..).next().copied()
    }

    fn ids(&self) -> MutexGuard<'_, BTreeSet<RegionId>> {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all replicas, ordered by Region id.
    #[must_use]
    pub fn list(&self) -> Vec<(RegionId, PeerHandle)> {
        let mut all: Vec<_> = self.peers.iter().map(|e| (*e.key(), e.value().clone())).collect();
        all.sort_by_key(|(region, _)| *region);
        all
    }
}

#[cfg(test)]
mod tests;
