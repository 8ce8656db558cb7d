//! The exit codes of `troupe`, and how API errors map to them.
use std::process::ExitCode;
use troupe_types::Code;

/// The outcome of a command, as an exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Ok = 0,
    /// A failure with no more specific code.
    Failed = 1,
    /// The command line or the request is invalid.
    Usage = 2,
    /// The key, Store, Region or other object does not exist.
    NotFound = 3,
    /// A failed precondition or comparison, or a conflict. The request had no effect.
    Conflict = 4,
    /// The server is unreachable, busy or too slow. The request had no effect and can be retried.
    Unavailable = 5,
    /// Only part of the operation succeeded.
    Partial = 6,
    /// A write may or may not have taken effect, or a change is still in progress.
    OutcomeUnknown = 7,
    /// A transaction's conditions did not hold, so its `else` steps ran.
    ElseDone = 8,
    /// The transaction had already committed and must not be repeated.
    Committed = 9,
    /// Reading or writing a file failed, or stored data is corrupt.
    InputOutput = 74,
    /// The credentials are missing or invalid, or the user lacks permission.
    Denied = 77,
    /// The configuration is invalid.
    Config = 78,
    /// Stopped by Ctrl-C.
    Interrupted = 130,
    /// Stopped by SIGTERM.
    Terminated = 143,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

impl Exit {
    /// Maps a server problem to an exit code. Falls back to `status` if `code` is unknown to this
    /// build, as it can be with a newer server.
    #[must_use]
    pub fn of_problem(code: &str, status: u16) -> Self {
        Code::parse(code).map_or_else(|| Self::of_status(status), Self::of_code)
    }

    fn of_code(code: Code) -> Self {
        match code {
            Code::BadJson
            | Code::UnknownField
            | Code::BadEncoding
            | Code::BadRange
            | Code::BadCursor
            | Code::BadConsistency
            | Code::BadParameter
            | Code::BadHost
            | Code::IdempotencyUnsupported
            | Code::ConfirmationNeeded
            | Code::MethodNotAllowed
            | Code::TooLarge
            | Code::NotAnInteger
            | Code::PlanInvalid
            | Code::PlanTooCostly
            | Code::QueryFailed
            | Code::ModuleInvalid
            | Code::BackupInvalid
            | Code::IdempotencyMismatch => Self::Usage,
            Code::KeyNotFound
            | Code::RegionNotFound
            | Code::StoreNotFound
            | Code::NotFound
            | Code::IndexNotFound
            | Code::TxnNotFound
            | Code::ModuleNotFound
            | Code::JobNotFound
            | Code::LeaseNotFound => Self::NotFound,
            Code::OperatorConflict
            | Code::OperatorRunning
            | Code::StoreNotEmpty
            | Code::IndexExists
            | Code::JobConflict
            | Code::CasMismatch
            | Code::SnapshotGone
            | Code::TxnExpired
            | Code::WriteConflict
            | Code::Deadlock
            | Code::LockWaitTimeout
            | Code::AlreadyExists
            | Code::AssertionFailed
            | Code::CommitTsExpired
            | Code::TxnRolledBack
            | Code::IdempotentInProgress => Self::Conflict,
            Code::Unauthenticated | Code::Forbidden | Code::PrefixForbidden => Self::Denied,
            Code::ServerBusy
            | Code::RateLimited
            | Code::RegionUnavailable
            | Code::NoQuorum
            | Code::DiskFull
            | Code::PdUnavailable
            | Code::NotReady
            | Code::RequestTimeout
            | Code::LocationUnavailable
            | Code::DataNotReady
            | Code::DeadlineExceeded => Self::Unavailable,
            Code::ActorCrashed | Code::OutcomeUnknown | Code::TxnOutcomeUnknown => {
                Self::OutcomeUnknown
            }
            Code::TxnCommitted => Self::Committed,
            Code::Corruption => Self::InputOutput,
            Code::Internal | Code::NotSupported | Code::NotUtf8 => Self::Failed,
        }
    }

    fn of_status(status: u16) -> Self {
        match status {
            401 | 403 => Self::Denied,
            404 | 410 => Self::NotFound,
            409 | 412 => Self::Conflict,
            408 | 429 | 503 => Self::Unavailable,
            504 => Self::OutcomeUnknown,
            400..=499 => Self::Usage,
            _ => Self::Failed,
        }
    }
}

#[cfg(test)]
mod tests;
