//! The memory budget for log entries, shared by all replicas on a Store.
//!
//! An entry stays in its replica's cache (`storage.rs`) until it is durable, passed to Apply and
//! sent to all active followers. Apply then holds it (`backlog.rs`) until it is applied, so an idle
//! Region holds nothing. While the Store is over budget:
//!
//! 1. caches keep only entries that are not yet durable; the rest are read from the log on demand;
//! 2. Apply gets one small page per Region at a time;
//! 3. a replica that holds more than one message's worth accepts no new entries: a leader rejects
//!    writes as busy, and a follower drops appends, which the leader re-sends.
//!
//! None of these makes one Region wait for another: a replica's usage shrinks as its own entries
//! are persisted and applied, and a replica that holds little can always proceed.
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The total bytes of entries held by a Store's replicas, and the limit on that total.
#[derive(Debug, Default)]
pub struct EntryMemory {
    limit: u64,
    held: AtomicU64,
    is_withdrawn: AtomicBool,
}

impl EntryMemory {
    /// Creates an unused budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: u64) -> Arc<Self> {
        Self::holding(limit, 0)
    }

    pub(super) fn holding(limit: u64, held: u64) -> Arc<Self> {
        Arc::new(Self { limit, held: AtomicU64::new(held), is_withdrawn: false.into() })
    }

    /// Takes the whole budget away while the node is short of memory, or gives it back.
    pub fn withdraw(&self, is_withdrawn: bool) {
        self.is_withdrawn.store(is_withdrawn, Ordering::Relaxed);
    }

    /// Returns the bytes held by all replicas. A withdrawn budget counts as held, so that recordings have it.
    #[must_use]
    pub fn held(&self) -> u64 {
        let withdrawn = if self.is_withdrawn.load(Ordering::Relaxed) { self.limit } else { 0 };
        self.held.load(Ordering::Relaxed).saturating_add(withdrawn)
    }

    /// Returns whether usage exceeds the limit.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.held() > self.limit
    }
}

/// The bytes that one replica's cache or backlog has charged to the budget. Released on drop.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Held {
    #[serde(skip)]
    memory: Arc<EntryMemory>,
    bytes: u64,
}

impl Held {
    pub(super) fn empty(memory: &Arc<EntryMemory>) -> Self {
        Self { memory: memory.clone(), bytes: 0 }
    }

    /// Switches to `memory`, which must already count these bytes.
    pub(super) fn move_to(&mut self, memory: &Arc<EntryMemory>) {
        self.memory = memory.clone();
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn memory(&self) -> &EntryMemory {
        &self.memory
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.memory.held.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn remove(&mut self, bytes: u64) {
        self.bytes -= bytes;
        self.memory.held.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn clear(&mut self) {
        self.remove(self.bytes);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.clear();
    }
}
