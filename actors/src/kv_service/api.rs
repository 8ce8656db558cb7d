//! The types that gateways exchange with the service layer.
use super::core::{Causes, RegionCache};
use crate::env::{Env, Rng};
use crate::memory::{MemoryLimit, MemoryShare, PartOfShare};
use crate::node::{PdCaller, RegionService, SharedDirectory};
use crate::transport::Transport;
use std::sync::{Arc, Mutex, RwLock};
use tokio::sync::Semaphore;
use troupe_types::command::{Found, RawRow};
use troupe_types::request::Consistency;
use troupe_types::txn::TxnError;
use troupe_types::{Class, Code, Key, KeyRange, Moment, RegionId, StoreId, TraceTags};

/// Maximum number of traces that a node fetches concurrently. Each may take tens of MiB.
const MAX_CONCURRENT_TRACES: usize = 2;

/// The service layer. Cheap to clone.
#[derive(Clone)]
pub struct KvService(pub(super) Arc<Inner>);

/// Dependencies and limits of a [`KvService`].
pub struct ServiceParts {
    pub env: Env,
    /// The Stores on this node.
    pub local: Arc<dyn RegionService>,
    pub transport: Arc<dyn Transport>,
    /// Calls the PD leader, on whichever node it runs.
    pub pd: Arc<dyn PdCaller>,
    pub directory: SharedDirectory,
    /// Maximum size of a value.
    pub value_bytes: u64,
    /// Maximum total size of the rows that one request may read. Does not apply to paged scans.
    pub read_bytes: u64,
    /// Memory limit shared by all requests. Covers request bodies, rows read and responses.
    pub in_flight_bytes: u64,
}

pub(super) struct Inner {
    pub(super) parts: ServiceParts,
    /// Read by every request, written when a route changes. Uses a lock rather than copy-on-write
    /// because a crash changes thousands of leaders at the same time.
    pub(super) cache: RwLock<RegionCache>,
    pub(super) jitter: Mutex<Box<dyn Rng>>,
    pub(super) memory: Arc<MemoryLimit>,
    /// Limits concurrent trace fetches.
    pub(super) traces: Semaphore,
    pub(super) txn: super::txn::Shared,
}

impl KvService {
    /// Creates a service with an empty route cache.
    #[must_use]
    pub fn new(parts: ServiceParts) -> Self {
        let jitter = Mutex::new(parts.env.rngs.rng("kv_service"));
        let memory = MemoryLimit::new(parts.in_flight_bytes, "limits.in-flight-bytes");
        let (cache, traces) = (RwLock::default(), Semaphore::new(MAX_CONCURRENT_TRACES));
        let txn = super::txn::Shared::default();
        Self(Arc::new(Inner { parts, cache, jitter, memory, traces, txn }))
    }

    /// Returns the memory limit shared by all requests.
    #[must_use]
    pub fn memory(&self) -> &Arc<MemoryLimit> {
        &self.0.memory
    }

    /// Returns the environment that the service runs in.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.parts.env
    }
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
}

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
}

impl ServiceError {
    /// Creates an error that carries the history in `causes`.
    pub(super) fn new(code: Code, detail: impl Into<String>, causes: &Causes) -> Self {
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
        }
    }

    /// Wraps a transaction error returned by a Region.
    pub(super) fn of_txn(error: TxnError, causes: &Causes) -> Self {
        let detail = error.to_string();
        Self { txn: Some(Box::new(error.clone())), ..Self::new(error.code(), detail, causes) }
    }

    /// Creates the error for a reply that does not match its request.
    pub(super) fn unexpected(what: &impl std::fmt::Debug) -> Self {
        let reply: String = format!("{what:?}").chars().take(80).collect();
        Self::new(Code::Internal, format!("unexpected reply: {reply}"), &Causes::default())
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
    /// Keys that were not written or whose outcome is unknown, in key order.
    pub failed: Vec<(Key, ServiceError)>,
    /// Set if a single Region served the batch.
    pub served_by: Option<ServedBy>,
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
pub struct ScanPage {
    /// In scan order.
    pub rows: Vec<RawRow>,
    /// The range left to scan; `None` on the last page.
    pub rest: Option<KeyRange>,
    pub stopped_by: StoppedBy,
    /// The memory reserved for `rows`. Must be kept for as long as the rows are.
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
