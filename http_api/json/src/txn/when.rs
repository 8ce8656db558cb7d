//! Parses and formats points in time. Requests may give a timestamp (`455930112233472001`), an
//! RFC 3339 time (`2026-11-25T04:43:32Z`) or an age (`-5s`). Responses use RFC 3339.
use super::numbers::digits;
use crate::error::Problem;
use crate::strict::shortened;
use serde::{Serialize, Serializer};
use std::fmt;
use std::time::Duration;
use troupe_types::duration;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::{Timestamp, UnixMillis};

/// The oracle never issues a timestamp above this.
const MAX_TIMESTAMP: u64 = i64::MAX as u64;
const MS_PER_DAY: i64 = 24 * 3600 * 1000;

/// An absolute or relative point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// A timestamp from the oracle.
    At(Timestamp),
    /// A wall-clock time.
    Wall(UnixMillis),
    /// An offset back from now.
    Ago(Duration),
}

impl When {
    /// Parses `text`, the value of the parameter or field `name`.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn parse(name: &str, text: &str) -> Result<Self, Problem> {
        read(text).ok_or_else(|| {
            let detail = format!(
                "`{name}` must be a timestamp, an RFC 3339 time such as 2026-11-25T04:43:32Z, or an age such as \
                 -5s; not `{}`",
                shortened(text)
            );
            Problem::bad_parameter(name, detail)
        })
    }
}

fn read(text: &str) -> Option<When> {
    if let Some(ago) = text.strip_prefix('-') {
        return duration::from_text(ago).ok().map(When::Ago);
    }
    if let Some(number) = digits(text) {
        return (1..=MAX_TIMESTAMP).contains(&number).then_some(When::At(Timestamp(number)));
    }
    rfc3339(text).map(When::Wall)
}

/// Parses an RFC 3339 time, truncating it to milliseconds.
fn rfc3339(text: &str) -> Option<UnixMillis> {
    let (date, rest) = text.split_at_checked(10)?;
    let rest = rest.strip_prefix(['T', 't', ' '])?;
    let (clock, rest) = rest.split_at_checked(8)?;
    let (fraction_ms, zone) = fraction(rest)?;
    let days = days(fixed(date, [4, 2, 2], '-')?)?;
    let [hour, minute, second] = fixed(clock, [2, 2, 2], ':')?;
    // A leap second is treated as the following second.
    if hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let of_day = ((hour * 60 + minute) * 60 + second) * 1000 + fraction_ms;
    let ms = days * MS_PER_DAY + of_day - offset_ms(zone)?;
    u64::try_from(ms).ok().map(UnixMillis)
}

/// Parses three fixed-width numbers separated by `between`.
fn fixed(text: &str, lengths: [usize; 3], between: char) -> Option<[i64; 3]> {
    let mut parts = text.split(between);
    let mut numbers = [0; 3];
    for (number, length) in numbers.iter_mut().zip(lengths) {
        let part = parts.next().filter(|part| part.len() == length)?;
        *number = i64::try_from(digits(part)?).ok()?;
    }
    parts.next().is_none().then_some(numbers)
}

/// Parses an optional fraction such as `.5`. Returns its milliseconds and the remaining text.
fn fraction(text: &str) -> Option<(i64, &str)> {
    let Some(rest) = text.strip_prefix('.') else { return Some((0, text)) };
    let length = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (shown, zone) = rest.split_at(length);
    if shown.is_empty() {
        return None;
    }
    let ms: String = shown.chars().chain("00".chars()).take(3).collect();
    Some((i64::try_from(digits(&ms)?).ok()?, zone))
}

fn offset_ms(zone: &str) -> Option<i64> {
    let sign = match zone.bytes().next()? {
        b'Z' | b'z' if zone.len() == 1 => return Some(0),
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let (hours, minutes) = zone.get(1..)?.split_once(':')?;
    if hours.len() != 2 || minutes.len() != 2 {
        return None;
    }
    let (hours, minutes) = (digits(hours)?, digits(minutes)?);
    let within = hours <= 23 && minutes <= 59;
    within.then(|| i64::try_from(hours * 60 + minutes).ok()).flatten().map(|m| sign * m * 60_000)
}

/// Returns the number of days from 1970-01-01 to a Gregorian date. Works in 400-year eras whose
/// years start in March, so that a leap day falls at the end of the year.
fn days([year, month, day]: [i64; 3]) -> Option<i64> {
    const DAYS_IN_MONTH: [i64; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let index = usize::try_from(month - 1).ok()?;
    let length = DAYS_IN_MONTH.get(index)? + i64::from(leap && month == 2);
    if !(1..=length).contains(&day) {
        return None;
    }
    let from_march = if month <= 2 { year - 1 } else { year };
    let (era, year_of_era) = (from_march.div_euclid(400), from_march.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    Some(era * 146_097 + day_of_era - 719_468)
}

/// A time in a response: RFC 3339 in UTC, with milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallTime(pub UnixMillis);

impl WallTime {
    /// Turns the physical part of a timestamp into the date at which it was issued.
    #[must_use]
    pub fn dated(self, shift: TimestampShift) -> Self {
        Self(shift.date_of(self.0))
    }
}

impl From<Timestamp> for WallTime {
    fn from(ts: Timestamp) -> Self {
        Self(UnixMillis(ts.physical_ms()))
    }
}

impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let day_ms = MS_PER_DAY.unsigned_abs();
        let (days, ms) = (self.0.get() / day_ms, self.0.get() % day_ms);
        let [year, month, day] = date(days);
        let (hour, minute, second) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60);
        write!(
            f,
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z",
            ms % 1000
        )
    }
}

impl Serialize for WallTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Returns the Gregorian date `days` days after 1970-01-01. The inverse of [`days`].
fn date(days: u64) -> [u64; 3] {
    let days = days + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let leap_days = day_of_era / 1460 + day_of_era / 146_096 - day_of_era / 36_524;
    let year_of_era = (day_of_era - leap_days) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    [era * 400 + year_of_era + u64::from(month <= 2), month, day]
}

#[cfg(test)]
mod tests;
