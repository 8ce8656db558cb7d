//! Reads the numbers in cells as text, so that none is rounded.

/// The character before a number's fraction. The other one may separate thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decimal {
    Point,
    Comma,
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `cell` has digits that a number would lose: leading zeros, or more than a float holds.
pub(super) fn is_code(cell: &str) -> bool {
    const MAX_EXACT: u64 = 1 << 53;
    let digits = cell.strip_prefix('-').unwrap_or(cell);
    let is_exact = || digits.parse().is_ok_and(|number: u64| number <= MAX_EXACT);
    is_digits(digits) && ((digits.len() > 1 && digits.starts_with('0')) || !is_exact())
}

/// Returns `cell` as a JSON number, if it is one.
pub(super) fn parse(cell: &str, decimal: Decimal) -> Option<String> {
    let (mark, thousands) = match decimal {
        Decimal::Point => ('.', ','),
        Decimal::Comma => (',', '.'),
    };
    let (sign, rest) = cell.strip_prefix(['-', '−']).map_or(("", cell), |rest| ("-", rest));
    if !rest.starts_with(|c: char| c.is_ascii_digit() || c == mark) || is_code(cell) {
        return None;
    }
    let (mantissa, exponent) = rest.split_at(rest.find(['e', 'E']).unwrap_or(rest.len()));
    let (whole, fraction) = match mantissa.split_once(mark) {
        Some((_, fraction)) if !is_digits(fraction) => return None,
        Some((whole, fraction)) => (if whole.is_empty() { "0" } else { whole }, fraction),
        None => (mantissa, ""),
    };
    if let Some(power) = exponent.get(1..) {
        let digits = power.strip_prefix(['+', '-']);
        // `12E3` is more often the number of a part or a room.
        let digits = digits.or((!fraction.is_empty()).then_some(power))?;
        if !is_digits(digits) || digits.len() > 3 {
            return None;
        }
    }
    // `123 456 789` is more often a telephone number.
    let is_separator = |c: char| {
        c == thousands || "\u{a0}\u{202f}'’".contains(c) || (c == ' ' && !fraction.is_empty())
    };
    let mut groups = whole.split(is_separator);
    let first = groups.next().filter(|first| is_digits(first))?;
    let mut number = format!("{sign}{first}");
    for group in groups {
        if first.len() > 3 || group.len() != 3 || !is_digits(group) {
            return None;
        }
        number.push_str(group);
    }
    if first.starts_with('0') && whole.len() > 1 {
        return None;
    }
    if !fraction.is_empty() {
        number.push('.');
    }
    Some(number + fraction + exponent)
}

/// Returns the decimal mark that `cell` proves: `1,5` does, but `1,500` and `10.0.0.1` do not.
pub(super) fn proven_mark(cell: &str) -> Option<Decimal> {
    match [Decimal::Point, Decimal::Comma].map(|decimal| parse(cell, decimal)) {
        [Some(_), None] => Some(Decimal::Point),
        [None, Some(number)] if number.contains('.') => Some(Decimal::Comma),
        _ => None,
    }
}

/// Returns whether `cell` is a number with either decimal mark.
pub(super) fn is_number(cell: &str) -> bool {
    parse(cell, Decimal::Point).is_some() || parse(cell, Decimal::Comma).is_some()
}

/// Returns whether `cell` is a number with a currency, a unit or an accountant's sign.
pub(super) fn is_decorated(cell: &str) -> bool {
    let is_unit = |word: &str| word.len() <= 3 && word.chars().all(char::is_alphabetic);
    let bare = cell.rsplit_once(' ').filter(|(_, word)| is_unit(word)).map_or(cell, |it| it.0);
    let bare = bare.trim_matches(|c: char| c.is_whitespace() || "$€£¥%()-".contains(c));
    !is_number(cell) && is_number(bare)
}

/// Returns whether `cell` is a date that does not sort as text, such as `31/01/2024`.
pub(super) fn is_local_date(cell: &str) -> bool {
    let date = cell.split(' ').next().unwrap_or_default();
    let lengths = date.split(['/', '.']).map(|part| if is_digits(part) { part.len() } else { 0 });
    matches!(Vec::from_iter(lengths.take(4))[..], [1 | 2, 1 | 2, 4])
}

/// Returns whether `cell` is how spreadsheets and statistics programs write that a value is missing.
pub(super) fn is_missing(cell: &str) -> bool {
    let words = ["", "-", "?", "n/a", "na", "nan", "null", "none", "\\N", "#N/A"];
    words.iter().any(|word| cell.eq_ignore_ascii_case(word))
        || (cell.starts_with('#') && cell.ends_with(['!', '?']))
}

/// Returns `cell` as a JSON boolean, if it is one.
pub(super) fn boolean(cell: &str) -> Option<&'static str> {
    ["true", "false"].into_iter().find(|word| cell.eq_ignore_ascii_case(word))
}
