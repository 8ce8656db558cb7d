//! Judges a header that was chosen by its width alone, because the key names no column.
//!
//! Nothing proves that such a row is not data: `Oslo,unknown` above `Rome,8` looks like `city,sum`, and
//! `2023,2024` may be names. So the user is always told which line was taken.
use super::header::Row;
use super::number::{boolean, is_missing, is_number};
use crate::error::{Cause, Error, listed};
use crate::notes::Notes;

const NO_HEADER: &str = "if the file has no header, name its columns with --columns";

/// Returns the table's first row, given the first `wide` one. A row above that is no title if only its
/// last few cells are empty, and both look like the rows below them.
pub(super) fn below_titles(rows: &[Row], wide: usize) -> usize {
    let (width, below) = (rows[wide].record.width(), &rows[wide + 1..]);
    let is_row = |at: &usize| {
        let Row { line, record, .. } = &rows[*at];
        let is_full = record.cells.len() >= width && record.width() * 2 > width;
        is_full && line + 1 == rows[at + 1].line && resembles(&rows[*at], below)
    };
    if !resembles(&rows[wide], below) {
        return wide;
    }
    (0..wide).rev().take_while(is_row).last().unwrap_or(wide)
}

/// Returns whether each filled cell of `row` is written like some cell below it.
fn resembles(row: &Row, below: &[Row]) -> bool {
    let shape = |cell: &str| {
        let has = |test: fn(char) -> bool| cell.contains(test);
        let letters = [has(char::is_lowercase), has(char::is_uppercase)];
        (letters, has(char::is_numeric), has(|it| it == '@'), cell.ends_with(':'))
    };
    let mut filled = row.record.cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty());
    filled.all(|(column, cell)| {
        let mut others = below.iter().filter_map(|it| it.record.cells.get(column));
        others.any(|other| shape(other) == shape(cell))
    })
}

/// Stops if the row `at` cannot be the header, and otherwise says that it was taken.
pub(super) fn check(rows: &[Row], at: usize, notes: &mut Notes) -> Result<(), Error> {
    let (header, below) = (&rows[at], &rows[at + 1..]);
    let cells = &header.record.cells[..header.record.width()];
    if let Some(above) = rows[..at].last().filter(|it| it.line + 1 == header.line) {
        check_title(above, header)?;
    }
    let as_data = || format!("this looks like data rather than a header: {}", listed(cells));
    if is_counted(&rows[at..]) {
        let message = format!("{}; {NO_HEADER}", as_data());
        return Err(Error::new(header.line, Cause::Option("columns"), message));
    }
    if may_be_title(header, below) {
        let text = "this was taken as the header; if it is a title, remove it or name a column \
                    with --key";
        notes.add("maybe title", header.line, || text.into());
    }
    let is_value = |cell: &String| {
        let starts_with_digit = cell.starts_with(|first: char| first.is_ascii_digit());
        starts_with_digit || is_number(cell) || boolean(cell).is_some()
    };
    let text = || match cells.iter().any(is_value) {
        true => format!("{}. It named the columns and was not imported; {NO_HEADER}", as_data()),
        false => format!("{} named the columns and was not imported; {NO_HEADER}", listed(cells)),
    };
    notes.add("maybe data", header.line, text);
    Ok(())
}

fn numbers(row: &Row) -> usize {
    row.record.cells.iter().filter(|cell| is_number(cell)).count()
}

/// Returns whether `row` has no numbers, but heads a column of them.
fn names_numbers(row: &Row, below: &[Row]) -> bool {
    let heads_numbers = |(column, name): (usize, &String)| {
        let cells = below.iter().filter_map(|row| row.record.cells.get(column));
        let mut values = cells.filter(|cell| !is_missing(cell)).peekable();
        !is_missing(name) && values.peek().is_some() && values.all(|cell| is_number(cell))
    };
    numbers(row) == 0 && row.record.cells.iter().enumerate().any(heads_numbers)
}

/// Returns whether the first column counts up, from the first row on. pandas calls that column `0`.
fn is_counted(rows: &[Row]) -> bool {
    const MIN_ROWS: usize = 3;
    let number = |row: &Row| row.record.cells[0].parse::<u64>().ok().filter(|it| *it > 0);
    let counts = |pair: &[Row]| number(&pair[1]).is_some_and(|it| number(&pair[0]) == Some(it - 1));
    rows.len() >= MIN_ROWS && rows.windows(2).all(counts)
}

/// Stops if the line `above` the header seems to be the real one, with too few names.
fn check_title(above: &Row, header: &Row) -> Result<(), Error> {
    let (names, width) = (above.record.width(), header.record.width());
    // A title usually has one cell, and years may be names.
    let is_data = numbers(header) == width || (numbers(header) > 0 && names > 1);
    if is_data && numbers(above) == 0 && names < width {
        let message = format!(
            "the next row has {width} cells, but this one has {names}. If this is the header, give \
             every column a name; if it is a title, remove it or name a column with --key; \
             {NO_HEADER}"
        );
        return Err(Error::new(above.line, Cause::Option("key"), message));
    }
    Ok(())
}

fn may_be_title(header: &Row, below: &[Row]) -> bool {
    let [next, below @ ..] = below else { return false };
    let is_set_apart =
        next.line > header.line + 1 && below.first().is_some_and(|it| it.line == next.line + 1);
    next.record.cells != header.record.cells
        && ((is_set_apart && numbers(next) == 0)
            || names_numbers(next, below)
            || header.record.width() < next.record.width())
}
