//! Keys and values in JSON and in URLs.
//!
//! In requests, a JSON string stands for its UTF-8 bytes, and binary data is `{"b64":"…"}` or
//! `{"hex":"…"}`. A value may also be `{"json":…}`, which is stored verbatim. Responses use the
//! encoding selected by `enc`.
use crate::error::Problem;
use crate::strict::shortened;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
use bytes::Bytes;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::ser::{Error as _, SerializeMap};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;
use troupe_types::plain_json::without_byte_order_mark;
use troupe_types::{Code, Key};
use utoipa::openapi::schema::{
    AdditionalProperties, ObjectBuilder, OneOfBuilder, SchemaType, Type,
};
use utoipa::openapi::{Ref, RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// The accepted forms of a value and of a key, for error messages.
pub(super) const A_VALUE: &str = "a string, {\"b64\":…}, {\"hex\":…} or {\"json\":…}";
pub(super) const A_KEY: &str = "a string, {\"b64\":…} or {\"hex\":…}";

/// The field names that select an encoding.
const TAGS: &[&str] = &["b64", "hex", "json"];

/// Bytes as given in a request. Decoding is deferred to [`BytesIn::key`] and [`BytesIn::value`], so
/// that a bad encoding can be distinguished from bad JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BytesIn {
    /// A JSON string.
    Text(String),
    /// `{"b64":"…"}`
    Base64(String),
    /// `{"hex":"…"}`
    Hex(String),
    /// `{"json":…}`, exactly as written.
    Json(String),
}

impl BytesIn {
    /// Decodes a value.
    ///
    /// # Errors
    /// `BAD_ENCODING`.
    pub fn value(self) -> Result<Bytes, Problem> {
        match self {
            Self::Text(text) | Self::Json(text) => Ok(text.into()),
            Self::Base64(text) => decode_base64(&text),
            Self::Hex(text) => decode_hex(&text),
        }
    }

    /// Decodes a key.
    ///
    /// # Errors
    /// `BAD_ENCODING`, including for `{"json":…}`, which is only valid for values.
    pub fn key(self) -> Result<Bytes, Problem> {
        match self {
            Self::Json(_) => Err(Problem::new(
                Code::BadEncoding,
                "a key must be a string, {\"b64\":…} or {\"hex\":…}; {\"json\":…} is for values",
            )),
            Self::Text(_) | Self::Base64(_) | Self::Hex(_) => self.value(),
        }
    }
}

fn decode_base64(text: &str) -> Result<Bytes, Problem> {
    let decoded = STANDARD.decode(text);
    decoded.map(Bytes::from).map_err(|error| bad_encoding(text, "base64", &error))
}

fn decode_hex(text: &str) -> Result<Bytes, Problem> {
    hex::decode(text).map(Bytes::from).map_err(|error| bad_encoding(text, "hexadecimal", &error))
}

fn bad_encoding(text: &str, encoding: &'static str, error: &dyn fmt::Display) -> Problem {
    let detail = format!("`{}` is not {encoding}: {error}", shortened(text));
    Problem::new(Code::BadEncoding, detail).with("encoding", encoding)
}

impl<'de> Deserialize<'de> for BytesIn {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BytesVisitor)
    }
}

impl Serialize for BytesIn {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Text(text) => serializer.serialize_str(text),
            Self::Base64(text) => tagged(serializer, "b64", text),
            Self::Hex(text) => tagged(serializer, "hex", text),
            Self::Json(text) => {
                let value: &RawValue = serde_json::from_str(text).map_err(S::Error::custom)?;
                tagged(serializer, "json", value)
            }
        }
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = BytesIn;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(A_VALUE)
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<BytesIn, E> {
        Ok(BytesIn::Text(text.to_owned()))
    }

    fn visit_string<E: serde::de::Error>(self, text: String) -> Result<BytesIn, E> {
        Ok(BytesIn::Text(text))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<BytesIn, A::Error> {
        let Some(tag) = map.next_key::<Cow<'_, str>>()? else {
            return Err(A::Error::custom("must have one field: b64, hex or json"));
        };
        let bytes = match tag.as_ref() {
            "b64" => BytesIn::Base64(map.next_value()?),
            "hex" => BytesIn::Hex(map.next_value()?),
            "json" => BytesIn::Json(Box::<str>::from(map.next_value::<Box<RawValue>>()?).into()),
            other => return Err(A::Error::unknown_field(other, TAGS)),
        };
        match map.next_key::<Cow<'_, str>>()? {
            None => Ok(bytes),
            Some(_) => Err(A::Error::custom("must have one field: b64, hex or json")),
        }
    }
}

impl PartialSchema for BytesIn {
    fn schema() -> RefOr<Schema> {
        bytes_schema()
    }
}

impl ToSchema for BytesIn {
    fn name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((TAGGED.to_owned(), tagged_schema()));
    }
}

/// Schema name for the object form of bytes.
const TAGGED: &str = "TaggedBytes";

