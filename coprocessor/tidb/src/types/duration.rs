//! MySQL's `TIME`, which lies between -838:59:59 and 838:59:59.
use super::time::{micros_in, write_fraction};
use super::{Time, TimeType};
use crate::error::{Error, Result};
use crate::session::Session;
use std::fmt;

const SECOND: i64 = 1_000_000_000;
const MAX_HOURS: u32 = 838;
const MAX_NANOS: i64 = ((MAX_HOURS as i64 + 1) * 3600 - 1) * SECOND;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Duration {
    pub(crate) nanos: i64,
    /// The number of digits for fractions of a second.
    pub(crate) precision: u8,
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

    fn number(&mut self) -> Option<u32> {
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
    fn clock(&mut self) -> Option<([u32; 3], bool)> {
        let (mut parts, mut count) = ([self.number()?, 0, 0], 1);
        while count < 3 && self.skip(':') {
            self.spaces();
            (parts[count], count) = (self.number()?, count + 1);
        }
        Some((parts, count > 1))
    }

    /// Reads `D H:M:S`, `H:M:S` or `HMS`.
    fn hours_to_seconds(&mut self) -> Option<[u32; 3]> {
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
        Some([number / 10_000, number / 100 % 100, number % 100])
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
        let step = 10_i64.pow(9 - u32::from(precision));
        let size = nanos.checked_abs().filter(|it| *it <= MAX_NANOS)?;
        Some(Self { nanos: (size + step / 2) / step * step * nanos.signum(), precision })
    }

    fn from_parts(is_negative: bool, parts: [u32; 3], micros: u32, precision: u8) -> Option<Self> {
        let [hours, minutes, seconds] = parts.map(i64::from);
        let total = ((hours * 60 + minutes) * 60 + seconds).checked_mul(SECOND)?;
        let nanos = total.checked_add(i64::from(micros) * 1000)?;
        Self::new(if is_negative { -nanos } else { nanos }, precision)
            .filter(|_| minutes < 60 && seconds < 60)
    }

    /// Returns `None` if `text` is not a time. One with too many hours becomes the limit if `clamps` is set.
    pub(crate) fn parse(
        text: &str,
        precision: u8,
        clamps: bool,
        session: &mut Session,
    ) -> Option<Self> {
        let mut start = Cursor(text.trim());
        let is_negative = start.skip('-');
        start.spaces();
        let mut rest = start;
        let parsed = rest.hours_to_seconds().and_then(|parts| {
            let fraction =
                if rest.skip('.') { Some(rest.digits()).filter(|it| !it.is_empty())? } else { "" };
            Some((parts, micros_in(fraction, precision)))
        });
        if start.is_at_date_and_time() && (parsed.is_none() || !rest.0.is_empty()) {
            return Time::parse(start.0, TimeType::DateTime, precision, session)
                .map(Time::time_of_day);
        }
        // Only a short text may end with garbage.
        let (parts, micros) = parsed.filter(|_| rest.0.is_empty() || start.0.len() < 12)?;
        if parts[0] > MAX_HOURS && parts[1] < 60 && parts[2] < 60 {
            clamps.then(|| session.on_overflow(Error::out_of_range("TIME", text)).ok())??;
            return Self::new(if is_negative { -MAX_NANOS } else { MAX_NANOS }, precision);
        }
        let duration = Self::from_parts(is_negative, parts, micros, precision)?;
        if !rest.0.is_empty() {
            // This is never an error, even in a strict statement.
            let _ = session.on_truncation(Error::truncated());
        }
        Some(duration)
    }

    /// Reads a number such as 235959, or the time of day in one such as 20240229235959.
    pub(crate) fn from_int(
        number: i64,
        precision: u8,
        session: &mut Session,
    ) -> Result<Option<Self>> {
        let size = number.unsigned_abs();
        if size > u64::from(MAX_HOURS) * 10_000 + 5959 {
            if number >= 10_000_000_000
                && let Some(time) =
                    Time::from_number(&number.to_string(), TimeType::DateTime, precision, session)
            {
                return Ok(Some(time.time_of_day()));
            }
            return session.on_overflow(Error::out_of_range("TIME", number)).map(|()| None);
        }
        let parts = [size / 10_000, size / 100 % 100, size % 100].map(|it| it as u32);
        let duration = Self::from_parts(number < 0, parts, 0, precision);
        if duration.is_none() {
            session.on_truncation(Error::wrong_value("TIME", number))?;
        }
        Ok(duration)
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
