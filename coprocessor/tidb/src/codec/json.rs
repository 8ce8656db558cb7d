//! The binary form of JSON: a type, and then a payload. That of an array or object is:
//!
//! ```text
//! count, size, (offset and length of a key)*, (type and offset of a value)*, keys, values
//! ```
use crate::types::{Duration, Json, Time, TimeType};
use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};

const OBJECT: u8 = 1;
const ARRAY: u8 = 3;
/// `null`, `true` or `false`. In an array or object, it takes the place of its offset.
const LITERAL: u8 = 4;
const INT: u8 = 9;
const UINT: u8 = 10;
const REAL: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 13;
const DATE: u8 = 14;
const DATETIME: u8 = 15;
const TIMESTAMP: u8 = 16;
const DURATION: u8 = 17;

const HEADER_BYTES: usize = 8;
const KEY_ENTRY_BYTES: usize = 6;
const VALUE_ENTRY_BYTES: usize = 5;

fn number_at(payload: &[u8], offset: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*payload.get(offset..)?.first_chunk()?) as usize)
}

/// Returns the bytes after a length, and where they end.
fn sized(input: &[u8]) -> Option<(&[u8], usize)> {
    let mut rest = input;
    let length = decode_varint(&mut rest).ok()?.try_into().ok()?;
    Some((rest.get(..length)?, input.len() - rest.len() + length))
}

/// Returns the size of the value at the start of `input`.
pub(super) fn stored_bytes(input: &[u8]) -> Option<usize> {
    let (ty, payload) = input.split_first()?;
    Some(
        1 + match *ty {
            OBJECT | ARRAY => number_at(payload, 4)?,
            LITERAL => 1,
            STRING => sized(payload)?.1,
            OPAQUE => 1 + sized(payload.get(1..)?)?.1,
            DURATION => 12,
            _ => 8,
        },
    )
}

struct Decoder {
    /// Offsets could point to the same bytes many times, so the bytes that are read are counted.
    unread: usize,
}

impl Decoder {
    fn count(&mut self, bytes: usize) -> Option<()> {
        self.unread = self.unread.checked_sub(bytes)?;
        Some(())
    }

    fn copy(&mut self, bytes: &[u8]) -> Option<Box<[u8]>> {
        self.count(bytes.len()).map(|()| bytes.into())
    }

    fn value(&mut self, ty: u8, payload: &[u8], depth: usize) -> Option<Json> {
        let bits = || payload.first_chunk().copied().map(u64::from_le_bytes);
        Some(match ty {
            _ if depth > Json::MAX_DEPTH => return None,
            OBJECT | ARRAY => self.container(ty, payload, depth + 1)?,
            LITERAL => [Json::Null, Json::Bool(true), Json::Bool(false)]
                .get(usize::from(*payload.first()?))?
                .clone(),
            INT => Json::Int(bits()?.cast_signed()),
            UINT => Json::Uint(bits()?),
            REAL => Json::Real(bits().map(f64::from_bits).filter(|it| it.is_finite())?),
            STRING => Json::String(self.copy(sized(payload)?.0)?),
            OPAQUE => Json::Opaque(*payload.first()?, self.copy(sized(&payload[1..])?.0)?),
            DATE => Json::Time(Time::from_bits(bits()?, TimeType::Date)),
            DATETIME => Json::Time(Time::from_bits(bits()?, TimeType::DateTime)),
            TIMESTAMP => Json::Time(Time::from_bits(bits()?, TimeType::Timestamp)),
            DURATION => Json::Duration(Duration::new(
                bits()?.cast_signed(),
                number_at(payload, 8)?.min(6) as u8,
            )?),
            _ => return None,
        })
    }

