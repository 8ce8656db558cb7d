//! `DATE`, `DATETIME` and `TIMESTAMP`. MySQL allows zeros for the month and the day, which no calendar library does.
use super::Duration;
use crate::error::Error;
use crate::session::{ALLOW_INVALID_DATES, NO_ZERO_DATE, NO_ZERO_IN_DATE, Session};
use jiff::civil::{Date, DateTime};
use jiff::tz::{Offset, TimeZone};
use std::fmt;

/// Year, month, day, hour, minute, second and microsecond.
type Parts = [u32; 7];

const MICROS: u32 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeType {
    Date,
    DateTime,
    /// Stored in UTC, and evaluated in the session's time zone.
    Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Time {
    /// The parts in local time, in the stored form, which sorts correctly.
    pub(crate) packed: u64,
    pub(crate) ty: TimeType,
    /// The number of digits for fractions of a second.
    pub(crate) precision: u8,
    /// A timestamp's offset from UTC. It resolves the hour that repeats when daylight saving ends.
    offset: Offset,
}

fn pack(parts: Parts) -> u64 {
    let [year, month, day, hour, minute, second, micro] = parts.map(u64::from);
    (year * 13 + month) << 46 | day << 41 | hour << 36 | minute << 30 | second << 24 | micro
}

fn unpack(packed: u64) -> Parts {
    let bits = |from: u32, count: u32| (packed >> from) as u32 & ((1 << count) - 1);
    let months = bits(46, 18);
    [months / 13, months % 13, bits(41, 5), bits(36, 5), bits(30, 6), bits(24, 6), bits(0, 24)]
}

fn to_civil([year, month, day, hour, minute, second, micro]: Parts) -> Option<DateTime> {
    let small = |part: u32| i8::try_from(part).ok();
    let date = Date::new(year.try_into().ok()?, small(month)?, small(day)?).ok()?;
    let nanos = i32::try_from(micro).ok()?.checked_mul(1000)?;
    let time = jiff::civil::Time::new(small(hour)?, small(minute)?, small(second)?, nanos).ok()?;
    Some(date.to_datetime(time))
}

fn from_civil(time: DateTime) -> Option<Parts> {
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(|it| it as u32);
    let micro = time.subsec_nanosecond() as u32 / 1000;
    Some([time.year().try_into().ok()?, month, day, hour, minute, second, micro])
}

/// Converts a time with a known offset from UTC.
fn to_zone(parts: Parts, offset: Offset, zone: &TimeZone) -> Option<(Parts, Offset)> {
    let instant = offset.to_timestamp(to_civil(parts)?).ok()?;
    let local = zone.to_offset(instant);
    Some((from_civil(local.to_datetime(instant))?, local))
}

fn days_in_month(year: u32, month: u32) -> u32 {
    to_civil([year, month, 1, 0, 0, 0, 0]).map_or(31, |it| it.days_in_month() as u32)
}

/// Rounds to `precision` digits. Returns `None` if that would carry into a part of the date that is zero.
fn round(mut parts: Parts, precision: u8) -> Option<Parts> {
    let step = 10_u32.pow(6 - u32::from(precision));
    parts[6] = (parts[6] + step / 2) / step * step;
    if parts[6] < MICROS {
        return Some(parts);
    }
    let ranges = [(1, 12), (1, days_in_month(parts[0], parts[1])), (0, 23), (0, 59), (0, 59)];
    parts[6] = 0;
    for (i, (first, last)) in ranges.into_iter().enumerate().rev() {
        match parts[i + 1] {
            part if part < first || part > last => return None,
            part if part < last => {
                parts[i + 1] += 1;
                return Some(parts);
            }
            _ => parts[i + 1] = first,
        }
    }
    parts[0] = parts[0].checked_add(1).filter(|it| *it > 1)?;
    Some(parts)
}

fn full_year(year: u32) -> u32 {
    year + if year < 70 { 2000 } else { 1900 }
}

/// Returns the microseconds in the digits after a point, rounded to `precision`. The result may be a whole second.
pub(super) fn micros_in(digits: &str, precision: u8) -> u32 {
    let kept = usize::from(precision);
    let number = digits.bytes().chain([b'0'; 7]).take(kept + 1);
    let number = number.fold(0, |number, digit| number * 10 + u32::from(digit - b'0'));
    (number + 5) / 10 * 10_u32.pow(6 - kept as u32)
}

/// Splits `text` into numbers, each with the separator that follows it.
fn numbers_in(mut text: &str) -> Option<Vec<(&str, &str)>> {
    let split = |text: &str, is_digit: bool| text.find(|it: char| it.is_ascii_digit() != is_digit);
    let mut numbers = Vec::new();
    while !text.is_empty() {
        let (digits, rest) = text.split_at(split(text, true).unwrap_or(text.len()));
        let (separator, rest) = rest.split_at(split(rest, false).unwrap_or(rest.len()));
        let is_valid = match (separator, numbers.len()) {
            (_, 9..) => false,
            ("", _) | ("T", 2) => true,
            ("Z", 5 | 6) => rest.is_empty(),
            (_, 2) if separator.trim_ascii().is_empty() => true,
            _ => separator.bytes().all(|it| it.is_ascii_punctuation()) && !rest.is_empty(),
        };
        if digits.is_empty() || !is_valid {
            return None;
        }
        numbers.push((digits, separator));
        text = rest;
    }
    Some(numbers)
}

/// Removes an offset such as `+05:30` or `Z` from the end of a whole date and time. The outer `None` is for an invalid one.
fn take_offset(numbers: &mut Vec<(&str, &str)>) -> Option<Option<Offset>> {
    let Some(sign) = (5..numbers.len().min(7)).find(|i| matches!(numbers[*i].1, "+" | "-")) else {
        return Some((numbers.last()?.1 == "Z").then_some(Offset::UTC));
    };
    let (hours, minutes) = match numbers.split_off(sign + 1)[..] {
        [(both, "")] if both.len() == 4 => both.split_at(2),
        [(hours, "")] => (hours, "00"),
        [(hours, ":"), (minutes, "")] => (hours, minutes),
        _ => return None,
    };
    let two_digits = |text: &str| text.parse::<i32>().ok().filter(|it| text.len() == 2 && *it < 60);
    let seconds = two_digits(hours)? * 3600 + two_digits(minutes)? * 60;
    let seconds =
        if numbers[sign].1 == "-" { Some(-seconds).filter(|it| *it < 0)? } else { seconds };
    (seconds.abs() <= 14 * 3600).then(|| Offset::from_seconds(seconds).ok())
}

/// Reads digits without separators, such as `20240229` or `240229235959`.
fn compact_parts(digits: &str) -> Option<Parts> {
    let mut parts = [0; 7];
    let (year, rest) = match digits.len() {
        8 | 14 => digits.split_at(4),
        5..=12 => digits.split_at(2),
        _ => return None,
    };
    parts[0] = if year.len() == 2 { full_year(year.parse().ok()?) } else { year.parse().ok()? };
    for (part, pair) in parts[1..].iter_mut().zip(rest.as_bytes().chunks(2)) {
        *part = str::from_utf8(pair).ok()?.parse().ok()?;
    }
    Some(parts)
}

fn text_parts(numbers: &[(&str, &str)], precision: u8) -> Option<Parts> {
    match *numbers {
        [(digits, _)] => compact_parts(digits),
        [(digits, "."), (fraction, _)] if matches!(digits.len(), 10 | 12 | 14) => {
            with_fraction(compact_parts(digits)?, fraction, precision)
        }
        [_, _, _, _, _, (_, "."), (fraction, _)] => {
            with_fraction(text_parts(&numbers[..6], precision)?, fraction, precision)
        }
        [(year, _), ..] if (3..=6).contains(&numbers.len()) => {
            let mut parts = [0; 7];
            for (part, (digits, _)) in parts.iter_mut().zip(numbers) {
                *part = digits.parse().ok()?;
            }
            if year.len() == 2 && parts != [0; 7] {
                parts[0] = full_year(parts[0]);
            }
            Some(parts)
        }
        _ => None,
    }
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
        100000000000000.. => return Some([10000, 1, 1, 0, 0, 0, 0]),
        _ => return None,
    };
    compact_parts(&format!("{number:014}"))
}

