//! The service layer: one async function per command, shared by all gateways.
mod commands;

pub use crate::changes::{ChangePage, ChangeReader, Waiter, Watch, WatchEvents, WatchOptions};
pub use crate::error::ServiceError;
pub use crate::ingest::{CountedIngest, IngestOptions, Ingested};
pub use crate::leases::{Lease, LeaseList, LeaseRounds, Revoked};
pub(crate) use crate::queries::indexes::IndexBuilder;
pub use crate::queries::modules::ModuleInfo;
pub use crate::queries::query::{Query, QueryStats, ScanCost};
pub use crate::routing::BulkTurn;
pub use crate::transactions::remote::EtcdJob;
pub use crate::types::{
    CallOptions, ResolvedLocks, ScanOptions, ScanPage, ServedBy, ServiceParts, StoppedBy, Swapped,
    TxnScanPage, Walked, WriteOutcome,
};
pub(crate) use commands::ROWS_PER_SCAN;
pub use commands::{
    ExternalScan, KvService, LocalScan, Location, LockHolder, Loss, OldLocks, OpenScan, RowLimits,
    Staleness,
};

#[cfg(test)]
mod tests;
