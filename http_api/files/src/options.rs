//! What a user can say about a file.
use crate::error::{Cause, Error, quoted};
use crate::table::number::Decimal;
use crate::table::records::MAX_COLUMNS;
use encoding_rs::Encoding;

/// Each field of a key costs a pass over every document.
const MAX_KEY_FIELDS: usize = 16;
/// Each name costs a pass over the header.
const MAX_TEXT_COLUMNS: usize = 1024;

/// The options of an import, as the user wrote them. Lists are separated by commas.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The fields or columns whose values, joined by `/`, are a document's key.
    pub key: Option<&'a str>,
    /// `error` or `last`.
    pub duplicates: Option<&'a str>,
    /// A label such as `windows-1252`. A byte order mark overrides it.
    pub encoding: Option<&'a str>,
    /// One character, or `tab`.
    pub delimiter: Option<&'a str>,
    /// `point` or `comma`.
    pub decimal: Option<&'a str>,
    /// The columns that are never read as numbers or booleans.
    pub text: Option<&'a str>,
    /// The names of the columns of a file without a header.
    pub columns: Option<&'a str>,
    /// The field, or a path such as `result.items`, whose array holds the records of a JSON object.
    pub array: Option<&'a str>,
}

/// Valid options, and the limits on a reader's memory.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) key: Vec<String>,
    pub(crate) allows_duplicates: bool,
    pub(crate) encoding: Option<&'static Encoding>,
    pub(crate) delimiter: Option<u8>,
    pub(crate) decimal: Option<Decimal>,
    pub(crate) text: Vec<String>,
    pub(crate) columns: Vec<String>,
    pub(crate) array: Option<String>,
    pub(crate) max_record_bytes: usize,
    /// The number of keys that are remembered to find repeated ones.
    pub(crate) max_keys: usize,
}

impl Options<'_> {
    /// Checks the options, for records of at most `max_record_bytes`.
    ///
    /// # Errors
    /// Names the first invalid option.
    pub fn check(&self, max_record_bytes: usize) -> Result<Settings, Error> {
        let duplicates = |text: &str| ["error", "last"].contains(&text).then_some(text == "last");
        let encoding = |text: &str| Encoding::for_label_no_replacement(text.as_bytes());
        let decimal = |text: &str| match text {
            "point" => Some(Decimal::Point),
            "comma" => Some(Decimal::Comma),
            _ => None,
        };
        let field = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let list = |name, text, max: usize| {
            let expected = format!("at most {max} names separated by commas");
            let parse = |text: &str| names(text).filter(|names| names.len() <= max);
            read(name, text, &expected, parse).map(Option::unwrap_or_default)
        };
        Ok(Settings {
            key: list("key", self.key, MAX_KEY_FIELDS)?,
            allows_duplicates: read("duplicates", self.duplicates, "error or last", duplicates)?
                .unwrap_or(false),
            encoding: read("encoding", self.encoding, "a name such as windows-1252", encoding)?,
            delimiter: read("delimiter", self.delimiter, "one ASCII character or tab", delimiter)?,
            decimal: read("decimal", self.decimal, "point or comma", decimal)?,
            text: list("text", self.text, MAX_TEXT_COLUMNS)?,
            columns: list("columns", self.columns, MAX_COLUMNS)?,
            array: read("array", self.array, "the name of a field", field)?,
            max_record_bytes,
            // These fit a hash table of 2^20 slots, which takes 17 MiB.
            max_keys: 900_000,
        })
    }
}

fn read<T>(
    name: &'static str,
    text: Option<&str>,
    expected: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, Error> {
    let Some(text) = text else { return Ok(None) };
    let message = || format!("`{name}` must be {expected}, not {}", quoted(text));
    parse(text).map(Some).ok_or_else(|| Error::new(0, Cause::Option(name), message()))
}

fn names(text: &str) -> Option<Vec<String>> {
    text.split(',').map(|name| Some(name.trim().to_owned()).filter(|it| !it.is_empty())).collect()
}

fn delimiter(text: &str) -> Option<u8> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Some(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Some(*byte),
        _ => None,
    }
}
