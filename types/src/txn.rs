//! Transaction commands, which a Region's leader executes, and their replies. They are
//! protocol-independent: the JSON gateway and TiKV's protocol build the same ones.
//!
//! The protocol is Percolator's two-phase commit (Peng, Dabek: "Large-scale Incremental Processing
//! Using Distributed Transactions and Notifications", 2010, section 2.2) with TiKV's additions:
//! pessimistic locks, asynchronous commit and one-phase commit.
//!
//! | file | subject |
//! |---|---|
//! | this one | mutations, lock descriptions, rows, history |
//! | [`command`] | the commands and their replies |
//! | [`error`] | why a command was rejected |
//! | [`eval`], [`formula`] | conditions and sums, and the form in which a leader evaluates them |
//! | [`deadlock`] | lock waits and deadlock detection |
//! | `hints` | a TiKV client's preferences for a command |
//! | [`gc`] | safe points |
//! | [`patch`] | changes to the fields of documents, and tests on them |
//! | [`session`] | operations, conditions and whole transactions submitted by gateways |
//! | [`turn`] | how requests for a busy key are served in order |
//! | `user` | how an interactive transaction's id records its user |
//!
//! A write takes one form at each boundary that it crosses:
//!
//! | boundary | type | form |
//! |---|---|---|
//! | client to gateway | `StepIn` | JSON, not yet validated |
//! | gateway to coordinator | [`session::TxnOp`] | a step, which may read first: add, take, touch |
//! | coordinator to Region | [`MutationOp`] | the net change to one key |
//! | leader to Raft log | [`crate::command::TxnChange`] | an encoded lock, commit record or value |
//! | apply to engine | `Modify` | any row, including replica metadata, which the log cannot address |
//!
//! Keys are stored keys (`x`, keyspace, user key; see [`crate::key`]), never encoded.
use crate::ids::{Timestamp, UnixMillis};
use crate::key::Key;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub mod command;
pub mod deadlock;
pub mod error;
pub mod eval;
pub mod formula;
pub mod gc;
mod hints;
pub mod patch;
pub mod session;
pub mod turn;
mod user;
pub mod whole;

pub use command::{
    CheckTxnStatus, HeartBeat, PessimisticLock, Prewrite, TxnCommand, TxnReply, TxnStatus,
};
pub use error::{TxnError, TxnResult};
pub use hints::ClientHints;
pub use turn::TurnRequest;

/// What a transaction does to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MutationOp {
    Put {
        value: Bytes,
        /// Compared with the physical part of the read timestamp.
        expires_at: Option<UnixMillis>,
    },
    /// Store a value only if the key does not exist.
    Insert {
        value: Bytes,
        /// As in [`MutationOp::Put`].
        expires_at: Option<UnixMillis>,
    },
    Delete,
    /// Lock the key without changing it.
    Lock,
    /// Check at prewrite that the key does not exist. Leaves no lock.
    CheckNotExists,
    /// Like `Lock`, but other transactions may lock the key in the same way.
    SharedLock,
    /// Read the key, and work out the change from its value. Only for the prewrite of an optimistic
    /// transaction. Needs [`crate::version::Feature::Formulas`].
    Formula(Box<formula::Formula>),
}

impl MutationOp {
    /// Returns whether it stores or removes a value.
    #[must_use]
    pub const fn is_change(&self) -> bool {
        match self {
            Self::Put { .. } | Self::Insert { .. } | Self::Delete => true,
            Self::Formula(formula) => !matches!(formula.effect, formula::Effect::Keep),
            Self::Lock | Self::SharedLock | Self::CheckNotExists => false,
        }
    }

    /// Returns whether it fails if the key exists.
    #[must_use]
    pub const fn requires_absence(&self) -> bool {
        match self {
            Self::Insert { .. } | Self::CheckNotExists => true,
            Self::Put { .. } | Self::Delete | Self::Lock | Self::SharedLock | Self::Formula(_) => {
                false
            }
        }
    }

    /// Returns the length of the value, or 0 if there is none.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Put { value, .. } | Self::Insert { value, .. } => value.len(),
            Self::Formula(formula) => formula.value_bytes(),
            Self::Delete | Self::Lock | Self::SharedLock | Self::CheckNotExists => 0,
        }
    }
}

/// The sender's assertion about whether a key existed before the transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Assertion {
    #[default]
    None,
    Exist,
    NotExist,
}

/// The change to one key in a prewrite.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mutation {
    pub key: Key,
    pub op: MutationOp,
    pub assertion: Assertion,
    /// Whether the transaction expects to hold a pessimistic lock on the key.
    pub pessimistic: PessimisticAction,
}

/// How a prewrite treats a key with regard to pessimistic locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PessimisticAction {
    /// No pessimistic lock is held. An optimistic transaction checks for newer commits. A
    /// pessimistic one does not, because it uses this for keys that cannot conflict.
    #[default]
    Skip,
    /// A pessimistic lock must be held. A lost lock is reacquired if there has been no commit since.
    Check,
    /// No pessimistic lock is held; check for commits after the start timestamp.
    CheckConflict,
}

/// The kind of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockKind {
    /// A value will be stored.
    Put,
    /// The value will be removed.
    Delete,
    /// Nothing will change.
    Lock,
    /// Held by a pessimistic transaction before its prewrite. Readers ignore it.
    Pessimistic,
}