impl Time {
    fn unchecked(parts: Parts, ty: TimeType, precision: u8) -> Self {
        let [year, month, day, ..] = parts;
        let (parts, precision) = if ty == TimeType::Date {
            ([year, month, day, 0, 0, 0, 0], 0)
        } else {
            (parts, precision)
        };
        Self { packed: pack(parts), ty, precision, offset: Offset::UTC }
    }

    /// Returns `None` if the session's `sql_mode` rejects the time. It may also turn it into zero.
    pub(crate) fn new(
        parts: Parts,
        ty: TimeType,
        precision: u8,
        session: &mut Session,
    ) -> Option<Self> {
        let [year, month, day, hour, minute, second, _] = parts;
        let is_lenient = session.has_mode(ALLOW_INVALID_DATES);
        let last_day = if is_lenient { 31 } else { days_in_month(year, month) };
        let is_valid_date = year <= 9999 && month <= 12 && day <= last_day;
        let forbidden =
            if parts == [0; 7] { NO_ZERO_DATE | NO_ZERO_IN_DATE } else { NO_ZERO_IN_DATE };
        if is_valid_date && (month == 0 || day == 0) && session.has_mode(forbidden) {
            if session.rejects_zero_dates() {
                return None;
            }
            session.warn(Error::truncated());
            return Some(Self::unchecked([0; 7], ty, precision));
        }
        let is_valid = is_valid_date && hour < 24 && minute < 60 && second < 60;
        let offset = match ty {
            TimeType::Timestamp if parts != [0; 7] => timestamp_offset(parts, &session.zone),
            _ => Some(Offset::UTC),
        };
        match offset.filter(|_| is_valid) {
            Some(offset) => Some(Self { offset, ..Self::unchecked(parts, ty, precision) }),
            None if is_lenient => Self::new([0; 7], ty, precision, session),
            None => None,
        }
    }

