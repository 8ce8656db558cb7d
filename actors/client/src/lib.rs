//! The caller's side of a request: everything between a gateway and the Regions.
//!
//! | module | subject |
//! |---|---|
//! | [`kv_service`] | the commands that gateways call, one function each |
//! | [`txn_session`] | interactive transactions, one actor each |
//! | [`background`] | the actors that call commands on a timer |
//! | `changes` | reads changes in commit order, for watches and jobs |
//! | `homes` | sets up and removes the homes of prefixes |
//! | `ingest` | sends sorted rows in bulk |
//! | `lane` | timestamps without a trip to PD, for homes that choose them |
//! | `leases` | keys that expire together |
//! | `queries` | queries, secondary indexes and WASM modules |
//! | `transactions` | timestamps, snapshot reads, commits, and the locks of other transactions |
//! | `routing` | routes requests to Regions and retries them |
//! | [`pd_client`] | locates and calls the PD leader |
//! | [`access`] | credentials, permissions and limits of users |
//! | [`stop_check`] | whether the cluster can do without a node |
//! | [`memory`] | memory limits for requests |
//! | [`scratch`] | temporary files for uploads |
//! | `types`, `error`, `offload`, `throttle` | what all of them share |
#[macro_use(planted)]
extern crate troupe_storage;

pub mod access;
pub mod background;
mod changes;
mod error;
mod homes;
mod ingest;
pub mod kv_service;
mod lane;
mod leases;
pub mod memory;
mod offload;
pub mod pd_client;
mod queries;
mod routing;
pub mod scratch;
pub mod stop_check;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod throttle;
mod transactions;
pub mod txn_session;
mod types;

use error::ServiceError;
use types::{
    CallOptions, ResolvedLocks, ScanOptions, ScanPage, ServedBy, ServiceParts, StoppedBy, Swapped,
    TxnScanPage, Walked, WriteOutcome,
};
