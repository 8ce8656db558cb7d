//! The error of a failed request.
use crate::routing::Causes;
use troupe_coprocessor::QueryError;
use troupe_storage::failure::redact;
use troupe_types::report::service::{ErrorReport, Failure};
use troupe_types::txn::session::SessionError;
use troupe_types::txn::{LockInfo, TxnError};
use troupe_types::{Class, Code, RegionId, Timestamp};

/// The error of a failed request. If the class of `code` is [`Class::Unknown`], a write may have
/// taken effect; every other class guarantees that it did not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", code.as_str())]
pub struct ServiceError {
    pub code: Code,
    /// Human-readable description.
    pub detail: String,
    /// Errors from individual attempts, newest last.
    pub causes: Vec<String>,
    /// Suggested delay before a retry.
    pub retry_after_ms: Option<u64>,
    /// The last Region contacted.
    pub region: Option<RegionId>,
    /// The underlying transaction error, if a Region returned one.
    pub txn: Option<Box<TxnError>>,
    /// With `DATA_NOT_READY`: an earlier timestamp at which the stale read may succeed.
    pub resolved: Option<Timestamp>,
}

impl From<TxnError> for ServiceError {
    fn from(error: TxnError) -> Self {
        Self::from_txn(error, &Causes::default())
    }
}

impl From<QueryError> for ServiceError {
    fn from(error: QueryError) -> Self {
        Self::new(error.code, error.detail)
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        let ServiceError { code, detail, causes, retry_after_ms, region, txn, resolved: _ } = error;
        Self::Service(ErrorReport { code, detail, causes, retry_after_ms, region, txn })
    }
}

impl From<ServiceError> for tonic::Status {
    fn from(error: ServiceError) -> Self {
        let code = match (error.code, error.code.class()) {
            (Code::Unauthenticated, _) => tonic::Code::Unauthenticated,
            (Code::Forbidden | Code::PrefixForbidden, _) => tonic::Code::PermissionDenied,
            (Code::TooLarge | Code::RateLimited, _) => tonic::Code::ResourceExhausted,
            (Code::NotSupported, _) => tonic::Code::Unimplemented,
            (_, Class::Retry) => tonic::Code::Unavailable,
            (_, Class::Conflict) => tonic::Code::FailedPrecondition,
            (_, Class::BadInput) => tonic::Code::InvalidArgument,
            (_, Class::Unknown) => tonic::Code::Unknown,
            (_, Class::Fatal) => tonic::Code::Internal,
        };
        Self::new(code, error.to_string())
    }
}

impl ServiceError {
    /// Creates an error that originates on this node.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self {
            code,
            detail,
            causes: Vec::new(),
            retry_after_ms: None,
            region: None,
            txn: None,
            resolved: None,
        }
    }

    /// Returns the lock that blocked the request, if that is why it failed.
    #[must_use]
    pub fn lock(&self) -> Option<&LockInfo> {
        if let TxnError::Locked(lock) = self.txn.as_deref()? { Some(lock) } else { None }
    }

    /// Creates an error that carries the history in `causes`.
    pub(crate) fn with_causes(code: Code, detail: impl Into<String>, causes: &Causes) -> Self {
        let retry_after_ms = match code.class() {
            Class::Retry => causes.retry_after_ms(),
            Class::Conflict | Class::BadInput | Class::Unknown | Class::Fatal => None,
        };
        Self {
            code,
            detail: detail.into(),
            causes: causes.lines().to_vec(),
            retry_after_ms,
            region: causes.region(),
            txn: None,
            resolved: None,
        }
    }

    /// Wraps a transaction error returned by a Region.
    pub(crate) fn from_txn(error: TxnError, causes: &Causes) -> Self {
        let detail = error.to_string();
        Self {
            txn: Some(Box::new(error.clone())),
            ..Self::with_causes(error.code(), detail, causes)
        }
    }

    /// Wraps an error returned by the owner of an interactive transaction.
    pub(crate) fn from_session(error: SessionError, causes: &Causes) -> Self {
        let SessionError { code, detail, txn } = error;
        Self { txn, ..Self::with_causes(code, detail, causes) }
    }

    /// Creates the error for a request that reached its deadline without taking effect.
    pub(crate) fn timed_out(causes: &Causes) -> Self {
        let detail = match causes.lines().last() {
            Some(last) => format!("the deadline passed; last error: {last}"),
            None => "the deadline passed before the request was sent".to_owned(),
        };
        Self::with_causes(causes.code_at_deadline(), detail, causes)
    }

    /// Creates the error for a reply that does not match its request.
    pub fn unexpected(what: &impl std::fmt::Debug) -> Self {
        let reply: String = redact(&format!("{what:?}")).chars().take(80).collect();
        Self::new(Code::Internal, format!("unexpected reply: {reply}"))
    }
}