    pub(crate) fn from_stored(
        stored: u64,
        ty: TimeType,
        precision: u8,
        zone: &TimeZone,
    ) -> Option<Self> {
        let (packed, offset) = if ty == TimeType::Timestamp && stored != 0 {
            to_zone(unpack(stored), Offset::UTC, zone)
                .map(|(parts, offset)| (pack(parts), offset))?
        } else {
            (stored, Offset::UTC)
        };
        Some(Self {
            packed,
            ty,
            precision: if ty == TimeType::Date { 0 } else { precision },
            offset,
        })
    }

    pub(crate) fn to_stored(self) -> u64 {
        if self.offset == Offset::UTC {
            return self.packed;
        }
        to_zone(unpack(self.packed), self.offset, &TimeZone::UTC)
            .map_or(0, |(parts, _)| pack(parts))
    }

    /// Reads the form that TiDB keeps in memory and in JSON.
    pub(crate) fn from_bits(bits: u64, ty: TimeType) -> Self {
        let part = |from: u32, count: u32| (bits >> from) as u32 & ((1 << count) - 1);
        let parts = [(50, 14), (46, 4), (41, 5), (36, 5), (30, 6), (24, 6), (4, 20)];
        Self::unchecked(parts.map(|(from, count)| part(from, count)), ty, (part(1, 3) as u8).min(6))
    }

    pub(crate) fn to_bits(self) -> u64 {
        let [year, month, day, hour, minute, second, micro] = unpack(self.packed).map(u64::from);
        let tag = match self.ty {
            TimeType::Date => 0b1110,
            TimeType::DateTime => u64::from(self.precision) << 1,
            TimeType::Timestamp => u64::from(self.precision) << 1 | 1,
        };
        year << 50
            | month << 46
            | day << 41
            | hour << 36
            | minute << 30
            | second << 24
            | micro << 4
            | tag
    }

