//! Read commands and their replies.
use crate::ids::{Timestamp, UnixMillis};
use crate::key::{Key, KeyRange};
use crate::txn::{LockInfo, MvccHistory, ReadView, TxnRow, TxnValue};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One read on a snapshot of one Region. Expired raw values are never returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadCommand {
    /// Reads raw keys, in the order given.
    RawGet {
        /// Must not be empty.
        keys: Vec<Key>,
        /// The reply stops before the first value that would exceed this total.
        max_bytes: u64,
    },
    /// Reads a page of raw rows.
    RawScan {
        /// Must lie inside the Region.
        range: KeyRange,
        /// Maximum number of rows; at least 1.
        limit: u32,
        /// Maximum size of keys and values. The first row may exceed it, up to [`super::SMALL_VALUE`];
        /// beyond that, only its size is returned ([`ReadReply::TooLong`]).
        max_bytes: u64,
        reverse: bool,
        keys_only: bool,
    },
    /// Computes the count, size and order-independent checksum of raw rows.
    RawChecksum {
        /// Must lie inside the Region.
        range: KeyRange,
        /// Maximum number of rows to scan.
        limit: u32,
    },
    /// Reads PD's rows.
    SystemScan {
        /// Must lie inside the system Region.
        range: KeyRange,
    },
    /// Reads transactional keys, in the order given.
    TxnGet {
        /// Must not be empty.
        keys: Vec<Key>,
        view: ReadView,
        keys_only: bool,
        /// The reply stops before the first value that would exceed this total.
        max_bytes: u64,
    },
    /// Reads a page of transactional rows, stopping at the first blocking lock.
    TxnScan {
        /// Must lie inside the Region.
        range: KeyRange,
        view: ReadView,
        /// Maximum number of rows; at least 1.
        limit: u32,
        /// Maximum size of keys and values. The first row may exceed it, up to [`super::SMALL_VALUE`];
        /// beyond that, only its size is returned ([`ReadReply::TooLong`]).
        max_bytes: u64,
        reverse: bool,
        keys_only: bool,
    },
    /// Reads the flushed but uncommitted writes of a larger-than-memory transaction.
    TxnBufferGet {
        /// Must not be empty.
        keys: Vec<Key>,
        start_ts: Timestamp,
    },
    /// Lists the locks of transactions that started at or before `max_ts`.
    ScanLocks {
        /// Must lie inside the Region.
        range: KeyRange,
        max_ts: Timestamp,
        /// Maximum number of locks; at least 1.
        limit: u32,
    },
    /// Reads a key's lock and versions.
    MvccByKey {
        key: Key,
        /// Newer versions are omitted.
        newest: Timestamp,
    },
    /// Reads the lock and versions of the first key in the range that a transaction touched.
    MvccByStart {
        /// Must lie inside the Region.
        range: KeyRange,
        start_ts: Timestamp,
    },
    /// Lists keys whose newest value has expired by `now`, so that they can be removed.
    ScanExpired {
        /// Must lie inside the Region.
        range: KeyRange,
        now: UnixMillis,
        /// Maximum number of keys; at least 1.
        limit: u32,
        /// Maximum number of rows to scan.
        max_rows: u32,
    },
    /// Like [`ReadCommand::MvccByKey`], with a limit on the size of the reply.
    History {
        key: Key,
        /// Newer versions are omitted.
        newest: Timestamp,
        /// If the reply would be larger, only its size is returned ([`ReadReply::TooLong`]).
        max_bytes: u64,
    },
    /// Runs part of a query over transactional rows, stopping at the first blocking lock.
    Query(Box<QueryTask>),
}

/// A query's work in one Region. The plan and the output are encoded, because their types belong to
/// the coprocessor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTask {
    /// Must lie inside the Region.
    pub range: KeyRange,
    /// If set, the task reads only those of these keys that are in `range`. They must be sorted.
    pub keys: Option<Vec<Key>>,
    pub view: ReadView,
    pub plan: Bytes,
    /// Whether the plan calls WASM modules.
    pub calls_modules: bool,
    /// The code of those modules. Sent only after [`ReadReply::ModuleMissing`].
    pub code: Vec<Bytes>,
    /// Maximum size of the result once it is decoded.
    pub max_bytes: u64,
}

/// The result of a [`QueryTask`] for the start of its range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryPage {
    pub output: Bytes,
    /// The memory that `output` needs, encoded or decoded.
    pub memory_bytes: u64,
    /// The task stopped because of its `max_bytes`.
    pub is_full: bool,
    /// `output` ends with an error, which another task for `rest` would only repeat.
    pub has_failed: bool,
    /// Total size of the user keys and values that it read.
    pub scanned_bytes: u64,
    /// The number of other versions, deleted rows and expired rows that it stepped over.
    pub skipped_rows: u64,
    /// The result came from the Store's cache, so nothing was read.
    pub is_cached: bool,
    /// The range still to scan, if any.
    pub rest: Option<KeyRange>,
    /// The lock that must be resolved before reading `rest`.
    pub lock: Option<Box<LockInfo>>,
}

impl ReadCommand {
    /// Returns whether all requested keys are within `range`.
    #[must_use]
    pub fn is_inside(&self, range: &KeyRange) -> bool {
        match self {
            Self::RawGet { keys, .. }
            | Self::TxnGet { keys, .. }
            | Self::TxnBufferGet { keys, .. } => keys.iter().all(|key| range.contains(key)),
            Self::MvccByKey { key, .. } | Self::History { key, .. } => range.contains(key),
            Self::RawScan { range: part, .. }
            | Self::RawChecksum { range: part, .. }
            | Self::SystemScan { range: part }
            | Self::TxnScan { range: part, .. }
            | Self::ScanLocks { range: part, .. }
            | Self::MvccByStart { range: part, .. }
            | Self::ScanExpired { range: part, .. } => range.covers(part),
            Self::Query(task) => range.covers(&task.range),
        }
    }

