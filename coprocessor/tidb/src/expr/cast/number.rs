//! Conversions to integers, floats and decimals.
use super::or_truncated;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Decimal, Duration, FieldType, Json, Loss, MAX_SCALE, Value};
use bytes::Bytes;

/// Maximum number of digits that a `DECIMAL` can declare.
const MAX_PRECISION: usize = 65;

pub(super) fn literal_to_int(bytes: &[u8], session: &mut Session) -> Result<i128> {
    let number = bytes
        .iter()
        .try_fold(0_u64, |number, byte| Some(number.checked_mul(256)? | u64::from(*byte)));
    let number =
        or_truncated(number, "BINARY", &Value::String(Bytes::copy_from_slice(bytes)), session)?;
    Ok(number.unwrap_or(u64::MAX).into())
}

/// Returns the number that `text` starts with, or "0".
fn number_in<'a>(text: &'a [u8], may_be_real: bool, session: &mut Session) -> Result<&'a str> {
    let whole = text.trim_ascii();
    let chunk = whole.utf8_chunks().next();
    let is_utf8 = chunk.as_ref().is_none_or(|it| it.invalid().is_empty());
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
    // A float may be followed by the padding of a `BINARY`, or by an `e` without an exponent.
    let rest = &text.as_bytes()[end..];
    let is_complete =
        (is_utf8 && rest.is_empty()) || (may_be_real && matches!(rest, [0, ..] | [b'e' | b'E']));
    if end == 0 || !is_complete {
        let name = if may_be_real { "DOUBLE" } else { "INTEGER" };
        session.on_truncation(Error::wrong_value(name, String::from_utf8_lossy(whole)))?;
    }
    Ok(if end == 0 { "0" } else { &text[..end] })
}

pub(crate) fn text_to_real(text: &[u8], session: &mut Session) -> Result<f64> {
    let digits = number_in(text, true, session)?;
    let number: f64 = digits.parse().unwrap_or_default();
    if number.is_infinite() {
        session.on_truncation(Error::wrong_value("DOUBLE", digits))?;
    }
    Ok(number.clamp(f64::MIN, f64::MAX))
}

fn wrong_text(name: &str, text: &[u8]) -> Error {
    Error::wrong_value(name, String::from_utf8_lossy(text.trim_ascii()))
}

/// A number in range for either sign keeps its bits, with a warning.
fn text_to_int(text: &[u8], is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let digits = number_in(text, false, session)?;
    let is_negative = text.trim_ascii_start().starts_with(b"-");
    let (min, max) = (i64::MIN.into(), u64::MAX.into());
    let Some(number) = digits.parse().ok().filter(|it| (min..=max).contains(it)) else {
        let error =
            Error::out_of_range(if is_negative { "BIGINT" } else { "BIGINT UNSIGNED" }, digits);
        session.on_overflow_as(error, wrong_text("INTEGER", text))?;
        return Ok(if is_negative { min } else { max });
    };
    if is_unsigned && is_negative {
        let message = "Cast to unsigned converted negative integer to it's positive complement";
        session.warn(Error::Sql(8031, message.to_owned()));
    } else if !is_unsigned && number > i64::MAX.into() {
        let message =
            "Cast to signed converted positive out-of-range integer to its negative complement";
        session.warn(Error::Sql(8030, message.to_owned()));
    }
    Ok(number)
}

fn clamp(number: i128, is_unsigned: bool) -> i128 {
    match is_unsigned {
        true => number.clamp(0, u64::MAX.into()),
        false => number.clamp(i64::MIN.into(), i64::MAX.into()),
    }
}

fn decimal_to_int(number: &Decimal, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let rounded = number.round(0).0.to_int();
    let clamped = clamp(rounded, is_unsigned);
    if clamped != rounded {
        session.on_overflow_as(
            Error::out_of_range("BIGINT", number),
            Error::wrong_value("DECIMAL", number),
        )?;
    }
    Ok(clamped)
}

