//! The latest waits for locks and for the disk on this node.
//!
//! Most slow requests have no trace. Their gateway looks here instead, as soon as they end, so the
//! lists can be short.
use crate::env::Env;
use crate::trace::path::LOCKS;
use crate::trace::{OpenSpan, Place, SpanKind};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::txn::LockInfo;
use troupe_types::txn::deadlock::WaitChange;
use troupe_types::{Key, Moment, StoreId, Timestamp, TraceTags};

const KEPT: usize = 1024;
const MIN_LOCK_WAIT: Duration = Duration::from_millis(1);
const MIN_SYNC: Duration = Duration::from_millis(10);
/// Longer keys are cut.
pub const KEY_BYTES: usize = 256;

/// Copies the start of `key`, which may be part of a large buffer.
#[must_use]
pub fn kept_key(key: &[u8]) -> Key {
    Key::copy_from_slice(&key[..key.len().min(KEY_BYTES)])
}

/// Adds a wait for `holder` that ends now to the traces of `tags`. `owner` is the Store or service in which
/// the request has waited. The span names no key, because monitors may read traces.
pub fn trace_wait(
    env: &Env,
    tags: &TraceTags,
    owner: impl Display,
    holder: Timestamp,
    began: Moment,
) {
    if let Some(mut open) = OpenSpan::begin(env, tags, SpanKind::Message, "LockWait", LOCKS) {
        open.span.to = Place { kind: LOCKS.into(), name: format!("{owner}/{LOCKS}").into() };
        open.span.about = format!("held by transaction {}", holder.get()).into();
        open.span.sent = began;
    }
}

/// A finished wait for a lock or a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockWait {
    pub store: StoreId,
    pub waiter: Timestamp,
    /// The transaction that had the lock when the wait began.
    pub holder: Timestamp,
    pub key: Key,
    /// The holder's primary.
    pub primary: Option<Key>,
    pub began: Moment,
    pub ended: Moment,
}

impl LockWait {
    /// Returns how long it lasted.
    #[must_use]
    pub fn took(&self) -> Duration {
        self.ended.since(self.began)
    }
}

struct SlowSync {
    store: Arc<str>,
    began: Moment,
    ended: Moment,
}

/// Both lists are in the order in which the waits ended, give or take a moment.
#[derive(Default)]
pub struct WaitLog {
    locks: Mutex<VecDeque<LockWait>>,
    syncs: Mutex<VecDeque<SlowSync>>,
}

fn push<T>(list: &Mutex<VecDeque<T>>, item: T) {
    let mut list = list.lock();
    list.truncate(KEPT - 1);
    list.push_front(item);
}

impl WaitLog {
    /// Notes a sync of the Raft log of the Store called `store`, if it was slow.
    pub fn add_sync(&self, store: &str, began: Moment, ended: Moment) {
        if ended.since(began) >= MIN_SYNC {
            push(&self.syncs, SlowSync { store: store.into(), began, ended });
        }
    }

    /// Returns the Store that has spent the most time in slow syncs after `since`, and that time.
    #[must_use]
    pub fn slowest_disk(&self, since: Moment) -> Option<(Arc<str>, Duration)> {
        let mut sums = BTreeMap::<_, Duration>::new();
        for sync in self.syncs.lock().iter().take_while(|it| it.ended > since) {
            *sums.entry(sync.store.clone()).or_default() += sync.ended.since(sync.began.max(since));
        }
        sums.into_iter().max_by_key(|(_, time)| *time)
    }

    /// Returns the waits of transaction `waiter` that began at or after `since`.
    #[must_use]
    pub fn of_txn(&self, waiter: Timestamp, since: Moment) -> Vec<LockWait> {
        let locks = self.locks.lock();
        let recent = locks.iter().take_while(|it| it.ended >= since);
        recent.filter(|it| it.waiter == waiter && it.began >= since).cloned().collect()
    }
}

/// Times a scheduler's waits from its reports to the deadlock detector. Holds no more waits than the
/// scheduler does.
#[derive(Default)]
pub struct OpenWaits(BTreeMap<(Timestamp, Key), (Moment, Timestamp, Option<Key>)>);

impl OpenWaits {
    /// Handles a report of `store`. `lock_on` returns the lock that a key's waiters have last seen.
    /// Returns the wait that has ended, unless it was very short.
    pub fn follow<'a>(
        &mut self,
        observer: &super::Observer,
        (store, now): (StoreId, Moment),
        change: &WaitChange,
        lock_on: impl FnOnce(&Key) -> Option<&'a LockInfo>,
    ) -> Option<LockWait> {
        match change {
            // Waits are reported again and again, and the first report counts.
            WaitChange::Waiting(edge) => {
                self.0.entry((edge.waiter, edge.key.clone())).or_insert_with(|| {
                    observer.calls.watch(edge.holder);
                    let lock = lock_on(&edge.key).filter(|it| it.start_ts == edge.holder);
                    (now, edge.holder, lock.map(|it| it.primary.clone()))
                });
            }
            WaitChange::Ended { waiter, key } => {
                if let Some((began, holder, primary)) = self.0.remove(&(*waiter, key.clone()))
                    && now.since(began) >= MIN_LOCK_WAIT
                {
                    let (waiter, key) = (*waiter, kept_key(key));
                    let primary = primary.as_deref().map(kept_key);
                    let wait = LockWait { store, waiter, holder, key, primary, began, ended: now };
                    observer.contention.add((store, now), &wait.key, holder, Some(wait.took()));
                    push(&observer.waits.locks, wait.clone());
                    return Some(wait);
                }
            }
        }
        None
    }
}
