//! Per-key lock-wait queues, oldest transaction first. The one exception is the deletion of a key whose
//! lease has expired, which goes to the front.
//!
//! A woken waiter may get a conflict instead of the lock, and ask again. If the others followed at
//! once, all would race, and some would lose every time. So the first gets a *head start*: the key
//! is free for new requests while the queue sleeps on. If nobody takes it in time, the queue wakes.
use super::{CommandId, Task};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::txn::LockInfo;
use troupe_types::txn::deadlock::WaitEdge;
use troupe_types::{Key, Moment, RegionId, Timestamp};

/// A command waiting for a lock.
#[derive(Debug)]
pub struct Waiting<W> {
    /// Runs again when it is woken.
    pub task: Task<W>,
    pub start_ts: Timestamp,
    /// See [`troupe_types::TxnCommand::ends_lease`].
    pub ends_lease: bool,
    pub key: Key,
    pub since: Moment,
    /// When the wait times out.
    pub until: Moment,
}

/// Sort key within a queue. The flag is `false` for lease deletions, so they sort first.
type Place = (bool, Timestamp, CommandId);

impl<W> Waiting<W> {
    fn place(&self, id: CommandId) -> Place {
        (!self.ends_lease, self.start_ts, id)
    }
}

/// A lock as last observed or acquired by a command.
#[derive(Clone, Debug)]
pub struct SeenLock {
    pub lock: Box<LockInfo>,
    /// When the lock was observed.
    pub at: Moment,
}

/// The waiters for one key.
#[derive(Debug)]
struct Queue {
    held_by: SeenLock,
    /// If set, `held_by` is gone, and this is the end of the head start, which may have passed.
    head_start: Option<Moment>,
    waiters: BTreeSet<Place>,
}

/// All lock waiters, indexed by command, key and timeout.
#[derive(Debug)]
pub struct WaitQueues<W> {
    all: BTreeMap<CommandId, Waiting<W>>,
    by_key: BTreeMap<Key, Queue>,
    ends: BTreeSet<(Moment, CommandId)>,
    /// Also lists head starts that were cut short.
    head_starts: BTreeSet<(Moment, Key)>,
    bytes: usize,
}

impl<W> Default for WaitQueues<W> {
    fn default() -> Self {
        Self {
            all: BTreeMap::new(),
            by_key: BTreeMap::new(),
            ends: BTreeSet::new(),
            head_starts: BTreeSet::new(),
            bytes: 0,
        }
    }
}

impl<W> WaitQueues<W> {
    /// Returns whether there are no waiters.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the number of waiters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the total size of the waiting commands.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a waiter and records `held_by` as the key's current lock.
    pub fn add(&mut self, id: CommandId, waiting: Waiting<W>, held_by: SeenLock) {
        let place = waiting.place(id);
        let new = || Queue { held_by: held_by.clone(), head_start: None, waiters: BTreeSet::new() };
        let queue = self.by_key.entry(waiting.key.clone()).or_insert_with(new);
        (queue.held_by, queue.head_start) = (held_by, None);
        queue.waiters.insert(place);
        self.ends.insert((waiting.until, id));
        self.bytes += waiting.task.command.approximate_bytes();
        let before = self.all.insert(id, waiting);
        assert!(before.is_none(), "the command is already waiting");
    }

    /// Removes and returns a waiter.
    pub fn remove(&mut self, id: CommandId) -> Option<Waiting<W>> {
        let waiting = self.all.remove(&id)?;
        self.ends.remove(&(waiting.until, id));
        self.bytes -= waiting.task.command.approximate_bytes();
        if let Some(queue) = self.by_key.get_mut(&waiting.key) {
            queue.waiters.remove(&waiting.place(id));
            if queue.waiters.is_empty() {
                self.by_key.remove(&waiting.key);
            }
        }
        Some(waiting)
    }

    /// Returns the wait of command `id`, if it is waiting.
    #[must_use]
    pub fn get(&self, id: CommandId) -> Option<&Waiting<W>> {
        self.all.get(&id)
    }

    /// Returns the command to wake when `key` is released.
    #[must_use]
    pub fn oldest(&self, key: &Key) -> Option<CommandId> {
        self.by_key.get(key)?.waiters.first().map(|(.., id)| *id)
    }

