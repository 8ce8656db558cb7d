//! Keys and key ranges.
//!
//! Every stored data key starts with a byte identifying its key space, so spaces never overlap and a
//! Region boundary is a plain byte string (API V2 of TiKV):
//!
//! ```text
//! 's' ......................  system rows of PD (the system Region: ["s", "t"))
//! 'r' keyspace[3] user-key    raw space
//! 'x' keyspace[3] user-key    transactional space
//! ```
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A stored key, including its prefix. `config` limits user keys to 8 KiB by default.
pub type Key = Bytes;

/// First byte of a raw key.
pub const RAW_PREFIX: u8 = b'r';
/// First byte of a transactional key.
pub const TXN_PREFIX: u8 = b'x';
/// Length of the prefix before the user key: the mode byte and the keyspace.
pub const PREFIX_LEN: usize = 4;

/// The keyspace for the transaction coordinators' own rows. Clients cannot write to it.
pub const COORDINATOR_KEYSPACE: u32 = 0x00FF_FFFE;
/// Prefix of the small rows that store leases, within [`COORDINATOR_KEYSPACE`].
pub const LEASE_ROWS: &[u8] = b"lease/";
/// Prefix of the rows behind etcd's API, within [`COORDINATOR_KEYSPACE`]. Their total size is limited.
pub const ETCD_ROWS: &[u8] = b"etcd/";
/// Prefix of the rows that store jobs, within [`COORDINATOR_KEYSPACE`]. Their total size is limited.
pub const JOB_ROWS: &[u8] = b"jobs/";
/// Prefix of the rows that bind keys to leases, within [`COORDINATOR_KEYSPACE`].
pub const LEASE_BINDINGS: &[u8] = b"leased/";

/// Returns whether `row` binds a key to a lease. A transaction with such a row as its primary is
/// deleting the key because the lease has ended.
#[must_use]
pub fn is_lease_binding(row: &Key) -> bool {
    row.starts_with(&txn_key(COORDINATOR_KEYSPACE, LEASE_BINDINGS))
}

/// Half-open range `[start, end)` of stored keys. An empty `end` means "to the end of all keys".
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyRange {
    /// Inclusive.
    pub start: Key,
    /// Exclusive; empty means unbounded.
    pub end: Key,
}

impl KeyRange {
    /// Creates the range `[start, end)`. An empty `end` is unbounded.
    #[must_use]
    pub fn new(start: impl Into<Key>, end: impl Into<Key>) -> Self {
        Self { start: start.into(), end: end.into() }
    }

    /// Returns the range of PD's rows.
    #[must_use]
    pub fn system() -> Self {
        Self::new(&b"s"[..], &b"t"[..])
    }

    /// Returns the entire raw key space. It sorts just before [`KeyRange::system`], and the
    /// transactional key space sorts after, so user data lies on both sides.
    #[must_use]
    pub fn raw_space() -> Self {
        Self::new(raw_key(0, b""), &b"s"[..])
    }

    /// Returns the entire transactional key space.
    #[must_use]
    pub fn txn_space() -> Self {
        Self::new(txn_key(0, b""), prefix_end(&[TXN_PREFIX]))
    }

    /// Returns the corresponding range of engine keys. Transactional rows use
    /// [memcomparable](encode_ordered) keys; all other keys are stored as is. A data range never
    /// spans key spaces.
    #[must_use]
    pub fn data_range(&self) -> Self {
        if self.start.first() != Some(&TXN_PREFIX) {
            return self.clone();
        }
        let end = if self.end.is_empty() { Key::new() } else { encode_ordered(&self.end) };
        Self { start: encode_ordered(&self.start), end }
    }

    /// Returns the range that holds only `key`.
    #[must_use]
    pub fn single(key: &Key) -> Self {
        Self { start: key.clone(), end: successor(key) }
    }

    /// Returns whether the range starts in the raw key space.
    #[must_use]
    pub fn is_raw(&self) -> bool {
        self.start.first() == Some(&RAW_PREFIX)
    }

    /// Returns the range of all keys that start with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> Self {
        Self { start: Bytes::copy_from_slice(prefix), end: prefix_end(prefix) }
    }

    /// Returns whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_ref() && (self.end.is_empty() || key < self.end.as_ref())
    }

    /// Returns whether `other` lies entirely within the range.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let end_inside = self.end.is_empty() || (!other.end.is_empty() && other.end <= self.end);
        other.start >= self.start && end_inside
    }

    /// Returns whether the range contains no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.end.is_empty() && self.start >= self.end
    }

    /// Returns the overlap of the two ranges, if any.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        let start = self.start.clone().max(other.start.clone());
        let end = match (self.end.is_empty(), other.end.is_empty()) {
            (true, _) => other.end.clone(),
            (_, true) => self.end.clone(),
            _ => self.end.clone().min(other.end.clone()),
        };
        let both = Self { start, end };
        (!both.is_empty()).then_some(both)
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{:?}, {:?})", self.start, self.end)
    }
}

/// Returns the smallest key greater than every key with `prefix`, or an empty key if there is none.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Key {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::new()
}

