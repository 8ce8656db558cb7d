//! Finds the delimiter and the header in the start of a table.
//!
//! The header is the row that names the key's columns. That also settles the delimiter, and sets the
//! header apart from titles above it.
use super::guess;
use super::number::is_number;
use super::records::{Record, Splitter};
use crate::error::{Cause, Error, listed, quoted};
use crate::export::KEY_COLUMN;
use crate::keys::ROW_NUMBER;
use crate::notes::Notes;
use crate::options::Settings;
use crate::text::line_ends;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be among this many rows that are not blank.
const TITLE_ROWS: usize = 50;
pub(super) const SAMPLE_ROWS: usize = 1000;

/// The start of a file.
#[derive(Clone, Copy)]
pub(super) struct Window<'a> {
    pub(super) text: &'a [u8],
    pub(super) line: u64,
    pub(super) is_all: bool,
}

pub(super) struct Row {
    pub(super) line: u64,
    /// The position in the window after this row.
    pub(super) end: usize,
    pub(super) record: Record,
}

/// The first rows that are not blank, as one delimiter splits them.
pub(super) struct Sample {
    pub(super) delimiter: u8,
    pub(super) rows: Vec<Row>,
    /// What ended the sample early.
    pub(super) error: Option<Error>,
}

impl Sample {
    fn read(window: Window<'_>, delimiter: u8, max_rows: usize) -> Self {
        let (mut splitter, mut rows, mut error) = (Splitter::new(delimiter), Vec::new(), None);
        let (mut line, mut end) = (window.line, 0);
        while end < window.text.len() && rows.len() < max_rows {
            let record = splitter.record(&window.text[end..], line, window.is_all);
            let Some(record) = record.map_err(|it| error = Some(it)).ok().flatten() else { break };
            let (text, is_after_cr) = (&window.text[end..], window.text[..end].ends_with(b"\r"));
            let lines = line_ends(&text[..record.bytes], is_after_cr);
            end += record.bytes;
            if record.width() > 0 {
                rows.push(Row { line, end, record });
            }
            line += lines;
        }
        Self { delimiter, rows, error }
    }

    /// Returns the number of cells that most rows have, and how many rows do.
    fn usual_length(&self) -> (usize, usize) {
        let lengths = || self.rows.iter().map(|row| row.record.cells.len());
        let counted =
            lengths().map(|length| (lengths().filter(|it| *it == length).count(), length));
        counted.max().map_or((0, 0), |(count, length)| (length, count))
    }

    /// Returns the first row that has all `names` and is as wide as most of the rows below it.
    fn header(&self, names: &[&str]) -> Option<usize> {
        let has_names = |at: &usize| {
            let cells = &self.rows[*at].record.cells;
            names.iter().all(|name| position(cells, name).is_some())
        };
        let is_wide = |at: &usize| {
            let (width, below) = (self.rows[*at].record.width(), &self.rows[at + 1..]);
            below.iter().filter(|row| row.record.width() > width).count() * 2 <= below.len()
        };
        let mut candidates = (0..self.rows.len()).filter(has_names);
        candidates.clone().find(is_wide).or_else(|| candidates.next())
    }
}

/// Finds a column by its name, or else by its name in another case.
pub(super) fn position(names: &[String], wanted: &str) -> Option<usize> {
    let exact = names.iter().position(|name| name.trim() == wanted);
    let wanted = wanted.to_lowercase();
    exact.or_else(|| names.iter().position(|name| name.trim().to_lowercase() == wanted))
}

