//! Errors returned by the server.
mod advice;

use advice::advice;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::fmt;
use troupe_types::Code;

/// Retry hint: the transaction has ended, but the same work may succeed in a new one.
const NEW_TRANSACTION: &str = "new_transaction";

/// A [`troupe::Problem`] as a command shows it, with advice. Programs build it from these fields, so it
/// cannot wrap that type.
#[derive(Clone, Debug, Deserialize)]
pub struct Problem {
    /// HTTP status.
    #[serde(default)]
    pub status: u16,
    /// Stable code, such as `KEY_NOT_FOUND`.
    pub code: String,
    /// Human-readable summary of the code.
    #[serde(default)]
    pub title: String,
    /// Details of this occurrence.
    #[serde(default)]
    pub detail: Option<String>,
    /// One of `not_applied`, `unknown`, `applied` or `none`.
    #[serde(default)]
    pub outcome: Option<String>,
    /// Whether the same request can be retried.
    #[serde(default)]
    pub retryable: bool,
    /// Hints on how to retry.
    #[serde(default)]
    pub retry: Map<String, Value>,
    /// Structured details of the error.
    #[serde(default)]
    pub context: Map<String, Value>,
    /// Identifies the request in the server's logs.
    #[serde(default)]
    pub request_id: Option<String>,
    /// The node that responded, if the client has several.
    #[serde(skip)]
    pub node: Option<String>,
    /// Whether `detail` says what to do, so that the general advice for the code would mislead.
    #[serde(skip)]
    pub has_own_advice: bool,
}

impl Problem {
    /// Parses an error response, falling back to a generic problem if the body is not one.
    #[must_use]
    pub fn from_reply(status: u16, body: &[u8]) -> Self {
        troupe::Problem::from_reply(status, body).into()
    }
}

impl From<troupe::Problem> for Problem {
    fn from(problem: troupe::Problem) -> Self {
        Self {
            status: problem.status,
            code: problem.code,
            title: problem.title,
            detail: problem.detail,
            outcome: problem.outcome,
            retryable: problem.retryable,
            retry: problem.retry,
            context: problem.context,
            request_id: problem.request_id,
            node: None,
            has_own_advice: false,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = Code::parse(&self.code);
        let Self { title, code, .. } = self;
        match (known, self.detail.as_ref().filter(|detail| !detail.is_empty())) {
            // The detail of `CONFIRMATION_NEEDED` only says which HTTP request to send.
            (_, None) | (Some(Code::ConfirmationNeeded), _) => write!(f, "{title} ({code})")?,
            (Some(_), Some(detail)) => write!(f, "{detail} ({code})")?,
            // This detail may make no sense alone: it can be a proxy's error page.
            (None, Some(detail)) => write!(f, "{title} ({code}): {detail}")?,
        }
        for (name, value) in &self.context {
            write!(f, "\n  {name}: {value}")?;
        }
        if self.outcome.as_deref() == Some("unknown") {
            write!(f, "\n  outcome: unknown")?;
        }
        if self.retryable {
            let how = self.retry.get("how").and_then(Value::as_str);
            let how = if how == Some(NEW_TRANSACTION) { " in a new transaction" } else { "" };
            write!(f, "\n  can be retried{how}")?;
        }
        if let Some(code) = known.filter(|_| !self.has_own_advice) {
            write!(f, "\n  what to do: {}", advice(code))?;
        }
        if let Some(node) = &self.node {
            write!(f, "\n  node: {node}")?;
        }
        match &self.request_id {
            Some(id) => write!(f, "\n  request: {id}"),
            None => Ok(()),
        }
    }
}
