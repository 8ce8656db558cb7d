//! The history of keys, as watches, feeds and backups read it. See ADR 26.
//!
//! All changes in a cluster have one order: by timestamp, then by key. A reader first *lists* the ids
//! in a window of that order, and then fetches their values a page at a time.
use crate::key::successor;
use crate::raw_value::RawValue;
use crate::txn::gc::Coverage;
use crate::txn::{LockInfo, ReadView};
use crate::{Footprint, Key, KeyRange, Timestamp, UnixMillis};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// Identifies a change. As a reader's position, it is the first id that has not been read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChangeId {
    pub ts: Timestamp,
    pub key: Key,
}

impl ChangeId {
    /// Returns the position after all changes up to `ts`.
    #[must_use]
    pub fn after(ts: Timestamp) -> Self {
        Self { ts: Timestamp(ts.get().saturating_add(1)), key: Key::new() }
    }

    /// Returns the position just after this change.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self { ts: self.ts, key: successor(&self.key) }
    }

    /// Returns the last timestamp whose changes all precede this position.
    #[must_use]
    pub fn resolved(&self) -> Timestamp {
        Timestamp(self.ts.get().saturating_sub(1))
    }

    /// Returns whether changes with the same timestamp may lie on both sides of this position.
    #[must_use]
    pub fn splits_commit(&self) -> bool {
        !self.key.is_empty()
    }

    /// Returns the highest timestamp of any change before this position.
    #[must_use]
    pub fn newest_before(&self) -> Timestamp {
        if self.splits_commit() { self.ts } else { self.resolved() }
    }
}

impl Footprint for ChangeId {
    fn footprint(&self) -> u64 {
        self.key.len() as u64 + 64
    }
}

/// One key's value before and after a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub id: ChangeId,
    pub new: Option<RawValue>,
    /// May have expired. Unless old values were requested, it is set only for a deletion, and has no bytes.
    pub old: Option<RawValue>,
}

/// What a change did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Put,
    Delete,
    /// Removed a value whose time to live had passed.
    Expire,
}

impl Change {
    /// Returns what the change did, or `None` if it deleted a key that did not exist.
    #[must_use]
    pub fn kind(&self) -> Option<ChangeKind> {
        match (&self.new, &self.old) {
            (Some(_), _) => Some(ChangeKind::Put),
            (None, Some(old)) if old.is_expired(UnixMillis(self.id.ts.physical_ms())) => {
                Some(ChangeKind::Expire)
            }
            (None, Some(_)) => Some(ChangeKind::Delete),
            (None, None) => None,
        }
    }

    /// Returns the value that the change replaced or removed. A put does not replace an expired value.
    #[must_use]
    pub fn previous(&self) -> Option<&RawValue> {
        let at = UnixMillis(self.id.ts.physical_ms());
        self.old.as_ref().filter(|old| self.new.is_none() || !old.is_expired(at))
    }
}

impl Footprint for Change {
    fn footprint(&self) -> u64 {
        let values = self.new.iter().chain(&self.old).map(|it| it.value.len() as u64);
        self.id.key.footprint() + values.sum::<u64>()
    }
}

/// A change, and the transaction that made it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnChange {
    pub change: Change,
    /// `None` for a raw key, for an initial row, and until the cluster allows
    /// [`ChangeCapture`](crate::version::Feature::ChangeCapture).
    pub start_ts: Option<Timestamp>,
}

impl From<Change> for TxnChange {
    fn from(change: Change) -> Self {
        Self { change, start_ts: None }
    }
}

impl Footprint for TxnChange {
    fn footprint(&self) -> u64 {
        self.change.footprint()
    }
}

/// The ids in a window, which may be added in any order. If they do not fit, the window ends earlier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    window: Range<ChangeId>,
    ids: BTreeSet<ChangeId>,
    bytes: u64,
    max_bytes: u64,
}

impl Listing {
    /// Creates an empty listing. One id always fits.
    #[must_use]
    pub fn new(window: Range<ChangeId>, max_bytes: u64) -> Self {
        Self { window, ids: BTreeSet::new(), bytes: 0, max_bytes }
    }

    /// Returns what is left of the window.
    #[must_use]
    pub fn window(&self) -> &Range<ChangeId> {
        &self.window
    }

    /// Returns the ids in order.
    pub fn ids(&self) -> impl Iterator<Item = &ChangeId> {
        self.ids.iter()
    }

    /// Returns the size of the ids.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds `id` if it is in the window.
    pub fn add(&mut self, id: ChangeId) {
        let bytes = id.footprint();
        if self.window.contains(&id) && self.ids.insert(id) {
            self.bytes += bytes;
        }
        self.limit(self.max_bytes);
    }

