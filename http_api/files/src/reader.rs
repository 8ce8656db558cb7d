//! Recognises a file's format, and yields its rows.
use crate::error::{Cause, Error};
use crate::json::Json;
use crate::keys::Keys;
use crate::notes::Notes;
use crate::options::Settings;
use crate::table::Table;
use crate::text::Text;
use bytes::Bytes;

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Rows as an export writes them, on lines or in an array.
    Rows,
    /// JSON documents, on lines or in an array.
    Documents,
    Csv,
    /// The output of `etcdctl get -w json`.
    Etcd,
    /// The output of `consul kv export`.
    Consul,
}

impl Format {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rows => "rows",
            Self::Documents => "documents",
            Self::Csv => "csv",
            Self::Etcd => "etcd",
            Self::Consul => "consul",
        }
    }
}

/// The result of [`Reader::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// A line of an export, for the record that starts on `line`. In [`Format::Rows`], it is the
    /// user's own text: if it cannot be decoded, ask [`crate::mend_row`].
    Row {
        line: u64,
        json: Bytes,
    },
    /// Lines without data were skipped.
    Skipped,
    /// Some work was done. This is the time to let other tasks run.
    Working,
    /// The reader needs [`Reader::push`].
    NeedsInput,
    End,
}

/// What all formats work with.
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) text: Text,
    pub(crate) keys: Keys,
    pub(crate) notes: Notes,
}

enum Parser {
    Unknown,
    Json(Json),
    Table(Box<Table>),
}

/// Reads one file. It must not be used after an error.
pub struct Reader {
    context: Context,
    parser: Parser,
    /// The total size of the rows returned.
    row_bytes: u64,
}

impl Reader {
    /// Creates a reader that has no input yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let (text, keys) = (Text::new(settings.encoding), Keys::new(&settings));
        let context = Context { settings, text, keys, notes: Notes::default() };
        Self { context, parser: Parser::Unknown, row_bytes: 0 }
    }

    /// Adds the next chunk of the file. `None` marks its end.
    pub fn push(&mut self, chunk: Option<Bytes>) {
        self.context.text.input.push(chunk);
    }

    /// Reads one record, or a bounded amount of input.
    ///
    /// # Errors
    /// Fails at the first record that is invalid or ambiguous.
    pub fn step(&mut self) -> Result<Step, Error> {
        let step = match &mut self.parser {
            Parser::Unknown => self.recognise()?,
            Parser::Json(json) => json.step(&mut self.context)?,
            Parser::Table(table) => table.step(&mut self.context)?,
        };
        if let Step::Row { json, .. } = &step {
            self.row_bytes += json.len() as u64;
        }
        if step == Step::End {
            // The caller may still have all the rows to write.
            self.context.keys = Keys::new(&self.context.settings);
        }
        if step == Step::End && self.row_bytes == 0 {
            let is_blank = matches!(self.parser, Parser::Unknown);
            let text = if is_blank { "the file is empty" } else { "the file has no rows" };
            self.context.notes.add_for_file("empty", text);
        }
        if step == Step::NeedsInput && self.context.text.fill()? {
            return Ok(Step::Working);
        }
        Ok(step)
    }

    fn recognise(&mut self) -> Result<Step, Error> {
        /// Enough to see past `[` and the indentation of its first element.
        const HEAD_BYTES: usize = 256;
        /// JSON's own, and the invalid ones that its parser explains.
        const VALUE_WORDS: [&str; 8] =
            ["null", "true", "false", "NaN", "Infinity", "None", "True", "False"];
        let Context { text, settings, .. } = &mut self.context;
        let start = match text.skip_blank_lines() {
            (true, _) => return Ok(Step::Skipped),
            (false, Some(start)) => start,
            (false, None) if text.has_ended => return Ok(Step::End),
            (false, None) if text.bytes().len() > settings.max_record_bytes => {
                return Err(Error::long_record(text.line, text.bytes().len()));
            }
            (false, None) => return Ok(Step::NeedsInput),
        };
        let head = &text.bytes()[start..text.bytes().len().min(start + HEAD_BYTES)];
        let may_grow = head.len() < HEAD_BYTES && !text.has_ended;
        let documents = (!settings.key.is_empty()).then_some(Format::Documents);
        let json = match (head[0], head[1..].trim_ascii_start()) {
            (b'{', _) if settings.array.is_some() => Some(documents),
            _ if settings.array.is_some() => {
                let message = "--array needs a file that starts with a JSON object";
                return Err(Error::new(text.line, Cause::Option("array"), message));
            }
            _ if settings.delimiter.is_some() || !settings.columns.is_empty() => None,
            (b'[' | b'{', []) if may_grow => return Ok(Step::NeedsInput),
            (b'[', rest @ [next, ..]) if next.is_ascii_alphabetic() => {
                let end = rest.iter().position(|byte| matches!(byte, b',' | b']'));
                if end.is_none() && may_grow {
                    return Ok(Step::NeedsInput);
                }
                // Any other word is a title in brackets, or a column's name.
                let word = end.map(|end| rest[..end].trim_ascii_end());
                VALUE_WORDS.iter().any(|it| word == Some(it.as_bytes())).then_some(documents)
            }
            (b'{', rest) if settings.key.is_empty() => {
                let names = [&b"\"header\""[..], b"\"kvs\"", b"\"count\""];
                if may_grow && names.iter().any(|name| name.starts_with(rest)) {
                    return Ok(Step::NeedsInput);
                }
                Some(names.iter().any(|name| rest.starts_with(name)).then_some(Format::Etcd))
            }
            (b'[' | b'{', _) => Some(documents),
            _ => None,
        };
        self.parser = match json {
            Some(format) => Parser::Json(Json::new(format, settings.array.as_deref())),
            None => Parser::Table(Box::default()),
        };
        Ok(Step::Working)
    }

    /// Returns whether the next step may take more than about a millisecond.
    #[must_use]
    pub fn has_long_step(&self) -> bool {
        const LONG_BYTES: usize = 128 << 10;
        let is_long = self.context.text.bytes().len() > LONG_BYTES;
        match &self.parser {
            Parser::Unknown => false,
            Parser::Json(_) => is_long,
            Parser::Table(table) => table.is_next_step_long(&self.context.text),
        }
    }

    /// Returns the approximate memory in use.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let Context { text, keys, .. } = &self.context;
        let table = if let Parser::Table(table) = &self.parser { table.held_bytes() } else { 0 };
        text.input.held_bytes() + text.bytes().len() + keys.held_bytes() + table
    }

    /// Returns how many bytes decompression or conversion has added to the input so far.
    #[must_use]
    pub fn added_bytes(&self) -> u64 {
        let (consumed, produced) = self.context.text.input.sizes();
        produced.max(self.row_bytes).saturating_sub(consumed)
    }

    /// Returns the line on which the unread text starts.
    #[must_use]
    pub fn line(&self) -> u64 {
        self.context.text.line
    }

    /// Returns the format, which is certain after the first row.
    #[must_use]
    pub fn format(&self) -> Format {
        match &self.parser {
            Parser::Unknown => Format::Rows,
            Parser::Json(json) => json.format.unwrap_or(Format::Rows),
            Parser::Table(_) => Format::Csv,
        }
    }

    /// Returns what the user should know about how the file was read.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.context.notes.texts
    }
}
