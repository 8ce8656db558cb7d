//! Error responses, known as problems (RFC 9457, `application/problem+json`).
//!
//! This is the only module that maps a [`Code`] to an HTTP status. Handlers return `Err(Problem)`;
//! the gate adds the request id and renders the response.
use crate::txn::refusal;
use http::StatusCode;
use retry::{RetryAdvice, default_delay_ms, how, tikv_code};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::time::Duration;
use troupe_types::report::service::{ErrorReport, Exceeded, Failure};
use troupe_types::{Class, Code, to_millis};

#[cfg(feature = "gateway")]
pub mod response;
pub mod retry;
pub mod schema;

/// A client over its limit waits this long for the refusal, so that retrying at once costs the node little.
pub const HOLD: Duration = Duration::from_millis(250);

/// A value in a problem's `context`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Fact {
    Text(String),
    Number(u64),
    List(Vec<String>),
    Json(serde_json::Value),
}

impl From<&str> for Fact {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Fact {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<u64> for Fact {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<usize> for Fact {
    fn from(number: usize) -> Self {
        Self::Number(number as u64)
    }
}

impl From<Vec<String>> for Fact {
    fn from(list: Vec<String>) -> Self {
        Self::List(list)
    }
}

/// An error to report to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub code: Code,
    /// Human-readable explanation of this occurrence.
    pub detail: Cow<'static, str>,
    /// Named values, in display order.
    pub context: Vec<(&'static str, Fact)>,
    /// Overrides the default retry delay.
    pub retry_after_ms: Option<u64>,
    /// Whether the service layer, rather than the gateway, rejected the request.
    pub is_from_service: bool,
    /// The same request can never succeed, even if the code is normally retryable.
    pub is_final: bool,
}

impl Problem {
    /// Creates a problem with an empty context.
    pub fn new(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        let (detail, context) = (detail.into(), Vec::new());
        Self {
            code,
            detail,
            context,
            retry_after_ms: None,
            is_from_service: false,
            is_final: false,
        }
    }

    /// Adds a value to the context.
    #[must_use]
    pub fn with(mut self, name: &'static str, fact: impl Into<Fact>) -> Self {
        self.context.push((name, fact.into()));
        self
    }

    /// Reports that the part of the request named by `what` exceeds its limit.
    #[must_use]
    pub fn too_large(what: &'static str, limit: u64, actual: u64) -> Self {
        let (thing, unit) = match what {
            "txn_ops" => ("transaction", "conditions and steps"),
            "txn_bytes" => ("transaction", "bytes"),
            "import_line_bytes" => ("line", "bytes"),
            _ => what.split_once('_').unwrap_or((what, "")),
        };
        let detail = format!("the {thing} has {actual} {unit}; the limit is {limit}");
        Self::new(Code::TooLarge, detail)
            .with("what", what)
            .with("limit", limit)
            .with("actual", actual)
    }

    /// Reports an invalid value for the parameter `name`.
    pub fn bad_parameter(name: &str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::BadParameter, detail).with("parameter", name)
    }

    /// Logs and reports a bug, such as a reply that does not match its request.
    #[must_use]
    pub fn internal(detail: &'static str) -> Self {
        #[cfg(feature = "gateway")]
        tracing::error!(target: "troupe_http_api::error", detail, "internal error in the HTTP gateway");
        Self::new(Code::Internal, detail)
    }

    /// Returns the request's outcome: `not_applied`, `unknown`, `applied` if its transaction has
    /// committed, or `none` if it is read-only.
    #[must_use]
    pub fn outcome(&self, effect: Effect) -> &'static str {
        let code = self.code;
        let is_known = match effect {
            Effect::ReadOnly => return "none",
            Effect::Steps => true,
            _ if code == Code::TxnCommitted => return "applied",
            // These codes describe an earlier request with the same Idempotency-Key.
            Effect::Write => {
                !matches!(code, Code::IdempotentInProgress | Code::IdempotencyMismatch)
            }
            Effect::PartOfWrite => false,
            Effect::KeyedWrite => self.is_recorded(),
            Effect::Commit => {
                self.is_recorded()
                    || how(code) == RetryAdvice::NewTransaction
                    || code == Code::TxnNotFound
            }
        };
        let is_known = is_known && !matches!(code.class(), Class::Unknown | Class::Fatal);
        if is_known { "not_applied" } else { "unknown" }
    }

    /// Returns whether this is the request's recorded outcome, which every attempt receives. Other
    /// problems may apply to this attempt only: an earlier attempt may have reached another node,
    /// or had different headers or parameters.
    fn is_recorded(&self) -> bool {
        match self.code {
            Code::AlreadyExists
            | Code::AssertionFailed
            | Code::CasMismatch
            | Code::KeyNotFound
            | Code::LeaseNotFound
            | Code::NotAnInteger => true,
            Code::TooLarge => self.is_from_service,
            _ => false,
        }
    }

    /// Returns the response body, ready to serialise.
    #[must_use]
    pub fn render(&self, request_id: &str, effect: Effect) -> Rendered<'_> {
        Rendered { problem: self, request_id: request_id.to_owned(), effect }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.as_str(), self.detail)
    }
}

impl std::error::Error for Problem {}

impl<E: Into<Failure>> From<E> for Problem {
    fn from(error: E) -> Self {
        match error.into() {
            Failure::Service(error) => Self::from_service(error),
            Failure::Limit(exceeded) => Self::from_limit(&exceeded),
        }
    }
}

