//! Operations, conditions and whole transactions that gateways submit to the coordinator.
use super::TxnRow;
use super::deadlock::LockWait;
use super::error::TxnError;
use super::patch::{FieldTest, Patch};
use super::whole::{WholeReply, WholeRequest};
use crate::error::Code;
use crate::ids::{StoreId, Timestamp, UnixMillis};
use crate::key::{Key, KeyRange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// How long a transaction waits for a lock, unless its settings say otherwise.
pub const DEFAULT_LOCK_WAIT_MS: u64 = 1000;

/// How a transaction handles conflicts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TxnMode {
    /// Conflicts are detected at commit.
    #[default]
    Optimistic,
    /// Keys are locked before they are read for update.
    Pessimistic,
}

/// The isolation level of a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TxnIsolation {
    /// All reads see one snapshot. Write skew is possible.
    #[default]
    Snapshot,
    /// Equivalent to running transactions one at a time. Reads are validated at commit.
    Serializable,
}

/// How a transaction commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitProtocol {
    /// One-phase commit if all keys are in one Region, otherwise async commit if there are few
    /// keys, otherwise two-phase commit.
    #[default]
    Auto,
    /// Async commit if there are few keys, otherwise two-phase commit.
    Async,
    TwoPhase,
}

/// Per-transaction options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnSettings {
    pub mode: TxnMode,
    pub isolation: TxnIsolation,
    pub commit: CommitProtocol,
    /// How long to wait for a conflicting lock. Defaults to one second.
    pub lock_wait_ms: Option<u64>,
}

/// One step of a transaction. Each step sees the effects of earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    /// Reads a key. Returns [`TxnOpResult::Value`].
    Get {
        key: Key,
        /// A pessimistic transaction also locks the key. An optimistic one checks at commit that it
        /// has not changed.
        for_update: bool,
        keys_only: bool,
    },
    /// Reads the rows of a range in key order. Returns [`TxnOpResult::Rows`].
    Scan {
        /// Must be in the transactional key space.
        range: KeyRange,
        /// Maximum number of rows; at least 1.
        limit: u32,
        reverse: bool,
        keys_only: bool,
    },
    /// Stores a value. Returns [`TxnOpResult::Done`].
    Put {
        key: Key,
        value: Bytes,
        /// Time to live in milliseconds, counted from this step.
        ttl_ms: Option<u64>,
    },
    /// Stores a value, or fails with `ALREADY_EXISTS`. Returns [`TxnOpResult::Done`].
    Insert {
        key: Key,
        value: Bytes,
        /// As in [`TxnOp::Put`].
        ttl_ms: Option<u64>,
    },
    /// Removes a key. Returns [`TxnOpResult::Done`].
    Delete { key: Key },
    /// Adds to a decimal integer, treating a missing key as 0. Returns [`TxnOpResult::Value`] with
    /// the sum, or fails with `NOT_AN_INTEGER`.
    Add { key: Key, by: i64 },
    /// Locks keys without changing them. Returns [`TxnOpResult::Done`].
    Lock {
        keys: Vec<Key>,
        /// `Some(0)` means do not wait; `None` uses the transaction's setting.
        wait_ms: Option<u64>,
    },
    /// Deletes the first rows of a range that no other transaction has locked. Returns them in
    /// [`TxnOpResult::Taken`].
    Take {
        /// Must be in the transactional key space.
        range: KeyRange,
        /// Maximum number of rows; at least 1.
        limit: u32,
    },
    /// Sets a key's TTL and keeps its value. Returns [`TxnOpResult::Value`] with the value omitted.
    Touch {
        key: Key,
        /// As in [`TxnOp::Put`]. `None` means that the key never expires.
        ttl_ms: Option<u64>,
    },
    /// Runs `op`, which must write one key, and binds that key to a lease. Returns `op`'s result.
    Leased {
        /// The lease id, which is the timestamp at which it was granted.
        lease: Timestamp,
        #[serde(deserialize_with = "crate::codec::not_nested")]
        op: Box<TxnOp>,
    },
    /// Changes fields of a JSON document and keeps its expiry. Returns [`TxnOpResult::Value`] with the
    /// new document. Fails with `KEY_NOT_FOUND`, with `CAS_MISMATCH` if a test fails, and with
    /// `ASSERTION_FAILED` if the value is not JSON or a field is missing or has the wrong type.
    Patch {
        key: Key,
        patch: Patch,
        /// Omit the document from the result.
        keys_only: bool,
    },
}

