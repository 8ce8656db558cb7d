//! The columns of a table, and how each of its records becomes a row.
use super::column::Column;
use super::header::{self, Row, Window, position};
use super::number::{self, Decimal};
use super::records::{Record, Splitter};
use crate::error::{Cause, Error, listed, quoted};
use crate::export::{EXPIRY_COLUMN, KEY_COLUMN, VALUE_COLUMN, bytes_json, unguarded};
use crate::json::syntax::{string, string_bytes};
use crate::keys::{Keys, ROW_NUMBER, join};
use crate::notes::Notes;
use crate::options::Settings;
use crate::text::line_ends;
use std::collections::BTreeSet;

/// Each document repeats the names, so long ones would let a small file fill the disk.
pub(crate) const MAX_NAME_BYTES: usize = 1024;

pub(super) struct Layout {
    pub(super) splitter: Splitter,
    columns: Vec<Column>,
    /// The number of columns up to the last one with a name.
    width: usize,
    /// The indexes of the key's columns; `None` for the row number.
    key: Vec<Option<usize>>,
    /// Whether Troupe wrote the file, so that its cells have guards and some columns are special.
    is_export: bool,
    pub(super) bytes: usize,
}

impl Layout {
    /// Returns the layout, and the position in `window` after the header.
    pub(super) fn find(
        window: Window<'_>,
        settings: &Settings,
        notes: &mut Notes,
    ) -> Result<(Self, usize), Error> {
        let (sample, header) = header::find(window, settings, notes)?;
        let (names, line, end) = match header.map(|at| &sample.rows[at]) {
            Some(row) => (&row.record.cells, row.line, row.end),
            None => (&settings.columns, window.line, 0),
        };
        if header.is_some_and(|at| at > 0) {
            notes.add("title", line, || "this is the header; the lines above were skipped".into());
        }
        let width = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        let names = unique_names(names, line)?;
        let find = |option: &'static str, name: &str| {
            let message = format!("there is no column {} for --{option}", quoted(name));
            let message = format!("{message}; the header has {}", listed(&names));
            position(&names, name).ok_or_else(|| Error::new(line, Cause::Option(option), message))
        };
        let key = match &settings.key[..] {
            [] => vec![Some(find("key", KEY_COLUMN)?)],
            key => {
                let part =
                    |name: &String| (name != ROW_NUMBER).then(|| find("key", name)).transpose();
                key.iter().map(part).collect::<Result<_, _>>()?
            }
        };
        let text = settings.text.iter().map(|name| find("text", name));
        let text = text.collect::<Result<BTreeSet<_>, _>>()?;
        let is_export = names[0] == KEY_COLUMN && key == [Some(0)];