    pub(crate) fn parse(
        text: &str,
        ty: TimeType,
        precision: u8,
        session: &mut Session,
    ) -> Option<Self> {
        let mut numbers = numbers_in(text.trim())?;
        let offset = take_offset(&mut numbers)?;
        let time = Self::new(text_parts(&numbers, precision)?, ty, precision, session)?;
        let Some(offset) = offset else { return Some(time) };
        Self::new(to_zone(unpack(time.packed), offset, &session.zone)?.0, ty, precision, session)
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
        let time = Self::new(number_parts(number)?, ty, precision, session)?;
        if fraction.is_empty() || whole.len() < 9 || time.packed == 0 {
            return Some(time);
        }
        Self::new(with_fraction(unpack(time.packed), fraction, precision)?, ty, precision, session)
    }

    /// Adds `duration` to the start of today in UTC.
    pub(crate) fn from_duration(
        duration: Duration,
        ty: TimeType,
        session: &mut Session,
    ) -> Option<Self> {
        const DAY_MS: u64 = 86_400_000;
        let today_ms = session.environment.read_ts.physical_ms() / DAY_MS * DAY_MS;
        let nanos = i128::from(today_ms) * 1_000_000 + i128::from(duration.nanos);
        let time = Offset::UTC.to_datetime(jiff::Timestamp::from_nanosecond(nanos).ok()?);
        Self::new(from_civil(time)?, ty, duration.precision, session)
    }

    /// Returns `None` for a conversion to a timestamp, which TiDB never asks for.
    pub(crate) fn with_type(self, ty: TimeType) -> Option<Self> {
        match ty {
            _ if ty == self.ty => Some(self),
            TimeType::Timestamp => None,
            _ => Some(Self::unchecked(unpack(self.packed), ty, self.precision)),
        }
    }

    pub(crate) fn round(self, precision: u8, session: &mut Session) -> Option<Self> {
        if self.ty == TimeType::Date || self.packed == 0 {
            return Some(self);
        } else if precision > self.precision {
            return Some(Self { precision, ..self });
        }
        Self::new(
            round(unpack(self.packed), precision).unwrap_or_default(),
            self.ty,
            precision,
            session,
        )
    }

    pub(crate) fn time_of_day(self) -> Duration {
        let [.., hour, minute, second, micro] = unpack(self.packed).map(i64::from);
        let nanos = ((hour * 60 + minute) * 60 + second) * 1_000_000_000 + micro * 1000;
        Duration { nanos, precision: if self.packed == 0 { 0 } else { self.precision } }
    }
}

/// Returns the zone's offset at a local time, if that exists and lies in the range of timestamps.
fn timestamp_offset(parts: Parts, zone: &TimeZone) -> Option<Offset> {
    let local = to_civil(parts)?;
    let instant = zone.to_ambiguous_timestamp(local).earlier().ok()?;
    let offset = zone.to_offset(instant);
    let is_in_range = (0..=i32::MAX.into()).contains(&instant.as_second());
    (is_in_range && offset.to_datetime(instant) == local).then_some(offset)
}

/// Writes the digits for fractions of a second.
pub(super) fn write_fraction(
    f: &mut fmt::Formatter<'_>,
    micros: u32,
    precision: u8,
) -> fmt::Result {
    match usize::from(precision) {
        0 => Ok(()),
        digits => write!(f, ".{:0digits$}", micros / 10_u32.pow(6 - digits as u32)),
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [year, month, day, hour, minute, second, micro] = unpack(self.packed);
        write!(f, "{year:04}-{month:02}-{day:02}")?;
        if self.ty != TimeType::Date {
            write!(f, " {hour:02}:{minute:02}:{second:02}")?;
        }
        write_fraction(f, micro, self.precision)
    }
}