impl TxnOp {
    /// Returns the underlying step, unwrapping [`TxnOp::Leased`].
    #[must_use]
    pub fn without_lease(&self) -> &Self {
        if let Self::Leased { op, .. } = self { op } else { self }
    }

    /// Returns the key that the step writes, if it is a single-key write.
    #[must_use]
    pub fn written_key(&self) -> Option<&Key> {
        match self.without_lease() {
            Self::Put { key, .. }
            | Self::Insert { key, .. }
            | Self::Delete { key }
            | Self::Add { key, .. }
            | Self::Touch { key, .. }
            | Self::Patch { key, .. } => Some(key),
            Self::Get { .. }
            | Self::Scan { .. }
            | Self::Lock { .. }
            | Self::Take { .. }
            | Self::Leased { .. } => None,
        }
    }

    /// Returns the keys that the step names. A range counts with its start.
    #[must_use]
    pub fn keys(&self) -> &[Key] {
        match self.without_lease() {
            Self::Lock { keys, .. } => keys,
            Self::Get { key, .. } => std::slice::from_ref(key),
            Self::Scan { range, .. } | Self::Take { range, .. } => {
                std::slice::from_ref(&range.start)
            }
            write => write.written_key().map_or(&[], std::slice::from_ref),
        }
    }

    /// Estimates the size of the step's keys and values.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        match self {
            Self::Put { key, value, .. } | Self::Insert { key, value, .. } => {
                key.len() + value.len()
            }
            Self::Get { key, .. }
            | Self::Delete { key }
            | Self::Add { key, .. }
            | Self::Touch { key, .. } => key.len(),
            Self::Scan { range, .. } | Self::Take { range, .. } => {
                range.start.len() + range.end.len()
            }
            Self::Patch { key, patch, .. } => key.len() + patch.approximate_bytes(),
            Self::Lock { keys, .. } => keys.iter().map(Key::len).sum(),
            // The lease binding stores the key a second time.
            Self::Leased { op, .. } => op.approximate_bytes() * 2,
        }
    }
}

/// The result of a [`TxnOp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOpResult {
    /// The step succeeded and takes effect on commit.
    Done,
    /// The row, if there is one. `commit_ts` is 0 if the transaction itself wrote it.
    Value(Option<TxnRow>),
    /// Rows of a scan.
    Rows {
        /// In scan order.
        rows: Vec<TxnRow>,
        /// The range still to scan, if any.
        rest: Option<KeyRange>,
    },
    /// Rows that were taken.
    Taken {
        /// In key order.
        rows: Vec<TxnRow>,
        stopped_by: TakeStop,
        /// Where to resume if the step hit its limit on skipping deleted rows. Retrying from the
        /// same start would stop at the same key.
        next: Option<Key>,
    },
}

/// Why [`TxnOp::Take`] returned no more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TakeStop {
    /// The requested number of rows was taken.
    Limit,
    /// The range has no more rows.
    End,
    /// The remaining rows are locked, or have changed since this transaction started.
    Locked,
    /// The step reached its limit on rows or bytes read.
    Bytes,
}

/// How two values are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

/// A test on a key. A missing key has version 0 and no fields; otherwise it satisfies only
/// [`Condition::Exists`] with `false` and [`Condition::Value`] with [`Comparison::Ne`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Exists(bool),
    /// Compares the value as bytes.
    Value(Comparison, Bytes),
    /// Compares the value as a decimal integer, or fails with `NOT_AN_INTEGER`.
    Int(Comparison, i64),
    /// Compares the commit timestamp, which is 0 for a missing key.
    Version(Comparison, Timestamp),
    /// Tests the field at a JSON Pointer. Fails with `ASSERTION_FAILED` if the value is not JSON, or
    /// the field cannot be ordered against the operand.
    Field(String, FieldTest),
}

/// A condition on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnCompare {
    pub key: Key,
    pub condition: Condition,
}

