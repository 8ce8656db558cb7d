//! Replaces a replica of a large Region under steady writes. Measures the impact on write latency
//! and checks that the receiver recovers from a kill at any stage. Run with `make replace GIB=4`.
//!
//! ```text
//!   load ──► 60 s baseline ──► PD moves the leader's replica to the fourth node ──► compare p99
//!                                      │
//!                                      └─► repeat: kill the receiver at a different stage,
//!                                          restart it, let it catch up, compare checksums
//! ```
//! | file | subject |
//! |---|---|
//! | [`rows`] | generating and loading the data |
//! | [`steady`] | writes at a fixed rate, and their latency |
//! | [`run`] | one run, from cluster creation to report |
//! | [`report`] | text and JSON reports |
//! | [`options`] | the `replace` command line |
//!
//! Reuses the cluster and snapshot fault injection from [`crate::nemesis`].
#![allow(clippy::unwrap_used, reason = "this code runs in tests only: it may panic")]
pub mod options;
pub mod report;
pub mod rows;
pub mod run;
pub mod steady;