    /// Returns the size limit for the reply, if the command has one.
    #[must_use]
    pub fn max_bytes(&self) -> Option<u64> {
        match self {
            Self::RawGet { max_bytes, .. }
            | Self::RawScan { max_bytes, .. }
            | Self::TxnGet { max_bytes, .. }
            | Self::TxnScan { max_bytes, .. }
            | Self::History { max_bytes, .. } => Some(*max_bytes),
            Self::Query(task) => Some(task.max_bytes),
            Self::RawChecksum { .. }
            | Self::SystemScan { .. }
            | Self::TxnBufferGet { .. }
            | Self::ScanLocks { .. }
            | Self::MvccByKey { .. }
            | Self::MvccByStart { .. }
            | Self::ScanExpired { .. } => None,
        }
    }

    /// Returns the read view, if this is a transactional get, scan or query.
    #[must_use]
    pub fn view(&self) -> Option<&ReadView> {
        match self {
            Self::TxnGet { view, .. } | Self::TxnScan { view, .. } => Some(view),
            Self::Query(task) => Some(&task.view),
            Self::RawGet { .. }
            | Self::RawScan { .. }
            | Self::RawChecksum { .. }
            | Self::SystemScan { .. }
            | Self::TxnBufferGet { .. }
            | Self::ScanLocks { .. }
            | Self::MvccByKey { .. }
            | Self::MvccByStart { .. }
            | Self::ScanExpired { .. }
            | Self::History { .. } => None,
        }
    }
}

/// A row returned by a raw read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawRow {
    /// Stored key.
    pub key: Key,
    /// User value; empty for `keys_only`.
    pub value: Bytes,
    pub expires_at: Option<UnixMillis>,
}

/// An order-independent checksum of raw rows. Combine partial sums with [`RawChecksum::merge`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawChecksum {
    /// XOR over rows of XXH3-64 of (user key length as 4 bytes little endian, user key, user value).
    pub xor: u64,
    pub rows: u64,
    /// Total size of the user keys and values.
    pub bytes: u64,
}

impl RawChecksum {
    /// Adds one row.
    pub fn add(&mut self, user_key: &[u8], value: &[u8]) {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        let key_len = u32::try_from(user_key.len()).unwrap_or(u32::MAX);
        hash.update(&key_len.to_le_bytes());
        hash.update(user_key);
        hash.update(value);
        self.xor ^= hash.digest();
        self.rows += 1;
        self.bytes += (user_key.len() + value.len()) as u64;
    }

    /// Adds the checksum of another set of rows.
    pub fn merge(&mut self, other: &Self) {
        self.xor ^= other.xor;
        self.rows += other.rows;
        self.bytes += other.bytes;
    }
}

/// The reply to a [`ReadCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadReply {
    /// Reply to [`ReadCommand::RawGet`]: one entry per key, for as many keys as fit.
    Values(Vec<Option<RawRow>>),
    /// Reply to [`ReadCommand::RawScan`] and [`ReadCommand::SystemScan`].
    Rows {
        /// In scan order.
        rows: Vec<RawRow>,
        /// The range still to scan, if any.
        rest: Option<KeyRange>,
    },
    /// Reply to [`ReadCommand::RawChecksum`].
    Checksum {
        /// Covers only the rows scanned.
        sum: RawChecksum,
        /// The range still to scan, if any.
        rest: Option<KeyRange>,
    },
    /// Reply to [`ReadCommand::TxnBufferGet`] and [`ReadCommand::TxnGet`]: one entry per key. The
    /// latter returns only as many keys as fit.
    TxnValues(Vec<TxnValue>),
    /// Reply to [`ReadCommand::TxnScan`].
    TxnRows {
        /// In scan order.
        rows: Vec<TxnRow>,
        /// The range still to scan, if any.
        rest: Option<KeyRange>,
        /// The lock that ended the page, which must be resolved before reading `rest`. With
        /// [`crate::txn::ReadIsolation::ReadCommitted`], a lock that the scan ignored.
        lock: Option<Box<LockInfo>>,
    },
    /// Reply to [`ReadCommand::ScanLocks`].
    Locks {
        /// In key order.
        locks: Vec<LockInfo>,
        /// The range still to scan, if any.
        rest: Option<KeyRange>,
    },
    /// Reply to [`ReadCommand::MvccByKey`], [`ReadCommand::MvccByStart`] and
    /// [`ReadCommand::History`].
    Mvcc(Option<Box<MvccHistory>>),
    /// Reply to [`ReadCommand::ScanExpired`].
    Expired {
        /// Each key with the commit timestamp of its expired value.
        keys: Vec<(Key, Timestamp)>,
        /// The range still to scan, if any.
        rest: Option<KeyRange>,
    },
    /// The first value or row does not fit in `max_bytes`. Holds the number of bytes required.
    TooLong(u64),
    Query(Box<QueryPage>),
    /// The task must be sent again, with the code of its modules.
    ModuleMissing,
    /// Refuses a read with [`crate::txn::ReadIsolation::Current`]. This is the latest commit that it found.
    Newer {
        key: Key,
        commit_ts: Timestamp,
    },
}
