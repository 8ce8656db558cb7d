//! Buffers a transaction's writes, lets it read them back, and turns them into mutations at commit.
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use troupe_types::txn::{Assertion, Mutation, MutationOp, PessimisticAction, TxnRow};
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis};

/// A buffered write to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    Value { value: Bytes, expires_at: Option<UnixMillis> },
    Deleted,
}

impl Written {
    /// Returns the row as the transaction itself reads it, with no commit timestamp yet.
    #[must_use]
    pub fn row(&self, key: &Key) -> Option<TxnRow> {
        match self {
            Self::Value { value, expires_at } => Some(TxnRow {
                key: key.clone(),
                value: value.clone(),
                commit_ts: Timestamp::ZERO,
                expires_at: *expires_at,
            }),
            Self::Deleted => None,
        }
    }
}

/// One key that the transaction touched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Slot {
    written: Option<Written>,
    /// The first write was an insert, so the key must be absent at prewrite.
    must_be_absent: bool,
    /// The lease that the key is bound to.
    lease: Option<Timestamp>,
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

    /// Returns whether no key is written or guarded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns whether any key is written. Guards alone need no commit.
    #[must_use]
    pub fn has_writes(&self) -> bool {
        self.slots.values().any(|slot| slot.written.is_some())
    }

    /// Returns whether `key` is written or guarded, and so will be checked at prewrite.
    #[must_use]
    pub fn holds(&self, key: &Key) -> bool {
        self.slots.contains_key(key)
    }

    /// Returns the buffered write to `key`, if any.
    #[must_use]
    pub fn written(&self, key: &Key) -> Option<&Written> {
        self.slots.get(key)?.written.as_ref()
    }

    /// Buffers a write to `key`, replacing any earlier one.
    pub fn write(&mut self, key: Key, written: Written) {
        let size = |written: &Written| match written {
            Written::Value { value, .. } => value.len(),
            Written::Deleted => 0,
        };
        let slot = self.slot(key);
        let before = slot.written.as_ref().map_or(0, size);
        let after = size(&written);
        slot.written = Some(written);
        self.bytes = self.bytes + after - before;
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
        match self.written(&key) {
            Some(Written::Value { .. }) => return Err(Occupied),
            // This transaction deleted the key, so there is nothing to check.
            Some(Written::Deleted) => {}
            None => self.slot(key.clone()).must_be_absent = true,
        }
        self.write(key, Written::Value { value, expires_at });
        Ok(())
    }

    /// Sets the savepoint for [`Self::undo`], replacing any earlier one.
    pub fn set_savepoint(&mut self) {
        self.savepoint = Some(Savepoint { slots: BTreeMap::new(), bytes: self.bytes });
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
            Slot::default()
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
        let own = part.into_iter().flatten();
        let own = own.filter_map(|(key, slot)| Some((key, slot.written.as_ref()?)));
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
                let (key, written) = own.next()?;
                if let Some(row) = written.row(key) {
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
            let op = match slot.written.clone() {
                Some(Written::Value { value, expires_at }) if must_be_absent => {
                    MutationOp::Insert { value, expires_at }
                }
                Some(Written::Value { value, expires_at }) => MutationOp::Put { value, expires_at },
                // Inserted, then deleted: nothing to delete, but the key must stay absent until commit.
                Some(Written::Deleted) if must_be_absent => MutationOp::Lock,
                Some(Written::Deleted) => MutationOp::Delete,
                None => MutationOp::Lock,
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