fn bytes_schema() -> RefOr<Schema> {
    let text = ObjectBuilder::new().schema_type(SchemaType::new(Type::String));
    OneOfBuilder::new()
        .description(Some("Bytes: a string for UTF-8 text, or an object for other encodings."))
        .item(text.description(Some("The UTF-8 bytes of this string.")))
        .item(Ref::from_schema_name(TAGGED))
        .into()
}

fn tagged_schema() -> RefOr<Schema> {
    let string = |about: &str, pattern: &str| {
        let text = ObjectBuilder::new().schema_type(SchemaType::new(Type::String));
        Schema::from(text.description(Some(about)).pattern(Some(pattern)).build())
    };
    let base64 = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";
    let any = ObjectBuilder::new().schema_type(SchemaType::AnyValue).build();
    let object = ObjectBuilder::new()
        .description(Some("Bytes in one of these forms."))
        .property("b64", string("Base64 with padding.", base64))
        .property("hex", string("Two hexadecimal digits per byte.", "^([0-9a-fA-F]{2})*$"))
        .property("json", any)
        .min_properties(Some(1))
        .max_properties(Some(1))
        .additional_properties(Some(AdditionalProperties::<Schema>::FreeForm(false)));
    RefOr::T(object.into())
}

/// How bytes are encoded in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Enc {
    /// Printable UTF-8 as a string, other bytes as `{"b64":…}`.
    #[default]
    Auto,
    /// Always a string; fails on invalid UTF-8.
    Utf8,
    /// Always `{"b64":…}`.
    Base64,
    /// Always `{"hex":…}`.
    Hex,
    /// Values as `{"json":…}`; fails on invalid JSON. Keys use `auto`.
    Json,
    /// Like `Utf8`, but falls back to `auto`.
    Utf8OrAuto,
    /// Like `Json`, but falls back to `auto`.
    JsonOrAuto,
}

/// Names of [`Enc`].
pub const ENCODINGS: &[&str] = &["auto", "utf8", "b64", "hex", "json"];

impl Enc {
    /// Parses the value of the `enc` parameter.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "auto" => Some(Self::Auto),
            "utf8" => Some(Self::Utf8),
            "b64" => Some(Self::Base64),
            "hex" => Some(Self::Hex),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// Returns the encoding to use for keys, which have no JSON form.
    #[must_use]
    pub fn for_keys(self) -> Self {
        match self {
            Self::Json | Self::JsonOrAuto => Self::Auto,
            Self::Auto | Self::Utf8 | Self::Utf8OrAuto | Self::Base64 | Self::Hex => self,
        }
    }

    /// Adds a fallback to `auto`. The response to a request that may have changed something must
    /// not fail because of a value's encoding.
    #[must_use]
    pub fn or_auto(self) -> Self {
        match self {
            Self::Utf8 => Self::Utf8OrAuto,
            Self::Json => Self::JsonOrAuto,
            Self::Auto | Self::Utf8OrAuto | Self::JsonOrAuto | Self::Base64 | Self::Hex => self,
        }
    }
}

/// Bytes in a response. Serialisation fails only if the requested encoding cannot represent them.
#[derive(Clone, Debug)]
pub struct BytesOut {
    pub bytes: Bytes,
    pub enc: Enc,
    /// The user key that this value belongs to; `None` if the bytes are themselves a key.
    of: Option<Key>,
}

impl BytesOut {
    /// Wraps a key for output.
    #[must_use]
    pub fn key(bytes: Bytes, enc: Enc) -> Self {
        Self { bytes, enc: enc.for_keys(), of: None }
    }

    /// Wraps a value for output. `of` is its user key, for error messages.
    #[must_use]
    pub fn value(of: &Key, bytes: Bytes, enc: Enc) -> Self {
        Self { bytes, enc, of: Some(of.clone()) }
    }

    /// Returns the error message for bytes that `encoding` cannot represent.
    fn encoding_error(&self, encoding: &str) -> String {
        match &self.of {
            Some(key) => format!("value of {} is not {encoding}; use enc=auto", display_key(key)),
            None => format!("key {} is not {encoding}; use enc=auto", display_key(&self.bytes)),
        }
    }
}

/// Formats a user key for a message: bare if unambiguous, otherwise as JSON, and truncated if long.
#[must_use]
pub fn display_key(key: &Key) -> String {
    let is_word = |text: &&str| {
        !text.is_empty() && !text.contains(|c: char| c.is_control() || c.is_whitespace())
    };
    let shown = match std::str::from_utf8(key).ok().filter(is_word) {
        Some(text) => text.to_owned(),
        None => serde_json::to_string(&BytesOut::key(key.clone(), Enc::Auto)).unwrap_or_default(),
    };
    shortened(&shown).into_owned()
}

impl BytesOut {
    fn serialize_auto<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(&self.bytes) {
            Ok(text) if is_printable(text) => serializer.serialize_str(text),
            Ok(_) | Err(_) => tagged(serializer, "b64", &STANDARD.encode(&self.bytes)),
        }
    }
}

