//! Maps a Store's Regions to their replicas' current mailboxes and published state.
//!
//! A read on the leader sends no message; it uses the replica's *view*. The order matters: check
//! the delegate and the lease, take the engine snapshot, then check both again with a fresh clock
//! reading. A leader that stalled past its lease in between fails the second check.
use crate::region_peer::core::Delegate;
use crate::region_peer::core::sleep::{Sleeper, Slot};
use crate::region_peer::{PeerMessage, RegionPeer};
use crate::split_check::Meter;
use crate::support::{Backing, SharedSupport, SupportView};
use arc_swap::ArcSwapOption;
use dashmap::DashMap;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use troupe_runtime::cell::Mailbox;
use troupe_runtime::env::Clock;
use troupe_storage::engine::{KvEngine, KvSnapshot};
use troupe_types::census::Census;
use troupe_types::pd::RegionReport;
use troupe_types::{Generation, Moment, Peer, Region, RegionId, StoreId, Term};

mod census;
mod open_writes;
mod tenures;

use census::{Laggards, Leaders};
pub use open_writes::{OpenWrite, OpenWrites};
use tenures::SleepingLeaders;
pub use tenures::Tenures;

/// The state that one incarnation of a replica publishes for readers. It stays while the replica
/// sleeps, so reads do not wake it.
#[derive(Debug, Default)]
pub struct RegionView {
    delegate: ArcSwapOption<Delegate>,
    /// The end of a timed lease.
    lease_until: AtomicU64,
    /// The pledges behind a lease by support.
    backing: ArcSwapOption<Backing>,
    support: Option<SharedSupport>,
    slot: Mutex<Option<Slot>>,
    /// `None` unless the replica leads.
    laggards: Mutex<Option<Laggards>>,
    dozes_until: AtomicU64,
    /// The term and version in which the replica last served as leader, and when it began to.
    tenure: Mutex<Option<((Term, u64), Moment)>>,
    /// The replica leads, and is awake only because a follower lacks entries.
    pub owes_entries: AtomicBool,
    pub meter: Meter,
}

impl RegionView {
    /// Creates the view of a replica that has published nothing yet.
    #[must_use]
    pub fn new(support: SharedSupport) -> Self {
        Self { support: Some(support), ..Self::default() }
    }

    /// Creates the view of a replica that starts asleep.
    #[must_use]
    pub fn asleep(support: SharedSupport, delegate: Delegate, slot: Slot) -> Self {
        let delegate = ArcSwapOption::from_pointee(delegate);
        Self { delegate, slot: Mutex::new(Some(slot)), ..Self::new(support) }
    }

    /// Calls `look` with the replica's slot. Returns `None` if it is awake.
    pub fn with_slot<T>(&self, look: impl FnOnce(&Slot) -> T) -> Option<T> {
        self.slot.lock().as_ref().map(look)
    }

