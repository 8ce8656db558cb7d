//! ConsistencyChecker: compares the replicas of a Region, and quarantines those that differ.
//!
//! Place: store → consistency, one per Store. It checks the Regions that the Store leads, one at a
//! time. Always restarted after a crash, which loses only the check in progress.
//! `docs/internals/regions.md` describes the protocol and why it raises no false alarms.
//!
//! ```text
//! checker ─ Check entry ─► Raft ─► Apply, on every Store: pins an engine snapshot
//!    ├───── Await, Checksum ─────► every Store: hashes the pinned snapshot on its own thread
//!    │      checksums differ? compare again at a new index
//!    └───── Quarantine ──────────► the Stores of the minority
//! ```
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: which check is next, and what the checksums prove |
//! | `actor.rs` | the shell, and its message |
//! | `run.rs` | the requests that make up one check |
//! | `pins.rs` | the engine snapshots that wait to be hashed |
//!
//! `store/serve/check.rs` serves the requests, and `storage/src/checksum.rs` computes the checksum.
mod actor;
pub mod core;
mod pins;
mod run;

pub use actor::{CheckStats, CheckerHandle, CheckerParts, ConsistencyChecker, RunCheck, start};
pub use pins::PinnedSnapshots;

#[cfg(test)]
mod tests;
