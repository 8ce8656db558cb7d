//! Rows, and how keys and values travel in JSON.
use crate::error::{Error, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;
use troupe_json::bytes::{BytesIn, display_key};
use troupe_json::txn::numbers::DecimalIn;

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    pub key: Bytes,
    /// Empty if only keys were asked for.
    pub value: Bytes,
    /// The timestamp of the commit that wrote it. A transaction's own writes have none yet.
    pub version: Option<u64>,
    /// The time that it has left to live, if it expires.
    pub ttl: Option<Duration>,
}

impl Row {
    /// Returns the value as text.
    pub fn text(&self) -> Result<&str> {
        std::str::from_utf8(&self.value).map_err(|error| self.unexpected(error))
    }

    /// Parses the value as text, e.g. as a number.
    pub fn parse<T: FromStr<Err: Display>>(&self) -> Result<T> {
        self.text()?.parse().map_err(|error| self.unexpected(error))
    }

    /// Parses the value as a JSON document.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        let text = self.value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.value);
        serde_json::from_slice(text).map_err(|error| self.unexpected(error))
    }

    fn unexpected(&self, error: impl Display) -> Error {
        Error::Decode(format!("cannot parse the value of {}: {error}", display_key(&self.key)))
    }
}

/// A row in a response.
#[derive(Deserialize)]
pub(crate) struct RowReply {
    pub(crate) key: Decoded,
    pub(crate) value: Option<Decoded>,
    pub(crate) version: Option<DecimalIn>,
    pub(crate) ttl_ms: Option<u64>,
}

impl From<RowReply> for Row {
    fn from(row: RowReply) -> Self {
        Self {
            key: row.key.0,
            value: row.value.map(|value| value.0).unwrap_or_default(),
            version: row.version.map(|version| version.0),
            ttl: row.ttl_ms.map(Duration::from_millis),
        }
    }
}

pub(crate) fn rows(items: Vec<RowReply>) -> Vec<Row> {
    items.into_iter().map(Row::from).collect()
}

/// A key or value in a response.
pub(crate) struct Decoded(pub(crate) Bytes);

impl<'de> Deserialize<'de> for Decoded {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BytesIn::deserialize(deserializer)?.value().map(Self).map_err(D::Error::custom)
    }
}

/// Encodes a key or value for a request: as text, unless escapes would make that longer than base64.
pub(crate) fn encoded(bytes: impl AsRef<[u8]>) -> BytesIn {
    let bytes = bytes.as_ref();
    let added = bytes.iter().map(|byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..0x20 => 5,
        _ => 0,
    });
    match std::str::from_utf8(bytes) {
        Ok(text) if added.sum::<usize>() <= text.len() / 3 => BytesIn::Text(text.to_owned()),
        _ => BytesIn::Base64(STANDARD.encode(bytes)),
    }
}

/// Encodes a prefix or a bound. An empty one restricts nothing.
pub(crate) fn bound(bytes: &[u8]) -> Option<BytesIn> {
    (!bytes.is_empty()).then(|| encoded(bytes))
}
