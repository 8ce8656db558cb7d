//! Functions that take dates and times apart, build them, and measure between them.
//!
//! A date may have 0 for its month or day. A function that only reads a part accepts that. One that
//! needs the calendar gives NULL and a warning, which is an error in a strict statement that writes.
use super::date_format::{self, MONTHS};
use super::interval::{HOUR, MINUTE, SECOND, Unit};
use super::kernel::{Call, Kernel, kernels};
use crate::error::{Error, Result};
use crate::session::{NO_ZERO_DATE, NO_ZERO_IN_DATE};
use crate::types::{Decimal, Duration, Time, TimeType};

/// MySQL's Unix times end with 3001-01-18 in UTC.
const UNIX_END_SECONDS: i64 = 32_536_771_200;
const LAYOUT_BYTE_WORK: usize = 20;

pub(super) const KERNELS: &[Kernel] = kernels! {
    Date => date,
    Year => |time: Time| i64::from(time.parts()[0]),
    Month => |time: Time| i64::from(time.parts()[1]),
    MonthName => month_name,
    DayOfMonth => |time: Time| i64::from(time.parts()[2]),
    DayOfWeek => |time: Time, call: &mut Call<'_>| in_calendar(time, call, |it| it.weekday() + 1),
    DayOfYear => |time: Time, call: &mut Call<'_>| in_calendar(time, call, Time::day_of_year),
    WeekWithMode => week,
    // A request does not carry `default_week_format`.
    WeekWithoutMode => |time: Time, call: &mut Call<'_>| week(time, 0, call),
    WeekOfYear => |time: Time, call: &mut Call<'_>| week(time, 3, call),
    DateFormatSig => format_date,

    Hour => |it: Duration| micros(it).abs() / HOUR,
    Minute => |it: Duration| micros(it).abs() % HOUR / MINUTE,
    Second => |it: Duration| micros(it).abs() % MINUTE / SECOND,
    MicroSecond => |it: Duration| micros(it).abs() % SECOND,
    TimeToSec => |it: Duration| micros(it) / SECOND,

    DateDiff => days_between,
    TimestampDiff => units_between,
    PeriodAdd => period_add,
    PeriodDiff => period_diff,

    FromDays => from_days,
    MakeDate => make_date,
    MakeTime => make_time,
    SysDateWithoutFsp => |call: &mut Call<'_>| Time::now(0, call.session),
    SysDateWithFsp => |digits: u64, call: &mut Call<'_>| Time::now(digits.min(6) as u8, call.session),

    FromUnixTime1Arg => from_unix,
    FromUnixTime2Arg => format_unix,
    UnixTimestampInt => |time: Time, call: &mut Call<'_>| to_unix(time, call).map_or(0, |it| it.0 / SECOND),
    UnixTimestampDec => to_unix_decimal,
};

/// Returns NULL if the statement tolerates `error`.
pub(super) fn invalid<T>(error: Error, call: &mut Call<'_>) -> Result<Option<T>> {
    call.session.on_truncation(error).map(|()| None)
}

/// Rejects a date whose month or day is 0.
pub(super) fn complete(time: Time, call: &mut Call<'_>) -> Result<Option<Time>> {
    if time.is_incomplete() { invalid(Error::wrong_time(time), call) } else { Ok(Some(time)) }
}

fn in_calendar(
    time: Time,
    call: &mut Call<'_>,
    count: impl Fn(Time) -> i64,
) -> Result<Option<i64>> {
    Ok(complete(time, call)?.map(count))
}

fn micros(duration: Duration) -> i64 {
    duration.nanos / 1000
}

fn date(time: Time, call: &mut Call<'_>) -> Result<Option<Time>> {
    let mode = if time.packed == 0 { NO_ZERO_DATE } else { NO_ZERO_IN_DATE };
    let time = if call.session.has_mode(mode) { complete(time, call)? } else { Some(time) };
    Ok(time.map(|it| it.cut_to(TimeType::Date, 0)))
}