    /// Returns whether the replica sleeps.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.slot.lock().is_some()
    }

    /// Publishes which members of a leader's Region lag, or that the replica does not lead.
    pub fn set_laggards(&self, laggards: Option<Laggards>) {
        *self.laggards.lock() = laggards;
    }

    /// Records that the replica needs no tick before `until`.
    pub fn doze_until(&self, until: Moment) {
        self.dozes_until.store(until.0, Ordering::Relaxed);
    }

    /// Returns whether the replica can do without a tick at `now`.
    #[must_use]
    pub fn dozes(&self, now: Moment) -> bool {
        now.0 < self.dozes_until.load(Ordering::Relaxed)
    }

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

    /// Notes when a tenure begins. Call this before publishing `delegate`.
    pub(crate) fn note_tenure(&self, delegate: &Delegate, now: Moment) {
        let (mut known, tenure) =
            (self.tenure.lock(), (delegate.term, delegate.region.epoch.version));
        if delegate.may_serve && known.is_none_or(|(known, _)| known != tenure) {
            *known = Some((tenure, now));
        }
    }

    /// Returns since when the replica has served as leader in this term and at this version.
    pub(crate) fn serves_since(&self) -> Option<Moment> {
        self.delegate().filter(|it| it.may_serve)?;
        self.tenure.lock().map(|(_, since)| since)
    }

    /// Replaces the lease by one that expires at `until`.
    pub fn set_lease(&self, until: Moment) {
        self.lease_until.store(until.0, Ordering::SeqCst);
        // Storing takes time even if nothing changes, and every commit renews a timed lease.
        if self.backing.load().is_some() {
            self.backing.store(None);
        }
    }

    /// Gives the replica a lease for as long as enough of these pledges are supported.
    pub fn set_backing(&self, backing: Arc<Backing>) {
        self.backing.store(Some(backing));
    }

    /// Returns the pledges behind the lease, if it is one by support.
    #[must_use]
    pub fn backing(&self) -> Option<Arc<Backing>> {
        self.backing.load_full()
    }

    /// Revokes the lease and withdraws the delegate.
    pub fn close(&self) {
        self.set_lease(Moment(0));
        self.delegate.store(None);
    }

    fn has_lease(&self, now: Moment) -> bool {
        let is_upheld =
            |backing| self.support.as_ref().is_some_and(|it| it.load().upholds(backing, now));
        self.backing.load().as_deref().is_some_and(is_upheld)
            || now.0 < self.lease_until.load(Ordering::SeqCst)
    }

    /// Returns a snapshot for a linearizable read if the lease is valid before and after taking it.
    #[must_use]
    pub fn lease_snapshot(
        &self,
        engine: &dyn KvEngine,
        clock: &dyn Clock,
    ) -> Option<Arc<dyn KvSnapshot>> {
        let before = self.delegate()?;
        let began = clock.now();
        if !before.may_serve || !(self.has_lease(began) || planted!(LeaseUnchecked)) {
            return None;
        }
        let snapshot = engine.snapshot();
        let after = self.delegate()?;
        let is_same_leader = after.may_serve && after.term == before.term;
        let now = if planted!(ClockReadBefore) { began } else { clock.now() };
        let has_lease = self.has_lease(now) || planted!(LeaseUnchecked);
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

    /// Returns whether the replica knows its Region's leader.
    #[must_use]
    pub fn knows_leader(&self) -> bool {
        self.view.delegate().is_some_and(|delegate| delegate.leader.is_some())
    }

    /// Returns the replica's descriptor, if it sleeps.
    #[must_use]
    pub fn sleeping_region(&self) -> Option<Arc<Region>> {
        self.view.delegate().filter(|_| self.view.is_asleep()).map(|it| it.region.clone())
    }

    /// Returns the report of a sleeping leader. One that is awake is asked to send its own.
    #[must_use]
    pub fn report(&self) -> Option<RegionReport> {
        let delegate = self.view.delegate()?;
        let asleep = self.view.with_slot(|slot| slot.report(&delegate, self.peer.store));
        if asleep.is_none() && self.is_leader() {
            let _ = self.mailbox.tell(PeerMessage::ReportNow);
        }
        asleep?
    }

    /// Asks a sleeping leader to make way for a replica with free disk space. The Store does that
    /// only for those that are awake.
    pub fn leave_full_disk(&self) {
        if self.view.is_asleep() {
            let _ = self.mailbox.tell(PeerMessage::StepAside { require_free_space: true });
        }
    }

    /// Returns whether the replica cannot apply an entry.
    #[must_use]
    pub fn is_halted(&self) -> bool {
        self.view.delegate().is_some_and(|delegate| delegate.halted)
    }
}

/// The replicas on a Store that currently accept messages, awake or asleep.
#[derive(Default)]
pub struct Router {
    peers: DashMap<RegionId, PeerHandle>,
    index: Mutex<Index>,
    /// The Store is working through replicas that must wake.
    is_waking: AtomicBool,
    /// Counts the heartbeats that committed entries which a replica has acknowledged, but lacks.
    pub missed_commits: AtomicU64,
    pub writes: OpenWrites,
}

#[derive(Default)]
struct Index {
    /// The keys of `peers`, in order.
    all: BTreeSet<RegionId>,
    awake: BTreeSet<RegionId>,
    sleeping_leaders: SleepingLeaders,
    /// The same leaders, by the state of their followers.
    sleeping_groups: Leaders,
    /// The replicas that have fallen asleep since the last [`Router::take_newly_asleep`].
    newly_asleep: BTreeSet<RegionId>,
}

