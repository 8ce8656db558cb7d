//! Buffers a transaction's writes, lets it read them back, and turns them into mutations at commit.
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use troupe_types::txn::{Assertion, Mutation, MutationOp, PessimisticAction, TxnRow};
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis};

/// One key that the transaction touched.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Slot {
    /// `Put`, `Delete`, or `Lock` if the key is only guarded.
    op: MutationOp,
    /// The first write was an insert, so the key must be absent at prewrite.
    must_be_absent: bool,
    /// The lease that the key is bound to.
    lease: Option<Timestamp>,
}

impl Slot {
    fn is_written(&self) -> bool {
        self.op != MutationOp::Lock
    }

    fn row(&self, key: &Key) -> Option<TxnRow> {
        let MutationOp::Put { value, expires_at } = self.op.clone() else { return None };
        Some(TxnRow { key: key.clone(), value, commit_ts: Timestamp::ZERO, expires_at })
    }
}

/// An insert failed because the same transaction has already written a value to the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occupied;

/// A transaction's writes, plus its guarded keys, which must not change before it commits.
#[derive(Clone, Debug, Default)]
pub struct WriteBuffer {
    slots: BTreeMap<Key, Slot>,
    bytes: usize,
    /// The previous state of every slot touched since the savepoint.
    savepoint: Option<Savepoint>,
}

#[derive(Clone, Debug)]
struct Savepoint {
    slots: BTreeMap<Key, Option<Slot>>,
    bytes: usize,
}

/// Bytes charged per slot, in addition to its key and value.
const OVERHEAD: usize = 64;

impl WriteBuffer {
    /// Returns the total size of keys and values, plus a small overhead per key.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of keys written or guarded.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether any key is written. Guards alone need no commit.
    #[must_use]
    pub fn has_writes(&self) -> bool {
        self.slots.values().any(Slot::is_written)
    }

    /// Returns whether `key` is written or guarded, and so will be checked at prewrite.
    #[must_use]
    pub fn holds(&self, key: &Key) -> bool {
        self.slots.contains_key(key)
    }

    /// Returns whether the transaction has put or deleted `key`.
    #[must_use]
    pub fn is_written(&self, key: &Key) -> bool {
        self.slots.get(key).is_some_and(Slot::is_written)
    }

    /// Returns the keys in `range`, which must not be empty, that the transaction has put or deleted.
    pub fn written_in(&self, range: KeyRange) -> impl Iterator<Item = &Key> {
        self.slots.range(bounds(&range)).filter(|(_, slot)| slot.is_written()).map(|(key, _)| key)
    }

    /// Returns whether the last write to `key` was a put.
    #[must_use]
    pub fn has_value(&self, key: &Key) -> bool {
        self.slots.get(key).is_some_and(|slot| matches!(slot.op, MutationOp::Put { .. }))
    }

    /// Returns the row that the transaction has put under `key`. It has no commit timestamp yet.
    #[must_use]
    pub fn row(&self, key: &Key) -> Option<TxnRow> {
        self.slots.get(key)?.row(key)
    }

    /// Buffers a value for `key`, replacing any earlier write.
    pub fn put(&mut self, key: Key, value: Bytes, expires_at: Option<UnixMillis>) {
        self.write(key, MutationOp::Put { value, expires_at });
    }

    /// Buffers the deletion of `key`, replacing any earlier write.
    pub fn delete(&mut self, key: Key) {
        self.write(key, MutationOp::Delete);
    }

    fn write(&mut self, key: Key, op: MutationOp) {
        let added = op.value_bytes();
        let replaced = std::mem::replace(&mut self.slot(key).op, op);
        self.bytes = self.bytes + added - replaced.value_bytes();
    }

    /// Binds a written key to `lease`, or unbinds it. Returns its previous lease in this transaction.
    pub fn set_lease(&mut self, key: &Key, lease: Option<Timestamp>) -> Option<Timestamp> {
        let before = self.slots.get(key).and_then(|slot| slot.lease);
        if before != lease {
            self.slot(key.clone()).lease = lease;
        }
        before
    }

