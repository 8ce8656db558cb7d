//! The ways in which a query fails.
use crate::wasm::Trap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use troupe_types::Code;

/// Maximum number of characters of an expression or key that an error quotes.
const MAX_QUOTED_CHARS: usize = 100;

/// The error of a query. A retry at the same snapshot would fail too.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{detail}")]
pub struct QueryError {
    pub code: Code,
    pub detail: String,
}

impl QueryError {
    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self { code: Code::PlanInvalid, detail: detail.into() }
    }

    /// Reports that a query needs more than `limit` bytes of memory.
    #[must_use]
    pub fn out_of_memory(limit: u64) -> Self {
        let detail = format!(
            "the query needs more than {limit} bytes of memory (limits.read-bytes); narrow its range or \
             filter, use fewer groups, or sort with a lower `limit`"
        );
        Self { code: Code::PlanTooCostly, detail }
    }

    /// Reports a message from another node that this build cannot use.
    pub(crate) fn malformed(what: &str) -> Self {
        let detail = format!("cannot decode {what}; do all nodes run the same version?");
        Self { code: Code::Internal, detail }
    }
}

/// Why an expression has no value for a row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("integer overflow")]
    IntegerOverflow,
    #[error("a result has more than 400 digits before or after the decimal point")]
    DecimalOverflow,
    #[error("division by zero")]
    DivisionByZero,
    #[error("the expressions exceed the work limit for one row")]
    OutOfFuel,
    #[error("{0} in `{1}`")]
    Trap(Trap, Arc<str>),
    #[error("the module returned invalid JSON from `{0}`")]
    BadOutput(Arc<str>),
}

impl Fault {
    /// Returns the error for a fault in the row with the user key `key`.
    pub(crate) fn at(self, key: &[u8]) -> QueryError {
        let code = if self == Self::OutOfFuel { Code::PlanTooCostly } else { Code::QueryFailed };
        let key = shortened(&String::from_utf8_lossy(key));
        QueryError { code, detail: format!("{self} at key {key:?}") }
    }

    /// Returns the error for a fault while a module's aggregate merges or finishes its states.
    pub(crate) fn in_aggregate(self) -> QueryError {
        let detail = match self {
            Self::OutOfFuel => "the states of the module's aggregate are too large".to_owned(),
            fault => format!("{fault} while merging or finishing an aggregate"),
        };
        QueryError { code: Code::QueryFailed, detail }
    }
}

pub(crate) fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
