//! Conversions between kinds. Most accept the valid start of a string, and warn about the rest.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{
    Decimal, Duration, FieldType, Json, Kind, Loss, MAX_SCALE, Time, Value, code, flag,
};
use bytes::Bytes;
use troupe_types::plain_json::PlainJson;

/// Maximum number of digits that a `DECIMAL` can declare.
const MAX_PRECISION: usize = 65;
/// The work of formatting or parsing a value, apart from its length.
const CAST_WORK: usize = 500;

pub(super) struct Cast {
    pub(super) from: FieldType,
    /// A constant such as `x'4d'` stands for the number with those bytes.
    pub(super) is_binary_literal: bool,
    /// In a `UNION`, a negative number becomes 0 instead of wrapping around.
    pub(super) is_in_union: bool,
}

fn is_negative(value: &Value) -> bool {
    match value {
        Value::Int(number) => *number < 0,
        Value::Real(number) => *number < 0.0,
        Value::Decimal(number) => number.is_negative(),
        Value::String(text) => text.trim_ascii_start().starts_with(b"-"),
        _ => false,
    }
}

impl Cast {
    /// `value` must not be NULL.
    pub(super) fn apply(
        &self,
        mut value: Value,
        to: &FieldType,
        session: &mut Session,
    ) -> Result<Value> {
        session.spend(CAST_WORK)?;
        let is_to_number = matches!(to.kind, Kind::Int | Kind::Real | Kind::Decimal);
        match &value {
            Value::Int(number) if self.from.kind == Kind::Enum && !is_to_number => {
                value = Value::String(self.from.member(*number));
                session.spend(value.bytes())?;
            }
            Value::String(bytes)
                if self.is_binary_literal && matches!(to.kind, Kind::Int | Kind::Real) =>
            {
                value = to.int(literal_to_int(bytes, session)?);
                if to.kind == Kind::Real {
                    return Ok(fit_real(to_real(value, to, session)?, to, session)?.into());
                }
            }
            _ => {}
        }
        // TiDB and TiKV also do this from a real to any decimal.
        let clips = to.is_unsigned() || (self.from.kind, to.kind) == (Kind::Real, Kind::Decimal);
        if is_to_number && clips && self.is_in_union && is_negative(&value) {
            value = Value::Int(0);
        }
        Ok(match to.kind {
            Kind::Int | Kind::Enum | Kind::Set => {
                Value::Int(to_int(value, to.is_unsigned(), session)?)
            }
            Kind::Real => to_real(value, to, session)?.into(),
            Kind::Decimal => {
                Value::Decimal(fit_decimal(to_decimal(value, to, session)?, to, session)?)
            }
            Kind::String => Value::String(self.to_string(value, to, session)?),
            Kind::Time => self.to_time(value, to, session)?.map(Value::Time).unwrap_or_default(),
            Kind::Duration => to_duration(value, to.precision(), session)?
                .map(Value::Duration)
                .unwrap_or_default(),
            Kind::Json => self.to_json(value, to, session)?,
        })
    }

    fn to_string(&self, value: Value, to: &FieldType, session: &mut Session) -> Result<Bytes> {
        let text = match (value, self.from.code) {
            (Value::Json(json), _) => return Ok(json.to_string().into()),
            (Value::Int(bits), code::BIT) => {
                let length = to.length.filter(|it| (1..=8).contains(it)).unwrap_or(8) as usize;
                return Ok(Bytes::copy_from_slice(&(bits as u64).to_be_bytes()[8 - length..]));
            }
            (Value::String(text), _) => text,
            (Value::Int(0), code::YEAR) => "0000".into(),
            (Value::Real(number), code::FLOAT) => (number as f32).to_string().into(),
            (value, _) => value.to_string().into(),
        };
        fit_string(text, to, session)
    }