    /// Returns the lease of each bound key.
    pub fn leases(&self) -> impl Iterator<Item = Timestamp> + '_ {
        self.slots.values().filter_map(|slot| slot.lease)
    }

    /// Buffers a value for `key`, which must be absent.
    ///
    /// # Errors
    /// [`Occupied`] if this transaction has written a value. Committed values are detected at prewrite.
    pub fn insert(
        &mut self,
        key: Key,
        value: Bytes,
        expires_at: Option<UnixMillis>,
    ) -> Result<(), Occupied> {
        if self.has_value(&key) {
            return Err(Occupied);
        }
        // If this transaction deleted the key, there is nothing to check.
        if !self.is_written(&key) {
            self.slot(key.clone()).must_be_absent = true;
        }
        self.put(key, value, expires_at);
        Ok(())
    }

    /// Sets the savepoint for [`Self::undo`], replacing any earlier one.
    pub fn set_savepoint(&mut self) {
        self.savepoint = Some(Savepoint { slots: BTreeMap::new(), bytes: self.bytes });
    }

    /// Frees the savepoint, whose overwritten values [`Self::bytes`] does not count.
    pub fn release_savepoint(&mut self) {
        self.savepoint = None;
    }

    /// Undoes all changes since the savepoint.
    pub fn undo(&mut self) {
        let Some(savepoint) = self.savepoint.take() else { return };
        for (key, before) in savepoint.slots {
            match before {
                Some(slot) => drop(self.slots.insert(key, slot)),
                None => drop(self.slots.remove(&key)),
            }
        }
        self.bytes = savepoint.bytes;
    }

    /// Guards `key`: no other transaction may change it before this one commits.
    pub fn guard(&mut self, key: Key) {
        self.slot(key);
    }

    fn slot(&mut self, key: Key) -> &mut Slot {
        if let Some(savepoint) = &mut self.savepoint {
            let before = || self.slots.get(&key).cloned();
            savepoint.slots.entry(key.clone()).or_insert_with(before);
        }
        let bytes = &mut self.bytes;
        self.slots.entry(key).or_insert_with_key(|key| {
            *bytes += key.len() + OVERHEAD;
            Slot { op: MutationOp::Lock, must_be_absent: false, lease: None }
        })
    }

    /// Lazily merges the buffered writes over `committed`, in scan order. `committed` must hold all
    /// committed rows in `range`.
    pub fn overlay<'a>(
        &'a self,
        committed: BTreeMap<Key, TxnRow>,
        range: &'a KeyRange,
        reverse: bool,
    ) -> impl Iterator<Item = TxnRow> + 'a {
        let part = if range.is_empty() { None } else { Some(self.slots.range(bounds(range))) };
        let own = part.into_iter().flatten().filter(|(_, slot)| slot.is_written());
        let (mut own, mut committed) = (
            in_order(own, reverse).peekable(),
            in_order(committed.into_values(), reverse).peekable(),
        );
        std::iter::from_fn(move || {
            loop {
                let Some(&(key, _)) = own.peek() else { return committed.next() };
                let comes_first =
                    |row: &TxnRow| if reverse { row.key > *key } else { row.key < *key };
                if let Some(row) = committed.next_if(comes_first) {
                    return Some(row);
                }
                committed.next_if(|row| row.key == *key);
                let (key, slot) = own.next()?;
                if let Some(row) = slot.row(key) {
                    return Some(row);
                }
            }
        })
    }

    /// Returns the mutations to commit, in key order. Inserts are checked even if their key
    /// `is_locked`, because a take can leave a lock on a row that still exists.
    #[must_use]
    pub fn mutations(&self, is_locked: &dyn Fn(&Key) -> bool, pessimistic: bool) -> Vec<Mutation> {
        let one = |(key, slot): (&Key, &Slot)| {
            let locked = is_locked(key);
            let must_be_absent = slot.must_be_absent;
            let op = match slot.op.clone() {
                MutationOp::Put { value, expires_at } if must_be_absent => {
                    MutationOp::Insert { value, expires_at }
                }
                // Inserted, then deleted: nothing to delete, but the key must stay absent until commit.
                MutationOp::Delete if must_be_absent => MutationOp::Lock,
                op => op,
            };
            let pessimistic = match (locked, pessimistic) {
                (true, _) => PessimisticAction::Check,
                (false, true) => PessimisticAction::CheckConflict,
                (false, false) => PessimisticAction::Skip,
            };
            let assertion = if must_be_absent { Assertion::NotExist } else { Assertion::None };
            Mutation { key: key.clone(), op, assertion, pessimistic }
        };
        self.slots.iter().map(one).collect()
    }
}

fn bounds(range: &KeyRange) -> (Bound<Key>, Bound<Key>) {
    let end =
        if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(range.end.clone()) };
    (Bound::Included(range.start.clone()), end)
}

fn in_order<'a, T>(
    rows: impl DoubleEndedIterator<Item = T> + 'a,
    reverse: bool,
) -> Box<dyn Iterator<Item = T> + 'a> {
    if reverse { Box::new(rows.rev()) } else { Box::new(rows) }
}
