//! Writes exports and the results of queries as CSV or TSV.
//!
//! An export's header lists the fields of all its documents, so its lines are read twice: by
//! [`Columns::add`], then by [`Columns::row`]. A value that is not a document goes into `_value`.
use crate::error::{Cause, Error};
use crate::json::syntax::{compact, member, members, string};
use crate::table::layout::MAX_NAME_BYTES;
use crate::table::records::MAX_COLUMNS;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const KEY_COLUMN: &str = "_key";
pub(crate) const VALUE_COLUMN: &str = "_value";
pub(crate) const EXPIRY_COLUMN: &str = "_expires_at_ms";

/// How the cells of binary keys and values start.
const TAGS: [&str; 2] = ["{\"b64\":", "{\"hex\":"];

/// The format that a file's name asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileType {
    /// `None` for JSON lines.
    pub delimiter: Option<u8>,
    pub is_gzip: bool,
}

impl FileType {
    /// Chooses the format by the extensions of `name`. The default is JSON lines.
    ///
    /// # Errors
    /// Fails if the name promises a format that cannot be written.
    pub fn of(name: &str) -> Result<Self, Error> {
        let (extension, is_gzip) = extension(name);
        let delimiter = match extension.as_str() {
            "csv" => Some(b','),
            "tsv" => Some(b'\t'),
            other @ ("xlsx" | "xls" | "ods" | "parquet" | "zip" | "zst" | "xz" | "bz2" | "tgz") => {
                let message = format!(
                    "cannot write a .{other} file; end the name in .ndjson, .csv or .tsv, and add \
                     .gz to compress it"
                );
                return Err(Error::new(0, Cause::Option("to"), message));
            }
            _ => None,
        };
        Ok(Self { delimiter, is_gzip })
    }

    /// Chooses JSON lines whatever `name` says, except for compression.
    #[must_use]
    pub fn json_lines(name: &str) -> Self {
        Self { delimiter: None, is_gzip: extension(name).1 }
    }

    /// Chooses CSV.
    ///
    /// # Errors
    /// Fails if `name` promises another format.
    pub fn csv(name: &str) -> Result<Self, Error> {
        let (extension, _) = extension(name);
        if ["tsv", "json", "jsonl", "ndjson"].contains(&extension.as_str()) {
            let message = format!("-o csv cannot write a .{extension} file; end the name in .csv");
            return Err(Error::new(0, Cause::Option("to"), message));
        }
        Ok(Self { delimiter: Some(b','), ..Self::of(name)? })
    }
}

/// Returns the last extension before any `.gz` in lower case, and whether `.gz` follows.
fn extension(name: &str) -> (String, bool) {
    let name = name.to_ascii_lowercase();
    let plain = name.strip_suffix(".gz").unwrap_or(&name);
    let extension = plain.rsplit_once('.').map_or("", |(_, extension)| extension);
    (extension.to_owned(), plain.len() < name.len())
}

/// Returns whether a spreadsheet would run `text` as a formula, or an import take it for bytes.
/// Apostrophes before such text count too, so that a guard can be removed again.
fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['=', '+', '-', '@', '\t', '\r']) || TAGS.iter().any(|it| text.starts_with(it))
}

fn guarded(text: &str) -> String {
    if needs_guard(text) { format!("'{text}") } else { text.to_owned() }
}

/// Reverses [`guarded`].
pub(crate) fn unguarded(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|text| needs_guard(text)).unwrap_or(cell)
}

/// Converts the cell of a key or of a whole value back to the JSON of a row.
pub(crate) fn bytes_json(cell: &str) -> String {
    let is_tagged = TAGS.iter().any(|tag| cell.starts_with(tag)) && members(cell, |_, _| ());
    if is_tagged { cell.to_owned() } else { string(unguarded(cell)) }
}

/// Returns the cell for a JSON value. Arrays and objects stay JSON.
fn cell(json: &str) -> String {
    match serde_json::from_str::<String>(json) {
        Ok(text) => guarded(&text),
        Err(_) if json == "null" => String::new(),
        Err(_) => compact(json),
    }
}

fn record(cells: &[String], delimiter: u8) -> String {
    let quote = |cell: &String| {
        // Spreadsheets split at semicolons or tabs in some countries, which could start a formula.
        let is_plain = !cell.contains(['"', ',', ';', '\t', '\r', '\n']) && cell.trim() == cell;
        let is_blank_line = cell.is_empty() && cells.len() == 1;
        if is_plain && !is_blank_line {
            return cell.clone();
        }
        format!("\"{}\"", cell.replace('"', "\"\""))
    };
    Vec::from_iter(cells.iter().map(quote)).join(&char::from(delimiter).to_string()) + "\n"
}