impl Serialize for BytesOut {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.enc {
            Enc::Auto => self.serialize_auto(serializer),
            Enc::Base64 => tagged(serializer, "b64", &STANDARD.encode(&self.bytes)),
            Enc::Hex => tagged(serializer, "hex", &hex::encode(&self.bytes)),
            Enc::Utf8 | Enc::Utf8OrAuto => match std::str::from_utf8(&self.bytes) {
                Ok(text) if self.enc == Enc::Utf8 || !is_costly_to_escape(text) => {
                    serializer.serialize_str(text)
                }
                _ if self.enc == Enc::Utf8OrAuto => self.serialize_auto(serializer),
                _ => Err(S::Error::custom(self.encoding_error("UTF-8"))),
            },
            Enc::Json | Enc::JsonOrAuto => match document(&self.bytes) {
                Some(raw) => tagged(serializer, "json", raw),
                None if self.enc == Enc::JsonOrAuto => self.serialize_auto(serializer),
                None => Err(S::Error::custom(self.encoding_error("JSON"))),
            },
        }
    }
}

/// Returns the JSON in a value, without a byte order mark and surrounding whitespace.
pub fn document(value: &[u8]) -> Option<&RawValue> {
    serde_json::from_slice(without_byte_order_mark(value)).ok()
}

fn tagged<S: Serializer, T: Serialize + ?Sized>(
    serializer: S,
    tag: &str,
    content: &T,
) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(1))?;
    map.serialize_entry(tag, content)?;
    map.end()
}

/// Returns whether escapes such as `\u0001` would more than double a long `text`. The response to a
/// write cannot be refused for lack of memory, so it must not grow beyond what was reserved for it.
fn is_costly_to_escape(text: &str) -> bool {
    let added = text.bytes().map(|byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..0x20 => 5,
        _ => 0,
    });
    added.sum::<usize>() > text.len().max(256)
}

/// Returns whether a terminal can display `text` verbatim.
fn is_printable(text: &str) -> bool {
    text.chars().all(|c| !c.is_control() || matches!(c, '\n' | '\r' | '\t'))
}

impl PartialSchema for BytesOut {
    fn schema() -> RefOr<Schema> {
        bytes_schema()
    }
}

impl ToSchema for BytesOut {
    fn name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        BytesIn::schemas(schemas);
    }
}

/// How a key is encoded in a URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyEnc {
    /// Percent-encoded UTF-8.
    #[default]
    Text,
    /// Two hexadecimal digits per byte.
    Hex,
    /// URL-safe base64, with optional padding.
    Base64Url,
}

/// Names of [`KeyEnc`].
pub const KEY_ENCODINGS: &[&str] = &["hex", "b64url"];

impl KeyEnc {
    /// Parses the value of the `kenc` parameter.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "hex" => Some(Self::Hex),
            "b64url" => Some(Self::Base64Url),
            _ => None,
        }
    }

    /// Decodes a key from `text`, which must already be percent-decoded.
    ///
    /// # Errors
    /// `BAD_ENCODING`.
    pub fn decode(self, text: Cow<'_, str>) -> Result<Bytes, Problem> {
        match self {
            Self::Text => Ok(text.into_owned().into()),
            Self::Hex => decode_hex(&text),
            Self::Base64Url => {
                let engine = if text.ends_with('=') { URL_SAFE } else { URL_SAFE_NO_PAD };
                let decoded = engine.decode(text.as_bytes());
                decoded
                    .map(Bytes::from)
                    .map_err(|error| bad_encoding(&text, "URL-safe base64", &error))
            }
        }
    }
}

/// Decodes percent-encoding. Unlike a browser, rejects a `%` not followed by two hexadecimal digits.
///
/// # Errors
/// `BAD_ENCODING` for an invalid escape or invalid UTF-8.
pub fn percent_decode(text: &[u8]) -> Result<Cow<'_, str>, Problem> {
    let mut escapes = text.iter().enumerate().filter(|(_, byte)| **byte == b'%');
    let broken = escapes.find(|(at, _)| {
        let digits = text.get(at + 1..at + 3);
        !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    });
    if broken.is_some() {
        let detail = "% in a URL must be followed by two hexadecimal digits; write % itself as %25";
        return Err(Problem::new(Code::BadEncoding, detail));
    }
    let decoded: Cow<'_, [u8]> = percent_encoding::percent_decode(text).into();
    let text = match decoded {
        Cow::Borrowed(bytes) => std::str::from_utf8(bytes).map(Cow::Borrowed).ok(),
        Cow::Owned(bytes) => String::from_utf8(bytes).map(Cow::Owned).ok(),
    };
    text.ok_or_else(|| {
        let detail =
            "the URL contains bytes that are not UTF-8; send binary keys with kenc=hex or kenc=b64url";
        Problem::new(Code::BadEncoding, detail)
    })
}

#[cfg(test)]
mod tests;