fn month_name(time: Time, call: &mut Call<'_>) -> Result<Option<&'static str>> {
    if time.packed == 0 && call.session.has_mode(NO_ZERO_DATE) {
        return invalid(Error::wrong_time(time), call);
    }
    Ok(time.parts()[1].checked_sub(1).map(|it| MONTHS[it as usize]))
}

fn week(time: Time, mode: u64, call: &mut Call<'_>) -> Result<Option<i64>> {
    in_calendar(time, call, |it| it.week(mode as u8 % 8).1)
}

fn format_date(time: Time, layout: &[u8], call: &mut Call<'_>) -> Result<Option<Vec<u8>>> {
    // TiDB accepts any date for the layout "0", and does not warn about what may have been the number 0.
    if layout != b"0"
        && ((time.packed, time.precision) == (0, 0) || complete(time, call)?.is_none())
    {
        return Ok(None);
    }
    call.session.spend(layout.len() * LAYOUT_BYTE_WORK)?;
    let mut text = Vec::with_capacity(layout.len() * 2);
    date_format::append(time, layout, &mut text);
    Ok(Some(text))
}

fn days_between(end: Time, start: Time, call: &mut Call<'_>) -> Result<Option<i64>> {
    let both = complete(end, call)?.zip(complete(start, call)?);
    Ok(both.map(|(end, start)| end.day_number() - start.day_number()))
}

fn units_between(unit: &[u8], start: Time, end: Time, call: &mut Call<'_>) -> Result<Option<i64>> {
    let Unit { counts_months, fields: [size] } = Unit::named(unit)? else {
        return Err(Error::invalid("TIMESTAMPDIFF needs a unit with one field"));
    };
    let since = if counts_months { Time::months_since } else { Time::micros_since };
    Ok(complete(start, call)?
        .zip(complete(end, call)?)
        .map(|(start, end)| since(end, start) / size))
}

/// Counts the months before a period such as 202402 or 2402.
fn months_before(period: i64, function: &str) -> Result<i64> {
    match period % 100 {
        month @ 1..=12 => Ok(Time::full_year(period as u64 / 100) as i64 * 12 + month - 1),
        _ => Err(Error::Sql(1210, format!("Incorrect arguments to {function}"))),
    }
}

fn period_add(period: i64, months: i64) -> Result<i128> {
    Ok(match months_before(period, "period_add")?.wrapping_add(months).cast_unsigned() {
        0 => 0,
        sum => i128::from(Time::full_year(sum / 12)) * 100 + i128::from(sum % 12 + 1),
    })
}

fn period_diff(end: i64, start: i64) -> Result<i64> {
    Ok(months_before(end, "period_diff")? - months_before(start, "period_diff")?)
}

/// As in MySQL, the first weeks of the year 10000 are NULL, and all other days out of range are zero.
fn from_days(day_number: i64) -> Option<Time> {
    match day_number {
        366..3_652_500 => Time::after_new_year(1, day_number - 366),
        _ => Some(Time::zero_date()),
    }
}

fn make_date(year: u64, day: i64) -> Option<Time> {
    (year <= 9999 && day > 0)
        .then(|| Time::after_new_year(Time::full_year(year) as u32, day - 1))?
}

fn make_time(hours: i128, minutes: u64, seconds: f64, call: &mut Call<'_>) -> Option<Duration> {
    (minutes < 60 && (0.0..60.0).contains(&seconds)).then(|| {
        let whole_minutes = hours.abs() * 60 + i128::from(minutes);
        let nanos = whole_minutes * 60_000_000_000 + (seconds * 1e9).round() as i128;
        Duration::clamped(if hours < 0 { -nanos } else { nanos }, call.ty.precision())
    })
}

fn from_unix(seconds: &Decimal, call: &mut Call<'_>) -> Option<Time> {
    if seconds.is_negative() || seconds.to_int() >= UNIX_END_SECONDS.into() {
        return None;
    }
    let precision = call.ty.scale.map_or(6, |_| call.ty.precision());
    let micros = seconds.round(precision.into()).0.multiply(&i128::from(SECOND).into()).0;
    Time::from_unix(micros.to_int() as i64, precision, &call.session.zone)
}

fn format_unix(seconds: &Decimal, layout: &[u8], call: &mut Call<'_>) -> Result<Option<Vec<u8>>> {
    from_unix(seconds, call).map_or(Ok(None), |it| format_date(it, layout, call))
}

fn to_unix(time: Time, call: &Call<'_>) -> Option<(i64, bool)> {
    time.to_unix(&call.session.zone).filter(|it| (1..UNIX_END_SECONDS).contains(&(it.0 / SECOND)))
}

/// Unlike the integer, this is 0 in TiDB for a time that the clocks skipped.
fn to_unix_decimal(time: Time, call: &mut Call<'_>) -> Decimal {
    match to_unix(time, call) {
        Some((micros, true)) => Decimal::new(micros.into(), 6).truncate(call.ty.precision().into()),
        _ => Decimal::default(),
    }
}