fn invalid() -> Error {
    Error::new(0, Cause::Json, "a row is not valid JSON")
}

/// Converts a JSON array, such as the columns or a row of a query, to a line of CSV.
///
/// # Errors
/// Fails if `array` is not one.
pub fn csv_line(array: &[u8]) -> Result<String, Error> {
    let values: Vec<&RawValue> = serde_json::from_slice(array).map_err(|_| invalid())?;
    Ok(record(&Vec::from_iter(values.iter().map(|value| cell(value.get()))), b','))
}

/// Returns the cells of a line of an export with the names of their columns. A closing line has none.
fn cells(line: &[u8]) -> Result<Vec<(String, String)>, Error> {
    let line = std::str::from_utf8(line).map_err(|_| invalid())?;
    let (mut key, mut value, mut expiry) = (None, None, None);
    let is_object = members(line, |name, json| match name.as_str() {
        "key" => key = Some(json),
        // The latter follows, and is the same value with all of its whitespace.
        "value" | "exact" => value = Some(json),
        "expires_at_ms" => expiry = Some(json),
        _ => {}
    });
    let Some(key) = key else { return if is_object { Ok(Vec::new()) } else { Err(invalid()) } };
    let mut cells = vec![(KEY_COLUMN.to_owned(), cell(key))];
    if let Some(value) = value {
        let text = serde_json::from_str::<String>(value).ok().map(Cow::from);
        match text.or_else(|| member(value, "json").map(Cow::from)) {
            Some(text) => cells.extend(
                fields(&text).unwrap_or_else(|| vec![(VALUE_COLUMN.to_owned(), guarded(&text))]),
            ),
            None => cells.push((VALUE_COLUMN.to_owned(), compact(value))),
        }
    }
    cells.extend(expiry.map(|json| (EXPIRY_COLUMN.to_owned(), cell(json))));
    Ok(cells)
}

/// Returns the cells of a document, unless an import could not put them together again.
fn fields(value: &str) -> Option<Vec<(String, String)>> {
    let mut fields = Vec::new();
    let is_object = members(value, |name, json| fields.push((name, cell(json))));
    let mut seen = BTreeSet::from([KEY_COLUMN, VALUE_COLUMN, EXPIRY_COLUMN, ""]);
    let is_plain = |name: &str| name.trim() == name && name.len() < MAX_NAME_BYTES;
    let has_names = fields.iter().all(|(name, _)| is_plain(name) && seen.insert(name));
    let has_content = fields.iter().any(|(_, cell)| !cell.is_empty());
    (is_object && has_names && has_content).then_some(fields)
}

/// The columns of an export, in the order in which they first appear.
pub struct Columns {
    delimiter: u8,
    positions: BTreeMap<String, usize>,
    is_ascii: bool,
}

impl Columns {
    /// Starts with the key's column.
    #[must_use]
    pub fn new(delimiter: u8) -> Self {
        Self { delimiter, positions: BTreeMap::from([(KEY_COLUMN.to_owned(), 0)]), is_ascii: true }
    }

    /// Adds the columns of a line of the export.
    ///
    /// # Errors
    /// Fails if the line is invalid, or there are more columns than a spreadsheet has.
    pub fn add(&mut self, line: &[u8]) -> Result<(), Error> {
        for (name, cell) in cells(line)? {
            self.is_ascii &= name.is_ascii() && cell.is_ascii();
            let next = self.positions.len();
            self.positions.entry(name).or_insert(next);
        }
        if self.positions.len() > MAX_COLUMNS {
            let message = format!("the documents have over {MAX_COLUMNS} fields; export NDJSON");
            return Err(Error::new(0, Cause::Option("to"), message));
        }
        Ok(())
    }

    /// Returns the byte order mark, if Excel needs one to recognise UTF-8.
    #[must_use]
    pub fn byte_order_mark(&self) -> &'static str {
        if self.is_ascii { "" } else { "\u{feff}" }
    }

    /// Returns the first line of the table.
    #[must_use]
    pub fn header(&self) -> String {
        let mut names = vec![String::new(); self.positions.len()];
        self.positions.iter().for_each(|(name, at)| names[*at] = guarded(name));
        record(&names, self.delimiter)
    }

    /// Converts a line that was added before. A closing line becomes the empty string.
    ///
    /// # Errors
    /// Fails if the line is invalid or has unknown fields.
    pub fn row(&self, line: &[u8]) -> Result<String, Error> {
        let (cells, mut row) = (cells(line)?, vec![String::new(); self.positions.len()]);
        if cells.is_empty() {
            return Ok(String::new());
        }
        for (name, cell) in cells {
            row[*self.positions.get(&name).ok_or_else(invalid)?] = cell;
        }
        Ok(record(&row, self.delimiter))
    }
}