impl Router {
    /// Returns the replica of `region`.
    #[must_use]
    pub fn get(&self, region: RegionId) -> Option<PeerHandle> {
        self.peers.get(&region).map(|handle| handle.value().clone())
    }

    /// Returns the term in which the replica of `region` may serve, if it has a lease at `now`.
    #[must_use]
    pub fn lease_term(&self, region: RegionId, now: Moment) -> Option<Term> {
        let view = &self.peers.get(&region)?.view;
        let term = || view.delegate().filter(|it| it.may_serve).map(|it| it.term);
        let (before, has_lease) = (term()?, view.has_lease(now) || planted!(PdLeaseUnchecked));
        term().filter(|after| has_lease && *after == before)
    }

    /// Reports finished work to the incarnation that requested it. If that incarnation is gone, the
    /// message is dropped: its successor recovers from disk and must not see it.
    pub fn complete(&self, region: RegionId, generation: Generation, message: PeerMessage) {
        let is_requester =
            |peer: &PeerHandle| peer.generation == generation || planted!(FenceForgotten);
        if let Some(peer) = self.peers.get(&region).filter(|peer| is_requester(peer)) {
            let _ = peer.mailbox.tell(message);
        }
    }

    /// Registers an incarnation, replacing any previous one.
    pub fn install(&self, handle: PeerHandle) {
        let (region, is_awake) = (handle.region, !handle.view.is_asleep());
        self.peers.insert(region, handle);
        let mut index = self.index.lock();
        index.all.insert(region);
        index.awake.extend(is_awake.then_some(region));
    }

    /// Removes the replica of `region` and closes its view, if its generation still matches.
    pub fn remove(&self, region: RegionId, generation: Generation) {
        if let Some((_, handle)) =
            self.peers.remove_if(&region, |_, handle| handle.generation == generation)
        {
            self.wake(region, &handle.view);
            handle.view.close();
            let mut index = self.index.lock();
            index.all.remove(&region);
            index.awake.remove(&region);
        }
    }

    /// Records that the replica of `region`, which publishes `view`, has fallen asleep.
    pub fn put_to_sleep(&self, region: RegionId, view: &RegionView, slot: Slot) {
        let mut index = self.index.lock();
        if matches!(slot.role, Sleeper::Leader { .. }) {
            index.sleeping_leaders.add(region, view);
        }
        if let Some((delegate, laggards)) = view.delegate().zip(slot.laggards()) {
            index.sleeping_groups.add(&delegate.region, &laggards);
            // It holds from waking until the first flush.
            view.set_laggards(Some(laggards));
        }
        *view.slot.lock() = Some(slot);
        index.awake.remove(&region);
        index.newly_asleep.insert(region);
    }

    /// Records that the replica is awake again, and returns its slot.
    pub fn wake(&self, region: RegionId, view: &RegionView) -> Option<Slot> {
        let mut index = self.index.lock();
        let slot = view.slot.lock().take()?;
        index.awake.insert(region);
        if matches!(slot.role, Sleeper::Leader { .. }) {
            index.sleeping_leaders.remove(region, view);
        }
        if let Some((delegate, laggards)) = view.delegate().zip(slot.laggards()) {
            index.sleeping_groups.remove(&delegate.region, &laggards);
        }
        Some(slot)
    }

    /// Sums up how the followers of the Store's leaders keep up, and lists those of the `wanted` Stores.
    #[must_use]
    pub fn census(&self, wanted: &[StoreId], support: &SupportView) -> Census {
        let mut census = Census { is_stalled: support.is_stalled, ..Census::default() };
        let (index, mut awake) = (self.index.lock(), Leaders::default());
        for handle in index.awake.iter().filter_map(|id| self.peers.get(id)) {
            let laggards = handle.view.laggards.lock();
            if let Some((delegate, laggards)) = handle.view.delegate().zip(laggards.as_ref()) {
                awake.add(&delegate.region, laggards);
            }
        }
        index.sleeping_groups.count(&mut census, wanted, support);
        drop(index);
        awake.count(&mut census, wanted, support);
        census
    }

