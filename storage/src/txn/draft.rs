//! Accumulates a command's output as it executes.
use super::{Executed, TxnContext};
use crate::error::StorageError;
use crate::mvcc::keys::Ordered;
use crate::mvcc::{Lock, Reader, WriteRecord};
use bytes::Bytes;
use troupe_types::command::{TxnCf, TxnChange};
use troupe_types::txn::{LockKind, TxnError, TxnReply, WriteKind};
use troupe_types::{Key, Timestamp};

/// Each change to a shared lock rewrites all locks on its key. These limits keep that row below 6 KiB, so
/// that a resolver's command for 1,024 keys fits in a Raft entry.
const MAX_SHARERS: usize = 32;
const MAX_SHARER_PRIMARY_BYTES: usize = 128;

/// Why a command ends early.
#[derive(Debug)]
pub(super) enum Stop {
    /// The command is rejected and changes nothing.
    Rejected(TxnError),
    Failed(StorageError),
}

impl From<TxnError> for Stop {
    fn from(error: TxnError) -> Self {
        Self::Rejected(error)
    }
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

/// A reply, or the reason why the command stopped early.
pub(super) type Decision = Result<TxnReply, Stop>;

/// An existing lock on a key.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) lock: Lock,
    /// Whether the lock exists only in memory.
    pub(super) in_memory: bool,
}

impl Held {
    /// Returns whether the lock belongs to the transaction `start_ts`.
    pub(super) fn is_of(&self, start_ts: Timestamp) -> bool {
        self.lock.start_ts == start_ts
    }

    pub(super) fn is_pessimistic(&self) -> bool {
        self.lock.kind == LockKind::Pessimistic
    }
}

/// A key in both its stored and encoded forms.
pub(super) struct EncodedKey<'a> {
    pub(super) key: &'a Key,
    pub(super) ordered: Ordered,
    /// The shared locks of other transactions, which every change to the key's row must keep.
    sharers: Vec<Lock>,
}

impl<'a> EncodedKey<'a> {
    /// Describes a key without shared locks. Use [`TxnContext::open`] for any other.
    pub(super) fn of(key: &'a Key) -> Self {
        Self { key, ordered: Ordered::of(key), sharers: Vec::new() }
    }

    /// Returns the lock that keeps the transaction `start_ts` from locking the key, if there is one.
    pub(super) fn blocker<'b>(
        &'b self,
        held: Option<&'b Held>,
        start_ts: Timestamp,
        is_shared: bool,
    ) -> Option<&'b Lock> {
        if let Some(other) = held.filter(|held| !held.is_of(start_ts)) {
            return Some(&other.lock);
        }
        // Waiting for the oldest keeps the edge in the wait-for graph stable.
        let oldest = self.sharers.iter().min_by_key(|lock| lock.start_ts);
        oldest.filter(|_| !is_shared || self.sharers.len() >= MAX_SHARERS)
    }
}

impl<'a> TxnContext<'a> {
    pub(super) const fn reader(&self) -> Reader<'a> {
        Reader::new(self.snapshot)
    }

    /// Returns a key with its exclusive lock, or with the shared lock of the transaction `start_ts`.
    /// In-memory locks take precedence.
    pub(super) fn open<'k>(
        &self,
        key: &'k Key,
        start_ts: Timestamp,
    ) -> Result<(EncodedKey<'k>, Option<Held>), StorageError> {
        let mut place = EncodedKey::of(key);
        if let Some(lock) = self.memory.get(key) {
            return Ok((place, Some(Held { lock: lock.clone(), in_memory: true })));
        }
        let mut locks = self.reader().locks(&place.ordered)?;
        let found = locks.iter().position(|lock| !lock.is_shared || lock.start_ts == start_ts);
        let held = found.map(|i| Held { lock: locks.remove(i), in_memory: false });
        place.sharers = locks;
        Ok((place, held))
    }
}

/// A command's output so far.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) out: Executed,
}

impl Draft {
    fn change(&mut self, cf: TxnCf, key: Bytes, value: Option<Bytes>) {
        self.out.changes.push(TxnChange { cf, key, value, if_present: false });
    }