    /// Returns the commands of transaction `start_ts` that are waiting for `key`.
    #[must_use]
    pub fn of_txn(&self, start_ts: Timestamp, key: &Key) -> Vec<CommandId> {
        let Some(queue) = self.by_key.get(key) else { return Vec::new() };
        let all = [false, true].into_iter().flat_map(|class| {
            queue
                .waiters
                .range((class, start_ts, CommandId::MIN)..=(class, start_ts, CommandId::MAX))
        });
        all.map(|(.., id)| *id).collect()
    }

    /// Returns the tag of a command of transaction `start_ts` that is waiting for `key`.
    #[must_use]
    pub fn tag(&self, start_ts: Timestamp, key: &Key) -> Option<Bytes> {
        Some(self.get(self.of_txn(start_ts, key).pop()?)?.task.hints.tag.clone())
    }

    /// Records that a key was locked. If its holder is new, returns one of the waits for it.
    pub fn set_lock(&mut self, held_by: SeenLock) -> Option<WaitEdge> {
        let (key, holder) = (held_by.lock.key.clone(), held_by.lock.start_ts);
        let queue = self.by_key.get_mut(&key)?;
        let before = std::mem::replace(&mut queue.held_by, held_by);
        if queue.head_start.take().is_none() && before.lock.start_ts == holder {
            return None;
        }
        let (_, waiter, _) = queue.waiters.iter().find(|(_, start_ts, _)| *start_ts != holder)?;
        Some(WaitEdge { waiter: *waiter, holder, key })
    }

    /// Begins a head start, unless `key` has had one since it was last locked. Returns one of its
    /// waits, which have no holder now.
    pub fn begin_head_start(&mut self, key: &Key, until: Moment) -> Option<WaitEdge> {
        let queue = self.by_key.get_mut(key).filter(|queue| queue.head_start.is_none())?;
        queue.head_start = Some(until);
        self.head_starts.insert((until, key.clone()));
        let (_, waiter, _) = *queue.waiters.first()?;
        Some(WaitEdge { waiter, holder: Timestamp::ZERO, key: key.clone() })
    }

    /// Returns the next key whose head start has run out unused by `now`.
    pub fn pop_head_start(&mut self, now: Moment) -> Option<Key> {
        while self.head_starts.first()?.0 <= now {
            let (until, key) = self.head_starts.pop_first()?;
            if self.by_key.get(&key).is_some_and(|queue| queue.head_start == Some(until)) {
                return Some(key);
            }
        }
        None
    }

    /// Returns the last observed lock on `key`, if it has waiters.
    #[must_use]
    pub fn lock(&self, key: &Key) -> Option<&SeenLock> {
        self.by_key.get(key).map(|queue| &queue.held_by)
    }

    /// Returns the transaction that holds the lock on `key`, if it has waiters.
    #[must_use]
    pub fn holder(&self, key: &Key) -> Option<Timestamp> {
        let queue = self.by_key.get(key).filter(|queue| queue.head_start.is_none())?;
        Some(queue.held_by.lock.start_ts)
    }

    /// Returns the first waiter that has timed out by `now`.
    #[must_use]
    pub fn overdue(&self, now: Moment) -> Option<CommandId> {
        self.ends.first().filter(|(until, _)| *until <= now).map(|(_, id)| *id)
    }

    /// Returns the earliest end of a wait or a head start.
    #[must_use]
    pub fn next_end(&self) -> Option<Moment> {
        let head_start = self.head_starts.first().map(|(until, _)| *until);
        self.ends.first().map(|(until, _)| *until).into_iter().chain(head_start).min()
    }

    /// Returns the waiters in `region`.
    #[must_use]
    pub fn in_region(&self, region: RegionId) -> Vec<CommandId> {
        let there = self.all.iter().filter(|(_, w)| w.task.target.region == region);
        there.map(|(id, _)| *id).collect()
    }

    /// Returns all waits in arrival order, each with its wait-for edge.
    pub fn iter(&self) -> impl Iterator<Item = (&Waiting<W>, WaitEdge)> {
        self.all.values().map(|waiting| {
            let (waiter, key) = (waiting.start_ts, waiting.key.clone());
            let holder = self.holder(&key).unwrap_or_default();
            (waiting, WaitEdge { waiter, holder, key })
        })
    }
}