    fn to_time(&self, value: Value, to: &FieldType, session: &mut Session) -> Result<Option<Time>> {
        let (ty, precision) = (to.time_type(), to.precision());
        let with_type = |time: Time| {
            time.with_type(ty).ok_or_else(|| Error::unsupported("a cast to TIMESTAMP"))
        };
        let from_duration = |it, session: &mut Session| {
            Time::from_duration(it, ty, session)?.round(precision, session)
        };
        let time = match &value {
            Value::Int(year @ (0 | 1901..=2155)) if self.from.code == code::YEAR => {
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
            Value::Null => return Ok(None),
            Value::String(text) => {
                Time::parse(&String::from_utf8_lossy(text), ty, precision, session)
            }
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

    fn to_json(&self, value: Value, to: &FieldType, session: &mut Session) -> Result<Value> {
        Ok(Value::from(match value {
            Value::Null | Value::Json(_) => return Ok(value),
            Value::Int(number) if self.from.has(flag::BOOLEAN) => Json::Bool(number != 0),
            Value::Int(number) if self.from.is_unsigned() => Json::Uint(number as u64),
            Value::Int(number) => Json::Int(number as i64),
            Value::Real(number) => Json::Real(number.clamp(f64::MIN, f64::MAX)),
            Value::Decimal(number) => Json::Real(number.to_real()),
            Value::String(bytes) if self.from.is_binary_string() => {
                Json::Opaque(self.from.code, pad(bytes, &self.from, session)?[..].into())
            }
            Value::String(text) if to.has(flag::PARSE_TO_JSON) => {
                session.spend(PlainJson::parsed_bytes(&text))?;
                let json = Json::parse(&text).ok_or_else(Error::invalid_json)?;
                Some(json)
                    .filter(|it| it.depth() <= Json::MAX_DEPTH)
                    .ok_or_else(Error::json_too_deep)?
            }
            Value::String(text) => Json::String(text[..].into()),
            Value::Time(time) => Json::Time(time),
            Value::Duration(duration) => Json::Duration(duration),
        }))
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

fn literal_to_int(bytes: &[u8], session: &mut Session) -> Result<i128> {
    let number = bytes
        .iter()
        .try_fold(0_u64, |number, byte| Some(number.checked_mul(256)? | u64::from(*byte)));
    let number =
        or_truncated(number, "BINARY", &Value::String(Bytes::copy_from_slice(bytes)), session)?;
    Ok(number.unwrap_or(u64::MAX).into())
}

/// Returns the number that `text` starts with, or "0".
fn number_in<'a>(text: &'a [u8], may_be_real: bool, session: &mut Session) -> Result<&'a str> {
    let chunk = text.utf8_chunks().next();
    if chunk.as_ref().is_some_and(|it| !it.invalid().is_empty()) {
        session.on_truncation(Error::truncated())?;
    }
    let text = chunk.map_or("", |it| it.valid()).trim();
    let skip =
        |from: usize, symbols: &[char]| from + usize::from(text[from..].starts_with(symbols));
    let digits = |from: usize| from + text[from..].bytes().take_while(u8::is_ascii_digit).count();
    let mut end = digits(skip(0, &['+', '-']));
    if may_be_real {
        end = digits(skip(end, &['.']));
    }
    if !text[..end].contains(|it: char| it.is_ascii_digit()) {
        end = 0;
    } else if may_be_real && text[end..].starts_with(['e', 'E']) {
        let exponent = skip(end + 1, &['+', '-']);
        end = Some(digits(exponent)).filter(|it| *it > exponent).unwrap_or(end);
    }
    if end == 0 || end < text.len() {
        session.on_truncation(Error::wrong_value(
            if may_be_real { "DOUBLE" } else { "INTEGER" },
            text,
        ))?;
    }
    Ok(if end == 0 { "0" } else { &text[..end] })
}

pub(super) fn text_to_real(text: &[u8], session: &mut Session) -> Result<f64> {
    let digits = number_in(text, true, session)?;
    let number: f64 = digits.parse().unwrap_or_default();
    if number.is_infinite() {
        session.on_truncation(Error::wrong_value("DOUBLE", digits))?;
    }
    Ok(number.clamp(f64::MIN, f64::MAX))
}

/// A number in range for either sign keeps its bits, with a warning.
fn text_to_int(text: &[u8], is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let digits = number_in(text, false, session)?;
    let is_negative = text.trim_ascii_start().starts_with(b"-");
    let (min, max) = (i64::MIN.into(), u64::MAX.into());
    let Some(number) = digits.parse().ok().filter(|it| (min..=max).contains(it)) else {
        session.on_overflow(Error::out_of_range("BIGINT", digits))?;
        return Ok(if is_negative { min } else { max });
    };
    if if is_unsigned { is_negative } else { number > i64::MAX.into() } {
        session.warn(Error::Sql(1105, format!("The cast of {digits:.40} has wrapped around")));
    }
    Ok(number)
}

fn clamp(number: i128, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let clamped = match is_unsigned {
        true => number.clamp(0, u64::MAX.into()),
        false => number.clamp(i64::MIN.into(), i64::MAX.into()),
    };
    if clamped != number {
        session.on_overflow(Error::out_of_range("BIGINT", number))?;
    }
    Ok(clamped)
}

fn real_to_int(number: f64, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let rounded = if is_unsigned { number.round() } else { number.round_ties_even() } as i128;
    // The largest integer is not a float, so the next one stands for it.
    let limit = if is_unsigned { 1 << 64 } else { 1 << 63 };
    let clamped = clamp(if rounded == limit { limit - 1 } else { rounded }, is_unsigned, session)?;
    Ok(if is_unsigned && rounded < 0 && !session.clips_to_zero() {
        rounded.max(i64::MIN.into())
    } else {
        clamped
    })
}

/// Reads a time or a duration as a number, such as 20240229235959.5.
fn digits_of(value: &Value) -> Decimal {
    let mut text = value.to_string();
    let is_negative = text.starts_with('-');
    text.retain(|it| it.is_ascii_digit() || it == '.');
    let is_zero_time = matches!(value, Value::Time(time) if time.packed == 0);
    let number = Decimal::parse(text.as_bytes())
        .filter(|_| !is_zero_time)
        .map(|it| it.0)
        .unwrap_or_default();
    if is_negative { number.negated() } else { number }
}

fn to_int(value: Value, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let rounded = match &value {
        Value::Int(number) => return Ok(*number),
        Value::Real(number) => return real_to_int(*number, is_unsigned, session),
        Value::Decimal(number) => return clamp(number.round(0).0.to_int(), is_unsigned, session),
        Value::String(text) => return text_to_int(text, is_unsigned, session),
        Value::Json(json) => return json_to_int(json, is_unsigned, session),
        Value::Time(time) => time.round(0, session).map(Value::Time),
        Value::Duration(duration) => Duration::new(duration.nanos, 0).map(Value::Duration),
        Value::Null => None,
    };
    rounded.map(|it| digits_of(&it).to_int()).ok_or_else(|| Error::wrong_time(&value))
}

fn json_to_int(json: &Json, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    match json {
        Json::Real(number) => real_to_int(*number, is_unsigned, session),
        Json::String(text) => {
            let number = Decimal::parse(number_in(text, true, session)?.as_bytes());
            clamp(number.map_or(0, |(number, _)| number.round(0).0.to_int()), is_unsigned, session)
        }
        _ => json.as_int().map_or_else(|| json_to_real(json, session).map(|it| it as i128), Ok),
    }
}

fn json_to_real(json: &Json, session: &mut Session) -> Result<f64> {
    Ok(match json {
        Json::Null => 0.0,
        Json::Bool(value) => u8::from(*value).into(),
        Json::Int(number) => *number as f64,
        Json::Uint(number) => *number as f64,
        Json::Real(number) => *number,
        Json::String(text) => text_to_real(text, session)?,
        _ => session.on_truncation(Error::wrong_value("DOUBLE", json)).map(|()| 0.0)?,
    })
}

fn to_real(value: Value, to: &FieldType, session: &mut Session) -> Result<f64> {
    Ok(match &value {
        Value::Int(number) if to.is_unsigned() => *number as u64 as f64,
        Value::Int(number) => *number as f64,
        Value::Real(number) => *number,
        Value::Decimal(number) => number.to_real(),
        Value::String(text) if text.is_empty() && !to.is_unsigned() => 0.0,
        Value::String(text) => fit_real(text_to_real(text, session)?, to, session)?,
        Value::Json(json) => json_to_real(json, session)?,
        Value::Time(_) | Value::Duration(_) | Value::Null => digits_of(&value).to_real(),
    })
}

/// Applies the limits of `DOUBLE(M, D) UNSIGNED`.
fn fit_real(mut number: f64, to: &FieldType, session: &mut Session) -> Result<f64> {
    let mut max = f64::MAX;
    if let (Some(length), Some(scale)) = (to.length, to.scale) {
        let shift = 10_f64.powi(scale.min(MAX_SCALE as u32) as i32);
        max = max.min(10_f64.powi(length.saturating_sub(scale) as i32) - 1.0 / shift);
        number = Some(number * shift)
            .filter(|it| it.is_finite())
            .map_or(number, |it| it.round() / shift);
    }
    let clamped = number.clamp(if to.is_unsigned() { 0.0 } else { -max }, max);
    if clamped != number {
        session.on_overflow(Error::out_of_range("DOUBLE", number))?;
    }
    Ok(clamped)
}

fn report(loss: Loss, session: &mut Session) -> Result<()> {
    match loss {
        Loss::Nothing => Ok(()),
        Loss::Fraction => session.on_truncation(Error::truncated()),
        Loss::Overflow => session.on_overflow(Error::out_of_range("DECIMAL", "CAST")),
    }
}

fn to_decimal(value: Value, to: &FieldType, session: &mut Session) -> Result<Decimal> {
    let exact = |text: &[u8]| {
        Decimal::parse(text).filter(|(_, loss)| *loss == Loss::Nothing).map(|it| it.0)
    };
    let from_real = |number: f64| {
        exact(number.to_string().as_bytes())
            .ok_or_else(|| Error::out_of_range("DECIMAL", format!("{number:e}")))
    };
    match &value {
        Value::Int(number) => {
            Ok(if to.is_unsigned() { (*number as u64).into() } else { *number }.into())
        }
        Value::Real(number) => from_real(*number),
        Value::Decimal(number) => Ok(number.clone()),
        Value::String(text) => {
            let (number, loss) =
                Decimal::parse(text).unwrap_or((Decimal::default(), Loss::Nothing));
            report(loss, session).map(|()| number)
        }
        Value::Json(json) => match &**json {
            Json::String(text) => {
                Ok(or_truncated(exact(text), "DECIMAL", &value, session)?.unwrap_or_default())
            }
            _ => from_real(json_to_real(json, session)?),
        },
        Value::Time(_) | Value::Duration(_) | Value::Null => Ok(digits_of(&value)),
    }
}

/// Applies the limits of `DECIMAL(M, D) UNSIGNED`.
fn fit_decimal(mut number: Decimal, to: &FieldType, session: &mut Session) -> Result<Decimal> {
    if let (Some(length), Some(scale)) = (to.length, to.scale) {
        let too_few = || Error::Sql(1427, "For DECIMAL(M, D), M must be at least D".to_owned());
        let whole = length.checked_sub(scale).ok_or_else(too_few)? as usize;
        let scale = (scale as usize).min(MAX_SCALE);
        if number.whole_digits() > whole {
            session.on_overflow(Error::out_of_range("DECIMAL", format!("({length}, {scale})")))?;
            number =
                Decimal::limit(number.is_negative(), (whole + scale).min(MAX_PRECISION), scale);
        } else if number.scale() != scale {
            let (rounded, loss) = number.round(scale);
            report(loss, session)?;
            match !rounded.is_zero() && rounded.compare(&number).is_ne() {
                true if session.is_writing() => session.warn(Error::truncated()),
                true => session.on_truncation(Error::truncated())?,
                false => {}
            }
            number = rounded;
        }
    }
    Ok(if to.is_unsigned() && number.is_negative() { Decimal::default() } else { number })
}

/// Applies the limit of `CHAR(N)` or `BINARY(N)`.
fn fit_string(text: Bytes, to: &FieldType, session: &mut Session) -> Result<Bytes> {
    let Some(length) = to.length.map(|it| it as usize) else { return Ok(text) };
    let sizes = text.utf8_chunks().flat_map(|chunk| {
        chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1))
    });
    let end = if to.is_multibyte { sizes.take(length).sum() } else { length.min(text.len()) };
    if end < text.len() {
        session
            .on_truncation(Error::Sql(1406, format!("Data too long for a length of {length}")))?;
        // A slice would keep the whole text in memory.
        return Ok(Bytes::copy_from_slice(&text[..end]));
    }
    pad(text, to, session)
}

/// Fills a `BINARY(N)` with zeros.
fn pad(text: Bytes, ty: &FieldType, session: &mut Session) -> Result<Bytes> {
    let length =
        ty.length.filter(|_| ty.code == code::CHAR && ty.is_binary_string()).unwrap_or(0) as usize;
    if length <= text.len() {
        return Ok(text);
    }
    session.spend(length)?;
    let mut padded = Vec::from(text);
    padded.resize(length, 0);
    Ok(padded.into())
}

fn to_duration(value: Value, precision: u8, session: &mut Session) -> Result<Option<Duration>> {
    let of_time = |time: &Time| Duration::new(time.time_of_day().nanos, precision);
    let mut parse = |text: &[u8], clamps| {
        Duration::parse(&String::from_utf8_lossy(text), precision, clamps, session)
    };
    let duration = match &value {
        Value::Int(number) => return Duration::from_int(*number as i64, precision, session),
        Value::Decimal(number) => parse(number.shown().to_string().as_bytes(), false),
        Value::Real(_) | Value::Null => parse(value.to_string().as_bytes(), false),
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
