//! `DATE_ADD` and `DATE_SUB`. A signature names the kind of the start, and then that of the amount.
//!
//! | start | result |
//! |---|---|
//! | a string or a number | a string |
//! | `DATE` | `DATE`, or `DATETIME` if the unit is less than a day |
//! | `DATETIME`, `TIMESTAMP` | `DATETIME`; daylight saving plays no part |
//! | `TIME` | `TIME`, or a `DATETIME` that counts from today if the unit has days or months |
use super::interval::{Interval, Unit, millionths};
use super::kernel::{Call, Kernel, kernels};
use super::time::{complete, invalid};
use crate::error::{Error, Result};
use crate::session::{NO_ZERO_DATE, Session};
use crate::types::{Duration, Time, TimeType, Value};

pub(super) const KERNELS: &[Kernel] = kernels! {
    AddDateStringString | AddDateStringInt | AddDateStringReal | AddDateStringDecimal
    | SubDateStringString | SubDateStringInt | SubDateStringReal | SubDateStringDecimal
    | AddDateIntString | AddDateIntInt | AddDateIntReal | AddDateIntDecimal
    | SubDateIntString | SubDateIntInt | SubDateIntReal | SubDateIntDecimal
    | AddDateRealString | AddDateRealInt | AddDateRealReal | AddDateRealDecimal
    | SubDateRealString | SubDateRealInt | SubDateRealReal | SubDateRealDecimal
    | AddDateDecimalString | AddDateDecimalInt | AddDateDecimalReal | AddDateDecimalDecimal
    | SubDateDecimalString | SubDateDecimalInt | SubDateDecimalReal | SubDateDecimalDecimal => shift_text,

    AddDateDatetimeString | AddDateDatetimeInt | AddDateDatetimeReal | AddDateDatetimeDecimal
    | SubDateDatetimeString | SubDateDatetimeInt | SubDateDatetimeReal | SubDateDatetimeDecimal => shift_time,

    AddDateDurationString | AddDateDurationInt | AddDateDurationReal | AddDateDurationDecimal
    | SubDateDurationString | SubDateDurationInt | SubDateDurationReal | SubDateDurationDecimal => shift_duration,

    AddDateDurationStringDatetime | AddDateDurationIntDatetime
    | AddDateDurationRealDatetime | AddDateDurationDecimalDatetime
    | SubDateDurationStringDatetime | SubDateDurationIntDatetime
    | SubDateDurationRealDatetime | SubDateDurationDecimalDatetime => shift_today,
};

fn overflow(name: &str) -> Error {
    Error::Sql(1441, format!("Datetime function: {name} field overflow"))
}

fn interval(amount: &Value, unit: Unit, call: &mut Call<'_>) -> Result<Interval> {
    let mut interval = unit.times(amount, &call.argument_types[1], call.session)?;
    interval.size *= if call.name.starts_with("Sub") { -1 } else { 1 };
    Ok(interval)
}

fn shift_time(
    start: Time,
    amount: Value,
    unit: &[u8],
    call: &mut Call<'_>,
) -> Result<Option<Time>> {
    let unit = Unit::named(unit)?;
    let Interval { size, flaw } = interval(&amount, unit, call)?;
    if let Some(flaw) = flaw {
        call.session.on_truncation(flaw)?;
    }
    if !start.is_in_calendar() {
        return invalid(start.calendar_error(), call);
    }
    let start = match start.ty {
        TimeType::Date if !unit.has_clock() => start,
        _ => start.cut_to(TimeType::DateTime, call.ty.precision()),
    };
    let plus = if unit.counts_months { Time::plus_months } else { Time::plus_micros };
    match i64::try_from(size).ok().and_then(|it| plus(start, it)) {
        // MySQL cannot name the days of the year 0.
        Some(end) if end.parts()[0] == 0 => Ok(Some(end.without_date())),
        Some(end) => Ok(Some(end)),
        None => invalid(overflow("datetime"), call),
    }
}

/// Reads a string or a number as a `DATE` or a `DATETIME`, depending on its shape.
fn read_start(start: &Value, session: &mut Session) -> Result<Time> {
    let type_for = |is_date| if is_date { TimeType::Date } else { TimeType::DateTime };
    let text = start.to_string();
    if let Value::String(_) = start {
        let time = Time::parse(&text, type_for(Time::is_date_text(&text)), 6, session)?;
        let is_forbidden = time.parts()[..3].contains(&0) && session.has_mode(NO_ZERO_DATE);
        return if is_forbidden { Err(Error::wrong_time(text)) } else { Ok(time) };
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let number = whole.parse().map_err(|_| Error::wrong_time(&text))?;
    let time = Time::from_int(number, type_for(whole.len() <= 8), 0, session)?;
    let micros = match start {
        // The shortest text of a float this large has too few digits.
        Value::Real(number) => (number.fract().abs() * 1e6).round() as i64,
        _ => millionths(fraction),
    };
    Ok(time.plus_micros(micros).unwrap_or(time))
}

fn shift_text(
    start: Value,
    amount: Option<Value>,
    unit: &[u8],
    call: &mut Call<'_>,
) -> Result<Option<String>> {
    let start = match read_start(&start, call.session) {
        Ok(start) => complete(start, call)?,
        Err(error) => invalid(error, call)?,
    };
    let Some((start, amount)) = start.zip(amount) else { return Ok(None) };
    let show = |end: Time| end.cut_to(end.ty, if end.parts()[6] == 0 { 0 } else { 6 }).to_string();
    Ok(shift_time(start, amount, unit, call)?.map(show))
}

fn shift_today(
    start: Duration,
    amount: Value,
    unit: &[u8],
    call: &mut Call<'_>,
) -> Result<Option<Time>> {
    match Time::from_duration(start, TimeType::DateTime, call.session) {
        Some(start) => shift_time(start, amount, unit, call),
        None => invalid(overflow("datetime"), call),
    }
}

/// As in TiDB, the interval must be in the range of `TIME`, but the result need not be.
fn shift_duration(
    start: Duration,
    amount: Value,
    unit: &[u8],
    call: &mut Call<'_>,
) -> Result<Option<Duration>> {
    let unit = Unit::named(unit)?;
    let Interval { size, flaw } = interval(&amount, unit, call)?;
    let step = i64::try_from(size * 1000).ok().and_then(|it| Duration::new(it, 6));
    match (
        step.filter(|_| !unit.counts_months).and_then(|it| start.nanos.checked_add(it.nanos)),
        flaw,
    ) {
        (None, _) => invalid(overflow("time"), call),
        (_, Some(flaw)) => invalid(flaw, call),
        (Some(nanos), None) => Ok(Some(Duration { nanos, precision: call.ty.precision() })),
    }
}
