//! OpenAPI schemas for the lines of streamed responses.
use super::changes::EventOut;
use super::reply::{ExportEnd, ExportRow, ImportEnd, ImportProgress, Progress};
use crate::error::schema::ProblemBody;
use utoipa::ToSchema;

/// A line of an export: a row. The last line has `done`, or `error` if the export failed.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum ExportLine {
    /// A row.
    Row(ExportRow),
    /// The last line.
    End(ExportEnd),
    /// The last line of an export that failed.
    Broken {
        /// Why it failed.
        error: ProblemBody,
    },
}

/// A line of an import's response, reporting progress. The last line has `done`, or `error` if the
/// import failed.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum ImportLine {
    #[schema(value_type = ImportProgress)]
    Progress(Progress),
    /// The last line.
    End(ImportEnd),
    /// The last line of an import that failed.
    Broken {
        /// Why the import failed. Its `outcome` is `unknown` once any row may have been written; see `exact`.
        /// Its `context` has the token for `resume`, if there is something to skip.
        error: ProblemBody,
        /// Number of rows written.
        rows: u64,
        /// Number of the failed line, starting at 1. For a failed write, the first line of its batch, or of
        /// the rows that were sorted with it.
        line: u64,
        /// Whether `rows` counts everything that was written, as after a fault in the file. After a failed
        /// write, later rows may have been written too. Older nodes leave it out.
        exact: Option<bool>,
    },
}

/// A line of a watch.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum WatchLine {
    Event(Box<EventOut>),
    /// The last line of a watch that failed.
    Broken {
        error: ProblemBody,
    },
}

/// A line of a diff.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum DiffLine {
    /// A key whose `type` is `added`, `changed` or `removed`.
    Key(Box<EventOut>),
    /// The last line, with the two timestamps.
    End { done: bool, from: String, to: String },
    /// The last line of a diff that failed.
    Broken { error: ProblemBody },
}
