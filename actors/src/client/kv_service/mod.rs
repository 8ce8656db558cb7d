//! The service layer: one async function per command, shared by all gateways.
//!
//! Each type has one duty and uses only those below it.
//!
//! | type | module | duty |
//! |---|---|---|
//! | [`KvService`] | `commands` | the commands that gateways call |
//! | `SessionGateway` | `session_gateway` | forwards to the owner of an interactive transaction |
//! | `Leases` | `leases` | keys that expire together |
//! | `Coordinator` | `coordinator` | runs a transaction's steps and commits it |
//! | `Queries` | `query` | sends the tasks of a query to Regions and merges their results |
//! | `SnapshotReader` | `reader` | reads at a timestamp |
//! | `LockResolver` | `resolver` | resolves the locks of other transactions |
//! | `Oracle` | `oracle` | timestamps and the cluster's time |
//! | `RegionClient` | `region_client` | routes requests to Regions and retries them |
mod commands;
pub(crate) mod coordinator;
mod error;
mod leases;
mod oracle;
mod query;
mod reader;
mod region_client;
mod resolver;
mod session_gateway;
mod throttle;
mod types;

pub(crate) use commands::ROWS_PER_SCAN;
pub use commands::{KvService, Staleness};
pub use error::ServiceError;
pub use leases::{Lease, LeaseList, LeaseRounds, Revoked};
pub use query::{Query, QueryStats, ScanCost};
pub use types::{
    CallOptions, ResolvedLocks, ScanOptions, ScanPage, ServedBy, ServiceParts, StoppedBy, Swapped,
    TxnScanPage, Walked, WriteOutcome,
};

#[cfg(test)]
mod tests;
