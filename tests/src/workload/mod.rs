//! Client operations and their observed results. These are plain data, so the same workload runs
//! against both the simulator and real processes.
//!
//! | file | subject |
//! |---|---|
//! | [`history`] | operations with their outcomes, in real-time order |
//! | [`generator`] | random operations with unique values |
//! | [`txn`] | list transactions and their outcomes |
#![allow(clippy::unwrap_used, reason = "this code runs in tests only: it may panic")]
pub mod generator;
pub mod history;
pub mod txn;

pub use generator::Generator;
pub use history::{History, Op, OpId, Outcome, Record, Value};
