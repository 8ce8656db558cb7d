//! The text of recent slow or failed queries.
//!
//! Unlike the records in [`super::requests`], a query's text can contain keys and values. It is kept
//! with the range that the query read, so that a gateway can decide who may see it.
use super::requests::RequestRecord;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use troupe_types::KeyRange;

/// Number of queries that a node keeps.
pub const QUERIES_KEPT: usize = 50;
/// A longer query keeps only its start.
pub const MAX_TEXT_BYTES: usize = 4 << 10;

/// A query that was slow or failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowQuery {
    pub request: RequestRecord,
    /// Stored keys.
    pub range: KeyRange,
    /// The body of the request, up to [`MAX_TEXT_BYTES`].
    pub text: String,
    pub is_cut: bool,
}

/// A node's recent slow queries.
#[derive(Default)]
pub struct QueryLog(Mutex<VecDeque<SlowQuery>>);

impl QueryLog {
    /// Drops the oldest query if the log is full.
    pub fn add(&self, query: SlowQuery) {
        let mut queries = self.0.lock();
        queries.truncate(QUERIES_KEPT - 1);
        queries.push_front(query);
    }

    /// Returns the queries, newest first.
    pub fn list(&self) -> Vec<SlowQuery> {
        self.0.lock().iter().cloned().collect()
    }
}
