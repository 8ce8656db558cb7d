//! All keys and leases, and the log of recent changes. Undoing the log gives earlier revisions.
//!
//! The log holds the records that a change replaces, and each entry is one row. A change that removes
//! more than fits there, such as the deletion of all keys, is not logged. It compacts the history
//! instead, and leaves a gap in the numbers of the log, at which other nodes load the keys afresh.
use super::keys::Keys;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::troupe::meta::{Change, Lease};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use troupe_types::version::{ClusterVersion, Feature};

/// Each node has a copy in memory, and one transaction must be able to delete all keys.
pub(super) const MAX_STATE_BYTES: usize = 64 << 20;
/// The most that a change in the log may replace or delete.
const MAX_LOGGED_BYTES: usize = 4 << 20;
const MAX_LOG_BYTES: usize = 8 << 20;
const CHANGE_OVERHEAD_BYTES: usize = 1 << 10;
const RECORD_OVERHEAD_BYTES: usize = 192;

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) keys: Keys,
    pub(super) leases: BTreeMap<i64, Lease>,
    /// Empty only before the first change.
    pub(super) log: VecDeque<Arc<Change>>,
    pub(super) key_bytes: usize,
    log_bytes: usize,
}

pub(super) fn record_bytes(record: &KeyValue) -> usize {
    RECORD_OVERHEAD_BYTES + 2 * record.key.len() + record.value.len()
}

fn change_bytes(change: &Change) -> usize {
    CHANGE_OVERHEAD_BYTES
        + change
            .events
            .iter()
            .flat_map(|it| it.kv.iter().chain(&it.prev_kv))
            .map(record_bytes)
            .sum::<usize>()
}

/// Returns the limit on the state. Older nodes log every change, and refuse to change a larger state.
pub(super) fn capacity(version: ClusterVersion) -> usize {
    if version.allows(Feature::ChangeCapture) { MAX_STATE_BYTES } else { MAX_LOGGED_BYTES }
}

impl Change {
    /// Returns the size of the records that it replaces or deletes.
    pub(super) fn removed_bytes(&self) -> usize {
        self.events.iter().flat_map(|it| &it.prev_kv).map(record_bytes).sum()
    }

    /// Returns whether its events are too large for the log.
    pub(super) fn is_bulky(&self) -> bool {
        self.removed_bytes() > MAX_LOGGED_BYTES
    }

    /// Returns what the log keeps of it.
    pub(super) fn entry(&self) -> Self {
        let events = if self.is_bulky() { Vec::new() } else { self.events.clone() };
        Self { events, leases: self.leases.clone(), ..*self }
    }
}

impl Event {
    pub(super) fn key(&self) -> &[u8] {
        self.kv.as_ref().map_or(&[], |it| &it.key)
    }

    /// Returns the new record, unless this is a deletion.
    pub(super) fn after(&self) -> Option<&KeyValue> {
        self.kv.as_ref().filter(|it| it.version > 0)
    }
}

impl State {
    /// Returns an empty change that could follow the last one.
    pub(super) fn next_change(&self) -> Change {
        match self.log.back() {
            Some(last) => {
                Change { number: last.number + 1, events: Vec::new(), leases: Vec::new(), ..**last }
            }
            None => Change { number: 1, revision: 1, first_kept: 1, ..Change::default() },
        }
    }

    /// Returns the changes whose events have at least this `revision`.
    pub(super) fn since(&self, revision: i64) -> impl DoubleEndedIterator<Item = &Change> {
        self.log.range(self.log.partition_point(|it| it.revision < revision)..).map(Arc::as_ref)
    }

    /// Lets `change` drop as much of the log as it takes to make room for it.
    pub(super) fn make_room(&self, change: &mut Change) {
        if change.is_bulky() {
            // Clients watch from the current revision, so that must not be the compacted one.
            (change.dropped_revision, change.revision) = (change.revision, change.revision + 1);
            change.number += 1;
            change.first_kept = change.number;
            return;
        }
        let mut bytes = self.log_bytes + change_bytes(change);
        for old in &self.log {
            if bytes <= MAX_LOG_BYTES {
                break;
            }
            bytes -= change_bytes(old);
            change.first_kept = old.number + 1;
            if old.events.is_empty() {
                continue;
            }
            if old.revision < change.revision {
                change.dropped_revision = old.revision;
            } else {
                // Keepalives alone must not compact the current revision, at which idle watches resume.
                change.events.extend(old.events.iter().cloned());
            }
        }
    }

    pub(super) fn insert(&mut self, record: KeyValue) {
        self.key_bytes += record_bytes(&record);
        self.keys.set(record.key.clone(), Some(record));
    }

    /// Applies a change. Replaying the end of the log over the current keys and leases leaves them as they are.
    pub(super) fn apply(&mut self, change: &Change) {
        for event in &change.events {
            self.key_bytes -= self.keys.get(event.key()).map_or(0, record_bytes);
            match event.after() {
                Some(record) => self.insert(record.clone()),
                None => self.keys.set(Bytes::copy_from_slice(event.key()), None),
            }
        }
        for lease in &change.leases {
            self.leases.remove(&lease.id);
            self.leases.extend((lease.ttl > 0).then_some((lease.id, *lease)));
        }
        let dropped = self.log.partition_point(|it| it.number < change.first_kept);
        self.log_bytes -= self.log.drain(..dropped).map(|it| change_bytes(&it)).sum::<usize>();
        let entry = change.entry();
        self.log_bytes += change_bytes(&entry);
        self.log.push_back(entry.into());
    }
}
