//! Isolates the block caches of multiple logs in one process.
//!
//! raft-engine 0.4.2 caches the last block read by each thread, keyed only by file number and
//! offset. Every log numbers its files from 1, so a thread that reads two logs may get entries from
//! the wrong one, and a purge on that thread would even persist them. To avoid this, each thread is
//! bound to the first log it reads, and its reads of any other log run on a fresh thread.
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    /// The log that this thread's cache belongs to, or 0 if none.
    static OWNER: Cell<u64> = const { Cell::new(0) };
}

static NEXT: AtomicU64 = AtomicU64::new(1);

/// A process-wide unique id for an open log. Reopening a log gives it a new id.
#[derive(Debug)]
pub(super) struct CacheOwner(u64);

impl CacheOwner {
    pub(super) fn new() -> Self {
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// Runs `read` on a thread whose cache holds no block of another log.
    pub(super) fn run<T: Send>(&self, read: impl FnOnce() -> T + Send) -> T {
        let owner = OWNER.get();
        if owner == 0 {
            OWNER.set(self.0);
        }
        if owner == 0 || owner == self.0 {
            return read();
        }
        std::thread::scope(|scope| scope.spawn(read).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