    /// Takes the replicas that have fallen asleep since the last call. They may have woken since.
    pub fn take_newly_asleep(&self) -> BTreeSet<RegionId> {
        std::mem::take(&mut self.index.lock().newly_asleep)
    }

    /// Returns the number of replicas.
    #[must_use]
    pub fn count(&self) -> usize {
        self.index.lock().all.len()
    }

    /// Returns the number of replicas that may serve and have a lease at `now`.
    #[must_use]
    pub fn leaders(&self, now: Moment) -> usize {
        self.tenures(now).count
    }

    /// Sums up the replicas that may serve and have a lease at `now`.
    #[must_use]
    pub fn tenures(&self, now: Moment) -> Tenures {
        let mut index = self.index.lock();
        let mut sum = index.sleeping_leaders.with_lease(now);
        for handle in index.awake.iter().filter_map(|id| self.peers.get(id)) {
            let delegate = handle.view.delegate().filter(|it| it.may_serve);
            if let Some(delegate) = delegate.filter(|_| handle.view.has_lease(now)) {
                sum.add(Tenures::of(&delegate));
            }
        }
        sum
    }

    /// Returns the replicas that may lead, except those that have slept since the last call and have
    /// neither gained nor lost a lease by `now`.
    pub fn survey_leaders(&self, now: Moment) -> BTreeSet<RegionId> {
        let mut index = self.index.lock();
        let mut changed = index.sleeping_leaders.take_changed(now);
        changed.extend(&index.awake);
        changed
    }

    /// Returns whether `view` belongs to a sleeping leader whose group had a lease when it was last
    /// checked. If so, a survey will name the leader as soon as that no longer holds.
    #[must_use]
    pub fn is_upheld_asleep(&self, view: &RegionView) -> bool {
        let index = self.index.lock();
        view.is_asleep() && index.sleeping_leaders.is_upheld(view)
    }

    /// Records whether the Store is working through replicas that must wake.
    pub fn set_waking(&self, is_waking: bool) {
        self.is_waking.store(is_waking, Ordering::Relaxed);
    }

    /// Returns whether replicas are still waiting for their turn to wake.
    #[must_use]
    pub fn is_waking(&self) -> bool {
        self.is_waking.load(Ordering::Relaxed)
    }

    /// Returns the next Region after `cursor`, which may be any number. Ids wrap around after the
    /// highest one in use.
    #[must_use]
    pub fn next_after(&self, cursor: RegionId) -> Option<RegionId> {
        let ids = &self.index.lock().all;
        let first = cursor.get().wrapping_add(1) % ids.last()?.next().get();
        ids.range(RegionId(first)..).next().copied()
    }

    /// Returns the first `limit` replicas after `cursor`, ordered by Region id.
    #[must_use]
    pub fn page_after(&self, cursor: RegionId, limit: usize) -> Vec<PeerHandle> {
        let index = self.index.lock();
        index.all.range(cursor.next()..).filter_map(|id| self.get(*id)).take(limit).collect()
    }

    /// Returns the replicas that are awake, ordered by Region id.
    #[must_use]
    pub fn awake(&self) -> Vec<PeerHandle> {
        self.awake_after(RegionId(0), usize::MAX)
    }

    /// Returns the first `limit` replicas after `cursor` that are awake.
    #[must_use]
    pub fn awake_after(&self, cursor: RegionId, limit: usize) -> Vec<PeerHandle> {
        let index = self.index.lock();
        index.awake.range(cursor.next()..).filter_map(|id| self.get(*id)).take(limit).collect()
    }

    /// Returns all replicas, ordered by Region id. Not for anything periodic.
    #[must_use]
    pub fn list(&self) -> Vec<(RegionId, PeerHandle)> {
        self.list_with(|handle| Some((handle.region, handle.clone())))
    }

    /// Like [`Router::list`], but without cloning each mailbox. `pick` must not use the router.
    pub fn list_with<T>(&self, mut pick: impl FnMut(&PeerHandle) -> Option<T>) -> Vec<T> {
        let index = self.index.lock();
        index.all.iter().filter_map(|id| pick(self.peers.get(id)?.value())).collect()
    }
}

#[cfg(test)]
mod tests;
