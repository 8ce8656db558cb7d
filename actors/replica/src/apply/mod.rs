//! Apply: writes the committed entries of all Regions on a Store to its engine.
//!
//! ```text
//! RegionPeer ─ Task::ApplyCommitted ───► Apply ─ queued entries ─► apply thread
//!     ▲                                       one WriteBatch with the applied indexes
//!     │                                            │ replies directly to the writers
//!     ├── EntriesApplied ◄─────── Apply ◄─ RoundDone
//!     │
//! RegionPeer ─ InstallSnapshot ─► Apply ─ in order ───► installer thread
//!     ▲                                                    │ takes minutes; other Regions continue
//!     └── SnapshotInstalled ◄──── Apply ◄─ InstallEnded
//! ```
//! Regions are divided among *lanes*, each of which runs one round at a time on a thread of its own.
//! With several actor threads, the lanes are divided among as many actors (`shards.rs`).
//! The installer thread also removes the data of replicas that have left their group. Entries with
//! sorted files go to a bulk thread, so that the other Regions of their lane do not wait for the disk.
//!
//! [`core`] decides which tasks share a round and which wait for a job of their Region.
//! [`executor`] applies entries, including splits and merges,
//! [`install`] installs snapshots and [`removal`] removes data, in batches that `installer.rs` forms.
//! Applying an entry is pure (`troupe_storage::apply`), so a panic there is deterministic and would
//! hit every replica. It therefore halts only the affected Region (see [`executor`]).
//!
//! The Store supervises Apply as an essential actor.
mod actor;
pub mod core;
pub mod executor;
pub(crate) mod expiry;
pub mod install;
mod installer;
mod messages;
pub mod removal;
pub(crate) mod shards;
mod traces;

pub use actor::{Apply, ApplyParts};
pub use expiry::ExpirySchedule;
pub use messages::ApplyMessage;

#[cfg(test)]
pub(crate) mod tests;
