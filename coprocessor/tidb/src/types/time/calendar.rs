//! Counts days and weeks, and moves a time along the calendar.
//!
//! MySQL numbers the days from 0000-01-01, which is day 1, and its year 0 has no leap day. It also
//! counts with dates that do not exist: February 31 is a few days into March.
use super::{Time, TimeType, days_in_month, from_civil, to_civil};
use jiff::SignedDuration;
use jiff::civil::DateTime;

const DAY_MICROS: i64 = 86_400_000_000;
/// The days of a common year before each month. The month may be 0.
const DAYS_BEFORE: [i64; 13] = [0, 0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];

/// Returns the number of January 1.
fn new_year(year: i64) -> i64 {
    let past = year - 1;
    year * 365 + past / 4 - past / 100 + past / 400 + 1
}

/// Returns the number of the day on which week 1 starts.
fn first_week(year: i64, mode: u8) -> i64 {
    let (first_day, starts_on_monday) = (new_year(year), mode & 1 == 1);
    let days_in_old_year = (first_day - 1 - i64::from(starts_on_monday)).rem_euclid(7);
    let days_needed = if matches!(mode, 1 | 3 | 4 | 6) { 4 } else { 7 };
    first_day - days_in_old_year + if 7 - days_in_old_year >= days_needed { 0 } else { 7 }
}

impl Time {
    pub(crate) fn zero_date() -> Self {
        Self::unchecked([0; 7], TimeType::Date, 0)
    }

    /// Returns the date that lies `days` after the start of `year`.
    pub(crate) fn after_new_year(year: u32, days: i64) -> Option<Self> {
        Self::unchecked([year, 1, 1, 0, 0, 0, 0], TimeType::Date, 0)
            .plus_micros(days.checked_mul(DAY_MICROS)?)
    }

    /// Returns whether the month or the day is 0.
    pub(crate) fn is_incomplete(self) -> bool {
        self.parts()[1..3].contains(&0)
    }

    pub(crate) fn is_in_calendar(self) -> bool {
        to_civil(self.parts()).is_some()
    }

    pub(crate) fn day_of_year(self) -> i64 {
        let [year, month, day, ..] = self.parts().map(i64::from);
        let leap_days = if month > 2 { new_year(year + 1) - new_year(year) - 365 } else { 0 };
        DAYS_BEFORE[month as usize] + leap_days + day
    }

    pub(crate) fn day_number(self) -> i64 {
        new_year(self.parts()[0].into()) + self.day_of_year() - 1
    }

    /// Returns 0 for Sunday.
    pub(crate) fn weekday(self) -> i64 {
        // Here, TiDB does give the year 0 a leap day.
        let is_before_leap_day = matches!(self.parts(), [0, ..=2, ..]);
        (self.day_number() - 1 - i64::from(is_before_leap_day)).rem_euclid(7)
    }

    /// Returns the year that the week belongs to, and the week's number, in a mode of `WEEK`:
    ///
    /// | modes | | other modes |
    /// |---|---|---|
    /// | 1, 3, 5, 7 | weeks start on Monday | on Sunday |
    /// | 1, 3, 4, 6 | week 1 is the first with four days in the year | with all seven |
    /// | 2, 3, 6, 7 | a week belongs to one year | New Year splits it, so there may be a week 0 |
    pub(crate) fn week(self, mode: u8) -> (i64, i64) {
        let (day, mut year) = (self.day_number(), i64::from(self.parts()[0]));
        if mode & 2 != 0 {
            year += i64::from(day >= first_week(year + 1, mode))
                - i64::from(day < first_week(year, mode));
        }
        (year, (day - first_week(year, mode)).div_euclid(7) + 1)
    }

    pub(crate) fn micros_since(self, start: Self) -> i64 {
        (self.day_number() - start.day_number()) * DAY_MICROS
            + (self.time_of_day().nanos - start.time_of_day().nanos) / 1000
    }

    /// Counts only whole months.
    pub(crate) fn months_since(self, start: Self) -> i64 {
        if self.packed < start.packed {
            return -start.months_since(self);
        }
        let (end, start) = (self.parts().map(i64::from), start.parts().map(i64::from));
        (end[0] - start[0]) * 12 + end[1] - start[1] - i64::from(end[2..] < start[2..])
    }

    /// Returns `None` outside the years 0 to 9999. Not for timestamps.
    pub(crate) fn plus_micros(self, micros: i64) -> Option<Self> {
        // The library refuses a step that is longer than the way from 1970 to its last year.
        const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
        let since_epoch = to_civil(self.parts())?.duration_since(EPOCH);
        let sum = EPOCH.checked_add(since_epoch + SignedDuration::from_micros(micros)).ok()?;
        Some(Self::unchecked(from_civil(sum)?, self.ty, self.precision))
    }

    /// Like [`Self::plus_micros`]. If the new month is too short, the result is its last day.
    pub(crate) fn plus_months(self, months: i64) -> Option<Self> {
        let mut parts = self.parts();
        let sum = months.checked_add(i64::from(parts[0] * 12 + parts[1]) - 1)?;
        let sum = u32::try_from(sum).ok().filter(|it| it / 12 <= 9999)?;
        (parts[0], parts[1]) = (sum / 12, sum % 12 + 1);
        parts[2] = parts[2].min(days_in_month(parts[0], parts[1]));
        Some(Self::unchecked(parts, self.ty, self.precision))
    }

    /// Sets the year, the month and the day to 0.
    pub(crate) fn without_date(self) -> Self {
        let mut parts = self.parts();
        parts[..3].fill(0);
        Self::unchecked(parts, self.ty, self.precision)
    }
}