fn real_to_int(number: f64, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let rounded = number.round_ties_even() as i128;
    // The largest integer is not a float, so the next one stands for it.
    let limit = if is_unsigned { 1 << 64 } else { 1 << 63 };
    let clamped = clamp(rounded, is_unsigned);
    if clamped != rounded && rounded != limit {
        let shown = if number.abs() < 1e6 {
            rounded.to_string()
        } else {
            format!("{number:e}").replace('e', "e+")
        };
        session.on_overflow(Error::Sql(1690, format!("constant {shown} overflows bigint")))?;
    }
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

pub(super) fn to_int(value: Value, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    let rounded = match &value {
        Value::Int(number) => return Ok(*number),
        Value::Real(number) => return real_to_int(*number, is_unsigned, session),
        Value::Decimal(number) => return decimal_to_int(number, is_unsigned, session),
        Value::String(text) => return text_to_int(text, is_unsigned, session),
        Value::Json(json) => return json_to_int(json, is_unsigned, session),
        Value::Time(time) => time.round(0, session).map(Value::Time),
        Value::Duration(duration) => Duration::new(duration.nanos, 0).map(Value::Duration),
        Value::Null | Value::Vector(_) => None,
    };
    rounded.map(|it| digits_of(&it).to_int()).ok_or_else(|| Error::wrong_time(&value))
}

fn json_to_int(json: &Json, is_unsigned: bool, session: &mut Session) -> Result<i128> {
    match json {
        Json::Real(number) => real_to_int(*number, is_unsigned, session),
        Json::String(text) => {
            let number = Decimal::parse(number_in(text, true, session)?.as_bytes());
            decimal_to_int(&number.map(|it| it.0).unwrap_or_default(), is_unsigned, session)
        }
        _ => json
            .as_int()
            .map_or_else(|| json_to_real(json, "INTEGER", session).map(|it| it as i128), Ok),
    }
}

/// A warning calls the result's type `name`.
fn json_to_real(json: &Json, name: &str, session: &mut Session) -> Result<f64> {
    Ok(match json {
        Json::Bool(value) => u8::from(*value).into(),
        Json::Int(number) => *number as f64,
        Json::Uint(number) => *number as f64,
        Json::Real(number) => *number,
        Json::String(text) => text_to_real(text, session)?,
        _ => session.on_truncation(Error::wrong_value(name, json)).map(|()| 0.0)?,
    })
}

pub(super) fn to_real(value: Value, to: &FieldType, session: &mut Session) -> Result<f64> {
    Ok(match &value {
        Value::Int(number) if to.is_unsigned() => *number as u64 as f64,
        Value::Int(number) => *number as f64,
        Value::Real(number) => *number,
        Value::Decimal(number) => number.shown().to_real(),
        Value::String(text) if text.trim_ascii().is_empty() => 0.0,
        Value::String(text) => fit_real(text_to_real(text, session)?, to, session)?,
        Value::Json(json) => json_to_real(json, "FLOAT", session)?,
        Value::Time(_) | Value::Duration(_) | Value::Null | Value::Vector(_) => {
            digits_of(&value).to_real()
        }
    })
}

/// Applies the limits of `DOUBLE(M, D) UNSIGNED`.
pub(super) fn fit_real(mut number: f64, to: &FieldType, session: &mut Session) -> Result<f64> {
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

fn text_to_decimal(text: &[u8], session: &mut Session) -> Result<Decimal> {
    let (number, loss) = Decimal::parse(text).unwrap_or((Decimal::default(), Loss::Fraction));
    match loss {
        Loss::Nothing => {}
        Loss::Fraction => session.on_truncation(wrong_text("DECIMAL", text))?,
        Loss::Overflow => {
            session.on_overflow(Error::out_of_range("DECIMAL", String::from_utf8_lossy(text)))?
        }
    }
    Ok(number)
}

fn real_to_decimal(real: f64, session: &mut Session) -> Result<Decimal> {
    let text = format!("{real:e}");
    let (number, loss) =
        Decimal::parse(text.as_bytes()).unwrap_or((Decimal::default(), Loss::Overflow));
    if loss == Loss::Overflow {
        session.on_overflow_as(
            Error::out_of_range("DECIMAL", &text),
            Error::wrong_value("DECIMAL", &text),
        )?;
    }
    Ok(number)
}

pub(super) fn to_decimal(value: Value, to: &FieldType, session: &mut Session) -> Result<Decimal> {
    match &value {
        Value::Int(number) => {
            Ok(if to.is_unsigned() { (*number as u64).into() } else { *number }.into())
        }
        Value::Real(number) => real_to_decimal(*number, session),
        Value::Decimal(number) => Ok(number.clone()),
        Value::String(text) => text_to_decimal(text, session),
        Value::Json(json) => match (&**json, json.as_int()) {
            // Here TiKV does not accept the valid start of a string.
            (Json::String(text), _) => match Decimal::parse(text) {
                Some((number, Loss::Nothing)) => Ok(number),
                _ => session.on_truncation(wrong_text("DECIMAL", text)).map(|()| 0.into()),
            },
            (_, Some(number)) => Ok(number.into()),
            _ => real_to_decimal(json_to_real(json, "DECIMAL", session)?, session),
        },
        Value::Time(_) | Value::Duration(_) | Value::Null | Value::Vector(_) => {
            Ok(digits_of(&value))
        }
    }
}

/// Applies the limits of `DECIMAL(M, D) UNSIGNED`.
pub(super) fn fit_decimal(
    mut number: Decimal,
    to: &FieldType,
    session: &mut Session,
) -> Result<Decimal> {
    if let (Some(length), Some(scale)) = (to.length, to.scale) {
        let too_few = || Error::Sql(1427, "For DECIMAL(M, D), M must be at least D".to_owned());
        let whole = length.checked_sub(scale).ok_or_else(too_few)? as usize;
        let scale = (scale as usize).min(MAX_SCALE);
        let (rounded, _) = number.round(scale);
        if rounded.whole_digits() > whole {
            session.on_overflow(Error::out_of_range("DECIMAL", format!("({length}, {scale})")))?;
            number =
                Decimal::limit(number.is_negative(), (whole + scale).min(MAX_PRECISION), scale);
        } else if number.scale() != scale {
            if rounded.compare(&number).is_ne() {
                session.warn(Error::wrong_value("DECIMAL", number.shown()));
            }
            number = rounded;
        }
    }
    Ok(if to.is_unsigned() && number.is_negative() { Decimal::default() } else { number })
}
