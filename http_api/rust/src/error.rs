//! The errors of the typed calls. Each says whether the request took effect.
use crate::http::{Cause, Failure, GaveUp, Problem};
use troupe_types::Code;

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A node has rejected the request, which had no effect. See [`Error::code`].
    #[error("{0}")]
    Refused(Box<Problem>),
    /// No attempt has succeeded in time, and none had any effect. This holds the last one.
    #[error("no attempt has succeeded; the last one went to {0}")]
    Unavailable(Box<Failure>),
    /// The write may have taken effect, or may still do so.
    #[error("the write may have taken effect; the last attempt went to {last}")]
    OutcomeUnknown {
        last: Box<Failure>,
        /// To find out, repeat the call on [`Client::with_idempotency_key`](crate::Client::with_idempotency_key).
        idempotency_key: Option<String>,
        /// To find out, pass this to [`Client::settle`](crate::Client::settle).
        txn: Option<String>,
    },
    /// This attempt at a transaction cannot commit. Return the error, and the work is called again.
    #[error("the transaction must start over after a request to {0}")]
    Aborted(Box<Failure>),
    /// The client or the call is set up wrongly. Nothing has taken effect.
    #[error("{0}")]
    Invalid(String),
    /// A value or a response is not of the expected type. The request itself has succeeded.
    #[error("{0}")]
    Decode(String),
    /// An index could not be built, e.g. because two documents have the same value in a unique one.
    #[error("{0}")]
    IndexFailed(String),
}

impl Error {
    /// Returns the code with which a node has refused the request.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        if let Self::Refused(problem) = self { Code::parse(&problem.code) } else { None }
    }

    /// Returns the error for a request that had no effect.
    pub(crate) fn without_effect(last: Failure) -> Self {
        // Only a newer snapshot would help, and the caller must decide whether that will do.
        let is_final = !last.cause.is_transient() || last.cause.code() == Some(Code::SnapshotGone);
        match last.cause {
            Cause::Refused(mut problem) if is_final => {
                // Unlike the node, the client knows that there was no earlier attempt.
                if problem.outcome.as_deref() == Some("unknown") {
                    problem.outcome = Some("not_applied".to_owned());
                }
                Self::Refused(problem)
            }
            Cause::Malformed(_) | Cause::Unreadable { .. } => Self::Invalid(last.cause.to_string()),
            _ => Self::Unavailable(Box::new(last)),
        }
    }

    pub(crate) fn of_write(gave_up: GaveUp, idempotency_key: Option<String>) -> Self {
        if gave_up.is_in_doubt {
            Self::OutcomeUnknown { last: Box::new(gave_up.last), idempotency_key, txn: None }
        } else {
            Self::without_effect(gave_up.last)
        }
    }
}

impl From<GaveUp> for Error {
    fn from(gave_up: GaveUp) -> Self {
        Self::of_write(gave_up, None)
    }
}
