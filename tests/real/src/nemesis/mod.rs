//! Crash tests: real processes under load face kills, pauses, partitions and disk faults.
//!
//! ```text
//!   clients ──HTTP──► node 1 ┐            ┌── SIGKILL, SIGSTOP, SIGCONT
//!   (load)            node 2 ├─ process ◄─┤
//!      │              node 3 ┘            └── preloaded library: syncs and writes that fail or wait
//!      │                 └── gRPC ──► proxy of each node: a flow for each pair and direction
//!      ▼
//!   windows of the history ──► verdict: linearizable, nothing acknowledged lost, replicas equal
//! ```
//! | file | subject |
//! |---|---|
//! | [`cluster`] | the processes and their files |
//! | [`disk`] | disk faults, injected by a preloaded C library (`faulty_disk.c`) |
//! | [`links`] | network faults, injected by a proxy |
//! | [`api`], [`text`] | raw operations over HTTP and their outcomes; value encoding |
//! | [`load`] | clients and history windows |
//! | [`txn_api`], [`txns`] | transactional clients and their history |
//! | [`reshape`] | splits and merges throughout a run |
//! | [`keys`] | encryption, and rotations throughout a run |
//! | [`event`] | fault events, generated from the seed |
//! | [`inject`] | injecting and healing faults |
//! | [`sickness`], [`lasting`] | faults that last; what the clients of the other nodes get meanwhile |
//! | [`snapshots`], [`moment`] | events that force snapshots; stages of snapshot installation |
//! | [`regions`] | Region and replica status, as reported by the cluster |
//! | [`recovery`] | waiting until every Region is available again |
//! | [`lost`] | detecting lost writes |
//! | [`verdict`] | checks on each window and on the final state of the Stores |
//! | [`run`] | one run, from cluster creation to verdict |
//! | [`report`] | text and JSON reports |
//! | [`options`] | the `nemesis` command line |
#![allow(clippy::unwrap_used, reason = "this code runs in tests only: it may panic")]
pub mod api;
pub mod cluster;
pub mod disk;
pub mod event;
pub mod inject;
pub mod keys;
pub mod lasting;
pub mod links;
pub mod load;
pub mod lost;
pub mod moment;
pub mod nodes;
pub mod options;
pub mod recovery;
pub mod regions;
pub mod report;
pub mod reshape;
pub mod run;
pub mod sickness;
pub mod snapshots;
pub mod text;
pub mod txn_api;
pub mod txns;
pub mod verdict;
