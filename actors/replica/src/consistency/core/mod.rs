//! The decisions of a checker. Pure.
//!
//! | file | subject |
//! |---|---|
//! | `schedule.rs` | which check starts when |
//! | `verdict.rs` | what the checksums prove |
mod schedule;
mod verdict;

pub use schedule::{MAX_WAITING, Next, Schedule};
pub use verdict::{Comparison, Inquiry, MAX_COMPARISONS};
