//! Conversions to JSON.
use super::string::pad;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{FieldType, Json, Value, code, flag};
use troupe_types::plain_json::PlainJson;

pub(super) fn to_json(
    value: Value,
    from: &FieldType,
    to: &FieldType,
    session: &mut Session,
) -> Result<Value> {
    Ok(Value::from(match value {
        Value::Vector(_) => return Err(Error::wrong_types()),
        Value::Null | Value::Json(_) => return Ok(value),
        Value::Int(number) if from.has(flag::BOOLEAN) => Json::Bool(number != 0),
        Value::Int(number) if from.is_unsigned() || from.code == code::YEAR => {
            Json::Uint(number as u64)
        }
        Value::Int(number) => Json::Int(number as i64),
        Value::Real(number) => Json::Real(number.clamp(f64::MIN, f64::MAX)),
        Value::Decimal(number) => Json::Real(number.to_real()),
        Value::String(bytes) if from.is_binary_string() => {
            Json::Opaque(from.code, pad(bytes, from, session)?[..].into())
        }
        Value::String(text) if to.has(flag::PARSE_TO_JSON) => {
            session.spend(PlainJson::parsed_bytes(&text))?;
            Json::parse(&text)?
        }
        Value::String(text) => Json::String(text[..].into()),
        Value::Time(time) => Json::Time(time),
        Value::Duration(duration) => Json::Duration(duration),
    }))
}
