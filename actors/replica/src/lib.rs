//! The Store and the actors that replicate and apply its Regions.
//!
//! ```text
//! request ─► store ─► (txn_scheduler) ─► region_peer ─┬─► log_writer ─► Raft log
//!                                                     └─► apply ─► RocksDB
//! ```
//!
//! | module | subject |
//! |---|---|
//! | [`store`] | creates and destroys replicas, serves requests, reports to PD |
//! | [`router`] | finds a Region's replica and its lease |
//! | [`ranges`] | which replica holds which keys; the steps of splits and merges |
//! | [`region_peer`] | one replica of one Region: Raft, leases, membership |
//! | [`support`] | support between Stores, on which leases rest |
//! | [`health`] | compares the Store with its peers, and decides whether it is sick |
//! | [`resolved`] | resolved timestamps, on which stale reads rest |
//! | [`changes`] | the journal of recent changes, and timestamps for raw writes |
//! | [`log_writer`] | persists the entries of all Regions with one sync |
//! | [`apply`] | applies committed entries and installs snapshots |
//! | [`snapshot`] | creates, sends and cleans up Region snapshots |
//! | [`split_check`] | measures size and load, and asks PD for splits |
//! | [`txn_scheduler`] | runs transaction commands on the Store's leaders |
//! | [`consistency`] | compares the checksums of a Region's replicas |
//! | [`deadlock`] | cluster-wide deadlock detection |
#[macro_use(planted)]
extern crate troupe_storage;

pub mod apply;
pub mod changes;
pub mod consistency;
pub mod deadlock;
pub mod health;
pub mod log_writer;
pub mod ranges;
pub mod region_peer;
pub mod resolved;
pub mod router;
pub mod snapshot;
pub mod split_check;
pub mod store;
pub mod support;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod txn_scheduler;
