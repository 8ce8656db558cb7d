//! Conversions to times and durations.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Duration, FieldType, Json, Time, TimeType, Value, code};

pub(super) fn to_time(
    value: Value,
    from: &FieldType,
    to: &FieldType,
    session: &mut Session,
) -> Result<Option<Time>> {
    let (ty, precision) = (to.time_type(), to.precision());
    let wrong = || Error::wrong_time(&value);
    let from_duration =
        |it, session: &mut Session| Time::from_duration(it, ty, session)?.round(precision, session);
    let parse = |text: &[u8], session: &mut Session| {
        Time::parse(&String::from_utf8_lossy(text), ty, precision, session)
    };
    let time = match &value {
        Value::Null | Value::Vector(_) => return Ok(None),
        Value::Int(year @ (0 | 1901..=2155)) if from.code == code::YEAR => {
            Time::new([*year as u32, 0, 0, 0, 0, 0, 0], ty, precision, session).ok_or_else(wrong)
        }
        Value::Int(number) => Time::from_int((*number as i64).into(), ty, precision, session),
        Value::Decimal(number) => {
            Time::from_number(&number.shown().to_string(), ty, precision, session).ok_or_else(wrong)
        }
        Value::Real(number) => {
            Time::from_number(&(number + 0.0).to_string(), ty, precision, session).ok_or_else(wrong)
        }
        Value::String(text) => parse(text, session),
        Value::Time(time) => time
            .with_type(ty, session)
            .and_then(|it| it.round(precision, session))
            .ok_or_else(wrong),
        Value::Duration(duration) => from_duration(*duration, session).ok_or_else(wrong),
        Value::Json(json) => match &**json {
            Json::Time(time) => {
                time.cut_to(TimeType::DateTime, precision).with_type(ty, session).ok_or_else(wrong)
            }
            Json::Duration(duration) => from_duration(*duration, session).ok_or_else(wrong),
            Json::String(text) => parse(text, session),
            _ => Err(Error::wrong_value(
                if ty == TimeType::Date { "date" } else { "datetime" },
                json,
            )),
        },
    };
    time.map(Some).or_else(|error| session.on_invalid_time(error).map(|()| None))
}

pub(super) fn to_duration(
    value: Value,
    precision: u8,
    session: &mut Session,
) -> Result<Option<Duration>> {
    let round = |duration: Duration| Ok(Duration::clamped(duration.nanos.into(), precision));
    let mut parse = |text: &[u8], is_lenient| {
        Duration::parse(&String::from_utf8_lossy(text), precision, is_lenient, session)
    };
    let duration = match &value {
        Value::Null | Value::Vector(_) => return Ok(None),
        Value::Int(number) => Duration::from_int(*number as i64, precision, session),
        Value::Decimal(number) => parse(number.shown().to_string().as_bytes(), false),
        Value::Real(number) => parse(number.to_string().as_bytes(), false),
        Value::String(text) => parse(text, true),
        Value::Time(time) => round(time.time_of_day()),
        Value::Duration(duration) => round(*duration),
        Value::Json(json) => match &**json {
            Json::Time(time) => round(time.time_of_day()),
            Json::Duration(duration) => Ok(*duration),
            Json::String(text) => parse(text, true),
            _ => Err(Error::wrong_value("TIME", json)),
        },
    };
    duration.map(Some).or_else(|error| session.on_truncation(error).map(|()| None))
}