/// Returns the smallest key greater than `key`.
#[must_use]
pub fn successor(key: &[u8]) -> Key {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// Returns the stored key for a raw user key. `keyspace` must be below 2^24.
#[must_use]
pub fn raw_key(keyspace: u32, user_key: &[u8]) -> Key {
    space_key(RAW_PREFIX, keyspace, user_key)
}

/// Returns the stored key for a transactional user key. `keyspace` must be below 2^24.
#[must_use]
pub fn txn_key(keyspace: u32, user_key: &[u8]) -> Key {
    space_key(TXN_PREFIX, keyspace, user_key)
}

/// Returns the stored range for the transactional user keys `[start, end)` in `keyspace`. An empty
/// `end` means the end of the keyspace.
#[must_use]
pub fn txn_range(keyspace: u32, start: &[u8], end: &[u8]) -> KeyRange {
    let stored_end =
        if end.is_empty() { prefix_end(&txn_key(keyspace, b"")) } else { txn_key(keyspace, end) };
    KeyRange::new(txn_key(keyspace, start), stored_end)
}

/// Number of key bytes per group in [`encode_ordered`].
const GROUP: usize = 8;

/// Encodes a key so that appending a suffix, such as a timestamp, preserves key order. The key is
/// split into groups of eight bytes, the last padded with zeros. Each group is followed by the
/// marker byte `0xff - padding`.
///
/// ```text
/// "a"         61 00 00 00 00 00 00 00 f8
/// "12345678"  31 32 33 34 35 36 37 38 ff  00 00 00 00 00 00 00 00 f7
/// ```
#[must_use]
pub fn encode_ordered(key: &[u8]) -> Key {
    let mut encoded = Vec::with_capacity(ordered_len(key.len()) + size_of::<u64>());
    encode_ordered_to(key, &mut encoded);
    encoded.into()
}

/// Like [`encode_ordered`], but appends to `encoded`.
pub fn encode_ordered_to(key: &[u8], encoded: &mut Vec<u8>) {
    let (groups, last) = key.as_chunks::<GROUP>();
    for group in groups {
        encoded.extend_from_slice(group);
        encoded.push(u8::MAX);
    }
    encoded.extend_from_slice(last);
    encoded.resize(encoded.len() + GROUP - last.len(), 0);
    encoded.push(u8::MAX - (GROUP - last.len()) as u8);
}

/// Returns the length that [`encode_ordered`] produces for a key of `len` bytes.
#[must_use]
pub const fn ordered_len(len: usize) -> usize {
    (len / GROUP + 1) * (GROUP + 1)
}

/// Decodes an [`encode_ordered`] key from the start of `bytes`. Returns the key and the number of
/// bytes consumed, or `None` if the encoding is invalid.
#[must_use]
pub fn decode_ordered(bytes: &[u8]) -> Option<(Key, usize)> {
    let mut key = Vec::with_capacity(bytes.len());
    decode_ordered_to(bytes, &mut key).map(|consumed| (key.into(), consumed))
}

/// Like [`decode_ordered`], but appends to `key`.
pub fn decode_ordered_to(bytes: &[u8], key: &mut Vec<u8>) -> Option<usize> {
    for (i, group) in bytes.as_chunks::<{ GROUP + 1 }>().0.iter().enumerate() {
        // Copying a constant length is much faster.
        key.extend_from_slice(&group[..GROUP]);
        let zeros = usize::from(u8::MAX - group[GROUP]);
        if zeros > 0 {
            let padding = &group[GROUP.checked_sub(zeros)?..GROUP];
            key.truncate(key.len() - zeros);
            return padding.iter().all(|byte| *byte == 0).then_some((i + 1) * (GROUP + 1));
        }
    }
    None
}

fn space_key(mode: u8, keyspace: u32, user_key: &[u8]) -> Key {
    assert!(keyspace < 1 << 24, "a keyspace id must fit in 24 bits");
    let mut key = Vec::with_capacity(PREFIX_LEN + user_key.len());
    key.push(mode);
    key.extend_from_slice(&keyspace.to_be_bytes()[1..]);
    key.extend_from_slice(user_key);
    key.into()
}

/// Returns the stored range for the raw user keys `[start, end)` in `keyspace`. An empty
/// `end` means the end of the keyspace.
#[must_use]
pub fn raw_range(keyspace: u32, start: &[u8], end: &[u8]) -> KeyRange {
    let stored_end =
        if end.is_empty() { prefix_end(&raw_key(keyspace, b"")) } else { raw_key(keyspace, end) };
    KeyRange::new(raw_key(keyspace, start), stored_end)
}

/// Returns the keyspace of a stored key, or `None` if the key is too short to have one.
#[must_use]
pub fn keyspace_of(key: &[u8]) -> Option<u32> {
    key.first_chunk().map(|&[_, a, b, c]| u32::from_be_bytes([0, a, b, c]))
}

/// Strips the prefix from a stored key. Returns `None` if the key is too short to have one.
#[must_use]
pub fn user_key(key: &Key) -> Option<Key> {
    (key.len() >= PREFIX_LEN).then(|| key.slice(PREFIX_LEN..))
}

/// Returns a key slightly below `end`, which must not be empty.
#[must_use]
pub fn key_just_below(end: &[u8]) -> Key {
    let mut key = end.to_vec();
    match key.pop() {
        // `k` + 0 is the immediate successor of `k`.
        None | Some(0) => {}
        Some(last) => {
            key.push(last - 1);
            key.extend_from_slice(&[u8::MAX; 16]);
        }
    }
    key.into()
}

#[cfg(test)]
mod tests;
