//! Functions of dates and times.
use super::*;

#[test]
fn days_and_weeks_agree_with_the_calendar_library() {
    let first = jiff::civil::date(1, 1, 1);
    // These years start on every weekday, and one of them ends a century without a leap day.
    for year in 2090..2110 {
        for (month, day) in [(1, 1), (1, 3), (1, 7), (3, 1), (12, 29), (12, 31)] {
            let day = jiff::civil::date(year, month, day);
            let (name, days) = (day.to_string(), (day - first).get_days());
            let expected = day.strftime("'%j %a %w %U %G-%V'").to_string();
            check(
                "DateFormatSig",
                code::VARCHAR,
                [date(&name), text("%j %a %w %U %x-%v")],
                &expected,
            );
            check("DateDiff", code::BIGINT, [date(&name), date("0001-01-01")], &days.to_string());
            check("FromDays", code::DATE, [int(i64::from(days) + 366)], &name);
        }
    }
}

#[test]
fn the_modes_of_a_week_differ_around_new_year() {
    for (day, weeks) in [
        ("2024-12-31", [52, 53, 52, 1, 53, 53, 1, 53]),
        ("2026-01-01", [0, 1, 52, 1, 0, 0, 53, 52]),
    ] {
        for (mode, week) in (0..).zip(weeks) {
            check("WeekWithMode", code::BIGINT, [date(day), int(mode)], &week.to_string());
        }
    }
}

#[test]
fn a_layout_has_names_and_a_clock_of_twelve_hours() {
    let arguments = [datetime("2023-09-22 00:04:05.06"), text("%W %D %b %y, %r %k %f %%%q%")];
    check(
        "DateFormatSig",
        code::VARCHAR,
        arguments,
        "'Friday 22nd Sep 23, 12:04:05 AM 0 060000 %q'",
    );
}

#[test]
fn a_date_with_a_zero_has_parts_but_no_place_in_the_calendar() {
    let day = || [date("2024-05-00")];
    check("MonthName", code::VARCHAR, day(), "'May'");
    check("DayOfMonth", code::BIGINT, day(), "0");
    check("Date", code::DATE, day(), "2024-05-00");
    let no_zeros =
        tipb::DagRequest { sql_mode: crate::session::NO_ZERO_IN_DATE, ..Default::default() };
    assert!(matches!(
        evaluate_in(no_zeros, call("Date", code::DATE, day())),
        Err(Error::Sql(1292, _))
    ));
    for name in ["DayOfWeek", "DayOfYear", "WeekOfYear", "WeekWithoutMode"] {
        check(name, code::BIGINT, day(), "NULL, warning 1292");
        assert!(matches!(evaluate(call(name, code::BIGINT, day())), Err(Error::Sql(1292, _))));
    }
}

#[test]
fn an_interval_is_read_by_its_kind_and_unit() {
    for (kind, amount, unit, expected) in [
        ("Int", int(1), "MONTH", "'2024-02-29'"),
        ("Int", int(-1), "HOUR", "'2024-01-30 23:00:00'"),
        ("Int", int(5), "SECOND_MICROSECOND", "'2024-01-31 00:00:00.500000'"),
        ("Int", int(-2024), "YEAR", "'0000-00-00'"),
        ("Int", int(7976), "YEAR", "NULL, warning 1441"),
        ("Int", int(i64::MIN), "WEEK", "NULL, warning 1441"),
        ("Decimal", decimal("1.5"), "DAY", "'2024-02-02'"),
        ("Decimal", decimal("2.30"), "DAY_MINUTE", "'2024-01-31 02:30:00'"),
        ("Real", real(-0.25), "SECOND", "'2024-01-30 23:59:59.750000'"),
        ("String", text("1.5"), "DAY", "'2024-02-01', warning 1292"),
        ("String", text(" -1/2"), "YEAR_MONTH", "'2022-11-30'"),
        ("String", text("1 2 3"), "DAY_HOUR", "'2024-01-31 00:00:00', warning 1292"),
    ] {
        check(
            &format!("AddDateString{kind}"),
            code::VARCHAR,
            [text("2024-01-31"), amount, text(unit)],
            expected,
        );
    }
}

#[test]
fn the_start_decides_the_type_of_a_shifted_time() {
    for (name, start, unit, tp, expected) in [
        ("SubDateIntInt", int(240301), "DAY", code::VARCHAR, "'2024-02-29'"),
        ("SubDateIntInt", int(240230), "DAY", code::VARCHAR, "NULL, warning 1292"),
        (
            "SubDateDecimalInt",
            decimal("240301010203.5"),
            "DAY",
            code::VARCHAR,
            "'2024-02-29 01:02:03.500000'",
        ),
        ("SubDateDatetimeInt", date("2024-05-31"), "QUARTER", code::DATE, "2024-02-29"),
        ("SubDateDatetimeInt", date("2024-01-01"), "SECOND", code::DATETIME, "2023-12-31 23:59:59"),
        ("SubDateDatetimeInt", date("2024-01-00"), "DAY", code::DATE, "NULL, warning 1292"),
        ("SubDateDurationInt", duration("00:15:00"), "HOUR", code::DURATION, "-00:45:00"),
        (
            "SubDateDurationIntDatetime",
            duration("25:00:00"),
            "YEAR",
            code::DATETIME,
            "2003-11-04 01:00:00",
        ),
    ] {
        check(name, tp, [start, int(1), text(unit)], expected);
    }
}

