//! The current records, in a map that is cheap to clone.
//!
//! A batch drafts its changes on a clone of the state. The clone shares the records of the original,
//! and keeps only its own differences.
use crate::proto::mvccpb::KeyValue;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Clone, Default)]
pub(super) struct Keys {
    shared: Arc<BTreeMap<Bytes, KeyValue>>,
    /// What has been set or deleted while there was a clone.
    own: BTreeMap<Bytes, Option<KeyValue>>,
}

/// Returns whether `key` is in a range as etcd writes it: no `end` means only `start`, and a zero byte no limit.
pub(super) fn is_in(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    if end.is_empty() { key == start } else { key >= start && (end == [0] || key < end) }
}

impl Keys {
    pub(super) fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.own.get(key).map_or_else(|| self.shared.get(key), Option::as_ref)
    }

    /// Returns the records in a range, in no particular order.
    pub(super) fn within(&self, start: &[u8], end: &[u8]) -> impl Iterator<Item = &KeyValue> {
        let from = (Bound::Included(start), Bound::Unbounded);
        let shared = self.shared.range::<[u8], _>(from).take_while(|it| is_in(it.0, start, end));
        let own = self.own.range::<[u8], _>(from).take_while(|it| is_in(it.0, start, end));
        let unchanged = shared.filter(|it| !self.own.contains_key(it.0)).map(|it| it.1);
        unchanged.chain(own.filter_map(|it| it.1.as_ref()))
    }

    /// Returns all records, in no particular order.
    pub(super) fn all(&self) -> impl Iterator<Item = &KeyValue> {
        self.within(b"", b"\0")
    }

    /// Sets or deletes the record of `key`.
    pub(super) fn set(&mut self, key: Bytes, record: Option<KeyValue>) {
        self.own.insert(key, record);
        let Some(shared) = Arc::get_mut(&mut self.shared) else { return };
        while let Some((key, record)) = self.own.pop_first() {
            match record {
                Some(record) => shared.insert(key, record),
                None => shared.remove(&key),
            };
        }
    }
}
