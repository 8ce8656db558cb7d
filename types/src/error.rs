//! Error classes, stable error codes and Region errors.
use crate::ids::{RegionId, StoreId};
use crate::region::{Peer, Region};
use serde::{Deserialize, Serialize};

/// A category of error that tells the caller how to react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The same request may succeed later or elsewhere; it had no effect.
    Retry,
    /// The request conflicts with the current state.
    Conflict,
    /// The request is invalid.
    BadInput,
    /// The request may or may not have taken effect.
    Unknown,
    /// A bug or a damaged disk.
    Fatal,
}

/// An error in stored data. A crate that does not depend on the storage engine can convert all such
/// errors to its own type `Target` with one `From` impl. Without the parameter, the compiler would
/// reject that impl as overlapping with those for other foreign errors.
pub trait DataError<Target> {
    /// Formats the error with its causes.
    fn describe(&self) -> String;
}

/// Defines [`Code`], [`Code::ALL`] and [`Code::as_str`] from one list.
macro_rules! codes {
    ($($variant:ident = $name:literal,)*) => {
        /// Stable API error codes. They are never renamed, and each is documented in `docs/reference/errors.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
        pub enum Code {
            $($variant,)*
        }

        impl Code {
            /// All codes, in order of declaration.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            /// Returns the code as it appears in responses, e.g. `KEY_NOT_FOUND`.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

// Add new codes at the end: nodes exchange and store codes by position.
codes! {
    BadJson = "BAD_JSON",
    UnknownField = "UNKNOWN_FIELD",
    BadEncoding = "BAD_ENCODING",
    BadRange = "BAD_RANGE",
    BadCursor = "BAD_CURSOR",
    BadConsistency = "BAD_CONSISTENCY",
    BadParameter = "BAD_PARAMETER",
    BadHost = "BAD_HOST",
    IdempotencyUnsupported = "IDEMPOTENCY_UNSUPPORTED",
    ConfirmationNeeded = "CONFIRMATION_NEEDED",
    KeyNotFound = "KEY_NOT_FOUND",
    RegionNotFound = "REGION_NOT_FOUND",
    StoreNotFound = "STORE_NOT_FOUND",
    NotFound = "NOT_FOUND",
    MethodNotAllowed = "METHOD_NOT_ALLOWED",
    OperatorConflict = "OPERATOR_CONFLICT",
    StoreNotEmpty = "STORE_NOT_EMPTY",
    CasMismatch = "CAS_MISMATCH",
    TooLarge = "TOO_LARGE",
    NotUtf8 = "NOT_UTF8",
    ServerBusy = "SERVER_BUSY",
    RegionUnavailable = "REGION_UNAVAILABLE",
    NoQuorum = "NO_QUORUM",
    DiskFull = "DISK_FULL",
    PdUnavailable = "PD_UNAVAILABLE",
    NotReady = "NOT_READY",
    RequestTimeout = "REQUEST_TIMEOUT",
    Internal = "INTERNAL",
    ActorCrashed = "ACTOR_CRASHED",
    Corruption = "CORRUPTION",
    NotSupported = "NOT_SUPPORTED",
    DeadlineExceeded = "DEADLINE_EXCEEDED",
    OutcomeUnknown = "OUTCOME_UNKNOWN",
    SnapshotGone = "SNAPSHOT_GONE",
    TxnNotFound = "TXN_NOT_FOUND",
    LeaseNotFound = "LEASE_NOT_FOUND",
    TxnExpired = "TXN_EXPIRED",
    WriteConflict = "WRITE_CONFLICT",
    Deadlock = "DEADLOCK",
    LockWaitTimeout = "LOCK_WAIT_TIMEOUT",
    AlreadyExists = "ALREADY_EXISTS",
    AssertionFailed = "ASSERTION_FAILED",
    CommitTsExpired = "COMMIT_TS_EXPIRED",
    TxnRolledBack = "TXN_ROLLED_BACK",
    IdempotentInProgress = "IDEMPOTENT_IN_PROGRESS",
    IdempotencyMismatch = "IDEMPOTENCY_MISMATCH",
    NotAnInteger = "NOT_AN_INTEGER",
    DataNotReady = "DATA_NOT_READY",
    TxnOutcomeUnknown = "TXN_OUTCOME_UNKNOWN",
    TxnCommitted = "TXN_COMMITTED",
    OperatorRunning = "OPERATOR_RUNNING",
    Unauthenticated = "UNAUTHENTICATED",
    Forbidden = "FORBIDDEN",
    PrefixForbidden = "PREFIX_FORBIDDEN",
    RateLimited = "RATE_LIMITED",
    PlanInvalid = "PLAN_INVALID",
    PlanTooCostly = "PLAN_TOO_COSTLY",
    QueryFailed = "QUERY_FAILED",
    IndexNotFound = "INDEX_NOT_FOUND",
    IndexExists = "INDEX_EXISTS",
    ModuleInvalid = "MODULE_INVALID",
    ModuleNotFound = "MODULE_NOT_FOUND",
    JobNotFound = "JOB_NOT_FOUND",
    JobConflict = "JOB_CONFLICT",
    BackupInvalid = "BACKUP_INVALID",
    LocationUnavailable = "LOCATION_UNAVAILABLE",
}

impl Code {
    /// The inverse of [`Code::as_str`]. Returns `None` for a code that this build does not know.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.as_str() == name)
    }

    /// Returns a one-sentence, human-readable summary.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::BadJson => "The request body is not valid JSON for this operation",
            Self::UnknownField => "Unknown field or parameter",
            Self::BadEncoding => "A key or value is not encoded correctly",
            Self::BadRange => "The key range is inverted or incomplete",
            Self::BadCursor => "The cursor is not valid for this request",
            Self::BadConsistency => "The consistency parameters are invalid",
            Self::BadParameter => "A parameter has an invalid value",
            Self::BadHost => "The request's Host or Origin is not allowed",
            Self::Unauthenticated => "Valid credentials are required",
            Self::Forbidden => "The user may not do this",
            Self::PrefixForbidden => "The user has no permission for these keys",
            Self::RateLimited => "The client has reached one of its limits",
            Self::IdempotencyUnsupported => "This operation does not support Idempotency-Key",
            Self::ConfirmationNeeded => "This operation requires explicit confirmation",
            Self::KeyNotFound => "The key does not exist",
            Self::RegionNotFound => "There is no Region with this id",
            Self::StoreNotFound => "There is no Store with this id",
            Self::NotFound => "No resource exists at this path",
            Self::MethodNotAllowed => "The method is not allowed for this path",
            Self::OperatorConflict => "This change is not currently possible",
            Self::OperatorRunning => "Another operator is changing the Region",
            Self::StoreNotEmpty => "The Store still holds replicas",
            Self::CasMismatch => "The precondition failed",
            Self::TooLarge => "The request exceeds a size limit",
            Self::NotUtf8 => "A key or value cannot be returned in the requested encoding",
            Self::ServerBusy => "The node is too busy to handle the request",
            Self::RegionUnavailable => "The Region did not become available before the deadline",
            Self::NoQuorum => "The Region has no reachable majority",
            Self::DiskFull => "A Store's disk is full",
            Self::PdUnavailable => "The Placement Driver has no reachable leader",
            Self::NotReady => "The node is not ready for requests",
            Self::RequestTimeout => "The request body arrived too slowly",
            Self::Internal => "An internal server error occurred",
            Self::ActorCrashed => "The actor handling the request crashed and was restarted",
            Self::Corruption => "Stored data is corrupt",
            Self::NotSupported => "This build or cluster does not support the operation",
            Self::DeadlineExceeded => "The deadline passed; the request had no effect",
            Self::OutcomeUnknown => "The write may or may not have taken effect",
            Self::SnapshotGone => {
                "Old versions that the read needs may have been garbage-collected"
            }
            Self::TxnNotFound => "There is no such transaction",
            Self::LeaseNotFound => "The lease has expired or does not exist",
            Self::TxnExpired => "The transaction is no longer active",
            Self::WriteConflict => "Another transaction changed this key first",
            Self::Deadlock => "Transactions were waiting for each other",
            Self::LockWaitTimeout => "Another transaction holds the lock",
            Self::AlreadyExists => "The key already exists",
            Self::AssertionFailed => "An assertion about a key failed",
            Self::CommitTsExpired => "The commit timestamp is too old",
            Self::TxnRolledBack => "The transaction was rolled back",
            Self::IdempotentInProgress => "The same request is still running",
            Self::IdempotencyMismatch => {
                "The Idempotency-Key was already used for a different request"
            }
            Self::NotAnInteger => "A value is not a decimal integer",
            Self::PlanInvalid => "The query is not valid",
            Self::PlanTooCostly => "The query needs too much work or memory",
            Self::QueryFailed => "An expression failed for one of the rows",
            Self::IndexNotFound => "There is no index with this name",
            Self::IndexExists => "A different index already has this name",
            Self::ModuleInvalid => "The WebAssembly module is not valid",
            Self::ModuleNotFound => "There is no module with this name",
            Self::JobNotFound => "There is no job with this name",
            Self::JobConflict => "The job conflicts with the current state",
            Self::BackupInvalid => "The backup cannot be read",
            Self::LocationUnavailable => "The job's source or destination is unavailable",
            Self::DataNotReady => "No replica is as fresh as requested",
            Self::TxnOutcomeUnknown => "The transaction may or may not have committed",
            Self::TxnCommitted => "The transaction has already committed",
        }
    }

    /// Returns how the caller should handle this error.
    #[must_use]
    pub const fn class(self) -> Class {
        match self {
            Self::BadJson
            | Self::UnknownField
            | Self::BadEncoding
            | Self::BadRange
            | Self::BadCursor
            | Self::BadConsistency
            | Self::BadParameter
            | Self::BadHost
            | Self::Unauthenticated
            | Self::Forbidden
            | Self::PrefixForbidden
            | Self::IdempotencyUnsupported
            | Self::ConfirmationNeeded
            | Self::KeyNotFound
            | Self::RegionNotFound
            | Self::StoreNotFound
            | Self::NotFound
            | Self::MethodNotAllowed
            | Self::TooLarge
            | Self::NotUtf8
            | Self::NotSupported
            | Self::TxnNotFound
            | Self::IndexNotFound
            | Self::LeaseNotFound
            | Self::IdempotencyMismatch
            | Self::PlanInvalid
            | Self::PlanTooCostly
            | Self::QueryFailed
            | Self::ModuleInvalid
            | Self::ModuleNotFound
            | Self::JobNotFound
            | Self::BackupInvalid
            | Self::NotAnInteger => Class::BadInput,
            Self::OperatorConflict
            | Self::OperatorRunning
            | Self::StoreNotEmpty
            | Self::CasMismatch
            | Self::SnapshotGone
            | Self::TxnExpired
            | Self::WriteConflict
            | Self::Deadlock
            | Self::LockWaitTimeout
            | Self::AlreadyExists
            | Self::IndexExists
            | Self::JobConflict
            | Self::AssertionFailed
            | Self::CommitTsExpired
            | Self::TxnRolledBack
            | Self::TxnCommitted
            | Self::IdempotentInProgress => Class::Conflict,
            Self::ServerBusy
            | Self::RateLimited
            | Self::RegionUnavailable
            | Self::NoQuorum
            | Self::DiskFull
            | Self::PdUnavailable
            | Self::NotReady
            | Self::RequestTimeout
            | Self::DeadlineExceeded
            | Self::LocationUnavailable
            | Self::DataNotReady => Class::Retry,
            Self::ActorCrashed | Self::OutcomeUnknown | Self::TxnOutcomeUnknown => Class::Unknown,
            Self::Internal | Self::Corruption => Class::Fatal,
        }
    }

    /// Returns whether the same request may succeed if retried unchanged.
    #[must_use]
    pub fn is_retryable(self) -> bool {
        self.class() == Class::Retry
            || matches!(
                self,
                Self::OperatorRunning
                    | Self::LockWaitTimeout
                    | Self::CommitTsExpired
                    | Self::IdempotentInProgress
            )
    }
}

