//! The storage format of raw values, following TiKV's API V2.
//!
//! ```text
//! user value | expiry (u64 big endian, Unix ms; only with flag 1) | flags (1 byte: 1 = has expiry)
//! ```
//! The flags come last so that the user value is a prefix of the stored bytes and can be read by
//! slicing.
use crate::codec::slices;
use crate::ids::UnixMillis;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const HAS_EXPIRY: u8 = 1;
const EXPIRY_LEN: usize = 8;

/// A value and its expiry time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawValue {
    #[serde(deserialize_with = "slices::bytes")]
    pub value: Bytes,
    pub expires_at: Option<UnixMillis>,
}

/// A stored raw value that this build cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a stored raw value has an invalid trailer")]
pub struct BadRawValue;

impl RawValue {
    /// Encodes the value for storage.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        Self::encode_parts(&self.value, self.expires_at)
    }

    /// Like [`RawValue::encode`], for a borrowed value.
    #[must_use]
    pub fn encode_parts(value: &[u8], expires_at: Option<UnixMillis>) -> Bytes {
        // With spare capacity, `Bytes` would need a second allocation.
        let mut out = Vec::with_capacity(value.len() + expires_at.map_or(0, |_| EXPIRY_LEN) + 1);
        out.extend_from_slice(value);
        out.extend(expires_at.into_iter().flat_map(|at| at.get().to_be_bytes()));
        out.push(expires_at.map_or(0, |_| HAS_EXPIRY));
        out.into()
    }

    /// Decodes stored bytes without copying the value.
    ///
    /// # Errors
    /// [`BadRawValue`] if the trailer is missing or has unknown flags.
    pub fn decode(stored: &Bytes) -> Result<Self, BadRawValue> {
        let (&flags, body) = stored.split_last().ok_or(BadRawValue)?;
        match flags {
            0 => Ok(Self { value: stored.slice(..body.len()), expires_at: None }),
            HAS_EXPIRY => {
                let at = body.len().checked_sub(EXPIRY_LEN).ok_or(BadRawValue)?;
                let expiry: [u8; EXPIRY_LEN] = body[at..].try_into().map_err(|_| BadRawValue)?;
                Ok(Self {
                    value: stored.slice(..at),
                    expires_at: Some(UnixMillis(u64::from_be_bytes(expiry))),
                })
            }
            _ => Err(BadRawValue),
        }
    }

    /// Returns the expiry time of a stored value, reading only its trailer.
    #[must_use]
    pub fn end_of(stored: &[u8]) -> Option<UnixMillis> {
        let (&flags, body) = stored.split_last()?;
        let end = body.last_chunk::<EXPIRY_LEN>().filter(|_| flags == HAS_EXPIRY)?;
        Some(UnixMillis(u64::from_be_bytes(*end)))
    }

    /// Returns whether the value has expired by `now`.
    #[must_use]
    pub fn is_expired(&self, now: UnixMillis) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}

/// Returns the 64-bit XXH3 hash of a user value, used as the ETag in the raw key space.
#[must_use]
pub fn value_hash(value: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(value)
}

#[cfg(test)]
mod tests;
