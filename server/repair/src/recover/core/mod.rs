//! Decides what a recovered cluster consists of.
//!
//! | file | subject |
//! |---|---|
//! | `report.rs` | what a surviving Store holds |
//! | `ranges.rs` | which replica each key continues from |
//! | `plan.rs` | members, ids, timestamps and transactions |
//! | `pd_rows.rs` | the changes to PD's rows |
mod pd_rows;
mod plan;
mod ranges;
mod report;

pub(super) use pd_rows::pd_rows;
pub use plan::{Plan, plan};
pub use ranges::{Loss, Part, Source};
pub use report::{NodeFiles, PdSummary, Position, Replica, Report, Transaction};