    /// Changes the size limit, and shortens the window to fit.
    pub fn limit(&mut self, max_bytes: u64) {
        self.max_bytes = max_bytes;
        while self.bytes > self.max_bytes
            && self.ids.len() > 1
            && let Some(last) = self.ids.pop_last()
        {
            self.bytes -= last.footprint();
            self.window.end = last;
        }
    }

    /// Ends the window at `end`, if that is earlier.
    pub fn shorten(&mut self, end: &ChangeId) {
        if *end < self.window.end {
            self.window.end = end.clone();
            self.bytes -=
                self.ids.split_off(&self.window.end).iter().map(ChangeId::footprint).sum::<u64>();
        }
    }

    /// Adds the ids of `other`, and returns where its window ends. The caller must list the rest.
    #[must_use]
    pub fn add_all(&mut self, other: Self) -> ChangeId {
        other.ids.into_iter().for_each(|id| self.add(id));
        other.window.end
    }

    /// Adds the listing of other keys, and keeps the part of the window that both cover.
    pub fn merge(&mut self, other: Self) {
        let end = self.add_all(other);
        self.shorten(&end);
    }

    /// Keeps only the ids for which `is_wanted` returns true.
    pub fn retain(&mut self, is_wanted: impl FnMut(&ChangeId) -> bool) {
        self.ids.retain(is_wanted);
        self.bytes = self.ids.iter().map(ChangeId::footprint).sum();
    }

    /// Removes the first `count` ids of a complete listing, and returns the new start of the window. It
    /// lies between two timestamps if possible.
    pub fn advance(&mut self, count: usize) -> ChangeId {
        for id in std::iter::from_fn(|| self.ids.pop_first()).take(count) {
            self.bytes -= id.footprint();
            self.window.start = id;
        }
        let next = self.ids.first().unwrap_or(&self.window.end);
        let is_later = count > 0 && next.ts > self.window.start.ts;
        self.window.start = if is_later { ChangeId::after(next.resolved()) } else { next.clone() };
        self.window.start.clone()
    }
}

/// A read of one Region's history, at its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRead {
    /// Must lie inside the Region.
    pub range: KeyRange,
    /// Its timestamp is the newest that the query needs.
    pub view: ReadView,
    pub query: HistoryQuery,
    pub max_bytes: u64,
}

/// What a [`HistoryRead`] asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// The ids in a window.
    List(Range<ChangeId>),
    /// The changes with these ids, which are in order.
    Fetch { ids: Vec<ChangeId>, with_old: bool },
    /// One change for each key that was written after `from`, and whose value differs.
    Diff { from: Timestamp },
    /// One change for each raw key that has a value.
    RawRows,
    /// Like [`Self::Fetch`], but the reply is [`HistoryReply::TxnChanges`].
    FetchWithTxns { ids: Vec<ChangeId>, with_old: bool },
}

impl HistoryRead {
    /// Returns the oldest timestamp that must not have been garbage-collected.
    #[must_use]
    pub fn oldest(&self) -> Timestamp {
        match &self.query {
            HistoryQuery::List(window) => window.start.resolved(),
            HistoryQuery::Fetch { ids, .. } | HistoryQuery::FetchWithTxns { ids, .. } => {
                ids.first().map_or(self.view.ts, ChangeId::resolved)
            }
            HistoryQuery::Diff { from } => *from,
            HistoryQuery::RawRows => self.view.ts,
        }
    }
}

/// The reply to a [`HistoryRead`]. `rest` is the part of its range that remains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryReply {
    Listed {
        listing: Listing,
        rest: Option<KeyRange>,
    },
    /// As many changes as fit.
    Changes {
        changes: Vec<Change>,
        rest: Option<KeyRange>,
    },
    /// These locks must be resolved first.
    Locked(Vec<LockInfo>),
    /// The first change needs this many bytes.
    TooLong(u64),
    /// As many changes as fit.
    TxnChanges(Vec<TxnChange>),
}

/// Asks a Store for the changes in all Regions that it leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePoll {
    pub ranges: Vec<KeyRange>,
    pub window: Range<ChangeId>,
}

/// The reply to a [`ChangePoll`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreChanges {
    /// Complete for the Regions that the Store leads, outside `uncertain`.
    pub listing: Listing,
    /// The ranges that need a [`HistoryRead`].
    pub uncertain: Vec<KeyRange>,
    /// The Regions that the Store leads, in each key space.
    pub led: Coverage,
    pub led_raw: Coverage,
}

#[cfg(test)]
mod tests;