impl TxnCompare {
    /// Returns the size of the key and of the value that it is compared with.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        match &self.condition {
            Condition::Value(_, value) => self.key.len() + value.len(),
            Condition::Field(path, test) => self.key.len() + path.len() + test.approximate_bytes(),
            Condition::Exists(_) | Condition::Int(..) | Condition::Version(..) => self.key.len(),
        }
    }
}

/// A single-request transaction. Runs `then` if all conditions hold, and `otherwise` if not. The
/// server retries it on conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneShot {
    pub conditions: Vec<TxnCompare>,
    pub then: Vec<TxnOp>,
    pub otherwise: Vec<TxnOp>,
    pub settings: TxnSettings,
    /// If set, the transaction commits at most once, however often it is sent.
    pub idempotency: Option<Idempotency>,
}

impl OneShot {
    /// Estimates the size of the conditions and of both branches.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        let steps = self.then.iter().chain(&self.otherwise).map(TxnOp::approximate_bytes);
        self.conditions.iter().map(TxnCompare::approximate_bytes).chain(steps).sum()
    }

    /// Returns whether both branches are read-only.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.then.iter().chain(&self.otherwise).all(|op| match op {
            TxnOp::Get { .. } | TxnOp::Scan { .. } | TxnOp::Lock { .. } => true,
            TxnOp::Put { .. }
            | TxnOp::Insert { .. }
            | TxnOp::Delete { .. }
            | TxnOp::Add { .. }
            | TxnOp::Take { .. }
            | TxnOp::Touch { .. }
            | TxnOp::Patch { .. }
            | TxnOp::Leased { .. } => false,
        })
    }

    /// Returns whether either branch contains a [`TxnOp::Take`].
    #[must_use]
    pub fn takes_rows(&self) -> bool {
        self.then.iter().chain(&self.otherwise).any(|op| matches!(op, TxnOp::Take { .. }))
    }
}

/// Identifies a request that must take effect at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// Chosen by the client, 1 to 255 bytes.
    pub key: String,
    /// A hash of the request. A different request with the same key is rejected.
    pub fingerprint: u64,
}

/// Outcome of a [`OneShot`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneShotOutcome {
    /// Whether the conditions held.
    pub succeeded: bool,
    /// For a transaction without writes, this is the read timestamp.
    pub commit_ts: Timestamp,
    pub attempts: u32,
    /// One result per step.
    pub results: Vec<TxnOpResult>,
    /// Whether the request had already committed under this idempotency key and was not rerun.
    pub repeated: bool,
    pub committed_by: CommittedBy,
}

/// How a transaction committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommittedBy {
    /// There was nothing to commit.
    #[default]
    Nothing,
    OnePhase,
    Async,
    TwoPhase,
}

/// Identifies an interactive transaction by its owner, its start timestamp and a nonce that
/// [records its user](Self::belongs_to). It is no secret. Formatted as `tx_<store>-<start_ts>-<nonce in base 36>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId {
    /// A Store on the node that owns the transaction.
    pub store: StoreId,
    pub start_ts: Timestamp,
    pub nonce: u64,
}

/// A request to the node that owns an interactive transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionRequest {
    /// Begins a transaction on this node. Returns [`SessionReply::State`].
    Begin {
        settings: TxnSettings,
        /// The transaction is rolled back after this long without a request.
        idle_ms: u64,
    },
    /// Runs steps in order. Returns [`SessionReply::Results`].
    Ops { id: TxnId, ops: Vec<TxnOp> },
    /// Commits the transaction. Idempotent. Returns [`SessionReply::State`].
    Commit {
        id: TxnId,
        /// Ensures that the request commits at most once.
        idempotency: Option<Idempotency>,
    },
    /// Rolls the transaction back. Idempotent. Returns [`SessionReply::State`].
    Rollback { id: TxnId },
    /// Resets the idle timeout. Returns [`SessionReply::State`].
    KeepAlive { id: TxnId },
    /// Returns [`SessionReply::State`].
    Status { id: TxnId },
    /// Lists this node's open transactions. Returns [`SessionReply::Open`].
    List,
    /// Runs steps in order. If the reply would exceed `max_bytes`, undoes them and fails with
    /// [`super::TxnError::ReplyTooLong`].
    OpsWithin { id: TxnId, ops: Vec<TxnOp>, max_bytes: u64 },
    /// Like [`Self::Begin`], for the user with this id instead of 0. It never leaves its node.
    BeginAs { settings: TxnSettings, idle_ms: u64, user: u64 },
    /// Runs a request that needs no session, and gives up after `within_ms`. Returns
    /// [`SessionReply::Whole`]. Needs [`crate::version::Feature::WholeRequests`].
    Whole { request: WholeRequest, within_ms: u64 },
}

