//! The calls of TiKV's clients that may explain a slow transaction, found by its start timestamp.
//!
//! | list | calls |
//! |---|---|
//! | slow | took longer than `http.slow-request`, or failed |
//! | quick | were turned away by a lock or a conflict, or are writes of a transaction that others waited for |
//!
//! A client that meets a lock backs off and asks again, so a slow statement may have no slow call. Quick
//! calls have a list of their own, because a hot key causes thousands each second.
use crate::env::spread;
use crate::trace::path::Delay;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use troupe_types::Timestamp;
pub use troupe_types::report::requests::{LockMet, TxnCall};

/// Number of calls in each list. Both together take at most 7 MB.
pub const CALLS_KEPT: usize = 4096;
/// Maximum number of calls that a node returns from each list: a transaction's own, and those that it
/// has blocked.
pub const CALLS_SHOWN: usize = 100;
const WATCHED: usize = 32;

/// A node's recent calls, newest first.
#[derive(Default)]
pub struct CallLog {
    slow: Mutex<VecDeque<TxnCall>>,
    quick: Mutex<VecDeque<TxnCall>>,
    /// Recent holders of locks that were in the way. A newer one may take an older one's slot.
    watched: [AtomicU64; WATCHED],
}

impl CallLog {
    #[inline]
    fn slot(&self, txn: Timestamp) -> &AtomicU64 {
        &self.watched[spread(txn.get(), WATCHED)]
    }

    /// Asks for the further writes of transaction `holder`, which show when it let go of its locks.
    pub fn watch(&self, holder: Timestamp) {
        self.slot(holder).store(holder.get(), Relaxed);
    }

    /// Returns whether the writes of `txn`, which must not be 0, are wanted. Takes no lock.
    #[must_use]
    #[inline]
    pub fn is_watched(&self, txn: Timestamp) -> bool {
        self.slot(txn).load(Relaxed) == txn.get()
    }

    /// Adds a call to one of the lists.
    pub fn add(&self, call: TxnCall, is_slow: bool) {
        let mut list = if is_slow { &self.slow } else { &self.quick }.lock();
        list.truncate(CALLS_KEPT - 1);
        list.push_front(call);
    }

    /// Notes what the trace of slow request `id` says about its delay.
    pub fn explain(&self, id: u64, delay: Delay) {
        if let Some(call) = self.slow.lock().iter_mut().find(|it| it.request.id == id) {
            call.request.delay = Some(delay);
        }
    }

    /// Returns the latest calls of `txn`, and those of others that met its locks. Without a
    /// transaction, returns the latest slow calls of all.
    #[must_use]
    pub fn find(&self, txn: Option<Timestamp>) -> Vec<TxnCall> {
        let Some(txn) = txn else {
            return self.slow.lock().iter().take(CALLS_SHOWN).cloned().collect();
        };
        let is_own = |it: &&TxnCall| it.start_ts == txn;
        let is_blocked = |it: &&TxnCall| {
            it.start_ts != txn && it.lock.as_ref().is_some_and(|it| it.holder == txn)
        };
        let mut found = Vec::new();
        for list in [&self.slow, &self.quick] {
            let list = list.lock();
            found.extend(list.iter().filter(is_own).take(CALLS_SHOWN).cloned());
            found.extend(list.iter().filter(is_blocked).take(CALLS_SHOWN).cloned());
        }
        found
    }
}

#[cfg(test)]
mod tests;