impl Problem {
    fn from_service(error: ErrorReport) -> Self {
        let mut problem = match &error.txn {
            Some(txn) => {
                // That the outcome is unknown matters more than the last conflict.
                let is_unknown = error.code == Code::TxnOutcomeUnknown;
                let detail = if is_unknown { error.detail } else { refusal::detail(txn) };
                Self { context: refusal::facts(txn), ..Self::new(error.code, detail) }
            }
            None => Self::new(error.code, error.detail),
        };
        problem.retry_after_ms = error.retry_after_ms;
        problem.is_from_service = true;
        if let Some(region) = error.region {
            problem = problem.with("region", region.get());
        }
        if !error.causes.is_empty() {
            problem = problem.with("causes", error.causes);
        }
        problem
    }

    fn from_limit(exceeded: &Exceeded) -> Self {
        let problem = Self::new(Code::RateLimited, exceeded.to_string());
        let retry_after_ms = Some(to_millis(exceeded.wait.saturating_sub(HOLD)).max(1));
        Self { retry_after_ms, ..problem }.with("what", exceeded.what).with("limit", exceeded.limit)
    }
}

/// The JSON representation of a problem.
pub struct Rendered<'a> {
    problem: &'a Problem,
    request_id: String,
    effect: Effect,
}

impl Serialize for Rendered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Problem { code, detail, context, retry_after_ms, .. } = self.problem;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("type", &format_args!("/docs/errors/{}", code.as_str()))?;
        map.serialize_entry("title", code.title())?;
        map.serialize_entry("status", &status_of(*code).as_u16())?;
        map.serialize_entry("code", code.as_str())?;
        if let Some(tikv) = tikv_code(*code) {
            map.serialize_entry("tikv_code", tikv)?;
        }
        map.serialize_entry("detail", detail)?;
        let how = match (code, self.effect) {
            // A read at that timestamp will never succeed, and there is no transaction to restart.
            (Code::SnapshotGone, Effect::ReadOnly) => RetryAdvice::None,
            _ if self.problem.is_final => RetryAdvice::None,
            _ => how(*code),
        };
        map.serialize_entry("retryable", &(how != RetryAdvice::None))?;
        if how != RetryAdvice::None {
            let after_ms = retry_after_ms.unwrap_or_else(|| default_delay_ms(*code));
            map.serialize_entry("retry", &Retry { how, after_ms })?;
        }
        map.serialize_entry("outcome", self.problem.outcome(self.effect))?;
        map.serialize_entry("context", &Facts(context))?;
        map.serialize_entry("request_id", &self.request_id)?;
        map.end()
    }
}

/// How and when to retry.
#[derive(Serialize)]
struct Retry {
    how: RetryAdvice,
    after_ms: u64,
}

struct Facts<'a>(&'a [(&'static str, Fact)]);

impl Serialize for Facts<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, fact)| (name, fact)))
    }
}

/// What a request may change. An earlier attempt at a keyed write or commit may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    ReadOnly,
    /// Writes every time it is sent.
    Write,
    /// Like `Write`, but part of it has already been applied, or may have been.
    PartOfWrite,
    /// Writes at most once per Idempotency-Key.
    KeyedWrite,
    /// Steps of an interactive transaction, which take effect when it commits.
    Steps,
    /// Commits an interactive transaction.
    Commit,
}

/// Returns the HTTP status for `code`. Error statuses are chosen nowhere else.
#[must_use]
pub fn status_of(code: Code) -> StatusCode {
    match code {
        Code::BadJson
        | Code::UnknownField
        | Code::BadEncoding
        | Code::BadRange
        | Code::BadCursor
        | Code::BadConsistency
        | Code::BadParameter
        | Code::IdempotencyUnsupported => StatusCode::BAD_REQUEST,
        Code::BadHost => StatusCode::MISDIRECTED_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ConfirmationNeeded | Code::Forbidden | Code::PrefixForbidden => StatusCode::FORBIDDEN,
        Code::RateLimited => StatusCode::TOO_MANY_REQUESTS,
        Code::KeyNotFound
        | Code::RegionNotFound
        | Code::StoreNotFound
        | Code::NotFound
        | Code::IndexNotFound
        | Code::TxnNotFound
        | Code::ModuleNotFound
        | Code::JobNotFound
        | Code::LeaseNotFound => StatusCode::NOT_FOUND,
        Code::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
        Code::SnapshotGone | Code::TxnExpired => StatusCode::GONE,
        Code::OperatorConflict
        | Code::OperatorRunning
        | Code::StoreNotEmpty
        | Code::IndexExists
        | Code::JobConflict
        | Code::WriteConflict
        | Code::Deadlock
        | Code::LockWaitTimeout
        | Code::AlreadyExists
        | Code::AssertionFailed
        | Code::CommitTsExpired
        | Code::TxnRolledBack
        | Code::TxnCommitted
        | Code::IdempotentInProgress => StatusCode::CONFLICT,
        Code::CasMismatch => StatusCode::PRECONDITION_FAILED,
        Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Code::NotUtf8
        | Code::NotAnInteger
        | Code::IdempotencyMismatch
        | Code::PlanInvalid
        | Code::PlanTooCostly
        | Code::ModuleInvalid
        | Code::BackupInvalid
        | Code::QueryFailed => StatusCode::UNPROCESSABLE_ENTITY,
        Code::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
        Code::ServerBusy
        | Code::RegionUnavailable
        | Code::NoQuorum
        | Code::DiskFull
        | Code::PdUnavailable
        | Code::NotReady
        | Code::LocationUnavailable
        | Code::DataNotReady => StatusCode::SERVICE_UNAVAILABLE,
        Code::Internal | Code::ActorCrashed | Code::Corruption => StatusCode::INTERNAL_SERVER_ERROR,
        Code::NotSupported => StatusCode::NOT_IMPLEMENTED,
        Code::DeadlineExceeded | Code::OutcomeUnknown | Code::TxnOutcomeUnknown => {
            StatusCode::GATEWAY_TIMEOUT
        }
    }
}

#[cfg(test)]
mod tests;
