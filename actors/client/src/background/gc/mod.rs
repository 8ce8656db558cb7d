//! Garbage collection of old versions in the transactional space: advances the safe points.
//!
//! Place: node → gc, one per node. Always restarted after a crash: PD stores the safe points, and
//! an interrupted round simply starts again.
//!
//! Each actor talks only to its *local* PD, which rejects requests unless it is the leader. So at
//! most one actor is active, and after a leader change it stops at the first step that needs PD.
//! Two concurrent rounds would also be safe: safe points never move backwards, and each round does
//! its own wait after advancing the safe point.
//!
//! ```text
//! every interval, on the node that leads PD:
//!
//!   now − lifetime, or the lowest barrier ─► AdvanceTxnSafePoint(S) ─► durable in PD
//!   wait until every Store's cached safe point has expired     (store/safe_point.rs)
//!   resolve transactions that began below S                    (store/serve/last_locks.rs)
//!   AdvanceGcSafePoint(S) ─► Stores remove old versions        (store/collector.rs)
//!   delete expired values transactionally, covering part of the key space each round
//! ```
//! A failure ends the round; the next one begins with a later S.
//!
//! Transactions that began below S can no longer take locks, so any that have not committed are
//! rolled back. A transaction must therefore finish within the GC lifetime.
//!
//! The actor accepts no messages; it is driven by timers and responses. It reports its progress to
//! the local PD, for display at `/v1/gc`.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: the steps of a round |
//! | [`actor`] | the shell |
//!
//! | to change | see |
//! |---|---|
//! | what counts as garbage | `storage/src/gc.rs` |
//! | what a Store rejects below the safe point | `store/safe_point.rs` |
//! | when a Store runs GC | `store/collector.rs` |
//! | how locks are resolved and values removed | `kv_service/commands/gc.rs` |
//! | barriers | `pd_actor/src/core/gc.rs` |
pub mod actor;
pub mod core;

pub use actor::{GcActor, GcHandle, GcParts, start};
pub use core::GcOptions;

/// Maximum number of records scanned per step of the sweep for expired values.
pub const SWEEP_ROWS: u32 = crate::kv_service::ROWS_PER_SCAN;

#[cfg(test)]
mod tests;
