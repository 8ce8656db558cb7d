//! Isolates the block caches of multiple logs in one process.
//!
//! raft-engine 0.4.2 caches the last block read by each thread, keyed only by file number and
//! offset. Every log numbers its files from 1, so a thread that reads two logs may get entries from
//! the wrong one, and a purge on that thread would even persist them. To avoid this, each thread is
//! bound to the first log it reads, and its reads of any other log run on a fresh thread.
use crate::error::StorageError;
use rayon::{ThreadPool, ThreadPoolBuilder};
use std::cell::Cell;
use std::io::Error;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    /// The log that this thread's cache belongs to, or 0 if none.
    static OWNER: Cell<u64> = const { Cell::new(0) };
}

static NEXT: AtomicU64 = AtomicU64::new(1);

/// A process-wide unique id for an open log. Reopening a log gives it a new id.
#[derive(Debug)]
pub(super) struct CacheOwner {
    id: u64,
    /// Started with the log, because a read must not depend on a thread that may fail to start.
    reader: ThreadPool,
}

impl CacheOwner {
    pub(super) fn new(dir: &Path) -> Result<Self, StorageError> {
        let reader = ThreadPoolBuilder::new().num_threads(1).thread_name(|_| "log-read".to_owned());
        let reader = reader
            .build()
            .map_err(|e| StorageError::io("starting a thread", dir, Error::other(e)))?;
        Ok(Self { id: NEXT.fetch_add(1, Ordering::Relaxed), reader })
    }

    /// Runs `read` on a thread whose cache holds no block of another log.
    pub(super) fn run<T: Send>(&self, read: impl FnOnce() -> T + Send) -> T {
        let owner = OWNER.get();
        if owner == 0 {
            OWNER.set(self.id);
        }
        if owner == 0 || owner == self.id {
            return read();
        }
        self.reader.install(read)
    }
}
