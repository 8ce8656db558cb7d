//! Tracks the committed data that a transaction has read. [`SnapshotReads`] records keys, which a
//! pessimistic transaction may lock later; [`ReadSet`] records versions, for serializable validation.
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use troupe_types::key::successor;
use troupe_types::txn::TxnRow;
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis};

/// Maximum size of a [`SnapshotReads`].
const SNAPSHOT_READS_BYTES: usize = 1 << 20;
/// Bytes charged per range or key version, in addition to its keys.
const OVERHEAD: usize = 64;

/// Keys that were read from the snapshot, found or not, as disjoint ranges.
///
/// When the set grows too large, neighbouring ranges are merged. It may then report false positives,
/// but never false negatives.
#[derive(Clone, Debug, Default)]
pub struct SnapshotReads {
    /// Maps the start of each range to its end.
    ranges: BTreeMap<Key, Key>,
    bytes: usize,
}

impl SnapshotReads {
    /// Adds one key.
    pub fn add_key(&mut self, key: &Key) {
        if !self.contains(key) {
            self.add(KeyRange::new(key.clone(), successor(key)));
        }
    }

    /// Adds all keys in `range`, which must be bounded.
    pub fn add(&mut self, range: KeyRange) {
        let KeyRange { mut start, mut end } = range;
        while let Some((other, other_end)) = self.ranges.range(..=end.clone()).next_back()
            && *other_end >= start
        {
            let (other, other_end) = (other.clone(), other_end.clone());
            self.ranges.remove(&other);
            self.bytes -= size(&other, &other_end);
            start = start.min(other);
            end = end.max(other_end);
        }
        self.bytes += size(&start, &end);
        self.ranges.insert(start, end);
        if self.bytes > SNAPSHOT_READS_BYTES {
            self.join_neighbours();
        }
    }

    fn join_neighbours(&mut self) {
        let ranges: Vec<(Key, Key)> = std::mem::take(&mut self.ranges).into_iter().collect();
        let joined = ranges.chunks(2).map(|two| (two[0].0.clone(), two[two.len() - 1].1.clone()));
        self.ranges = joined.collect();
        self.bytes = self.ranges.iter().map(|(start, end)| size(start, end)).sum();
    }

    /// Returns whether `key` may have been read.
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        self.ranges.range(..=key.clone()).next_back().is_some_and(|(_, end)| key < end)
    }
}

fn size(start: &Key, end: &Key) -> usize {
    start.len() + end.len() + OVERHEAD
}

/// The keys and versions found by scanning a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RangeRead {
    pub range: KeyRange,
    /// In key order.
    pub rows: Vec<(Key, Timestamp)>,
}

/// A transaction's reads, each tagged with the savepoint after which it first occurred. Repeated
/// reads use no extra memory.
#[derive(Clone, Debug, Default)]
pub struct ReadSet {
    /// A key read at two different versions has two entries, which can never both validate.
    points: BTreeMap<(Key, Timestamp), u64>,
    ranges: BTreeMap<RangeRead, u64>,
    savepoint: u64,
    bytes: usize,
    /// The earliest expiry among the values read.
    first_expiry: Option<UnixMillis>,
}

/// Returns a key's version: its commit timestamp, or 0 if it is absent.
#[must_use]
pub fn version(row: Option<&TxnRow>) -> Timestamp {
    row.map_or(Timestamp::ZERO, |row| row.commit_ts)
}

/// Returns the key and version of each row, in key order.
#[must_use]
pub fn versions(rows: &BTreeMap<Key, TxnRow>) -> Vec<(Key, Timestamp)> {
    rows.iter().map(|(key, row)| (key.clone(), row.commit_ts)).collect()
}

fn point_size((key, _): &(Key, Timestamp)) -> usize {
    key.len() + OVERHEAD
}

impl RangeRead {
    fn size(&self) -> usize {
        size(&self.range.start, &self.range.end) + self.rows.iter().map(point_size).sum::<usize>()
    }
}

impl ReadSet {
    /// Records that a read of `key` returned `row`.
    pub fn record_point(&mut self, key: Key, row: Option<&TxnRow>) {
        let end = row.and_then(|row| row.expires_at);
        self.first_expiry = [self.first_expiry, end].into_iter().flatten().min();
        let read = (key, version(row));
        let bytes = point_size(&read);
        if let Entry::Vacant(new) = self.points.entry(read) {
            new.insert(self.savepoint);
            self.bytes += bytes;
        }
    }

    /// Records a read of an entire range.
    pub fn record_range(&mut self, read: RangeRead) {
        let bytes = read.size();
        if let Entry::Vacant(new) = self.ranges.entry(read) {
            new.insert(self.savepoint);
            self.bytes += bytes;
        }
    }

    /// Sets the savepoint for [`Self::undo`], replacing any earlier one.
    pub fn set_savepoint(&mut self) {
        self.savepoint += 1;
    }

    /// Discards the reads that first occurred after the savepoint.
    pub fn undo(&mut self) {
        let savepoint = self.savepoint;
        self.points.retain(|_, since| *since != savepoint);
        self.ranges.retain(|_, since| *since != savepoint);
        self.bytes = self.points.keys().map(point_size).sum::<usize>()
            + self.ranges.keys().map(RangeRead::size).sum::<usize>();
    }

    /// Returns the total size of the keys, plus a small overhead per entry.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether locks can keep all reads valid until the commit. They cannot stop inserts
    /// into a range, or stop a value from expiring.
    #[must_use]
    pub fn can_be_locked(&self) -> bool {
        self.ranges.is_empty() && !self.has_expiring()
    }

    /// Returns whether a value with a TTL was read. Only rereading it shows whether it still exists.
    #[must_use]
    pub fn has_expiring(&self) -> bool {
        self.first_expiry.is_some()
    }

    /// Returns the last timestamp before any value read expires, or 0 if none has a TTL.
    #[must_use]
    pub fn last_ts_before_expiry(&self) -> Timestamp {
        let end = self.first_expiry.map(|end| Timestamp::compose(end.get(), 0).get());
        Timestamp(end.unwrap_or_default().saturating_sub(1))
    }

    /// Returns the point reads as keys and versions.
    pub fn points(&self) -> impl Iterator<Item = (&Key, Timestamp)> {
        self.points.keys().map(|(key, version)| (key, *version))
    }

    /// Returns the range reads.
    pub fn ranges(&self) -> impl Iterator<Item = &RangeRead> {
        self.ranges.keys()
    }

    /// Returns the first key at which `read` and `now` differ.
    #[must_use]
    pub fn difference(read: &[(Key, Timestamp)], now: &[(Key, Timestamp)]) -> Option<Key> {
        let first = read.iter().zip(now).find(|(a, b)| a != b).map(|(a, b)| a.min(b).0.clone());
        let longer = if read.len() > now.len() { read } else { now };
        first.or_else(|| longer.get(read.len().min(now.len())).map(|(key, _)| key.clone()))
    }
}
