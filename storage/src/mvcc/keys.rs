//! Engine keys for transactional rows: `ordered(key)` followed by an inverted timestamp.
use crate::error::StorageError;
use bytes::Bytes;
use troupe_types::key::{decode_ordered_to, encode_ordered, encode_ordered_to, ordered_len};
use troupe_types::{Key, KeyRange, Timestamp};

/// Length of the timestamp suffix.
pub(crate) const TS_LEN: usize = size_of::<u64>();

/// A key in order-preserving encoding, without a timestamp. It is the engine key of the lock and
/// the common prefix of all versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ordered(Bytes);

impl Ordered {
    /// Encodes a stored key.
    #[must_use]
    pub fn of(key: &Key) -> Self {
        Self(encode_ordered(key))
    }

    /// Copies a key that is already encoded.
    #[must_use]
    pub fn from_encoded(encoded: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(encoded))
    }

    /// Returns the engine key of the lock.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the engine key of the version at `ts`.
    #[must_use]
    pub fn at(&self, ts: Timestamp) -> Bytes {
        let mut row = Vec::with_capacity(self.0.len() + TS_LEN);
        row.extend_from_slice(&self.0);
        push_ts(&mut row, ts);
        row.into()
    }

    /// Returns the range of versions at or below `newest`, newest first. No version has timestamp
    /// 0, so it serves as the exclusive end.
    #[must_use]
    pub fn versions(&self, newest: Timestamp) -> KeyRange {
        let len = self.0.len() + TS_LEN;
        let mut both = Vec::with_capacity(2 * len);
        for ts in [newest, Timestamp::ZERO] {
            both.extend_from_slice(&self.0);
            push_ts(&mut both, ts);
        }
        let both = Bytes::from(both);
        KeyRange { start: both.slice(..len), end: both.slice(len..) }
    }

    /// Returns the first engine key after all versions.
    #[must_use]
    pub fn after_versions(&self) -> Bytes {
        after_versions(&self.0)
    }
}

fn after_versions(ordered: &[u8]) -> Bytes {
    [ordered, &[u8::MAX; TS_LEN], &[0]].concat().into()
}

/// Returns the engine key of the version at `ts`, using a single allocation.
#[must_use]
pub fn versioned(key: &Key, ts: Timestamp) -> Bytes {
    let mut row = Vec::with_capacity(ordered_len(key.len()) + TS_LEN);
    encode_ordered_to(key, &mut row);
    push_ts(&mut row, ts);
    row.into()
}

pub(crate) fn push_ts(row: &mut Vec<u8>, ts: Timestamp) {
    row.extend_from_slice(&(!ts.get()).to_be_bytes());
}

/// Splits a version's engine key into the encoded key and the timestamp.
///
/// # Errors
/// Fails if `row` is too short to contain a timestamp.
pub fn split(row: &[u8]) -> Result<(&[u8], Timestamp), StorageError> {
    let (ordered, ts) = row.split_last_chunk::<TS_LEN>().ok_or_else(|| not_a_row(row))?;
    Ok((ordered, Timestamp(!u64::from_be_bytes(*ts))))
}

/// Decodes an encoded key back into the stored key.
///
/// # Errors
/// Fails unless `ordered` is exactly one valid encoded key.
pub fn stored_key(ordered: &[u8]) -> Result<Key, StorageError> {
    let mut key = Vec::with_capacity(ordered.len());
    append_stored_key(ordered, &mut key).map(|()| key.into())
}

/// Like [`stored_key`], but appends to `key`.
pub(crate) fn append_stored_key(ordered: &[u8], key: &mut Vec<u8>) -> Result<(), StorageError> {
    let is_whole = decode_ordered_to(ordered, key) == Some(ordered.len());
    if is_whole { Ok(()) } else { Err(not_a_row(ordered)) }
}

/// Converts a range of stored keys into a range of engine keys.
#[must_use]
pub fn rows_of(range: &KeyRange) -> KeyRange {
    let end = if range.end.is_empty() { Bytes::new() } else { encode_ordered(&range.end) };
    KeyRange { start: encode_ordered(&range.start), end }
}

/// Returns the engine keys of an encoded key's lock and versions.
pub(crate) fn rows_of_key(ordered: &[u8]) -> KeyRange {
    KeyRange::new(Bytes::copy_from_slice(ordered), after_versions(ordered))
}

fn not_a_row(row: &[u8]) -> StorageError {
    StorageError::Inconsistent {
        detail: format!("a row key of {} bytes is not valid in the transactional space", row.len()),
    }
}
