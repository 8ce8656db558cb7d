//! Converts the files that people have to the rows of an import, and rows to CSV. Does no I/O.
//!
//! ```text
//!                                ┌─► json:  rows, documents, dumps ─┐
//! bytes ─► gzip ─► text (UTF-8) ─┤                                  ├─► {"key":…,"value":…}
//!                                └─► table: CSV and TSV ────────────┘
//! ```
//! The content decides the format, never a file's name. A [`Reader`] holds one record at a time, and
//! its results do not depend on where the chunks of its input end. What is ambiguous is an [`Error`]
//! that names the option to set. What is unusual but has one reading gets a note.
mod binary;
mod error;
pub mod export;
mod gzip;
mod json;
mod keys;
mod notes;
mod options;
mod reader;
mod table;
mod text;

pub use error::{Cause, Error};
pub use json::row::{Mended, mend_row};
pub use options::{Options, Settings};
pub use reader::{Format, Reader, Step};

#[cfg(test)]
mod tests;
