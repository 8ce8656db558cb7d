//! Splits CSV text into records and cells.
use crate::error::{Cause, Error};
use crate::text::utf8;
use csv_core::{ReadFieldResult, ReaderBuilder};

/// As in spreadsheets.
pub(crate) const MAX_COLUMNS: usize = 16_384;

pub(super) struct Record {
    /// Cells without quotes are trimmed.
    pub(super) cells: Vec<String>,
    /// Includes the first byte of the line end.
    pub(super) bytes: usize,
    /// Whether a quoted cell seems to spell a quote as `\"`, which ends the cell instead.
    pub(super) has_backslash_quote: bool,
    /// The indexes of the cells that are `""`, in order.
    quoted_empty: Vec<usize>,
    /// Whether some cell has no quotes.
    pub(super) has_bare_cell: bool,
}

impl Record {
    pub(super) fn is_quoted_empty(&self, index: usize) -> bool {
        self.quoted_empty.binary_search(&index).is_ok()
    }

    /// Returns the number of cells up to the last one that is not empty.
    pub(super) fn width(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)
    }
}

pub(super) struct Splitter {
    pub(super) delimiter: u8,
    parser: csv_core::Reader,
}

impl Splitter {
    pub(super) fn new(delimiter: u8) -> Self {
        Self { delimiter, parser: ReaderBuilder::new().delimiter(delimiter).build() }
    }

    /// Reads the record that `text` starts with, on `line`. Returns `None` if it needs more text.
    pub(super) fn record(
        &mut self,
        text: &[u8],
        line: u64,
        is_all: bool,
    ) -> Result<Option<Record>, Error> {
        let (mut cells, mut bytes) = (Vec::new(), 0);
        let (mut has_backslash_quote, mut may_be_open) = (false, false);
        let (mut quoted_empty, mut has_bare_cell) = (Vec::new(), false);
        loop {
            let is_padding = |byte: &&u8| **byte == b' ' && **byte != self.delimiter;
            bytes += text[bytes..].iter().take_while(is_padding).count();
            let rest = &text[bytes..];
            let cell = match rest.first() {
                Some(b'"') => self.quoted_cell(rest, is_all, line)?,
                Some(_) | None => self.bare_cell(rest, is_all),
            };
            let Some((cell, length)) = cell else { return Ok(None) };
            let raw = rest[..length].trim_ascii_end();
            // A well-formed cell has lost its quotes.
            let is_verbatim = raw.len() == cell.len();
            // `"C:\"` is well-formed, and only suspect if a later cell has a stray closing quote.
            has_backslash_quote |= may_be_open && is_verbatim && raw.ends_with(b"\"");
            if raw.starts_with(b"\"") {
                has_backslash_quote |= is_verbatim && memchr::memmem::find(raw, b"\\\"").is_some();
                may_be_open = raw.ends_with(b"\\\"");
                quoted_empty.extend(cell.is_empty().then_some(cells.len()));
            } else {
                has_bare_cell = true;
            }
            bytes += length;
            match String::from_utf8(cell) {
                Ok(cell) if cells.len() < MAX_COLUMNS => cells.push(cell),
                Ok(_) => {
                    let message = format!("the row has more than {MAX_COLUMNS} cells");
                    return Err(Error::new(line, Cause::Content, message));
                }
                Err(_) => return utf8(&text[..bytes], line).map(|_| None),
            }
            match text.get(bytes) {
                Some(byte) if *byte == self.delimiter => bytes += 1,
                end => {
                    let bytes = bytes + usize::from(end.is_some());
                    return Ok(Some(Record {
                        cells,
                        bytes,
                        has_backslash_quote,
                        quoted_empty,
                        has_bare_cell,
                    }));
                }
            }
        }
    }

    /// Returns a cell's content, and its length in `text`.
    fn bare_cell(&self, text: &[u8], is_all: bool) -> Option<(Vec<u8>, usize)> {
        let end = memchr::memchr3(self.delimiter, b'\r', b'\n', text);
        let end = end.or(is_all.then_some(text.len()))?;
        Some((text[..end].trim_ascii().to_vec(), end))
    }

    fn quoted_cell(
        &mut self,
        text: &[u8],
        is_all: bool,
        line: u64,
    ) -> Result<Option<(Vec<u8>, usize)>, Error> {
        let unclosed = || {
            let message = "a cell starts with a quote but does not end with one; write a quote \
                           within a quoted cell as \"\"";
            Err(Error::new(line, Cause::Content, message))
        };
        self.parser.reset();
        let (mut cell, mut read, mut part) = (Vec::new(), 0, [0; 256]);
        let length = loop {
            // At the end of its input, the parser would also accept an open quote.
            let is_at_end = read == text.len();
            if is_at_end && !is_all {
                return Ok(None);
            }
            let input = if is_at_end { b"\n" } else { &text[read..] };
            let (result, consumed, written) = self.parser.read_field(input, &mut part);
            cell.extend_from_slice(&part[..written]);
            match result {
                ReadFieldResult::Field { .. } => break read + consumed - 1,
                _ if is_at_end => return unclosed(),
                _ => read += consumed,
            }
        };
        let raw = text[..length].trim_ascii_end();
        let quotes = memchr::memchr_iter(b'"', &cell).count();
        let padding = length - raw.len();
        // Only a well-formed cell has lost its outer quotes and half of the others.
        if raw.ends_with(b"\"") && length == cell.len() + quotes + 2 {
            cell.truncate(cell.len() - padding);
            return Ok(Some((cell, length)));
        }
        // Programs that never quote write such cells as `"Hello" she said`.
        if memchr::memchr2(b'\r', b'\n', raw).is_some() {
            return unclosed();
        }
        Ok(Some((raw.to_vec(), length)))
    }
}
