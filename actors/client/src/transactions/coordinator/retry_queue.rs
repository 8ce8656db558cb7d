//! Makes retries take turns on contended keys.
//!
//! When optimistic transactions write a key concurrently, one commits and the rest retry. Hundreds of
//! them would flood the nodes with doomed attempts. After a conflict, a transaction therefore waits
//! for its turn on the key, so each node has one retry in flight however many clients there are.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use troupe_types::{Key, Moment};

/// The queues of all keys on which a turn is held or awaited.
#[derive(Debug, Default)]
pub(crate) struct RetryQueues(Mutex<BTreeMap<Key, Arc<Semaphore>>>);

impl RetryQueues {
    /// Waits for a turn on `key`, in FIFO order.
    pub(crate) async fn wait(self: &Arc<Self>, key: Key) -> Turn {
        let mut turn = Turn { queues: self.clone(), key, permit: None };
        let queue = {
            let mut keys = self.0.lock();
            let queue = keys.entry(turn.key.clone());
            queue.or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
        };
        turn.permit = queue.acquire_owned().await.ok();
        turn
    }

    /// Returns whether a turn is held or awaited on any of `keys`.
    pub(super) fn has_any<'a>(&self, mut keys: impl Iterator<Item = &'a Key>) -> bool {
        let queues = self.0.lock();
        keys.any(|key| queues.contains_key(key))
    }

    /// Returns the number of keys that have a queue.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.lock().len()
    }
}

/// A place in a key's queue, which becomes the turn on reaching the front. Released on drop.
#[derive(Debug)]
pub(crate) struct Turn {
    queues: Arc<RetryQueues>,
    key: Key,
    permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.permit = None;
        let mut keys = self.queues.0.lock();
        // Each waiter also holds a reference.
        if keys.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            keys.remove(&self.key);
        }
    }
}

/// A request's turn, if any, and when it was acquired. Shared by all attempts of the request.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeldTurn(Arc<Mutex<Option<(Turn, Moment)>>>);

impl HeldTurn {
    pub(super) fn is_at(&self, key: &Key) -> bool {
        self.0.lock().as_ref().is_some_and(|(turn, _)| turn.key == *key)
    }

    pub(crate) fn since(&self) -> Option<Moment> {
        self.0.lock().as_ref().map(|(_, since)| *since)
    }

    pub(super) fn set(&self, turn: Turn, since: Moment) {
        *self.0.lock() = Some((turn, since));
    }

    /// Releases the turn to the next waiter.
    pub(super) fn release(&self) {
        // Drop the turn outside the lock.
        let _turn = self.0.lock().take();
    }
}
