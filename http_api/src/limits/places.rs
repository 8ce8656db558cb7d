//! Connection slots. When all are taken, a new connection evicts the one whose client has kept the
//! node waiting longest.
//!
//! Keeping connections sorted would make every request take a lock shared by all workers. Instead,
//! each is indexed by the last time it was known to be busy. Eviction checks only the first entry,
//! and reinserts it if that connection has been active since.
use super::connection::Connection;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use troupe_types::Moment;

/// Delay before a busy connection is checked again.
const RECHECK_DELAY: Duration = Duration::from_millis(100);

/// The last time a connection was known to be busy, and its memory address.
type EvictionKey = (Moment, usize);

/// Connections that share a limit.
pub(super) struct Slots {
    max: usize,
    taken: AtomicUsize,
    /// All open connections, including evicted ones.
    open: Mutex<BTreeMap<EvictionKey, Weak<Connection>>>,
}

/// A connection's slot, released on drop.
pub(super) struct Slot(pub(super) Arc<Slots>);

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Slots {
    pub(super) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, taken: AtomicUsize::new(0), open: Mutex::default() })
    }

    /// Takes a slot, evicting another connection if necessary. Returns `None` if all are busy.
    pub(super) fn take(self: &Arc<Self>, now: Moment) -> Option<Slot> {
        loop {
            match self.take_free(self.max) {
                Err(_) if self.evict_one(now) => {}
                taken => return taken.ok(),
            }
        }
    }

    /// Takes a free slot if fewer than `limit` are taken. Fails with the limit that applies.
    pub(super) fn take_free(self: &Arc<Self>, limit: usize) -> Result<Slot, usize> {
        let limit = limit.min(self.max);
        let grown = |taken: usize| (taken < limit).then_some(taken + 1);
        self.taken
            .try_update(Ordering::Relaxed, Ordering::Relaxed, grown)
            .map(|_| Slot(self.clone()))
            .map_err(|_| limit)
    }

    /// Takes a slot regardless of the limit.
    pub(super) fn add(self: &Arc<Self>) -> Slot {
        self.taken.fetch_add(1, Ordering::Relaxed);
        Slot(self.clone())
    }

    pub(super) fn are_free(&self) -> bool {
        self.taken.load(Ordering::Relaxed) == 0
    }

    /// Registers a new connection.
    pub(super) fn note(&self, now: Moment, connection: &Arc<Connection>) {
        let address = Arc::as_ptr(connection) as usize;
        self.open.lock().insert((now, address), Arc::downgrade(connection));
    }

    /// Removes a connection that was noted at `then`, so that a sweep need not visit every finished
    /// stream. Does nothing if the index is locked, because a sweep may be dropping this stream.
    pub(super) fn forget(&self, then: Moment, connection: &Connection) {
        if let Some(mut open) = self.open.try_lock() {
            open.remove(&(then, std::ptr::from_ref(connection) as usize));
        }
    }

    /// Evicts the connection that has kept the node waiting longest. Returns `false` if none has.
    fn evict_one(&self, now: Moment) -> bool {
        let mut open = self.open.lock();
        while let Some(first) = open.first_entry().filter(|first| first.key().0 <= now) {
            let ((noted, address), weak) = first.remove_entry();
            let Some(connection) = weak.upgrade() else { continue };
            let Err(waits_since) = connection.evict_if_waiting(noted, now) else {
                open.insert((Moment::NEVER, address), weak);
                return true;
            };
            let at_work_until = waits_since.unwrap_or_else(|| now.after(RECHECK_DELAY));
            open.insert((at_work_until, address), weak);
        }
        false
    }

    /// Returns the number of slots held by `client`.
    pub(super) fn of_client(&self, client: Option<IpAddr>) -> usize {
        let open = self.open.lock();
        let connections = open.values().filter_map(Weak::upgrade);
        connections.filter(|it| it.client() == client && !it.is_evicted()).count()
    }

    /// Removes closed connections, and those for which `ends` returns true.
    pub(super) fn sweep(&self, ends: impl Fn(&Connection) -> bool) {
        self.open.lock().retain(|_, connection| connection.upgrade().is_some_and(|it| !ends(&it)));
    }
}