impl SessionRequest {
    /// Returns the transaction that the request refers to, if any.
    #[must_use]
    pub fn id(&self) -> Option<TxnId> {
        match self {
            Self::Ops { id, .. }
            | Self::OpsWithin { id, .. }
            | Self::Commit { id, .. }
            | Self::Rollback { id }
            | Self::KeepAlive { id }
            | Self::Status { id } => Some(*id),
            Self::Begin { .. } | Self::BeginAs { .. } | Self::List | Self::Whole { .. } => None,
        }
    }

    /// Like [`SessionRequest::id`], for changing it.
    pub fn id_mut(&mut self) -> Option<&mut TxnId> {
        match self {
            Self::Ops { id, .. }
            | Self::OpsWithin { id, .. }
            | Self::Commit { id, .. }
            | Self::Rollback { id }
            | Self::KeepAlive { id }
            | Self::Status { id } => Some(id),
            Self::Begin { .. } | Self::BeginAs { .. } | Self::List | Self::Whole { .. } => None,
        }
    }

    /// Returns the approximate size of the request's steps, for memory and queue limits.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        const STEP_OVERHEAD: usize = 32;
        match self {
            Self::Ops { ops, .. } | Self::OpsWithin { ops, .. } => {
                ops.iter().map(|op| op.approximate_bytes() + STEP_OVERHEAD).sum()
            }
            Self::Whole { request, .. } => request.approximate_bytes(),
            Self::Begin { .. }
            | Self::BeginAs { .. }
            | Self::Commit { .. }
            | Self::Rollback { .. }
            | Self::KeepAlive { .. }
            | Self::Status { .. }
            | Self::List => 0,
        }
    }

    /// Returns whether the request is safe to resend.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Commit { .. }
            | Self::Rollback { .. }
            | Self::KeepAlive { .. }
            | Self::Status { .. }
            | Self::List => true,
            Self::Whole { request, .. } => request.is_read_only(),
            Self::Begin { .. }
            | Self::BeginAs { .. }
            | Self::Ops { .. }
            | Self::OpsWithin { .. } => false,
        }
    }
}

/// The reply to a [`SessionRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionReply {
    State(SessionState),
    Results(Vec<TxnOpResult>),
    /// The node's open transactions.
    Open(Vec<SessionState>),
    /// The commands waiting for locks on the queried Store.
    Waits(Vec<LockWait>),
    Whole(WholeReply),
}

/// The state of an interactive transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionState {
    pub id: TxnId,
    /// `None` if the owner is gone.
    pub settings: Option<TxnSettings>,
    pub phase: SessionPhase,
    /// Number of keys written or locked, as far as known.
    pub keys: u64,
    /// Time until the transaction expires if it receives no requests.
    pub expires_in_ms: u64,
    pub began_at: UnixMillis,
}

/// Phase of an interactive transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionPhase {
    /// Accepting steps.
    Open,
    Committing,
    Committed {
        /// For a transaction without writes, this is the read timestamp.
        commit_ts: Timestamp,
        /// Known only if the reply comes from the owner.
        by: Option<CommittedBy>,
    },
    RolledBack,
    /// The owner is not responding, or is still waiting for the result of a commit.
    Unknown,
}

/// A coordinator error, in the form sent by the owner of an interactive transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{}: {detail}", code.as_str())]
pub struct SessionError {
    pub code: Code,
    /// A human-readable explanation.
    pub detail: String,
    /// The underlying error from a Region, if any.
    pub txn: Option<Box<TxnError>>,
}

/// The result of a [`SessionRequest`].
pub type SessionResult = Result<SessionReply, SessionError>;
