//! Lets a test block a node's disk threads, as if a sync had hung.
use std::collections::BTreeSet;
use std::sync::Mutex;
use tokio::sync::Notify;

/// A node's blocked threads, by name: `log`, `apply`, `bulk`, `install`, `chores`, `gc`, `get`, `read`, `wake`
/// or `snap`. Initially empty, and persists across crashes.
#[derive(Debug, Default)]
pub struct Holds {
    held: Mutex<BTreeSet<&'static str>>,
    released: Notify,
}

impl Holds {
    /// Stops thread `name` from starting new jobs.
    pub fn hold(&self, name: &'static str) {
        self.held.lock().unwrap().insert(name);
    }

    /// Unblocks thread `name`.
    pub fn release(&self, name: &'static str) {
        self.held.lock().unwrap().remove(name);
        self.released.notify_waiters();
    }

    /// Unblocks all threads.
    pub fn release_all(&self) {
        self.held.lock().unwrap().clear();
        self.released.notify_waiters();
    }

    fn is_held(&self, worker: &str) -> bool {
        self.held.lock().unwrap().iter().any(|name| worker.ends_with(name))
    }

    /// Waits until thread `worker` is unblocked.
    pub async fn pass(&self, worker: &str) {
        loop {
            // Subscribe before checking, so that a release in between is not missed.
            let released = self.released.notified();
            if !self.is_held(worker) {
                return;
            }
            released.await;
        }
    }
}
