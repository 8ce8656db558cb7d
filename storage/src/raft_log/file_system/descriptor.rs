//! Limits the descriptors of the Raft logs. raft-engine holds each of its files open, and nothing
//! limits their number. Files beyond the logs' share are therefore open only while they are in use.
use super::InnerHandle;
use raft_engine::env::{DefaultFileSystem, FileSystem, Permission};
use rustix::process::{Resource, getrlimit};
use std::io::Result;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The limit on open files is divided by this; `config/src/open_files.rs` leaves that share free.
const SHARE: u64 = 32;

/// The files that all logs of this process keep open.
static KEPT: AtomicU64 = AtomicU64::new(0);

pub(super) enum Descriptor {
    Kept(Arc<InnerHandle>),
    /// Open while the file has a reader or a writer.
    OnDemand(parking_lot::Mutex<Weak<InnerHandle>>),
}

impl Descriptor {
    pub(super) fn new(opened: InnerHandle) -> Self {
        let max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / SHARE;
        let one_more = |kept| (kept < max).then_some(kept + 1);
        match KEPT.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Self::Kept(Arc::new(opened)),
            Err(_) => Self::OnDemand(parking_lot::Mutex::default()),
        }
    }

    /// Returns the open file. A sync thus uses the descriptor of the writes, and sees their errors.
    pub(super) fn get(&self, path: &Path, permission: Permission) -> Result<Arc<InnerHandle>> {
        let mut shared = match self {
            Self::Kept(open) => return Ok(open.clone()),
            Self::OnDemand(shared) => shared.lock(),
        };
        if let Some(open) = shared.upgrade() {
            return Ok(open);
        }
        let open = Arc::new(DefaultFileSystem.open(path, permission)?);
        *shared = Arc::downgrade(&open);
        Ok(open)
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        if matches!(self, Self::Kept(_)) {
            KEPT.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
