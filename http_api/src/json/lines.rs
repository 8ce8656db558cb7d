//! The lines of streamed responses, with those of a query.
use super::query::{QueryEnd, QueryHead, QueryProgress, ResultRow};
use troupe_json::error::schema::ProblemBody;
pub use troupe_json::lines::*;
use utoipa::ToSchema;

/// A line of a query's result: first the columns, then the rows. The last line has `done`, or `error`
/// if the query failed.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum QueryLine {
    Head(QueryHead),
    Row(ResultRow),
    Progress(QueryProgress),
    End(QueryEnd),
    /// The last line of a query that failed.
    Broken {
        /// Why it failed.
        error: ProblemBody,
    },
}
