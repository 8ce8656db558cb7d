//! The limit on open files, which the nodes of one process share.
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::atomic::{AtomicUsize, Ordering};

static NODES: AtomicUsize = AtomicUsize::new(1);

/// Raises the process's limit as far as it may, and divides it among this many `nodes`.
pub fn raise_limit(nodes: usize) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the current limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    NODES.store(nodes.max(1), Ordering::Relaxed);
}

/// Returns how many files one node may have open.
#[must_use]
pub fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current.and_then(|it| usize::try_from(it).ok());
    limit.unwrap_or(usize::MAX) / NODES.load(Ordering::Relaxed)
}
