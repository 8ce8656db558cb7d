//! Raw rows in a backup's files. Their form depends on TiKV's API version. Pure.
//!
//! ```text
//! V1      `z` key               ─►  value
//! V1TTL   `z` key               ─►  value, expiry or 0
//! V2      `z` encoded key !ts   ─►  value, [expiry], flags
//! ```
//! An expiry has eight bytes, and counts Unix seconds.
use super::record::{DATA_PREFIX, entry_key};
use super::table::damaged;
use super::{Result, invalid};
use crate::proto::kvrpcpb::ApiVersion;
use crate::view::View;
use bytes::{BufMut, Bytes};
use troupe_config::TikvApi;
use troupe_types::ingest::IngestRow;
use troupe_types::key::raw_key;
use troupe_types::raw_value::RawValue;
use troupe_types::{Key, UnixMillis};

const EXPIRES: u8 = 1;
const DELETED: u8 = 2;
/// TiKV gives this timestamp to the rows that it converts from V1, which have none either.
const TS: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    V1,
    V1Ttl,
    V2,
    /// The keys of a V1 port become those of keyspace 0.
    V1ToV2,
}

impl Format {
    /// Returns the format for a backup of `view` in the API version `wanted`.
    pub(super) fn to_write(view: View, wanted: i32) -> Result<Self> {
        match (view.api, ApiVersion::try_from(wanted)) {
            (TikvApi::V1Raw, Ok(ApiVersion::V1)) => Ok(Self::V1),
            (TikvApi::V1Raw, Ok(ApiVersion::V1ttl)) => Ok(Self::V1Ttl),
            (TikvApi::V1Raw, Ok(ApiVersion::V2)) => Ok(Self::V1ToV2),
            (TikvApi::V2, Ok(ApiVersion::V2)) => Ok(Self::V2),
            _ => Err(invalid(
                "raw keys need the port `v1-raw`, or the port `v2` and TiKV-BR's files of API V2",
            )),
        }
    }

    /// Returns the format of files in the API version `given`, if `view` has the same keys.
    pub(super) fn to_read(view: View, given: i32) -> Result<Self> {
        match Self::to_write(view, given)? {
            Self::V1ToV2 => Err(invalid("files of API V2 must be restored at the port `v2`")),
            format => Ok(format),
        }
    }

    pub(super) fn api_version(self) -> i32 {
        match self {
            Self::V1 => ApiVersion::V1,
            Self::V1Ttl => ApiVersion::V1ttl,
            Self::V2 | Self::V1ToV2 => ApiVersion::V2,
        }
        .into()
    }

    /// Converts a client's key to the one that a restore gives it.
    pub(super) fn key(self, key: Bytes) -> Bytes {
        if self == Self::V1ToV2 { raw_key(0, &key) } else { key }
    }

    /// Like [`Self::key`], for the end of a range.
    pub(super) fn end(self, end: Bytes) -> Bytes {
        if self == Self::V1ToV2 && end.is_empty() { raw_key(1, b"") } else { self.key(end) }
    }

    /// Returns the key and the value of a row's entry. The key has been [converted](Self::key).
    pub(super) fn entry(self, key: &[u8], row: &RawValue) -> Result<(Vec<u8>, Vec<u8>)> {
        let (mut value, expiry) =
            (row.value.to_vec(), row.expires_at.map(|it| it.get().div_ceil(1000)));
        match (self, expiry) {
            (Self::V1, None) => {}
            (Self::V1, Some(_)) => {
                return Err(invalid("files of API V1 cannot hold a time to live; use TiKV-BR"));
            }
            (Self::V1Ttl, _) => value.put_u64(expiry.unwrap_or(0)),
            (Self::V2 | Self::V1ToV2, _) => {
                value.extend(expiry.into_iter().flat_map(u64::to_be_bytes));
                value.push(if expiry.is_some() { EXPIRES } else { 0 });
                return Ok((entry_key(key, TS), value));
            }
        }
        Ok(([&[DATA_PREFIX], key].concat(), value))
    }

    /// Returns the row of an entry with the stored `key`.
    pub(super) fn row(self, key: Key, mut value: Bytes) -> Result<IngestRow> {
        let mut cut = |size| {
            let at = value.len().checked_sub(size).ok_or_else(|| damaged("a value is too short"));
            at.map(|at| value.split_off(at).iter().fold(0, |sum, it| sum << 8 | u64::from(*it)))
        };
        let flags = match self {
            Self::V1 => 0,
            Self::V1Ttl => EXPIRES,
            Self::V2 | Self::V1ToV2 => cut(1)? as u8,
        };
        let expiry = if flags & EXPIRES == 0 { 0 } else { cut(8)? };
        let expires_at = (expiry > 0).then(|| UnixMillis(expiry.saturating_mul(1000)));
        match flags & !EXPIRES {
            0 => Ok(IngestRow { expires_at, ..IngestRow::put(key, value) }),
            DELETED => Ok(IngestRow::delete(key)),
            _ => Err(damaged("a value has unknown flags")),
        }
    }
}
