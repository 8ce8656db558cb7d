//! SplitChecker: measures the Regions that a Store leads, and asks PD to split the large and the busy.
//! It also tells PD which of them share transactions.
//!
//! Place: store → split-check. Always restarted after a crash: it measures everything again.
//!
//! ```text
//! request ─► the replica's Meter ─ every tick, if it was used ─► core ─┬─► survey the engine
//!                 │    ▲                                               ├─► PD: split at these keys
//!  reports to PD ◄┘    └──────────────── size and load ────────────────┘
//! ```
//! An idle Region costs nothing between surveys. `docs/internals/regions.md` gives the rules.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: when to survey, report and split; `core/load.rs` picks the key for a busy Region, `core/relief.rs` says whether splitting it helps, and `core/queue.rs` picks the next survey |
//! | [`meter`] | counts and samples requests, on any thread |
//! | `sharing` | samples which Regions share transactions |
//! | [`actor`] | the shell, its messages, and the handle that the Store's other parts use |
pub mod actor;
pub mod core;
pub mod meter;
mod sharing;

pub use actor::{Gauge, SplitCheckHandle, SplitCheckParts, start};
pub use core::{SplitOptions, Usage};
pub use meter::Meter;
pub use sharing::PressureGauge;

#[cfg(test)]
mod tests;
