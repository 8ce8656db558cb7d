//! Conversions to times and durations.
use super::or_truncated;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Duration, FieldType, Json, Time, Value, code};

pub(super) fn to_time(
    value: Value,
    from: &FieldType,
    to: &FieldType,
    session: &mut Session,
) -> Result<Option<Time>> {
    let (ty, precision) = (to.time_type(), to.precision());
    let with_type =
        |time: Time| time.with_type(ty).ok_or_else(|| Error::unsupported("a cast to TIMESTAMP"));
    let from_duration =
        |it, session: &mut Session| Time::from_duration(it, ty, session)?.round(precision, session);
    let time = match &value {
        Value::Int(year @ (0 | 1901..=2155)) if from.code == code::YEAR => {
            Time::new([*year as u32, 0, 0, 0, 0, 0, 0], ty, precision, session)
        }
        Value::Decimal(number) => {
            Time::from_number(&number.shown().to_string(), ty, precision, session)
        }
        Value::Real(number) => {
            Time::from_number(&(number + 0.0).to_string(), ty, precision, session)
        }
        Value::Int(number) => {
            Time::from_number(&(*number as i64).to_string(), ty, precision, session)
        }
        Value::Null | Value::Vector(_) => return Ok(None),
        Value::String(text) => Time::parse(&String::from_utf8_lossy(text), ty, precision, session),
        Value::Time(time) => with_type(*time)?.round(precision, session),
        Value::Duration(duration) => from_duration(*duration, session),
        Value::Json(json) => {
            let time = match &**json {
                Json::Time(time) => Some(with_type(*time)?),
                Json::Duration(duration) => from_duration(*duration, session),
                Json::String(text) => {
                    Time::parse(&String::from_utf8_lossy(text), ty, precision, session)
                }
                _ => None,
            };
            return or_truncated(time, "DATETIME", &value, session);
        }
    };
    if time.is_none() {
        session.on_invalid_time(Error::wrong_time(&value))?;
    }
    Ok(time)
}

pub(super) fn to_duration(
    value: Value,
    precision: u8,
    session: &mut Session,
) -> Result<Option<Duration>> {
    let of_time = |time: &Time| Duration::new(time.time_of_day().nanos, precision);
    let mut parse = |text: &[u8], clamps| {
        Duration::parse(&String::from_utf8_lossy(text), precision, clamps, session)
    };
    let duration = match &value {
        Value::Int(number) => return Duration::from_int(*number as i64, precision, session),
        Value::Decimal(number) => parse(number.shown().to_string().as_bytes(), false),
        Value::Real(_) | Value::Null | Value::Vector(_) => {
            parse(value.to_string().as_bytes(), false)
        }
        Value::String(text) => parse(text, true),
        Value::Time(time) => of_time(time),
        Value::Duration(duration) => Duration::new(duration.nanos, precision),
        Value::Json(json) => match &**json {
            Json::Time(time) => of_time(time),
            Json::Duration(duration) => Some(*duration),
            Json::String(text) => parse(text, true),
            _ => None,
        },
    };
    or_truncated(duration, "TIME", &value, session)
}