    /// Stores `lock`, superseding `replaced`.
    pub(super) fn store_lock(
        &mut self,
        place: &EncodedKey<'_>,
        lock: &Lock,
        replaced: Option<&Held>,
    ) {
        self.change(TxnCf::Lock, place.ordered.bytes().clone(), Some(lock.encode(&place.sharers)));
        if replaced.is_some_and(|held| held.in_memory) {
            self.out.forgotten.push(place.key.clone());
        }
    }

    /// Writes a modified lock back to where it is held: memory or the engine.
    pub(super) fn update_lock(&mut self, place: &EncodedKey<'_>, changed: Held) {
        if changed.in_memory {
            self.out.remembered.push((place.key.clone(), changed.lock));
        } else {
            self.store_lock(place, &changed.lock, None);
        }
    }

    pub(super) fn release_lock(&mut self, place: &EncodedKey<'_>, held: &Held) {
        if held.in_memory {
            self.out.forgotten.push(place.key.clone());
        } else {
            let rest = place.sharers.split_first().map(|(first, others)| first.encode(others));
            self.change(TxnCf::Lock, place.ordered.bytes().clone(), rest);
        }
        self.out.released.push(place.key.clone());
    }

    pub(super) fn put_record(
        &mut self,
        place: &EncodedKey<'_>,
        ts: Timestamp,
        record: &WriteRecord,
    ) {
        self.change(TxnCf::Write, place.ordered.at(ts), Some(record.encode()));
    }

    /// Updates an existing record, without resurrecting it on replicas that garbage-collected it.
    pub(super) fn mark_record(
        &mut self,
        place: &EncodedKey<'_>,
        ts: Timestamp,
        record: &WriteRecord,
    ) {
        let (key, value) = (place.ordered.at(ts), Some(record.encode()));
        self.out.changes.push(TxnChange { cf: TxnCf::Write, key, value, if_present: true });
    }

    pub(super) fn remove_record(&mut self, place: &EncodedKey<'_>, ts: Timestamp) {
        self.change(TxnCf::Write, place.ordered.at(ts), None);
    }

    pub(super) fn put_value(&mut self, place: &EncodedKey<'_>, ts: Timestamp, value: &Bytes) {
        self.change(TxnCf::Default, place.ordered.at(ts), Some(value.clone()));
    }

    /// Removes the lock's pending long value, if any.
    pub(super) fn remove_value(&mut self, place: &EncodedKey<'_>, lock: &Lock) {
        if has_long_value(lock) {
            self.change(TxnCf::Default, place.ordered.at(lock.start_ts), None);
        }
    }
}

/// Returns whether the lock's pending value is stored in a separate row.
pub(super) fn has_long_value(lock: &Lock) -> bool {
    lock.kind == LockKind::Put && lock.short_value.is_none()
}

/// Returns the record kind that a lock commits as. A pessimistic lock has no pending write.
pub(super) const fn commit_kind(kind: LockKind) -> WriteKind {
    match kind {
        LockKind::Put => WriteKind::Put,
        LockKind::Delete => WriteKind::Delete,
        LockKind::Lock | LockKind::Pessimistic => WriteKind::Lock,
    }
}

/// Returns whether a request for a shared lock gets one, rather than an exclusive lock.
pub(super) fn may_share(primary: &Key, held: Option<&Held>) -> bool {
    primary.len() <= MAX_SHARER_PRIMARY_BYTES && held.is_none_or(|held| held.lock.is_shared)
}

/// Returns whether the lock's TTL has elapsed by `current_ts`.
pub(super) const fn has_expired(lock: &Lock, current_ts: Timestamp) -> bool {
    troupe_types::txn::has_expired(lock.start_ts, lock.ttl_ms, current_ts)
}

/// Returns the timestamp after `ts`, saturating at the maximum.
pub(super) const fn next_ts(ts: Timestamp) -> Timestamp {
    Timestamp(ts.get().saturating_add(1))
}
