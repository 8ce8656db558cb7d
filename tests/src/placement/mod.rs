//! The placement model: PD's real core and schedulers against modelled Stores and Regions.
//!
//! It holds no data and runs no Raft, so one thread can simulate a million Regions. A Region obeys a
//! command within a step, and a snapshot takes as long as its Stores need for its size. Like a real
//! sleeping Region, it reports only when it has changed or when PD asks.
//!
//! | file | subject |
//! |---|---|
//! | `pd.rs` | PD's core and planners, with rows in memory |
//! | `cluster.rs` | Stores and Regions, and the passing of time |
//! | `faults.rs` | dead, stalled and full Stores, and replicas that are out of service |
//! | `transactions.rs` | clients whose transactions span Regions, and the CPU time that they take |
//! | `measure.rs` | how balanced and how healthy the cluster is |
//! | [`story`] | the large run in `docs/reference/performance.md` |
//! | `chart.rs` | its picture |
#![allow(clippy::unwrap_used, reason = "this code runs in tests only: it may panic")]
mod chart;
mod cluster;
mod faults;
mod measure;
mod pd;
pub mod story;
mod transactions;

pub use cluster::{Cluster, ModelRegion, ModelStore, STEP};
pub use measure::{Moves, spread};
pub use pd::Pd;
pub use transactions::{Clients, Tenant};