/// An error from a Region, its Store or its node. Every variant except
/// [`RegionError::OutcomeUnknown`] guarantees that a write had no effect and never will.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegionError {
    #[error("this Store does not lead Region {region}{}", elsewhere(leader.as_ref()))]
    NotLeader {
        region: RegionId,
        /// The current leader, if known.
        leader: Option<Peer>,
    },
    #[error("Store {store} has no Region {region}")]
    RegionNotFound { region: RegionId, store: StoreId },
    /// The request was routed with a stale epoch.
    #[error("Region {} has changed its range or members", current.id)]
    EpochNotMatch {
        current: Box<Region>,
        /// The Regions that `current` has just split off, as far as the Store knows them. They
        /// probably have their leaders on the same Store.
        siblings: Vec<Region>,
    },
    #[error("a key lies outside Region {region}")]
    KeyNotInRegion { region: RegionId },
    /// A queue is full, or the disk cannot keep up.
    #[error("{what} is busy; retry after {backoff_ms} ms")]
    ServerIsBusy { what: BusyReason, backoff_ms: u64 },
    /// Another leader's entry took the proposal's place, or the replica stopped before reading it.
    #[error("the proposal was dropped and had no effect")]
    StaleCommand,
    /// The replica is starting, installing a snapshot or changing leader.
    #[error("Region {region} is not ready: {why}")]
    NotReady { region: RegionId, why: NotReadyReason },
    /// The replica has stopped serving because it crashed too often or cannot apply an entry.
    #[error("Region {region} is halted on Store {store}")]
    RegionHalted { region: RegionId, store: StoreId },
    /// The request exceeds the maximum size of a Raft entry.
    #[error("{actual} bytes exceeds the Raft entry size limit ({limit})")]
    EntryTooLarge { actual: u64, limit: u64 },
    /// The reply to a read exceeds the maximum size of a message between nodes.
    #[error("the reply is {actual} bytes, but messages between nodes are limited to {limit}")]
    ReplyTooLarge { actual: u64, limit: u64 },
    #[error("the disk of Store {store} is full")]
    DiskFull { store: StoreId },
    /// The deadline passed before anything was proposed.
    #[error("the deadline passed while the request was queued")]
    DeadlineExceeded,
    /// The write was proposed and may or may not take effect.
    #[error("the outcome is unknown: {why}")]
    OutcomeUnknown { why: UnknownReason },
    /// A membership change, leader transfer, split or merge is not possible right now.
    #[error("the change was rejected: {why}")]
    ChangeRefused { why: String },
    /// The message came from another cluster or was addressed to another Store.
    #[error("the request was meant for another cluster or Store")]
    WrongRecipient,
    /// A request or stored data could not be decoded.
    #[error("cannot decode: {what}")]
    Malformed { what: String },
    /// A new leader cannot choose commit timestamps until it has an upper bound on the timestamps
    /// read under earlier leaders.
    #[error("the leader of Region {region} does not know the largest read timestamp yet")]
    MaxTimestampNotSynced { region: RegionId },
}

