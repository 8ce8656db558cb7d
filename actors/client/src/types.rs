//! The types that gateways exchange with the service layer.
use crate::access::Caller;
use crate::kv_service::{RowLimits, ServiceError};
use crate::memory::{MemoryShare, PartOfShare, Waiting};
use std::sync::Arc;
use troupe_runtime::env::Env;
use troupe_transport::Transport;
use troupe_transport::node::{PdCaller, RegionService, SharedDirectory};
use troupe_types::command::{Found, RawRow};
use troupe_types::request::Consistency;
use troupe_types::txn::TxnRow;
use troupe_types::{Code, Key, KeyRange, Moment, RegionId, StoreId, Timestamp, TraceTags};

/// Dependencies and limits of a [`crate::kv_service::KvService`].
pub struct ServiceParts {
    pub env: Env,
    /// The Stores on this node.
    pub local: Arc<dyn RegionService>,
    pub transport: Arc<dyn Transport>,
    /// Calls the PD leader, on whichever node it runs.
    pub pd: Arc<dyn PdCaller>,
    pub directory: SharedDirectory,
    /// Maximum total size of the rows that one request may read. Does not apply to paged scans.
    pub read_bytes: u64,
    pub row_limits: RowLimits,
    /// Memory limit shared by all requests. Covers request bodies, rows read and responses.
    pub in_flight_bytes: u64,
}

/// Per-request options.
#[derive(Clone, Debug)]
pub struct CallOptions {
    pub deadline: Moment,
    /// How fresh reads must be.
    pub consistency: Consistency,
    /// Traces that the request belongs to.
    pub tags: TraceTags,
    /// The memory charged to the request.
    pub memory: Arc<MemoryShare>,
    /// Whose permissions apply.
    pub caller: Caller,
}

impl CallOptions {
    /// Returns a copy that reads from leaders, which alone know the current state of locks.
    pub(crate) fn at_leaders(&self) -> Self {
        Self { consistency: Consistency::Leader, ..self.clone() }
    }

    /// Marks the request as waiting for a lock until the returned guard is dropped.
    ///
    /// # Errors
    /// `SERVER_BUSY` if waiting requests hold too much memory.
    pub(crate) fn wait_for_lock(&self) -> Result<Waiting, ServiceError> {
        self.memory.wait_for_lock().map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }
}

/// The replica that served a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServedBy {
    pub store: StoreId,
    pub region: RegionId,
}

/// The outcome of a batch of blind writes. Only changes that happen to share a command are atomic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOutcome {
    /// Number of changes written, including any superseded by a later change to the same key.
    pub written: u64,
    /// Keys that were not written or whose outcome is unknown, in key order. Only one is listed if
    /// the whole batch lacks permission.
    pub failed: Vec<(Key, ServiceError)>,
    /// Set if a single Region served the batch.
    pub served_by: Option<ServedBy>,
}

impl WriteOutcome {
    /// Reports that nothing from `first` on was written.
    pub(crate) fn refused(first: Key, error: ServiceError) -> Self {
        Self { failed: vec![(first, error)], ..Self::default() }
    }
}

/// Limits and direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanOptions {
    /// Maximum number of rows; at least 1.
    pub limit: u32,
    /// Maximum total size of keys and values. The first row is always returned.
    pub max_bytes: u64,
    /// Scan in descending key order.
    pub reverse: bool,
    /// Omit values.
    pub keys_only: bool,
}

/// One page of a scan.
#[derive(Debug)]
pub struct ScanPage<R = RawRow> {
    /// In scan order.
    pub rows: Vec<R>,
    /// The range left to scan; `None` on the last page.
    pub rest: Option<KeyRange>,
    pub stopped_by: StoppedBy,
    /// The memory reserved for `rows`. Must be kept for as long as the rows are.
    pub memory: PartOfShare,
}

/// One page of a transactional scan.
#[derive(Debug)]
pub struct TxnScanPage {
    /// In scan order.
    pub rows: Vec<TxnRow>,
    /// The range left to scan; `None` on the last page.
    pub rest: Option<KeyRange>,
    pub stopped_by: StoppedBy,
    /// The snapshot's timestamp. Scan `rest` at the same timestamp.
    pub read_ts: Timestamp,
    /// See [`ScanPage::memory`].
    pub memory: PartOfShare,
}

/// Why a scan stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoppedBy {
    /// The range is exhausted.
    End,
    /// The row limit was reached.
    Limit,
    /// The byte limit was reached.
    Bytes,
    /// Half of the request's time has elapsed.
    Time,
}

/// The result of a compare-and-swap: whether it succeeded, the previous value, and the replica
/// that served it.
pub type Swapped = (bool, Found, ServedBy);

/// The result of resolving the locks in a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResolvedLocks {
    /// Locks committed or rolled back.
    pub resolved: u64,
    /// Locks left in place because their transactions are alive.
    pub alive: u64,
}

/// The result of one step of a walk over the transactional key space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Walked {
    /// Locks resolved, or values removed.
    pub done: u64,
    /// The range left to walk; `None` when done.
    pub rest: Option<KeyRange>,
}
