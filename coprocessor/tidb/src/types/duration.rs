//! MySQL's `TIME`, which lies between -838:59:59 and 838:59:59.
use super::time::{micros_in, write_fraction};
use super::{Time, TimeType};
use crate::error::{Error, Result};
use crate::session::Session;
use std::fmt;

const SECOND: i64 = 1_000_000_000;
const MAX_HOURS: u64 = 838;
const MAX_NANOS: i64 = ((MAX_HOURS as i64 + 1) * 3600 - 1) * SECOND;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Duration {
    pub(crate) nanos: i64,
    /// The number of digits for fractions of a second.
    pub(crate) precision: u8,
}

/// Splits a number such as 235959 into hours, minutes and seconds.
fn compact_parts(number: u64) -> [u64; 3] {
    [number / 10_000, number / 100 % 100, number % 100]
}

fn nanos_in(parts: [u64; 3]) -> Option<i128> {
    let [hours, minutes, seconds] = parts.map(i128::from);
    (minutes < 60 && seconds < 60)
        .then(|| ((hours * 60 + minutes) * 60 + seconds) * i128::from(SECOND))
}

/// Reads text from left to right.
#[derive(Clone, Copy)]
struct Cursor<'a>(&'a str);

impl<'a> Cursor<'a> {
    fn take(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.0) = self.0.split_at(self.0.find(|it| !is_wanted(it)).unwrap_or(self.0.len()));
        taken
    }

    fn digits(&mut self) -> &'a str {
        self.take(|it| it.is_ascii_digit())
    }

    fn number(&mut self) -> Option<u64> {
        self.digits().parse().ok()
    }

    fn spaces(&mut self) -> bool {
        !self.take(|it| it == ' ' || it == '\t').is_empty()
    }

    /// Skips `symbol` and the spaces before it, if it comes next.
    fn skip(&mut self, symbol: char) -> bool {
        self.0
            .trim_start_matches([' ', '\t'])
            .strip_prefix(symbol)
            .map(|rest| self.0 = rest)
            .is_some()
    }

    /// Reads `H`, `H:M` or `H:M:S`. Also returns whether there was a colon.
    fn clock(&mut self) -> Option<([u64; 3], bool)> {
        let (mut parts, mut count) = ([self.number()?, 0, 0], 1);
        while count < 3 && self.skip(':') {
            self.spaces();
            (parts[count], count) = (self.number()?, count + 1);
        }
        Some((parts, count > 1))
    }

    /// Reads `D H:M:S`, `H:M:S` or `HMS`.
    fn hours_to_seconds(&mut self) -> Option<[u64; 3]> {
        let mut with_colons = *self;
        let number = self.number()?;
        let mut with_days = *self;
        if with_days.spaces()
            && let Some(([hours, minutes, seconds], _)) = with_days.clock()
        {
            *self = with_days;
            return Some([number.checked_mul(24)?.checked_add(hours)?, minutes, seconds]);
        }
        if let Some((parts, true)) = with_colons.clock() {
            *self = with_colons;
            return Some(parts);
        }
        Some(compact_parts(number))
    }

    fn is_at_date_and_time(mut self) -> bool {
        let first = self.digits().len();
        let mut part =
            || self.take(|it| it.is_ascii_punctuation()).len() == 1 && !self.digits().is_empty();
        matches!(first, 12 | 14)
            || (first > 0 && part() && part() && self.0.starts_with(['T', ' ']))
    }
}

impl Duration {
    /// Rounds to `precision` digits. Returns `None` if the result is out of range.
    pub(crate) fn new(nanos: i64, precision: u8) -> Option<Self> {
        (-MAX_NANOS..=MAX_NANOS).contains(&nanos).then(|| Self::clamped(nanos.into(), precision))
    }

    /// Returns the nearest duration that has `precision` digits and is in range.
    pub(crate) fn clamped(nanos: i128, precision: u8) -> Self {
        let step = 10_i64.pow(9 - u32::from(precision));
        let nanos = nanos.clamp((-MAX_NANOS).into(), MAX_NANOS.into()) as i64;
        Self { nanos: (nanos.abs() + step / 2) / step * step * nanos.signum(), precision }
    }

    /// With `is_lenient`, text after the time and a time out of range count only as truncation.
    pub(crate) fn parse(
        text: &str,
        precision: u8,
        is_lenient: bool,
        session: &mut Session,
    ) -> Result<Self> {
        let wrong = || Error::wrong_value("time", text);
        let mut start = Cursor(text.trim());
        let sign = if start.skip('-') { -1 } else { 1 };
        start.spaces();
        let mut rest = start;
        let nanos = rest.hours_to_seconds().and_then(nanos_in).map(|whole| {
            let fraction = if rest.skip('.') { rest.digits() } else { "" };
            whole + i128::from(micros_in(fraction, precision)) * 1000
        });
        let is_exact = rest.0.is_empty() && nanos.is_some_and(|it| it <= MAX_NANOS.into());
        if !is_exact && sign > 0 && start.is_at_date_and_time() {
            let time = Time::parse(start.0, TimeType::DateTime, precision, session);
            return time.map(Time::time_of_day).map_err(|_| wrong());
        }
        // Only a short text may end with garbage.
        let is_tolerated = is_lenient && (rest.0.is_empty() || start.0.len() < 12);
        let nanos = nanos.filter(|_| is_exact || is_tolerated).ok_or_else(wrong)?;
        if !is_exact {
            session.on_truncation(wrong())?;
        }
        Ok(Self::clamped(sign * nanos, precision))
    }

    /// Reads a number such as 235959, or the time of day in one such as 20240229235959.
    pub(crate) fn from_int(number: i64, precision: u8, session: &mut Session) -> Result<Self> {
        let size = number.unsigned_abs();
        if number >= 10_000_000_000
            && let Ok(time) = Time::from_int(number.into(), TimeType::DateTime, precision, session)
        {
            return Ok(time.time_of_day());
        } else if size > MAX_HOURS * 10_000 + 5959 {
            return Err(Error::out_of_range("Duration", number));
        }
        let nanos =
            nanos_in(compact_parts(size)).ok_or_else(|| Error::wrong_value("time", number))?;
        Ok(Self::clamped(nanos * i128::from(number.signum()), precision))
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, size) = (if self.nanos < 0 { "-" } else { "" }, self.nanos.abs());
        let seconds = size / SECOND;
        write!(f, "{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)?;
        write_fraction(f, (size % SECOND / 1000) as u32, self.precision)
    }
}