fn elsewhere(leader: Option<&Peer>) -> String {
    leader.map_or_else(String::new, |leader| format!("; Store {} does", leader.store))
}

/// The queue that was full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BusyReason {
    /// An actor's mailbox.
    Mailbox,
    /// A Region's in-flight proposals.
    Proposals,
    /// The forwarding stream to another node.
    Forwarding,
    ReadPool,
    /// Node-wide admission control.
    Node,
    /// A Store's transaction commands.
    TxnScheduler,
}

impl std::fmt::Display for BusyReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Mailbox => "a mailbox",
            Self::Proposals => "the Region's proposal queue",
            Self::Forwarding => "the stream to the leader's node",
            Self::ReadPool => "the read pool",
            Self::Node => "the node",
            Self::TxnScheduler => "the Store's queue of transactional commands",
        })
    }
}

/// Why a replica cannot serve yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NotReadyReason {
    /// The replica has no data yet.
    Uninitialised,
    /// The leader has not yet applied an entry of its own term.
    NewTerm,
    /// The replica is restarting after a crash.
    Restarting,
    /// A leader transfer is in progress.
    TransferringLeader,
    Stopping,
    /// The Store has not received the safe point from PD.
    SafePointUnknown,
    /// The Store cannot reach PD to verify that the request's timestamp has been issued.
    TimestampUnchecked,
    /// The replica has not applied the entries that a follower read needs.
    Lagging,
    /// The Region is frozen while it is merged into its neighbour.
    Merging,
}

