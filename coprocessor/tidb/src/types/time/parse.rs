//! Reads a time from text or from a number, as leniently as TiDB does.
//!
//! ```text
//! 2024-02-29 23:59:59 .5 +05:30        240229235959 .5 Z
//! fields        fraction offset        one field
//! ```
//! Any punctuation may separate the fields. So the end of `2024.02-29` looks like a fraction and an
//! offset. Both are split off first, and count as further fields if the time is not complete without them.
use super::{Parts, Time, TimeType, days_in_month, micros_in, round, to_zone};
use crate::error::{Error, Result};
use crate::session::Session;
use jiff::tz::Offset;
use std::fmt::Display;

/// The number of fields from the year to the second.
const FIELDS: usize = 6;

fn is_punctuation(symbol: char) -> bool {
    symbol.is_ascii_punctuation()
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Splits off an ending such as `Z`, `+05`, `-0530` or `+05:30`.
fn split_offset(text: &str) -> (&str, &str) {
    let length = match text.as_bytes() {
        [_, .., b'Z'] => 1,
        [_, .., b'+' | b'-', b'0'..=b'9', b'0'..=b'9'] => 3,
        [_, .., b'+' | b'-', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9'] => 5,
        [_, .., b'+' | b'-', b'0'..=b'9', b'0'..=b'9', b':', b'0'..=b'9', b'0'..=b'9'] => 6,
        _ => return (text, ""),
    };
    let (rest, offset) = text.split_at(text.len() - length);
    (rest.trim_end_matches(is_punctuation), offset)
}

fn read_offset(text: &str) -> Option<Offset> {
    let Some(hours) = text.get(1..3) else { return Some(Offset::UTC) };
    let minutes = text[3..].trim_start_matches(':').parse().unwrap_or(0);
    let seconds = hours.parse::<i32>().ok()? * 3600 + minutes * 60;
    let seconds =
        if text.starts_with('-') { Some(-seconds).filter(|it| *it < 0)? } else { seconds };
    Offset::from_seconds(seconds).ok().filter(|_| minutes < 60 && seconds.abs() <= 14 * 3600)
}

/// Splits at the last point, unless punctuation other than a sign follows it.
fn split_fraction(text: &str) -> (&str, &str) {
    (text.rsplit_once('.'))
        .filter(|(_, end)| !end.contains(|it| is_punctuation(it) && it != '+' && it != '-'))
        .map_or((text, ""), |(rest, end)| (rest.trim_end_matches(is_punctuation), end))
}

/// Returns the digits of each field. Any text after the second is one more field.
fn fields_in(text: &str) -> Option<Vec<&str>> {
    let (mut rest, mut fields) = (text.trim(), Vec::with_capacity(FIELDS + 1));
    while fields.len() < FIELDS {
        let (digits, after) = Some(split_digits(rest)).filter(|it| !it.0.is_empty())?;
        fields.push(digits);
        if after.is_empty() {
            return Some(fields);
        }
        let ends_date = |it: char| fields.len() == 3 && (it == 'T' || it.is_ascii_whitespace());
        rest = after.trim_start_matches(|it| is_punctuation(it) || ends_date(it));
    }
    fields.push(rest);
    Some(fields)
}

/// Fills `parts` with two digits each.
fn read_pairs(digits: &str, parts: &mut [u32]) {
    for (part, pair) in parts.iter_mut().zip(digits.as_bytes().chunks(2)) {
        *part = pair.iter().fold(0, |number, digit| number * 10 + u32::from(digit - b'0'));
    }
}

/// Reads digits without separators, such as `20240229` or `240229235959`.
fn compact_parts(digits: &str, fraction: &str) -> Option<Parts> {
    let mut parts = [0; 7];
    let (year, rest) = match digits.len() {
        8 | 14 => (digits[..4].parse().ok()?, &digits[4..]),
        5..=12 => (Time::full_year(digits[..2].parse().ok()?) as u32, &digits[2..]),
        _ => return None,
    };
    parts[0] = year;
    read_pairs(rest, &mut parts[1..FIELDS]);
    // After a day or a minute, the digits after the point continue the time.
    if let next @ (3 | 5) = 1 + rest.len().div_ceil(2) {
        read_pairs(fraction, &mut parts[next..FIELDS]);
    }
    Some(parts)
}

fn separate_parts(fields: &[&str], fraction: &str) -> Option<Parts> {
    let mut parts = [0; 7];
    for (part, digits) in parts[..FIELDS].iter_mut().zip(fields) {
        *part = digits.parse().ok()?;
    }
    if fields[0].len() <= 2 && (parts != [0; 7] || !fraction.is_empty()) {
        parts[0] = Time::full_year(parts[0].into()) as u32;
    }
    (fields.len() >= 3).then_some(parts)
}

fn with_fraction(mut parts: Parts, digits: &str, precision: u8) -> Option<Parts> {
    parts[6] = micros_in(digits, precision);
    round(parts, precision)
}

/// Reads a number such as 20240229 or 240229235959.
fn number_parts(number: i128) -> Option<Parts> {
    const MIDNIGHT: i128 = 1_000_000;
    let number = match number {
        0 => 0,
        101..=691231 => (number + 20000000) * MIDNIGHT,
        700101..=991231 => (number + 19000000) * MIDNIGHT,
        991232..=99991231 => number * MIDNIGHT,
        101000000..=691231235959 => number + 20000000 * MIDNIGHT,
        700101000000..=991231235959 => number + 19000000 * MIDNIGHT,
        1000000000000..=99999999999999 => number,
        100000000000000.. => return Some([u32::MAX, 1, 1, 0, 0, 0, 0]),
        _ => return None,
    };
    compact_parts(&format!("{number:014}"), "")
}

fn incorrect_time(value: impl Display) -> Error {
    Error::Sql(1292, format!("Incorrect time value: '{:.128}'", value.to_string()))
}

/// Names the part that is out of range. Returns `None` where TiDB quotes the whole input instead.
fn invalid_part([year, month, day, hour, minute, second, _]: Parts) -> Option<Error> {
    if year > 9999 || month > 15 || day.max(hour) > 31 || minute.max(second) > 63 {
        return None;
    } else if month > 12 || day > days_in_month(year, month) {
        return Some(Error::wrong_time(format!("{year}-{month}-{day}")));
    }
    let mut clock = [(hour, 24), (minute, 60), (second, 60)].into_iter();
    clock.find(|(part, limit)| part >= limit).map(|(part, _)| incorrect_time(part))
}

impl Time {
    /// Puts a year of two digits between 1970 and 2069.
    pub(crate) fn full_year(year: u64) -> u64 {
        match year {
            0..70 => year + 2000,
            70..100 => year + 1900,
            _ => year,
        }
    }

    /// Returns whether `text` has the shape of a date without a time of day.
    pub(crate) fn is_date_text(text: &str) -> bool {
        fields_in(text).is_some_and(|it| matches!((it.len(), it[0].len()), (3, _) | (1, 5 | 6 | 8)))
    }

    /// Returns TiDB's error for a calculation with a date that is not in the calendar.
    pub(crate) fn calendar_error(self) -> Error {
        incorrect_time(format!("{{{}}}", self.parts().map(|it| it.to_string()).join(" ")))
    }

    /// Warns about text after the time. The caller decides whether an error is only a warning too.
    pub(crate) fn parse(
        text: &str,
        ty: TimeType,
        precision: u8,
        session: &mut Session,
    ) -> Result<Self> {
        let wrong = || Error::wrong_time(text);
        let (rest, mut offset) = split_offset(text);
        let (rest, fraction) = split_fraction(rest);
        let (mut fraction, garbage) = split_digits(fraction);
        let mut fields = fields_in(rest).ok_or_else(wrong)?;
        if !garbage.is_empty() || fields.len() > FIELDS {
            session.warn(Error::wrong_value("datetime", text));
        }
        let is_compact = matches!(fields[..], [digits] if digits.len() > 4);
        if !is_compact && fields.len() < FIELDS && !fraction.is_empty() {
            fields.push(std::mem::take(&mut fraction));
        }
        if !is_compact && fields.len() < FIELDS && matches!(offset.len(), 3 | 6) {
            fields.extend(std::mem::take(&mut offset)[1..].split(':'));
        }
        let (mut parts, has_second) = match fields[..] {
            [digits] => (
                compact_parts(digits, fraction).ok_or_else(|| incorrect_time(text))?,
                digits.len() > 10,
            ),
            _ => (separate_parts(&fields, fraction).ok_or_else(wrong)?, fields.len() >= FIELDS),
        };
        if has_second {
            parts = with_fraction(parts, fraction, precision).ok_or_else(wrong)?;
        }
        if !offset.is_empty() {
            let offset = read_offset(offset).filter(|_| has_second);
            parts = offset.and_then(|it| to_zone(parts, it, &session.zone)).ok_or_else(wrong)?.0;
        }
        Self::new(parts, ty, precision, session)
            .ok_or_else(|| invalid_part(parts).unwrap_or_else(wrong))
    }

    pub(crate) fn from_int(
        number: i128,
        ty: TimeType,
        precision: u8,
        session: &mut Session,
    ) -> Result<Self> {
        let parts = number_parts(number);
        (parts.and_then(|it| Self::new(it, ty, precision, session)))
            .ok_or_else(|| parts.and_then(invalid_part).unwrap_or_else(|| incorrect_time(number)))
    }

    /// Reads a number with an optional fraction, such as `20240229235959.5`.
    pub(crate) fn from_number(
        text: &str,
        ty: TimeType,
        precision: u8,
        session: &mut Session,
    ) -> Option<Self> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let number = (!whole.starts_with('-')).then(|| whole.parse().unwrap_or(i128::MAX))?;
        let time = Self::from_int(number, ty, precision, session).ok()?;
        if fraction.is_empty() || whole.len() < 9 || time.packed == 0 {
            return Some(time);
        }
        Self::new(with_fraction(time.parts(), fraction, precision)?, ty, precision, session)
    }
}
