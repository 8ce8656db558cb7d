//! Retry advice for each error code, and the equivalent TiKV codes.
use serde::Serialize;
use troupe_types::{Class, Code};

/// How a client should retry after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RetryAdvice {
    /// The same request may succeed later, unchanged.
    SameRequest,
    /// The transaction has ended: begin a new one and repeat its steps. A one-shot request starts a
    /// new transaction every time it is sent.
    NewTransaction,
    /// Retrying is pointless until the request or the stored data changes.
    None,
}

/// Codes that end the transaction, although its work may succeed in a new one.
const TXN_ENDING_CODES: [Code; 5] = [
    Code::WriteConflict,
    Code::Deadlock,
    Code::TxnRolledBack,
    Code::TxnExpired,
    Code::SnapshotGone,
];

/// TiKV's names for the same errors.
const TIKV: [(Code, &str); 12] = [
    (Code::WriteConflict, "KV:Storage:WriteConflict"),
    (Code::Deadlock, "KV:Storage:Deadlock"),
    (Code::LockWaitTimeout, "KV:Storage:KeyIsLocked"),
    (Code::AlreadyExists, "KV:Storage:AlreadyExist"),
    (Code::AssertionFailed, "KV:Storage:AssertionFailed"),
    (Code::CommitTsExpired, "KV:Storage:CommitTsExpired"),
    (Code::TxnRolledBack, "KV:Storage:TxnLockNotFound"),
    (Code::TxnCommitted, "KV:Storage:Committed"),
    (Code::TxnNotFound, "KV:Storage:TxnNotFound"),
    (Code::RegionNotFound, "KV:Raftstore:RegionNotFound"),
    (Code::ServerBusy, "KV:Raftstore:ServerIsBusy"),
    (Code::DeadlineExceeded, "KV:Storage:DeadlineExceeded"),
];

/// Returns how to retry after `code`.
#[must_use]
pub fn how(code: Code) -> RetryAdvice {
    if TXN_ENDING_CODES.contains(&code) {
        RetryAdvice::NewTransaction
    } else if code.is_retryable() {
        RetryAdvice::SameRequest
    } else {
        RetryAdvice::None
    }
}

/// Returns the default retry delay: long enough for the usual cause of `code` to clear.
#[must_use]
pub fn default_delay_ms(code: Code) -> u64 {
    match code.class() {
        Class::Retry => 1000,
        // Moving replicas takes a while.
        Class::Conflict if code == Code::OperatorRunning => 1000,
        Class::Conflict if code.is_retryable() => 100,
        Class::Conflict => 10,
        Class::BadInput | Class::Unknown | Class::Fatal => 0,
    }
}

/// Returns the equivalent TiKV error code, if there is one.
#[must_use]
pub fn tikv_code(code: Code) -> Option<&'static str> {
    TIKV.iter().find(|(ours, _)| *ours == code).map(|(_, theirs)| *theirs)
}
