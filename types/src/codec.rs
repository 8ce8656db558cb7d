//! The storage and wire encoding: one format byte followed by postcard.
//!
//! For compatibility, enum variants may only be appended and struct fields must never change. Any
//! other change needs a new variant, or a new format byte that [`decode`] recognises.
pub(crate) mod slices;

pub use slices::decode_sliced;

use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::cell::Cell;
use std::convert::Infallible;

const FORMAT: u8 = 2;

type Flaw = DeserializerError<UnexpectedEnd, Infallible>;

/// A decoding error. The input is corrupt or was written by another build.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error(
        "unknown format {found} (this build reads {FORMAT}); was it written by an older or newer build?"
    )]
    UnknownFormat { found: u8 },
    #[error("empty input")]
    Empty,
    /// The data after the format byte is invalid.
    #[error("cannot decode {what}")]
    Malformed {
        /// Name of the expected type.
        what: &'static str,
        #[source]
        source: Flaw,
    },
}

/// Encodes `value`, prefixed with the format byte.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Measuring first is cheaper than growing the buffer.
    let mut buffer = Vec::with_capacity(encoded_bytes(value));
    buffer.push(FORMAT);
    let encoded = postcard::serialize_with_flavor(value, buffer);
    encoded.expect("invariant: serialising a plain value to a Vec cannot fail")
}

/// Returns the length that [`encode`] would produce, without copying any data.
#[must_use]
pub fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    1 + postcard::serialized_size(value).expect("invariant: any plain value has a size")
}

/// Decodes the output of [`encode`]. Never panics, whatever the input.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    decode_first(bytes).map(|(value, _)| value)
}

/// Like [`decode`], but also returns the bytes that follow the value.
pub fn decode_first<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), CodecError> {
    match bytes.split_first() {
        None => Err(CodecError::Empty),
        Some((&FORMAT, body)) => postcard::take_from_bytes(body).map_err(malformed::<T>),
        Some((&found, _)) => Err(CodecError::UnknownFormat { found }),
    }
}

/// Appends `value` to `buffer`, without a format byte. Fails on a path that is not UTF-8, and then
/// leaves the buffer empty.
pub fn append<T: Serialize>(value: &T, buffer: &mut Vec<u8>) -> Option<()> {
    *buffer = postcard::serialize_with_flavor(value, std::mem::take(buffer)).ok()?;
    Some(())
}

/// Removes a value that [`append`] wrote from the start of `bytes`.
pub fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, CodecError> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(malformed::<T>)?;
    *bytes = rest;
    Ok(value)
}

/// Decodes the content of a variant that wraps its own enum. Rejects a second level, before deep nesting
/// can overflow the stack. Postcard has no depth limit, and serde's derived code passes no state down,
/// hence the thread-local flag.
pub(crate) fn not_nested<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    decoder: D,
) -> Result<T, D::Error> {
    thread_local!(static IS_NESTED: Cell<bool> = const { Cell::new(false) });
    if IS_NESTED.replace(true) {
        return Err(serde::de::Error::custom("the value is nested too deeply"));
    }
    let value = T::deserialize(decoder);
    IS_NESTED.set(false);
    value
}

fn malformed<T>(source: Flaw) -> CodecError {
    CodecError::Malformed { what: std::any::type_name::<T>(), source }
}

#[cfg(test)]
mod tests;