#[test]
fn a_difference_counts_only_whole_units() {
    let (start, end) = ("2022-03-15 12:00:00.5", "2024-03-15 12:00:00");
    for (unit, count) in [("YEAR", 1), ("MONTH", 23), ("DAY", 730), ("SECOND", 731 * 86400 - 1)] {
        for (start, end, count) in [(start, end, count), (end, start, -count)] {
            check(
                "TimestampDiff",
                code::BIGINT,
                [text(unit), datetime(start), datetime(end)],
                &count.to_string(),
            );
        }
    }
    check("PeriodAdd", code::BIGINT, [int(9911), int(3)], "200002");
    check("PeriodDiff", code::BIGINT, [int(202413), int(1)], "error 1210");
}

#[test]
fn built_times_stay_in_range() {
    check("MakeDate", code::DATE, [int(24), int(367)], "2025-01-01");
    check("MakeDate", code::DATE, [int(9999), int(366)], "NULL");
    check("FromDays", code::DATE, [int(3_652_424)], "9999-12-31");
    check("FromDays", code::DATE, [int(365)], "0000-00-00");
    check("MakeTime", code::DURATION, [int(-1), int(59), real(59.5)], "-02:00:00");
    check("MakeTime", code::DURATION, [uint(u64::MAX), int(0), real(0.0)], "838:59:59");
    check("MakeTime", code::DURATION, [int(1), int(-1), real(0.0)], "NULL");
    for (name, part) in [
        ("Hour", "100"),
        ("Minute", "2"),
        ("Second", "3"),
        ("MicroSecond", "900000"),
        ("TimeToSec", "-360123"),
    ] {
        check(name, code::BIGINT, [duration("-100:02:03.9")], part);
    }
}

#[test]
fn unix_times_follow_the_zone_of_the_session() {
    let in_zone = |zone: &str, expr| {
        let request = tipb::DagRequest { time_zone_name: zone.into(), ..Default::default() };
        evaluate_in(request, typed(expr, |ty| ty.decimal = 0)).unwrap().0
    };
    // The clocks skipped the times in March, and showed those in autumn twice.
    for (zone, local, seconds, back) in [
        ("Europe/Berlin", "2024-03-31 02:30:00", "1711846800", "2024-03-31 03:00:00"),
        ("Europe/Berlin", "2024-10-27 02:30:00", "1729992600", "2024-10-27 02:30:00"),
        ("America/New_York", "2024-03-10 02:30:00", "1710054000", "2024-03-10 03:00:00"),
        ("America/New_York", "2024-11-03 01:30:00", "1730611800", "2024-11-03 01:30:00"),
        ("Asia/Tokyo", "1970-01-01 08:00:00", "0", "1970-01-01 09:00:00"),
    ] {
        assert_eq!(
            in_zone(zone, call("UnixTimestampInt", code::BIGINT, [datetime(local)])),
            seconds
        );
        assert_eq!(
            in_zone(zone, call("FromUnixTime1Arg", code::DATETIME, [decimal(seconds)])),
            back
        );
    }
    let today = call("CastDurationAsTime", code::DATE, [duration("01:00:00")]);
    assert_eq!(in_zone("Asia/Tokyo", today), "2004-11-04");
    check("FromUnixTime2Arg", code::VARCHAR, [decimal("59.9999995"), text("%T")], "'00:01:00'");
    check("FromUnixTime1Arg", code::DATETIME, [decimal("-0.1")], "NULL");
}

#[test]
fn text_is_read_as_leniently_as_in_tidb() {
    for (input, expected) in [
        ("4.2-29", "2004-02-29 00:00:00"),
        ("20240229.1230", "2024-02-29 12:30:00"),
        ("240229233000-01:00", "2024-03-01 00:30:00"),
        ("2024-02-29T23:59:59.5Z", "2024-03-01 00:00:00"),
        ("2024-02-29 01:02:03 UTC", "2024-02-29 01:02:03, warning 1292"),
        ("2024-02-29 01:02:03+14:01", "NULL, warning 1292"),
        ("2023-02-29", "NULL, warning 1292"),
        ("0000-00-00", "0000-00-00 00:00:00"),
        ("2024-02", "NULL, warning 1292"),
    ] {
        check("CastStringAsTime", code::DATETIME, [text(input)], expected);
    }
}

#[test]
fn a_cast_keeps_to_the_range_of_its_type() {
    check("CastTimeAsTime", code::TIMESTAMP, [date("2038-01-01")], "2038-01-01 00:00:00");
    check("CastTimeAsTime", code::TIMESTAMP, [date("2039-01-01")], "NULL, warning 1292");
    check("CastStringAsDuration", code::DURATION, [text("838:59:59.5")], "838:59:59, warning 1292");
    check("CastStringAsDuration", code::DURATION, [text("12.")], "00:00:12");
    let february_31 = ((2023_u64 * 13 + 2) << 46 | 31 << 41).to_be_bytes();
    let stored = leaf(ExprType::MysqlTime, code::DATETIME, &february_31);
    check("CastTimeAsTime", code::DATETIME, [stored], "2023-02-31 00:00:00");
    check("CastIntAsDuration", code::DURATION, [int(8_390_000)], "NULL, warning 1690");
}

#[test]
fn half_a_microsecond_in_a_float_rounds_up() {
    let start = real(20_240_229_101_112.0 + 5.0 / 128.0);
    let sum = call("AddDateRealInt", code::VARCHAR, [start, int(1), text("DAY")]);
    assert_eq!(evaluate(sum).unwrap(), "'2024-03-01 10:11:12.039063'");
}
