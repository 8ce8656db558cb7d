//! Reads the amount in `INTERVAL amount unit`.
//!
//! Every interval comes down to either months or microseconds. A unit has one field, such as `DAY`,
//! or several, such as `DAY_MINUTE`. The numbers in the amount fill the fields from the right, and
//! any other character separates them: `'2:30'` and `2.30` `DAY_MINUTE` are both 150 minutes.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Decimal, FieldType, Loss, MAX_SCALE, Value};

pub(super) const SECOND: i64 = 1_000_000;
pub(super) const MINUTE: i64 = 60 * SECOND;
pub(super) const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

#[derive(Clone, Copy)]
pub(super) struct Unit {
    pub(super) counts_months: bool,
    /// The size of each field, in months or microseconds.
    pub(super) fields: &'static [i64],
}

pub(super) struct Interval {
    /// In months or microseconds, depending on the unit.
    pub(super) size: i128,
    /// Why `size` is only a guess.
    pub(super) flaw: Option<Error>,
}

/// Reads digits, and stops at a number that is out of range in every unit.
fn number(digits: impl Iterator<Item = u8>) -> i128 {
    digits.fold(0, |number, digit| (number * 10 + i128::from(digit - b'0')).min(1 << 64))
}

/// Reads the digits after a point as millionths, and drops further ones.
pub(super) fn millionths(digits: &str) -> i64 {
    number(digits.bytes().chain([b'0'; 6]).take(6)) as i64
}

impl Unit {
    pub(super) fn named(name: &[u8]) -> Result<Self> {
        let (counts_months, fields): (_, &[i64]) = match name {
            b"YEAR" => (true, &[12]),
            b"YEAR_MONTH" => (true, &[12, 1]),
            b"QUARTER" => (true, &[3]),
            b"MONTH" => (true, &[1]),
            b"WEEK" => (false, &[7 * DAY]),
            b"DAY" => (false, &[DAY]),
            b"DAY_HOUR" => (false, &[DAY, HOUR]),
            b"DAY_MINUTE" => (false, &[DAY, HOUR, MINUTE]),
            b"DAY_SECOND" => (false, &[DAY, HOUR, MINUTE, SECOND]),
            b"DAY_MICROSECOND" => (false, &[DAY, HOUR, MINUTE, SECOND, 1]),
            b"HOUR" => (false, &[HOUR]),
            b"HOUR_MINUTE" => (false, &[HOUR, MINUTE]),
            b"HOUR_SECOND" => (false, &[HOUR, MINUTE, SECOND]),
            b"HOUR_MICROSECOND" => (false, &[HOUR, MINUTE, SECOND, 1]),
            b"MINUTE" => (false, &[MINUTE]),
            b"MINUTE_SECOND" => (false, &[MINUTE, SECOND]),
            b"MINUTE_MICROSECOND" => (false, &[MINUTE, SECOND, 1]),
            b"SECOND" => (false, &[SECOND]),
            b"SECOND_MICROSECOND" => (false, &[SECOND, 1]),
            b"MICROSECOND" => (false, &[1]),
            _ => {
                let name = String::from_utf8_lossy(name);
                return Err(Error::invalid(format!("unknown unit of time '{name:.32}'")));
            }
        };
        Ok(Self { counts_months, fields })
    }

    /// Returns whether the unit can change the time of day.
    pub(super) fn has_clock(self) -> bool {
        !self.counts_months && self.fields.iter().any(|it| *it < DAY)
    }

    /// Reads an `amount` of the type `ty`. Only `SECOND` keeps a fraction. Other simple units round
    /// that of a number, and drop that of a string.
    pub(super) fn times(
        self,
        amount: &Value,
        ty: &FieldType,
        session: &mut Session,
    ) -> Result<Interval> {
        let text = match (amount, self.fields) {
            (Value::Int(count), [size]) if i64::try_from(*count).is_ok() => {
                return Ok(Interval { size: count * i128::from(*size), flaw: None });
            }
            (Value::Int(_), _) | (Value::String(_), [_, _, ..]) => amount.to_string(),
            (Value::String(text), [SECOND]) => {
                let (seconds, loss) =
                    Decimal::parse(text).unwrap_or((Decimal::default(), Loss::Fraction));
                if loss != Loss::Nothing {
                    session.on_truncation(Error::wrong_value("DECIMAL", amount))?;
                }
                seconds.to_string()
            }
            (Value::String(_), _) => {
                leading_integer(amount.to_string().trim(), session)?.to_owned()
            }
            (Value::Decimal(count), [SECOND] | [_, _, ..]) => count.shown().to_string(),
            (Value::Decimal(count), _) => count.round(0).0.to_string(),
            (Value::Real(count), _) => match ty.scale {
                Some(scale) => format!("{count:.*}", (scale as usize).min(MAX_SCALE)),
                None => count.to_string(),
            },
            _ => return Err(Error::wrong_types()),
        };
        let mut interval =
            if self.fields.len() == 1 { self.simple(&text) } else { self.compound(&text) };
        interval.size *= if text.trim_start().starts_with('-') { -1 } else { 1 };
        Ok(interval)
    }

    fn simple(self, text: &str) -> Interval {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let count = number(whole.bytes().filter(u8::is_ascii_digit));
        let (size, part) = (i128::from(self.fields[0]), millionths(fraction));
        let flaw = whole.parse::<i64>().err().map(|_| Error::wrong_time(text));
        if self.fields == [SECOND] || fraction.is_empty() {
            return Interval { size: count * size + i128::from(part), flaw };
        }
        Interval {
            size: (count + i128::from(part >= 500_000)) * size,
            flaw: flaw.or_else(|| Some(Error::wrong_value("INTEGER", text))),
        }
    }

    fn compound(self, text: &str) -> Interval {
        let mut numbers = text.rsplit(|it: char| !it.is_ascii_digit()).filter(|it| !it.is_empty());
        let (mut size, mut is_valid) = (0, true);
        for (field, digits) in self.fields.iter().rev().zip(&mut numbers) {
            let is_fraction = !self.counts_months && *field == 1 && digits.len() < 6;
            let count =
                if is_fraction { millionths(digits).into() } else { number(digits.bytes()) };
            is_valid &= i64::try_from(count).is_ok();
            size += count * i128::from(*field);
        }
        if numbers.next().is_some() {
            (size, is_valid) = (0, false);
        }
        Interval { size, flaw: (!is_valid).then(|| Error::wrong_time(text)) }
    }
}

fn leading_integer<'a>(text: &'a str, session: &mut Session) -> Result<&'a str> {
    let sign = usize::from(text.starts_with(['+', '-']));
    let digits = text[sign..].bytes().take_while(u8::is_ascii_digit).count();
    let integer = if digits == 0 { "0" } else { &text[..sign + digits] };
    if integer != text {
        session.on_truncation(Error::wrong_value("DECIMAL", text))?;
    }
    Ok(integer)
}
