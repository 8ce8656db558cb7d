//! Datums: the encoding of keys, of rows in format 1, and of results by default.
use super::json;
use crate::types::{Decimal, FieldType, Value, Vector};
use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};
use std::borrow::Cow;

// The first byte of a datum. The payloads of 1 and of 3 to 7 sort as their values do.
pub(crate) const NULL: u8 = 0;
const ORDERED_BYTES: u8 = 1;
const BYTES: u8 = 2;
const INT: u8 = 3;
const UINT: u8 = 4;
pub(super) const REAL: u8 = 5;
pub(super) const DECIMAL: u8 = 6;
const DURATION: u8 = 7;
const VAR_INT: u8 = 8;
const VAR_UINT: u8 = 9;
pub(super) const JSON: u8 = 10;
pub(super) const VECTOR: u8 = 20;

const SIGN: u64 = 1 << 63;

pub(crate) fn ordered_int(bytes: [u8; 8]) -> i64 {
    (u64::from_be_bytes(bytes) ^ SIGN).cast_signed()
}

pub(crate) fn ordered_real(bytes: [u8; 8]) -> f64 {
    let bits = u64::from_be_bytes(bytes);
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN })
}

fn var_int(input: &mut &[u8]) -> Option<i64> {
    let zigzag = decode_varint(input).ok()?;
    Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

fn put_var_int(number: i64, output: &mut Vec<u8>) {
    encode_varint((number << 1 ^ number >> 63).cast_unsigned(), output);
}

/// Removes the first datum from `input`, and returns it.
pub(crate) fn take<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (flag, mut rest) = input.split_first()?;
    let more = match *flag {
        NULL => 0,
        INT | UINT | REAL | DURATION => 8,
        VAR_INT | VAR_UINT => var_int(&mut rest).map(|_| 0)?,
        BYTES => var_int(&mut rest)?.try_into().ok()?,
        ORDERED_BYTES => {
            9 * (1 + rest.as_chunks::<9>().0.iter().position(|group| group[8] != 0xff)?)
        }
        DECIMAL => Decimal::stored_bytes(rest)?,
        JSON => json::stored_bytes(rest)?,
        VECTOR => Vector::stored_bytes(rest)?,
        _ => return None,
    };
    input.split_off(..(input.len() - rest.len()).checked_add(more)?)
}

/// Returns the 64 bits of a datum that holds an integer, a time or a duration.
pub(crate) fn int(datum: &[u8]) -> Option<i64> {
    let (flag, mut payload) = datum.split_first()?;
    match *flag {
        INT | DURATION => Some(ordered_int(*payload.first_chunk()?)),
        UINT => Some(i64::from_be_bytes(*payload.first_chunk()?)),
        VAR_INT => var_int(&mut payload),
        VAR_UINT => decode_varint(&mut payload).ok().map(u64::cast_signed),
        _ => None,
    }
}

pub(crate) fn string(datum: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (flag, mut payload) = datum.split_first()?;
    match *flag {
        BYTES => {
            let length = var_int(&mut payload)?.try_into().ok()?;
            payload.get(..length).map(Cow::Borrowed)
        }
        ORDERED_BYTES => {
            troupe_types::key::decode_ordered(payload).map(|(key, _)| key.to_vec().into())
        }
        _ => None,
    }
}

pub(crate) fn put_int(number: i64, is_unsigned: bool, output: &mut Vec<u8>) {
    output.push(if is_unsigned { UINT } else { INT });
    output.put_u64(number.cast_unsigned() ^ if is_unsigned { 0 } else { SIGN });
}

pub(super) fn put_duration(nanos: i64, output: &mut Vec<u8>) {
    output.push(DURATION);
    output.put_u64(nanos.cast_unsigned() ^ SIGN);
}

pub(crate) fn put_string(text: &[u8], output: &mut Vec<u8>) {
    output.push(BYTES);
    put_var_int(text.len() as i64, output);
    output.extend(text);
}

/// Returns the form in which rows of format 1 store the same value.
pub(crate) fn shortened(datum: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    match (datum.first(), int(datum)) {
        (Some(&UINT), Some(number)) => {
            output.push(VAR_UINT);
            encode_varint(number.cast_unsigned(), &mut output);
        }
        (Some(&(INT | DURATION)), Some(number)) => {
            output.push(VAR_INT);
            put_var_int(number, &mut output);
        }
        _ => output.extend(datum),
    }
    output
}

pub(crate) fn put(value: &Value, ty: &FieldType, output: &mut Vec<u8>) {
    match value {
        Value::Null => output.push(NULL),
        Value::Int(number) => put_int(*number as i64, ty.is_unsigned(), output),
        Value::Real(number) => {
            output.push(REAL);
            output.put_u64(if number.is_sign_positive() {
                number.to_bits() | SIGN
            } else {
                !number.to_bits()
            });
        }
        Value::Decimal(number) => {
            output.push(DECIMAL);
            number.encode(output);
        }
        Value::String(text) => put_string(text, output),
        Value::Time(time) => put_int(time.to_stored().cast_signed(), true, output),
        Value::Duration(duration) => put_duration(duration.nanos, output),
        Value::Json(json) => {
            output.push(JSON);
            json.encode(output);
        }
        Value::Vector(vector) => {
            output.push(VECTOR);
            vector.encode(output);
        }
    }
}
