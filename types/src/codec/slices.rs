//! Decodes keys and values as slices of the input, which saves an allocation and a copy for each.
//!
//! A field opts in with `#[serde(deserialize_with = …)]`. serde cannot pass the input to such a
//! function, so a thread-local variable does. Other ways of decoding copy the field as usual.
use super::{CodecError, decode};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::cell::RefCell;

thread_local! {
    static INPUT: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Like [`decode`], but the result may keep all of `input` alive.
pub fn decode_sliced<T: DeserializeOwned>(input: &Bytes) -> Result<T, CodecError> {
    INPUT.set(Some(input.clone()));
    let decoded = decode(input);
    INPUT.set(None);
    decoded
}

pub(crate) fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    INPUT.with_borrow(|input| match input {
        Some(input) => <&[u8]>::deserialize(from).map(|part| input.slice_ref(part)),
        None => Bytes::deserialize(from),
    })
}

#[derive(Deserialize)]
struct Slice(#[serde(deserialize_with = "bytes")] Bytes);

pub(crate) fn optional<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Bytes>, D::Error> {
    Ok(Option::deserialize(from)?.map(|Slice(bytes)| bytes))
}

pub(crate) fn keyed<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<(Bytes, T)>, D::Error> {
    Ok(Vec::deserialize(from)?.into_iter().map(|(Slice(key), item)| (key, item)).collect())
}
