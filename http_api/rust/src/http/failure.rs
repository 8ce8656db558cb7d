//! What went wrong with one attempt at a request, and with all of them.
use serde::Deserialize;
use serde_json::{Map, Value};
use std::error::Error;
use std::fmt;
use troupe_types::Code;

/// An error that a node has returned.
#[derive(Clone, Debug, Default, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// HTTP status.
    #[serde(default)]
    pub status: u16,
    /// Stable code, such as `ALREADY_EXISTS`. An error that is not Troupe's has one like `HTTP_502`.
    pub code: String,
    /// Summary of the code.
    #[serde(default)]
    pub title: String,
    /// What went wrong with this request.
    pub detail: Option<String>,
    /// One of `not_applied`, `unknown`, `applied` or `none`.
    pub outcome: Option<String>,
    /// Whether a retry may succeed.
    #[serde(default)]
    pub retryable: bool,
    /// How and when to retry.
    #[serde(default)]
    pub retry: Map<String, Value>,
    /// Details for programs, such as the key.
    #[serde(default)]
    pub context: Map<String, Value>,
    /// Identifies the request in the node's log.
    pub request_id: Option<String>,
}

impl Problem {
    /// Parses an error response, falling back to a generic problem if the body is not one.
    #[must_use]
    pub fn from_reply(status: u16, body: &[u8]) -> Self {
        let foreign = |_| Self {
            code: format!("HTTP_{status}"),
            title: "The server returned an error that is not JSON".to_owned(),
            detail: Some(String::from_utf8_lossy(&body[..body.len().min(500)]).into_owned())
                .filter(|text| !text.is_empty()),
            ..Self::default()
        };
        Self { status, ..serde_json::from_slice(body).unwrap_or_else(foreign) }
    }

    /// Parses the `error` in the last line of a stream.
    #[must_use]
    pub fn from_line(error: &Value) -> Self {
        let status = error["status"].as_u64().and_then(|status| status.try_into().ok());
        Self::from_reply(status.unwrap_or(500), error.to_string().as_bytes())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.detail.as_ref().unwrap_or(&self.title), self.code)
    }
}

/// Why an attempt has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Cause {
    /// There was no connection, so nothing was sent.
    #[error("cannot connect: {0}")]
    Unreachable(String),
    /// The TLS handshake has failed, so nothing was served.
    #[error("cannot connect securely: {0}")]
    Insecure(String),
    /// The request may have arrived, but its response has not, or not all of it.
    #[error("no response: {0}")]
    NoReply(String),
    /// The node, or a proxy before it, has returned an error.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// The request's URL or one of its headers is not valid, so nothing was sent.
    #[error("the request is malformed: {0}")]
    Malformed(String),
    /// The file with the request's body cannot be opened.
    #[error("cannot read {name}: {reason}")]
    Unreadable { name: String, reason: String },
}

impl Cause {
    /// Returns the node's error, if there is one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        if let Self::Refused(problem) = self { Some(problem) } else { None }
    }

    pub(crate) fn code(&self) -> Option<Code> {
        Code::parse(&self.problem()?.code)
    }

    /// Returns whether the same work may succeed later, or on another node.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Insecure(_) | Self::NoReply(_) => true,
            Self::Refused(it) => it.retryable || matches!(it.status, 500 | 502..=504),
            Self::Malformed(_) | Self::Unreadable { .. } => false,
        }
    }

    /// Returns whether another node would probably do better.
    pub(super) fn blames_node(&self) -> bool {
        match self {
            Self::Refused(problem) => self.is_transient() && problem.status >= 500,
            Self::Unreadable { .. } => false,
            // The malformed part may be the node's address.
            Self::Unreachable(_) | Self::Insecure(_) | Self::NoReply(_) | Self::Malformed(_) => {
                true
            }
        }
    }

    pub(super) fn of_transport(error: &reqwest::Error) -> Self {
        let is_sent = !error.is_connect() && !troupe_certs::is_rejection(error);
        match troupe_certs::explain(error) {
            _ if error.is_builder() => Self::Malformed(root_cause(error)),
            reason if is_sent => Self::NoReply(reason.unwrap_or_else(|| root_cause(error))),
            Some(reason) => Self::Insecure(reason),
            None => Self::Unreachable(root_cause(error)),
        }
    }
}

/// Returns the root cause of `error`; the outer errors only repeat the URL.
fn root_cause(error: &reqwest::Error) -> String {
    match std::iter::successors(error.source(), |&cause| cause.source()).last() {
        Some(root) => root.to_string(),
        None if error.is_timeout() => "timed out".to_owned(),
        None => error.to_string(),
    }
}

/// A failed attempt.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{node}: {cause}")]
pub struct Failure {
    /// The node's address.
    pub node: String,
    pub cause: Cause,
}

/// A request for which no attempt has succeeded.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{last}")]
pub struct GaveUp {
    pub last: Failure,
    /// An earlier attempt that may have taken effect, unless the last one has settled that.
    pub unsettled: Option<Box<Failure>>,
    /// Whether any attempt may have taken effect.
    pub is_in_doubt: bool,
}