/// Describes a lock, with everything needed to determine its transaction's outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockInfo {
    pub key: Key,
    /// The key whose lock or commit record determines the transaction's outcome.
    pub primary: Key,
    /// Identifies the transaction.
    pub start_ts: Timestamp,
    pub kind: LockKind,
    /// Time to live, measured from the physical part of `start_ts`. 0 means that the lock may be
    /// resolved immediately.
    pub ttl_ms: u64,
    /// Number of keys in the transaction, as far as known.
    pub txn_size: u64,
    /// Timestamp up to which a pessimistic lock saw commits; 0 for an optimistic transaction.
    pub for_update_ts: Timestamp,
    /// The transaction will not commit below this timestamp.
    pub min_commit_ts: Timestamp,
    /// Whether the transaction counts as committed as soon as all its locks exist.
    pub use_async_commit: bool,
    /// The transaction's other keys. Set only on the primary of an async commit.
    pub secondaries: Vec<Key>,
}

impl LockInfo {
    /// Returns every key that the lock names.
    pub fn keys_mut(&mut self) -> impl Iterator<Item = &mut Key> {
        [&mut self.key, &mut self.primary].into_iter().chain(&mut self.secondaries)
    }
}

/// Returns whether a transaction's TTL has elapsed at the oracle timestamp `now`. Both the sender
/// and the executor of a status check must use this rule; if they disagreed, they would loop.
///
/// Every transaction has expired at [`Timestamp::MAX`]. Garbage collection checks with that
/// timestamp, so no TTL can outlast the retention period for versions.
#[must_use]
pub const fn has_expired(start_ts: Timestamp, ttl_ms: u64, now: Timestamp) -> bool {
    let ends_at = start_ts.physical_ms().saturating_add(ttl_ms);
    ttl_ms == 0 || now.get() == Timestamp::MAX.get() || ends_at < now.physical_ms()
}

/// How a read treats locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadIsolation {
    /// The read is blocked by any lock that may commit below its timestamp.
    #[default]
    Snapshot,
    /// The read never waits for a lock. A scan returns the first lock that would block a snapshot
    /// read, since it may hide a commit.
    ReadCommitted,
    /// For a timestamp that may be older than an acknowledged commit. Every stored lock blocks the read,
    /// and a newer commit refuses it. Only for point reads and scans at the leader.
    Current,
}

/// The timestamp and lock handling of a transactional read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadView {
    /// Commits up to this timestamp are visible. [`Timestamp::MAX`] reads the latest commit of a
    /// single key: it is linearizable, but gives no snapshot for other reads to share. Such a read
    /// has no clock, so the caller must check [`TxnRow::expires_at`].
    pub ts: Timestamp,
    pub isolation: ReadIsolation,
    /// Locks of these transactions are ignored, because they will not commit at or below `ts`.
    pub bypass: Vec<Timestamp>,
    /// Locks of these transactions count as committed at or below `ts`.
    pub access: Vec<Timestamp>,
}

impl ReadView {
    /// Creates the view for a snapshot read at `ts`.
    #[must_use]
    pub fn at(ts: Timestamp) -> Self {
        Self { ts, isolation: ReadIsolation::Snapshot, bypass: Vec::new(), access: Vec::new() }
    }

    /// Returns the timestamp above which a commit does not concern the read.
    #[must_use]
    pub fn needs_commits_until(&self) -> Timestamp {
        if self.isolation == ReadIsolation::Current { Timestamp::MAX } else { self.ts }
    }

    /// Returns the time used for expiry checks.
    #[must_use]
    pub fn expiry_clock(&self) -> UnixMillis {
        UnixMillis(if self.ts == Timestamp::MAX { 0 } else { self.ts.physical_ms() })
    }
}

/// A row returned by a transactional read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnRow {
    /// Stored key.
    pub key: Key,
    /// User value; empty for `keys_only`.
    pub value: Bytes,
    pub commit_ts: Timestamp,
    pub expires_at: Option<UnixMillis>,
}

/// The result of a point read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnValue {
    Row(Option<TxnRow>),
    /// A lock must be resolved first.
    Locked(Box<LockInfo>),
}

/// The kind of a commit record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteKind {
    /// A value was stored.
    Put,
    /// The value was removed.
    Delete,
    /// Nothing changed.
    Lock,
    /// The transaction that began at this timestamp was rolled back.
    Rollback,
}

/// One commit record of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MvccVersion {
    pub kind: WriteKind,
    pub start_ts: Timestamp,
    /// For a rollback, this is the start timestamp.
    pub commit_ts: Timestamp,
    /// The value of a put, unless it has been garbage-collected.
    pub value: Option<Bytes>,
    pub expires_at: Option<UnixMillis>,
    /// Marks a rollback that must not be collapsed, or a commit that also records a rollback.
    pub protects_rollback: bool,
}

/// A key's stored lock and versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MvccHistory {
    /// Stored key.
    pub key: Key,
    pub lock: Option<LockInfo>,
    /// Newest first.
    pub versions: Vec<MvccVersion>,
    /// Whether older versions were omitted because the history is too large.
    pub is_cut: bool,
}
