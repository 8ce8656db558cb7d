//! Recently ended waits. Pure.
//!
//! Thousands of waits may end each second, so they are stored outside the wait-for graph, in small
//! entries whose size does not depend on the key.
use super::core::{DetectorOptions, Stamp};
use std::collections::{BTreeMap, VecDeque};
use troupe_types::{Key, Moment, StoreId, Timestamp};

/// The reporting Store, the waiter and the key's checksum. A checksum collision may cause one report
/// to be ignored, but the next arrives within a second.
type Wait = (StoreId, Timestamp, u32);

fn wait_of(waiter: Timestamp, key: &Key, stamp: &Stamp) -> Wait {
    (stamp.store, waiter, crc32c::crc32c(key))
}

#[derive(Debug, Default)]
pub(super) struct EndedWaits {
    /// The latest report number for each wait.
    newest: BTreeMap<Wait, u64>,
    /// All reports, in order of arrival.
    reports: VecDeque<(Moment, Wait, u64)>,
}

impl EndedWaits {
    /// Records the end of a wait, and evicts entries that have expired or exceed the limit.
    pub(super) fn add(
        &mut self,
        waiter: Timestamp,
        key: &Key,
        stamp: &Stamp,
        options: &DetectorOptions,
    ) {
        let (wait, now) = (wait_of(waiter, key, stamp), stamp.at);
        let newest = self.newest.entry(wait).or_default();
        *newest = stamp.number.max(*newest);
        self.reports.push_back((now, wait, stamp.number));
        while let Some((at, wait, number)) = self.reports.front().copied()
            && (self.reports.len() > options.max_ended || now.since(at) >= options.forget_after)
        {
            self.reports.pop_front();
            if self.newest.get(&wait) == Some(&number) {
                self.newest.remove(&wait);
            }
        }
    }

    /// Returns whether the wait ended after the report identified by `stamp`.
    pub(super) fn is_over(&self, waiter: Timestamp, key: &Key, stamp: &Stamp) -> bool {
        let newest = self.newest.get(&wait_of(waiter, key, stamp));
        newest.is_some_and(|newest| *newest > stamp.number)
    }
}