/// Returns the sample, and the index of its header unless the options name the columns.
pub(super) fn find(
    window: Window<'_>,
    settings: &Settings,
    notes: &mut Notes,
) -> Result<(Sample, Option<usize>), Error> {
    if is_json_below_remark(window.text) {
        let message = "JSON has no comments or code fences; remove the text above it";
        return Err(Error::new(window.line, Cause::Json, message));
    }
    let delimiters = match (settings.delimiter, window.text) {
        (Some(delimiter), _) => vec![delimiter],
        (None, [b's', b'e', b'p', b'=', delimiter @ ..0x80, b'\r' | b'\n', ..]) => vec![*delimiter],
        (None, _) => DELIMITERS.to_vec(),
    };
    let samples = Vec::from_iter(delimiters.iter().map(|it| Sample::read(window, *it, TITLE_ROWS)));
    let mut names = Vec::from_iter(settings.key.iter().map(String::as_str));
    if names.is_empty() {
        names.push(KEY_COLUMN);
    }
    names.retain(|name| *name != ROW_NUMBER && settings.columns.is_empty());
    // Among equals, `max_by_key` takes the last, which is to be the comma.
    let likeliest = samples.iter().rev().max_by_key(|sample| {
        let (length, count) = sample.usual_length();
        (length > 1, count, length)
    });
    let likeliest = likeliest.expect("invariant: there is a delimiter");
    let is_rival = |other: &&Sample| {
        other.usual_length() == likeliest.usual_length() && other.usual_length().0 > 1
    };
    let (sample, header) = if names.is_empty() {
        if let [first, second, ..] = Vec::from_iter(samples.iter().filter(is_rival))[..] {
            let [first, second] = [first, second].map(|it| it.delimiter.escape_ascii());
            let message =
                format!("`{first}` or `{second}` could separate the cells; set --delimiter");
            return Err(Error::new(window.line, Cause::Option("delimiter"), message));
        }
        (likeliest, likeliest.header(&[]).map(|at| guess::below_titles(&likeliest.rows, at)))
    } else {
        let found = samples.iter().rev().filter_map(|it| Some((it, it.header(&names)?)));
        let widest = found.max_by_key(|(sample, at)| sample.rows[*at].record.width());
        widest.map_or((likeliest, None), |(sample, at)| (sample, Some(at)))
    };
    let header = match header {
        _ if !settings.columns.is_empty() => None,
        Some(header) => Some(header),
        None => return Err(no_header(likeliest, window.line, &names, settings)),
    };
    // `--key 1` may mean the first column, and find a cell of data instead.
    if let Some(at) = header.filter(|_| names.iter().all(|name| is_number(name))) {
        guess::check(&sample.rows, at, notes)?;
    }
    Ok((Sample::read(window, sample.delimiter, SAMPLE_ROWS), header))
}

fn is_json_below_remark(text: &[u8]) -> bool {
    let starts = |line: &[u8], all: &[&str]| all.iter().any(|it| line.starts_with(it.as_bytes()));
    let mut lines = text.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii);
    let is_remark = |line: &[u8]| starts(line, &["#", "//", "```"]);
    let first = lines.find(|line| !line.is_empty() && !is_remark(line)).unwrap_or_default();
    is_remark(text) && (matches!(first, b"[" | b"{") || starts(first, &["{\"", "[{"]))
}

fn no_header(sample: &Sample, line: u64, names: &[&str], settings: &Settings) -> Error {
    let header = sample.header(&[]).map(|at| &sample.rows[at]);
    let header = header.filter(|row| row.record.width() > 1 || sample.error.is_none());
    let Some(Row { line, record, .. }) = header else {
        let empty = || Error::new(line, Cause::Content, "the table has no header");
        return sample.error.clone().unwrap_or_else(empty);
    };
    let cells = &record.cells[..record.width()];
    let (columns, missing) = (listed(cells), names.iter().find(|it| position(cells, it).is_none()));
    let (cause, message) = match missing {
        Some(name) if !settings.key.is_empty() => (
            Cause::Option("key"),
            format!(
                "there is no column {} for --key; the header has {columns}. If that is not the \
                 header, set --delimiter, or name the columns with --columns",
                quoted(name)
            ),
        ),
        _ if cells.len() > 1 => (
            Cause::Option("key"),
            format!(
                "name the key column with --key; the header has {columns}. If the file has no \
                 header, also name its columns with --columns"
            ),
        ),
        _ => (
            Cause::Json,
            format!(
                "{columns} is not JSON. A table needs --key, and a dump of etcd needs `etcdctl get \
                 -w json`"
            ),
        ),
    };
    Error::new(*line, cause, message)
}
