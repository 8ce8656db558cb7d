//! Lets a test block a node's disk threads, as if a sync had hung, or slow them down.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// A node's blocked threads, by name: `log`, `apply`, `bulk`, `install`, `chores`, `gc`, `get`, `read`, `wake`
/// or `snap`. Initially empty, and persists across crashes.
#[derive(Debug, Default)]
pub struct Holds {
    held: Mutex<BTreeSet<&'static str>>,
    slowed: Mutex<BTreeMap<&'static str, Duration>>,
    released: Notify,
}

impl Holds {
    /// Stops thread `name` from starting new jobs.
    pub fn hold(&self, name: &'static str) {
        self.held.lock().unwrap().insert(name);
    }

    /// Makes each job occupy thread `name` for about `time`.
    pub fn slow(&self, name: &'static str, time: Duration) {
        self.slowed.lock().unwrap().insert(name, time);
    }

    /// Returns how long each job occupies thread `worker`, if it is slow.
    pub fn slowness(&self, worker: &str) -> Option<Duration> {
        let slowed = self.slowed.lock().unwrap();
        slowed.iter().find(|(name, _)| worker.ends_with(**name)).map(|(_, time)| *time)
    }

    /// Lets thread `name` run at its normal speed.
    pub fn release(&self, name: &'static str) {
        self.held.lock().unwrap().remove(name);
        self.slowed.lock().unwrap().remove(name);
        self.released.notify_waiters();
    }

    /// Lets all threads run at their normal speed.
    pub fn release_all(&self) {
        self.held.lock().unwrap().clear();
        self.slowed.lock().unwrap().clear();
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
