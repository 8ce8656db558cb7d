//! Conversions between kinds. Most accept the valid start of a string, and warn about the rest.
//!
//! One kernel serves all signatures and goes by the types, because TiDB does not always name the
//! matching signature.
mod json;
mod number;
mod string;
mod time;

pub(super) use number::text_to_real;

use super::kernel::{Call, Kernel, kernels};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::InUnionMetadata;
use crate::types::{FieldType, Kind, Time, TimeType, Value, code};
use number::{fit_decimal, fit_real, literal_to_int, to_decimal, to_int, to_real};
use prost::Message;

/// The work of formatting or parsing a value, apart from its length.
const CAST_WORK: usize = 200;

pub(super) const KERNELS: &[Kernel] = kernels! {
    CastIntAsInt | CastIntAsReal | CastIntAsDecimal | CastIntAsString | CastIntAsTime
        | CastIntAsDuration | CastIntAsJson | CastRealAsInt | CastRealAsReal | CastRealAsDecimal
        | CastRealAsString | CastRealAsTime | CastRealAsDuration | CastRealAsJson | CastDecimalAsInt
        | CastDecimalAsReal | CastDecimalAsDecimal | CastDecimalAsString | CastDecimalAsTime
        | CastDecimalAsDuration | CastDecimalAsJson | CastStringAsInt | CastStringAsReal
        | CastStringAsDecimal | CastStringAsString | CastStringAsTime | CastStringAsDuration
        | CastStringAsJson | CastTimeAsInt | CastTimeAsReal | CastTimeAsDecimal | CastTimeAsString
        | CastTimeAsTime | CastTimeAsDuration | CastTimeAsJson | CastDurationAsInt
        | CastDurationAsReal | CastDurationAsDecimal | CastDurationAsString | CastDurationAsTime
        | CastDurationAsDuration | CastDurationAsJson | CastJsonAsInt | CastJsonAsReal
        | CastJsonAsDecimal | CastJsonAsString | CastJsonAsTime | CastJsonAsDuration
        | CastJsonAsJson | CastVectorFloat32AsString | CastVectorFloat32AsVectorFloat32 => cast,
};

fn is_negative(value: &Value) -> bool {
    match value {
        Value::Int(number) => *number < 0,
        Value::Real(number) => *number < 0.0,
        Value::Decimal(number) => number.is_negative(),
        Value::String(text) => text.trim_ascii_start().starts_with(b"-"),
        _ => false,
    }
}

fn is_number(ty: &FieldType) -> bool {
    matches!(ty.kind.stored(), Kind::Int | Kind::Real | Kind::Decimal)
}

fn cast(mut value: Value, call: &mut Call<'_>) -> Result<Value> {
    let (from, to) = (&call.argument_types[0], call.ty);
    // A constant such as `x'4d'` stands for the number with those bytes.
    if let Value::String(bytes) = &value
        && from.is_binary_string()
        && call.is_constant(0)
        && is_number(to)
    {
        value = to.int(literal_to_int(bytes, call.session)?);
        if to.kind == Kind::Real {
            return Ok(fit_real(to_real(value, to, call.session)?, to, call.session)?.into());
        }
    }
    // In a `UNION`, a negative number becomes 0 instead of wrapping around. TiDB and TiKV also do
    // this from a real to any decimal.
    let clips = to.is_unsigned() || (from.kind, to.kind) == (Kind::Real, Kind::Decimal);
    if is_number(to) && clips && is_negative(&value) {
        call.session.spend(call.metadata.len())?;
        if InUnionMetadata::decode(call.metadata)?.in_union {
            value = Value::Int(0);
        }
    }
    convert(value, from, to, call.session)
}

pub(super) fn convert(
    mut value: Value,
    from: &FieldType,
    to: &FieldType,
    session: &mut Session,
) -> Result<Value> {
    session.spend(CAST_WORK)?;
    match value {
        Value::Null => return Ok(value),
        Value::Int(number) if from.has_members() && !is_number(to) => {
            value = Value::String(from.member(number));
            session.spend(value.bytes())?;
        }
        // A time of day stands for that time today.
        Value::Duration(duration) if to.code == code::YEAR => {
            let time = Time::from_duration(duration, TimeType::DateTime, session);
            return Ok(time.map_or(Value::Null, |it| Value::Int(it.parts()[0].into())));
        }
        Value::Vector(_) if !matches!(to.kind, Kind::String | Kind::Vector) => {
            return Err(Error::wrong_types());
        }
        _ => {}
    }
    Ok(match to.kind {
        Kind::Int | Kind::Enum | Kind::Set => to.int(to_int(value, to.is_unsigned(), session)?),
        Kind::Real => to_real(value, to, session)?.into(),
        Kind::Decimal => Value::Decimal(fit_decimal(to_decimal(value, to, session)?, to, session)?),
        Kind::String => Value::String(string::to_string(value, from, to, session)?),
        Kind::Time => time::to_time(value, from, to, session)?.map_or(Value::Null, Value::Time),
        Kind::Duration => {
            time::to_duration(value, to.precision(), session)?.map_or(Value::Null, Value::Duration)
        }
        Kind::Json => json::to_json(value, from, to, session)?,
        Kind::Vector => to_vector(value, to)?,
    })
}

fn to_vector(value: Value, to: &FieldType) -> Result<Value> {
    let Value::Vector(vector) = &value else { return Err(Error::wrong_types()) };
    let actual = vector.elements().len();
    match to.length {
        Some(length) if length as usize != actual => Err(Error::Sql(
            1105,
            format!("vector has {actual} dimensions, does not fit VECTOR({length})"),
        )),
        _ => Ok(value),
    }
}

fn or_truncated<T>(
    result: Option<T>,
    name: &str,
    from: &Value,
    session: &mut Session,
) -> Result<Option<T>> {
    if result.is_none() {
        session.on_truncation(Error::wrong_value(name, from))?;
    }
    Ok(result)
}