impl std::fmt::Display for NotReadyReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Uninitialised => "it is waiting for a snapshot",
            Self::NewTerm => "it has a new leader",
            Self::Restarting => "it is restarting after a crash",
            Self::TransferringLeader => "it is transferring leadership",
            Self::Lagging => "it is lagging behind its leader",
            Self::Merging => "it is being merged into its neighbour",
            Self::Stopping => "its node is stopping",
            Self::SafePointUnknown => {
                "its Store has not received the safe point from the Placement Driver"
            }
            Self::TimestampUnchecked => {
                "its Store cannot reach the Placement Driver to check the timestamp"
            }
        })
    }
}

/// Why an outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UnknownReason {
    /// The deadline passed after the proposal.
    Deadline,
    /// The connection to the leader's node broke after the request was sent.
    ConnectionLost,
    /// The actor that held the proposal crashed.
    ActorCrashed,
    /// The replica was removed while the proposal was in flight.
    PeerRemoved,
    /// A snapshot replaced the log that held the proposal.
    Snapshot,
    /// The leader changed while a membership change was in flight.
    LeaderChanged,
    /// The reply exceeds the maximum size of a message between nodes.
    ReplyTooLarge,
}

impl std::fmt::Display for UnknownReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Deadline => "the deadline passed after the write was proposed",
            Self::ConnectionLost => "the connection to the leader's node was lost",
            Self::ActorCrashed => "the replica that held the write crashed",
            Self::PeerRemoved => "the replica was removed while the write was in flight",
            Self::LeaderChanged => "leadership moved while the change was in flight",
            Self::Snapshot => "a snapshot replaced the log that held the write",
            Self::ReplyTooLarge => "the reply is too large for a message between nodes",
        })
    }
}

impl RegionError {
    /// Returns the error for a request that was not routed by the version of `current`.
    #[must_use]
    pub fn epoch_not_match(current: &Region) -> Self {
        Self::EpochNotMatch { current: Box::new(current.clone()), siblings: Vec::new() }
    }

    /// Returns how the caller should handle this error.
    #[must_use]
    pub const fn class(&self) -> Class {
        match self {
            Self::NotLeader { .. }
            | Self::RegionNotFound { .. }
            | Self::EpochNotMatch { .. }
            | Self::KeyNotInRegion { .. }
            | Self::ServerIsBusy { .. }
            | Self::StaleCommand
            | Self::NotReady { .. }
            | Self::RegionHalted { .. }
            | Self::DiskFull { .. }
            | Self::DeadlineExceeded
            | Self::WrongRecipient
            | Self::MaxTimestampNotSynced { .. } => Class::Retry,
            Self::EntryTooLarge { .. } | Self::ReplyTooLarge { .. } => Class::BadInput,
            Self::ChangeRefused { .. } => Class::Conflict,
            Self::OutcomeUnknown { .. } => Class::Unknown,
            Self::Malformed { .. } => Class::Fatal,
        }
    }
}
