//! A field that holds any JSON value as it was written. Unlike in an `Option<RawValue>`, `null` is a value too.
use serde::ser::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Some(Box::<str>::from(Box::<RawValue>::deserialize(from)?).into()))
}

pub(super) fn serialize<S: Serializer>(text: &Option<String>, to: S) -> Result<S::Ok, S::Error> {
    let value = text.as_deref().map(serde_json::from_str::<&RawValue>).transpose();
    value.map_err(S::Error::custom)?.serialize(to)
}