    fn container(&mut self, ty: u8, payload: &[u8], depth: usize) -> Option<Json> {
        let count = number_at(payload, 0)?;
        self.count(count * VALUE_ENTRY_BYTES)?;
        let mut entries = payload.get(HEADER_BYTES..)?;
        let keys = entries.split_off(..if ty == OBJECT { count * KEY_ENTRY_BYTES } else { 0 })?;
        let mut values = Vec::with_capacity(count);
        for entry in entries.get(..count * VALUE_ENTRY_BYTES)?.chunks(VALUE_ENTRY_BYTES) {
            let value = if entry[0] == LITERAL {
                &entry[1..]
            } else {
                payload.get(number_at(entry, 1)?..)?
            };
            values.push(self.value(entry[0], value, depth)?);
        }
        if ty == ARRAY {
            return Some(Json::Array(values.into()));
        }
        let member = |(entry, value): (&[u8], Json)| {
            let length = u16::from_le_bytes([entry[4], entry[5]]).into();
            Some((self.copy(payload.get(number_at(entry, 0)?..)?.get(..length)?)?, value))
        };
        keys.chunks(KEY_ENTRY_BYTES)
            .zip(values)
            .map(member)
            .collect::<Option<_>>()
            .map(Json::Object)
    }
}

fn put_sized(bytes: &[u8], output: &mut Vec<u8>) {
    encode_varint(bytes.len() as u64, output);
    output.extend(bytes);
}

fn put_container(keys: &[&[u8]], values: &[&Json], output: &mut Vec<u8>) {
    let start = output.len();
    let (key_entries, value_entries) =
        (start + HEADER_BYTES, start + HEADER_BYTES + keys.len() * KEY_ENTRY_BYTES);
    output.put_u32_le(values.len() as u32);
    output.resize(value_entries + values.len() * VALUE_ENTRY_BYTES, 0);
    let end = |output: &Vec<u8>| (output.len() - start) as u32;
    for (i, key) in keys.iter().enumerate() {
        let offset = end(output);
        let mut entry = &mut output[key_entries + i * KEY_ENTRY_BYTES..];
        entry.put_u32_le(offset);
        entry.put_u16_le(key.len() as u16);
        output.extend(*key);
    }
    for (i, value) in values.iter().enumerate() {
        let offset = end(output);
        let ty = value.put_payload(output);
        let literal = output.pop_if(|_| ty == LITERAL);
        let mut entry = &mut output[value_entries + i * VALUE_ENTRY_BYTES..];
        entry.put_u8(ty);
        entry.put_u32_le(literal.map_or(offset, u32::from));
    }
    let size = end(output);
    (&mut output[start + 4..]).put_u32_le(size);
}

impl Json {
    pub(crate) fn decode(input: &[u8]) -> Option<Self> {
        let (ty, payload) = input.split_first()?;
        Decoder { unread: payload.len() }.value(*ty, payload, 0)
    }

    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        let start = output.len();
        output.push(0);
        output[start] = self.put_payload(output);
    }

    /// Returns the type.
    fn put_payload(&self, output: &mut Vec<u8>) -> u8 {
        let (ty, ()) = match self {
            Self::Null => (LITERAL, output.push(0)),
            Self::Bool(value) => (LITERAL, output.push(if *value { 1 } else { 2 })),
            Self::Int(number) => (INT, output.put_i64_le(*number)),
            Self::Uint(number) => (UINT, output.put_u64_le(*number)),
            Self::Real(number) => (REAL, output.put_f64_le(*number)),
            Self::String(text) => (STRING, put_sized(text, output)),
            Self::Array(items) => (ARRAY, put_container(&[], &Vec::from_iter(items), output)),
            Self::Object(members) => {
                let (keys, values): (Vec<_>, Vec<_>) =
                    members.iter().map(|(key, it)| (&key[..], it)).unzip();
                (OBJECT, put_container(&keys, &values, output))
            }
            Self::Opaque(code, bytes) => {
                output.push(*code);
                (OPAQUE, put_sized(bytes, output))
            }
            Self::Time(time) => {
                let ty = match time.ty {
                    TimeType::Date => DATE,
                    TimeType::DateTime => DATETIME,
                    TimeType::Timestamp => TIMESTAMP,
                };
                (ty, output.put_u64_le(time.to_bits()))
            }
            Self::Duration(duration) => {
                output.put_i64_le(duration.nanos);
                (DURATION, output.put_u32_le(duration.precision.into()))
            }
        };
        ty
    }
}
