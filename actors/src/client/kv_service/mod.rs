//! The service layer: one async function per command, shared by all gateways.
//!
//! Each type has one duty and uses only those below it.
//!
//! | type | module | duty |
//! |---|---|---|
//! | [`KvService`] | `commands` | the commands that gateways call |
//! | `SessionGateway` | `session_gateway` | forwards to the owner of an interactive transaction |
//! | `Hub`, `History` | `changes` | reads changes in commit order, for watches and jobs |
//! | `Leases` | `leases` | keys that expire together |
//! | `Queries` | `query` | sends the tasks of a query to Regions and merges their results |
//! | `Modules` | `modules` | stores and compiles WASM modules |
//! | `IndexBuilder` | `indexes` | builds and drops secondary indexes |
//! | `Coordinator` | `coordinator` | runs a transaction's steps and commits it |
//! | `CatalogCache` | `indexes` | this node's copy of the list of indexes |
//! | `SnapshotReader` | `reader` | reads at a timestamp |
//! | `LockResolver` | `resolver` | resolves the locks of other transactions |
//! | `Oracle` | `oracle` | timestamps and the cluster's time |
//! | `RegionClient` | `region_client` | routes requests to Regions and retries them |
mod changes;
mod commands;
pub(crate) mod coordinator;
mod error;
mod indexes;
mod leases;
mod modules;
mod offload;
mod oracle;
mod query;
mod reader;
mod region_client;
mod resolver;
mod session_gateway;
mod throttle;
mod types;

pub use changes::{ChangePage, ChangeReader, Watch, WatchEvents, WatchOptions};
pub(crate) use commands::ROWS_PER_SCAN;
pub use commands::{
    ExternalScan, KvService, LocalScan, Location, Loss, OpenScan, RowLimits, Staleness,
};
pub use error::ServiceError;
pub(crate) use indexes::IndexBuilder;
pub use leases::{Lease, LeaseList, LeaseRounds, Revoked};
pub use modules::ModuleInfo;
pub use query::{Query, QueryStats, ScanCost};
pub use types::{
    CallOptions, ResolvedLocks, ScanOptions, ScanPage, ServedBy, ServiceParts, StoppedBy, Swapped,
    TxnScanPage, Walked, WriteOutcome,
};

#[cfg(test)]
mod tests;
