//! `DATE`, `DATETIME` and `TIMESTAMP`. MySQL allows zeros for the month and the day, which no calendar library does.
//!
//! A time stays in its stored form, one integer with these fields from the highest bit down:
//!
//! ```text
//! year * 13 + month (18 bits) | day (5) | hour (5) | minute (6) | second (6) | microsecond (24)
//! ```
//! So a scan decodes and compares it as an integer. Only a `TIMESTAMP` outside UTC needs the calendar.
mod calendar;
mod parse;

use super::Duration;
use crate::error::Error;
use crate::session::{ALLOW_INVALID_DATES, NO_ZERO_DATE, NO_ZERO_IN_DATE, Session};
use jiff::Timestamp;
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
    Some((if local == offset { parts } else { from_civil(local.to_datetime(instant))? }, local))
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

/// Returns the microseconds in the digits after a point, rounded to `precision`. The result may be a whole second.
pub(super) fn micros_in(digits: &str, precision: u8) -> u32 {
    let kept = usize::from(precision);
    let number = digits.bytes().chain([b'0'; 7]).take(kept + 1);
    let number = number.fold(0, |number, digit| number * 10 + u32::from(digit - b'0'));
    (number + 5) / 10 * 10_u32.pow(6 - kept as u32)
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

    #[inline]
    pub(crate) fn from_stored(
        stored: u64,
        ty: TimeType,
        precision: u8,
        zone: &TimeZone,
    ) -> Option<Self> {
        let is_shifted = ty == TimeType::Timestamp && stored != 0 && *zone != TimeZone::UTC;
        let (packed, offset) = if is_shifted {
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

    /// Returns the local time at a number of microseconds since 1970, rounded to `precision` digits.
    pub(crate) fn from_unix(micros: i64, precision: u8, zone: &TimeZone) -> Option<Self> {
        let step = 10_i64.pow(6 - u32::from(precision));
        let instant = Timestamp::from_microsecond(micros.checked_add(step / 2)? / step * step);
        let parts = from_civil(zone.to_datetime(instant.ok()?))?;
        Some(Self::unchecked(parts, TimeType::DateTime, precision))
    }

    /// Returns the microseconds since 1970, and whether the zone's clocks ever showed this time.
    /// A time that they skipped stands for the moment of the jump.
    pub(crate) fn to_unix(self, zone: &TimeZone) -> Option<(i64, bool)> {
        let local = to_civil(self.parts())?;
        // For a time that repeats, these two steps arrive at the instant that TiDB chooses.
        let refine = |instant| zone.to_offset(instant).to_timestamp(local).ok();
        let guess = refine(Offset::UTC.to_timestamp(local).ok()?)?;
        let instant = refine(guess)?;
        if zone.to_datetime(instant) == local {
            return Some((instant.as_microsecond(), true));
        }
        Some((zone.following(instant.min(guess)).next()?.timestamp().as_microsecond(), false))
    }

    /// Returns the current time in the session's zone.
    pub(crate) fn now(precision: u8, session: &Session) -> Option<Self> {
        Self::from_unix(session.now().as_microsecond(), precision, &session.zone)
    }

    /// Adds `duration` to the start of today.
    pub(crate) fn from_duration(
        duration: Duration,
        ty: TimeType,
        session: &mut Session,
    ) -> Option<Self> {
        let today = Self::now(6, session)?.cut_to(TimeType::Date, 0).cut_to(TimeType::DateTime, 0);
        let time = today.plus_micros(duration.nanos / 1000)?;
        Self::new(time.parts(), ty, duration.precision, session)
    }

    /// Returns `None` if the time is out of range for a timestamp.
    pub(crate) fn with_type(self, ty: TimeType, session: &mut Session) -> Option<Self> {
        match ty {
            _ if ty == self.ty => Some(self),
            TimeType::Timestamp => Self::new(self.parts(), ty, self.precision, session),
            _ => Some(self.cut_to(ty, self.precision)),
        }
    }

    /// Converts to a `DATE` or a `DATETIME` without rounding.
    pub(crate) fn cut_to(self, ty: TimeType, precision: u8) -> Self {
        Self::unchecked(self.parts(), ty, precision)
    }

    pub(crate) fn parts(self) -> Parts {
        unpack(self.packed)
    }

    pub(crate) fn round(self, precision: u8, session: &mut Session) -> Option<Self> {
        if self.ty == TimeType::Date || self.packed == 0 {
            return Some(self);
        } else if precision > self.precision {
            return Some(Self { precision, ..self });
        }
        let parts = round(self.parts(), precision).unwrap_or_default();
        if parts[..6] == self.parts()[..6] && !self.is_incomplete() {
            // A table may hold February 31, and TiDB does not say whether its mode allows that.
            return Some(Self { packed: pack(parts), precision, ..self });
        }
        Self::new(parts, self.ty, precision, session)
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
