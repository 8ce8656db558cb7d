//! The layouts of `DATE_FORMAT`, such as `%W, %D of %M`. TiDB has only English names.
use crate::types::Time;

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// What a letter after `%` stands for.
enum Field {
    /// A number, and its least number of digits.
    Number(u32, u32),
    /// Text, which may have fields of its own.
    Layout(&'static str),
}

fn field(time: Time, letter: u8) -> Option<Field> {
    use Field::{Layout, Number};
    let [year, month, day, hour, minute, second, micro] = time.parts();
    let month_name = || MONTHS.get((month as usize).checked_sub(1)?);
    let day_name = || WEEKDAYS[time.weekday() as usize];
    let week = |mode| Number(time.week(mode).1 as u32, 2);
    let year_of_week = |mode| Number(time.week(mode).0 as u32, 4);
    Some(match letter {
        b'Y' => Number(year, 4),
        b'y' => Number(year % 100, 2),
        b'M' => Layout(month_name()?),
        b'b' => Layout(&month_name()?[..3]),
        b'm' => Number(month, 2),
        b'c' => Number(month, 1),
        b'D' => Layout(match day {
            1 | 21 | 31 => "%est",
            2 | 22 => "%end",
            3 | 23 => "%erd",
            _ => "%eth",
        }),
        b'd' => Number(day, 2),
        b'e' => Number(day, 1),
        b'j' => Number(time.day_of_year() as u32, 3),
        b'W' => Layout(day_name()),
        b'a' => Layout(&day_name()[..3]),
        b'w' => Number(time.weekday() as u32, 1),
        b'U' => week(0),
        b'u' => week(1),
        b'V' => week(2),
        b'v' => week(3),
        b'X' => year_of_week(2),
        b'x' => year_of_week(3),
        b'T' => Layout("%H:%i:%s"),
        b'r' => Layout("%h:%i:%s %p"),
        b'H' => Number(hour, 2),
        b'k' => Number(hour, 1),
        b'h' | b'I' => Number((hour + 11) % 12 + 1, 2),
        b'l' => Number((hour + 11) % 12 + 1, 1),
        b'p' => Layout(if hour < 12 { "AM" } else { "PM" }),
        b'i' => Number(minute, 2),
        b'S' | b's' => Number(second, 2),
        b'f' => Number(micro, 6),
        _ => return None,
    })
}

/// Drops a `%` that starts no field, and keeps the character after it.
pub(super) fn append(time: Time, layout: &[u8], output: &mut Vec<u8>) {
    let mut rest = layout.iter().copied();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            output.push(byte);
        } else if let Some(letter) = rest.next() {
            match field(time, letter) {
                Some(Field::Number(number, width)) => {
                    let places = (0..width.max(number.max(1).ilog10() + 1)).rev();
                    output.extend(places.map(|it| b'0' + (number / 10_u32.pow(it) % 10) as u8));
                }
                Some(Field::Layout(layout)) => append(time, layout.as_bytes(), output),
                None => output.push(letter),
            }
        }
    }
}
