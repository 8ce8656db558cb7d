//! Finished requests, and the locks that are in the way of others.
use super::trace::Delay;
use crate::txn::LockInfo;
use crate::txn::session::TxnId;
use crate::{Key, RegionId, StoreId, Timestamp, UnixMillis};
use serde::{Deserialize, Serialize};

/// A finished request. It names no keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    pub id: u64,
    /// When it finished.
    pub at: UnixMillis,
    pub operation: String,
    pub status: u16,
    pub took_us: u64,
    pub trace: Option<u64>,
    /// What it spent most time on, once its trace has been kept.
    pub delay: Option<Delay>,
}

/// A lock that was in a call's way. Its keys are cut after the runtime's `KEY_BYTES`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockMet {
    pub holder: Timestamp,
    pub key: Key,
    /// The holder's primary.
    pub primary: Option<Key>,
    /// From the start of the call to the start of the wait.
    pub after_us: u64,
    /// 0 if the call returned the lock to its client without waiting in its queue.
    pub waited_us: u64,
}

/// A finished call of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnCall {
    pub request: RequestRecord,
    pub start_ts: Timestamp,
    pub region: RegionId,
    /// Such as `ok`, `locked` or `write_conflict`.
    pub outcome: String,
    /// The lock that it waited for longest, or else the first that it returned.
    pub lock: Option<LockMet>,
}

/// A transaction that has old locks.
#[derive(Clone, Debug)]
pub struct LockHolder {
    /// The one that expires last. Only the lock on a primary key is kept alive.
    pub lock: LockInfo,
    /// Number of its locks that were found. It may have more.
    pub locks: u64,
    /// Set if it is an interactive transaction.
    pub session: Option<TxnId>,
}

/// The result of `KvService::old_locks`.
#[derive(Clone, Debug, Default)]
pub struct OldLocks {
    /// Oldest first.
    pub holders: Vec<LockHolder>,
    /// The Stores that did not reply.
    pub silent: Vec<StoreId>,
}
