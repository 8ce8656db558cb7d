//! The entries of TiKV's column families. Pure.
//!
//! ```text
//! write      `z` key !commit_ts  ─►  `P` or `D`, start_ts, [`v` size value], more fields
//! default    `z` key !start_ts   ─►  a value of over 255 bytes
//! ```
//! The key is in its ordered encoding, and the timestamp's bits are inverted so that new versions come first.
use super::table::damaged;
use super::{Result, invalid};
use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};
use troupe_types::key::{encode_ordered_to, ordered_len};

pub(super) const TS_BYTES: usize = 8;
pub(super) const DATA_PREFIX: u8 = b'z';
const SHORT_VALUE: u8 = b'v';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    Default,
    Write,
}

impl Family {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Write => "write",
        }
    }

    pub(super) fn parse(name: &str) -> Result<Self> {
        let found = [Self::Default, Self::Write].into_iter().find(|it| it.name() == name);
        found.ok_or_else(|| invalid("the column family must be `write` or `default`"))
    }

    /// Returns the end of a file's name.
    pub(super) fn suffix(self) -> String {
        format!("_{}.sst", self.name())
    }
}

pub(super) fn entry_key(key: &[u8], ts: u64) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(1 + ordered_len(key.len()) + TS_BYTES);
    encoded.push(DATA_PREFIX);
    put_version(key, ts, &mut encoded);
    encoded
}

/// Appends an entry's key without its prefix, as log backups have it.
pub(super) fn put_version(key: &[u8], ts: u64, encoded: &mut Vec<u8>) {
    encode_ordered_to(key, encoded);
    encoded.put_u64(!ts);
}

/// Returns the key, which is still encoded, and the timestamp.
pub(super) fn split_entry_key(entry: &[u8]) -> Option<(&[u8], u64)> {
    split_version(entry.strip_prefix(&[DATA_PREFIX])?)
}

/// Like [`split_entry_key`], for a key without the prefix.
pub(super) fn split_version(version: &[u8]) -> Option<(&[u8], u64)> {
    let (key, ts) = version.split_last_chunk::<TS_BYTES>()?;
    Some((key, !u64::from_be_bytes(*ts)))
}

/// What a transaction has done to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Write<'a> {
    Short(&'a [u8]),
    /// A put whose value is in [`Family::Default`].
    Long,
    Delete,
}

impl<'a> Write<'a> {
    pub(super) fn of(value: Option<&'a [u8]>) -> Self {
        match value {
            Some(value) if value.len() <= usize::from(u8::MAX) => Self::Short(value),
            Some(_) => Self::Long,
            None => Self::Delete,
        }
    }

    pub(super) fn encode(self, start_ts: u64) -> Vec<u8> {
        let mut record = vec![if self == Self::Delete { b'D' } else { b'P' }];
        encode_varint(start_ts, &mut record);
        if let Self::Short(value) = self {
            record.extend([SHORT_VALUE, value.len() as u8]);
            record.extend_from_slice(value);
        }
        record
    }

    /// Also returns the start timestamp. A lock or a rollback has changed nothing, and gives `None`.
    pub(super) fn decode(record: &'a [u8]) -> Result<Option<(Self, u64)>> {
        let malformed = || damaged("a commit record is malformed");
        let (kind, mut rest) = record.split_first().ok_or_else(malformed)?;
        let start_ts = decode_varint(&mut rest).map_err(|_| malformed())?;
        let write = match (*kind, rest) {
            (b'P', [SHORT_VALUE, sized @ ..]) => {
                let value = sized.split_first().and_then(|(size, it)| it.get(..usize::from(*size)));
                Self::Short(value.ok_or_else(malformed)?)
            }
            (b'P', _) => Self::Long,
            (b'D', _) => Self::Delete,
            (b'L' | b'R', _) => return Ok(None),
            _ => return Err(malformed()),
        };
        Ok(Some((write, start_ts)))
    }
}
