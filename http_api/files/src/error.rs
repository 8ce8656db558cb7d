//! Why a file cannot be read. Messages name options by their command-line flags.
use std::borrow::Cow;
use std::fmt;

/// What kind of change would make a file acceptable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The file is not valid JSON.
    Json,
    /// The file is damaged in another way, or has a format that is not supported.
    Content,
    /// This option is missing or wrong.
    Option(&'static str),
    /// A record has at least this many bytes, which exceeds the limit.
    LongRecord(u64),
    /// The file expands too much.
    Bomb,
}

/// An error in a file or in the options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Starts at 1. An error in the options has line 0.
    pub line: u64,
    pub cause: Cause,
    pub message: String,
}

impl Error {
    pub(crate) fn new(line: u64, cause: Cause, message: impl Into<String>) -> Self {
        Self { line, cause, message: message.into() }
    }

    /// Returns what the message says to do, apart from what is wrong.
    #[must_use]
    pub fn advice(&self) -> Option<&str> {
        self.message.split_once("; ").map(|(_, advice)| advice)
    }

    pub(crate) fn long_record(line: u64, bytes: usize) -> Self {
        Self::new(line, Cause::LongRecord(bytes as u64), "the record is too long")
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.message),
            line => write!(f, "line {line}: {}", self.message),
        }
    }
}

impl std::error::Error for Error {}

/// Quotes the start of `text` for a message, without characters that a terminal would act on.
pub(crate) fn quoted(text: &str) -> String {
    const MAX_CHARS: usize = 60;
    let shown: Cow<'_, str> = match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    };
    format!("`{}`", shown.replace(char::is_control, " "))
}

/// The most names that a message lists.
pub(crate) const MAX_LISTED: usize = 12;

/// Quotes the first of `names` for a message.
pub(crate) fn listed(names: &[impl AsRef<str>]) -> String {
    let shown = Vec::from_iter(names.iter().take(MAX_LISTED).map(|name| quoted(name.as_ref())));
    shown.join(", ") + if names.len() > MAX_LISTED { ", …" } else { "" }
}