        let rows = &sample.rows[header.map_or(0, |at| at + 1)..];
        let is_data = |record: &Record| {
            !is_remark(record, width) && !repeats_header(record, &names[..width], String::as_str)
        };
        let rows = Vec::from_iter(rows.iter().filter(|row| is_data(&row.record)));
        // A program that quotes every cell also writes its gaps as `""`.
        let quotes_matter = !is_export && rows.iter().any(|row| row.record.has_bare_cell);
        // A column that has been empty so far may turn out to hold numbers.
        let is_whole = window.is_all && sample.rows.len() < header::SAMPLE_ROWS;
        let mut columns = Vec::new();
        for (at, name) in names.iter().enumerate() {
            let name = if is_export { unguarded(name) } else { name };
            let cells =
                rows.iter().filter_map(|row| Some((row.line, &**row.record.cells.get(at)?)));
            let mut column = Column::infer((name.to_owned(), at + 1), cells.clone());
            if column.is_text && !text.contains(&at) && !is_export {
                column.note_text(cells, notes);
            }
            column.is_text |= text.contains(&at);
            column.keeps_empty =
                ((column.keeps_empty && is_whole) || column.is_text) && quotes_matter && at < width;
            columns.push(column);
        }
        let decimal = settings.decimal.or(is_export.then_some(Decimal::Point));
        share_decimal_mark(&mut columns, sample.delimiter, decimal);
        let bytes = names.iter().map(|name| name.len() + size_of::<Column>()).sum();
        let splitter = Splitter::new(sample.delimiter);
        let layout = Self { splitter, columns, width, key, is_export, bytes };
        layout.rehearse(&rows)?;
        sample.error.map_or(Ok((layout, end)), Err)
    }

    /// Reads the rows that decided the types. A fault among them puts the whole layout in doubt, so
    /// it must stop the import before the first write.
    fn rehearse(&self, rows: &[&Row]) -> Result<(), Error> {
        let (mut columns, mut notes) = (self.columns.clone(), Notes::default());
        for Row { line, record, .. } in rows {
            if !self.has_data(record, *line, &mut notes)? {
                continue;
            }
            for at in self.key.iter().flatten() {
                self.key_part(record.cells.get(*at).map_or("", String::as_str), *at, *line)?;
            }
            for (column, cell) in columns.iter_mut().zip(&record.cells) {
                column.json(cell, (*line, self.splitter.delimiter), &mut notes)?;
            }
        }
        Ok(())
    }

    /// Converts a record that starts on `line`. Returns `None` if it holds no data. Escapes and
    /// names make a row longer than its record, so its fields must fit `max` too.
    pub(super) fn row(
        &mut self,
        record: &Record,
        (line, max): (u64, usize),
        keys: &mut Keys,
        notes: &mut Notes,
    ) -> Result<Option<String>, Error> {
        if !self.has_data(record, line, notes)? {
            return Ok(None);
        }
        let cell = |at: usize| record.cells.get(at).map_or("", String::as_str);
        let part = |at: &Option<usize>| match *at {
            Some(at) => self.key_part(cell(at), at, line),
            None => Ok(keys.row_number()),
        };
        let key = join(self.key.iter().map(part), line, max)?;
        let key = keys.add(key, line, notes)?;
        self.check_size(record, line, max)?;
        let (mut fields, mut whole, mut expiry) = (String::new(), "", String::new());
        let place = (line, self.splitter.delimiter);
        for (column, cell) in self.columns.iter_mut().zip(&record.cells) {
            match column.name.as_str() {
                _ if is_gap(record, column) => continue,
                KEY_COLUMN if self.is_export => continue,
                VALUE_COLUMN if self.is_export => {
                    whole = cell;
                    continue;
                }
                EXPIRY_COLUMN if self.is_export => {
                    expiry = format!(r#","expires_at_ms":{}"#, column.json(cell, place, notes)?);
                    continue;
                }
                _ => {}
            }
            let json = match unguarded(cell) {
                text if self.is_export && text.len() < cell.len() => string(text),
                // Troupe writes numbers and booleans as JSON does, so other spellings were text.
                _ if self.is_export && column.decimal == Some(Decimal::Point) => {
                    let json = column.json(cell, place, notes)?;
                    if json == *cell { json } else { string(cell) }
                }
                _ => column.json(cell, place, notes)?,
            };
            let comma = if fields.is_empty() { "" } else { "," };
            fields.extend([comma, &string(&column.name), ":", &json]);
        }
        let key = if self.is_export { bytes_json(&key) } else { string(&key) };
        let value = match (fields.is_empty(), whole) {
            (true, whole) if self.is_export => bytes_json(whole),
            (_, "") => format!(r#"{{"json":{{{fields}}}}}"#),
            _ => {
                let message = format!("a row can have `{VALUE_COLUMN}` or other cells, not both");
                return Err(Error::new(line, Cause::Content, message));
            }
        };
        Ok(Some(format!(r#"{{"key":{key},"value":{value}{expiry}}}"#)))
    }

    fn check_size(&self, record: &Record, line: u64, max: usize) -> Result<(), Error> {
        let fields = self.columns.iter().zip(&record.cells).filter(|(it, _)| !is_gap(record, it));
        let bytes = fields.map(|(column, cell)| string_bytes(&column.name) + string_bytes(cell));
        match bytes.sum::<usize>() {
            bytes if bytes > max => Err(Error::long_record(line, bytes)),
            _ => Ok(()),
        }
    }

    /// Checks the shape of a record.
    fn has_data(&self, record: &Record, line: u64, notes: &mut Notes) -> Result<bool, Error> {
        let (cells, filled, width) = (&record.cells, record.width(), self.width);
        let Some(first) = cells.iter().position(|cell| !cell.is_empty()) else {
            // In a single column, `""` sets an empty value apart from a blank line.
            let needs_no_key = self.key.iter().all(Option::is_none);
            return Ok(width == 1 && record.is_quoted_empty(0) && needs_no_key);
        };
        if is_remark(record, width) && !self.is_export {
            notes.add("comment", line, || "comments such as this line were skipped".to_owned());
            return Ok(false);
        }
        if repeats_header(record, &self.columns[..width], |it| &it.name) {
            if !self.is_export {
                let text = "repeated headers such as this one were skipped";
                notes.add("header", line, || text.into());
                return Ok(false);
            }
            notes.add("header", line, || "this row was imported, but repeats the header".into());
        }
        if record.has_backslash_quote {
            let text = "`\\\"` does not escape a quote, so cells such as those here may be split \
                        wrongly; write a quote within a quoted cell as \"\"";
            notes.add("backslash", line, || text.into());
        }
        if !self.is_export && cells.iter().any(|cell| self.may_hold_rows(cell)) {
            let text = "a cell spans lines that look like rows; if they are, write the quotes \
                        around it as \"\" within quoted cells";
            notes.add("swallowed", line, || text.into());
        }
        if filled > self.columns.len() || (cells.len() == 1 && width > 1) {
            let message = format!(
                "the header has {width} cells, but this row has {filled}; put quotes around a cell \
                 that contains `{}`, remove what is not data, or set --delimiter",
                self.splitter.delimiter.escape_ascii()
            );
            return Err(Error::new(line, Cause::Option("delimiter"), message));
        }
        if is_total(&cells[first]) && !self.is_export {
            let has_key = |at: &usize| cells.get(*at).is_some_and(|cell| !cell.is_empty());
            if !self.columns[first].is_text || !self.key.iter().flatten().all(has_key) {
                notes.add("total", line, || "rows of totals such as this one were skipped".into());
                return Ok(false);
            }
            notes.add("maybe total", line, || "this row was imported, but may be a total".into());
        }
        if cells.len() < width {
            let text = || format!("this row has only {} of {width} cells", cells.len());
            notes.add("short", line, text);
        } else if filled > width {
            let text = || format!("a cell without a header was stored as `column_{filled}`");
            notes.add("unnamed", line, text);
        }
        Ok(true)
    }

    /// Returns whether `cell` is what two stray quotes in one column would make of the rows between.
    fn may_hold_rows(&self, cell: &str) -> bool {
        let lines = line_ends(cell.as_bytes(), false);
        let delimiters = || memchr::memchr_iter(self.splitter.delimiter, cell.as_bytes()).count();
        lines > 0 && self.width > 1 && delimiters() as u64 == lines * (self.width as u64 - 1)
    }

    fn key_part(&self, cell: &str, at: usize, line: u64) -> Result<String, Error> {
        let what = match cell {
            _ if self.is_export => return Ok(cell.to_owned()),
            "" => "is empty; fill it in, remove the row, or choose another --key".to_owned(),
            _ if cell.contains("E+") && number::is_number(cell) => format!(
                "is {}, so a spreadsheet may have rounded it; save that column as text",
                quoted(cell)
            ),
            _ => return Ok(cell.to_owned()),
        };
        let message = format!("the key {} {what}", quoted(&self.columns[at].name));
        Err(Error::new(line, Cause::Option("key"), message))
    }
}

/// Returns whether the cell of `record` in `column`, which must exist, is left out of its document.
fn is_gap(record: &Record, column: &Column) -> bool {
    let at = column.position - 1;
    record.cells[at].is_empty() && !(column.keeps_empty && record.is_quoted_empty(at))
}

/// Names the columns that have no name, and checks all.
fn unique_names(cells: &[String], line: u64) -> Result<Vec<String>, Error> {
    let name = |(at, cell): (usize, &String)| match cell.trim() {
        "" => unnamed(at),
        name => name.replace("\r\n", "\n"),
    };
    let (names, mut seen) = (Vec::from_iter(cells.iter().enumerate().map(name)), BTreeSet::new());
    for name in &names {
        let message = if name.len() > MAX_NAME_BYTES {
            format!("the name of column {} is longer than {MAX_NAME_BYTES} bytes", quoted(name))
        } else if !seen.insert(name) {
            format!(
                "two columns are called {}; rename one, or if the file has no header, name its \
                 columns with --columns",
                quoted(name)
            )
        } else {
            continue;
        };
        return Err(Error::new(line, Cause::Content, message));
    }
    Ok(names)
}

/// Gives the mark that other columns agree on to those that prove none.
fn share_decimal_mark(columns: &mut [Column], delimiter: u8, given: Option<Decimal>) {
    for column in &mut *columns {
        // Between commas, `"1,2"` may as well be a list.
        let proven = column.decimal.filter(|it| *it == Decimal::Point || delimiter != b',');
        column.decimal = given.or(proven);
    }
    let mut marks = columns.iter().filter(|it| !it.is_text).filter_map(|it| it.decimal);
    let shared = marks.next().filter(|first| marks.all(|other| other == *first));
    for column in columns {
        column.decimal = column.decimal.or(shared);
    }
}

/// Returns whether a record is a comment or the fence of a Markdown block.
fn is_remark(record: &Record, width: usize) -> bool {
    let first = &record.cells[0];
    record.cells.len() < width && (first.starts_with("# ") || first.starts_with("```"))
}

/// Returns whether a record is the header again, as in joined files and reports with pages. In a
/// single column, the name may as well be a value.
fn repeats_header<T>(record: &Record, columns: &[T], name: fn(&T) -> &str) -> bool {
    // A byte order mark also hides the quotes after it from the splitter.
    let is_same = |(at, (cell, column)): (usize, (&String, &T))| match cell
        .trim_matches(['\u{feff}', '"', ' '])
    {
        "" => name(column) == unnamed(at),
        cell => name(column) == cell,
    };
    columns.len() > 1
        && record.width() == columns.len()
        && record.cells.iter().zip(columns).enumerate().all(is_same)
}

/// Returns the name for a column without one.
fn unnamed(index: usize) -> String {
    format!("column_{}", index + 1)
}

fn is_total(cell: &str) -> bool {
    let words = ["total", "totals", "subtotal", "grand total", "sum", "summe", "gesamt"];
    words.iter().any(|word| cell.trim_end_matches(':').eq_ignore_ascii_case(word))
}
