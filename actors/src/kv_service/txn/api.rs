//! The types that gateways exchange with the coordinator.
use crate::kv_service::StoppedBy;
use crate::memory::PartOfShare;
use troupe_types::txn::TxnRow;
use troupe_types::{KeyRange, Timestamp};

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
    /// See [`crate::kv_service::ScanPage::memory`].
    pub memory: PartOfShare,
}

/// The result of resolving the locks in a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResolvedLocks {
    /// Locks committed or rolled back.
    pub resolved: u64,
    /// Locks left in place because their transactions are alive.
    pub alive: u64,
}
