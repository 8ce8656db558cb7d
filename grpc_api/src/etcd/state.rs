//! All keys and leases, and the log of recent changes. Undoing the log gives earlier revisions.
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::troupe::meta::{Change, Lease};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Deleting all keys makes one change of this size, which has to fit in a Raft entry.
pub(super) const MAX_STATE_BYTES: usize = 4 << 20;
const MAX_LOG_BYTES: usize = 8 << 20;
const CHANGE_OVERHEAD_BYTES: usize = 1 << 10;
const RECORD_OVERHEAD_BYTES: usize = 192;

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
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

/// Returns whether `key` is in a range as etcd writes it: no `end` means only `start`, and a zero byte no limit.
pub(super) fn is_in(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    if end.is_empty() { key == start } else { key >= start && (end == [0] || key < end) }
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
        self.keys.insert(record.key.clone(), record);
    }

    /// Applies a change. Replaying the end of the log over the current keys and leases leaves them as they are.
    pub(super) fn apply(&mut self, change: Change) {
        for event in &change.events {
            self.key_bytes -= self.keys.remove(event.key()).as_ref().map_or(0, record_bytes);
            event.after().into_iter().for_each(|record| self.insert(record.clone()));
        }
        for lease in &change.leases {
            self.leases.remove(&lease.id);
            self.leases.extend((lease.ttl > 0).then_some((lease.id, *lease)));
        }
        let dropped = self.log.partition_point(|it| it.number < change.first_kept);
        self.log_bytes -= self.log.drain(..dropped).map(|it| change_bytes(&it)).sum::<usize>();
        self.log_bytes += change_bytes(&change);
        self.log.push_back(change.into());
    }
}
