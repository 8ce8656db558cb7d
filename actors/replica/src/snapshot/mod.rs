//! Generates, sends, receives and cleans up the Region snapshots of one Store.
//!
//! ```text
//! RegionPeer ──GenerateSnapshot──► Snapshot actor ──job──► worker: engine.export → snap/gen-…/0, 1, …
//!            ──SendSnapshot──────►      │  ▲ ticks
//!                                       └──► Transport::send_snapshot ═══► remote node
//! remote node ═══► transport::receive_snapshot → snap/recv-…/0, 1, … ─► RaftInbox::deliver_snapshot
//! ```
//! A snapshot's descriptor, index, term and data come from *one* view of the engine, so they are
//! consistent despite concurrent applies. No snapshot is generated for a Store while `sending`
//! others are in flight to it. A failed transfer is retried with backoff before Raft is notified,
//! because generating a new snapshot reads and writes the whole Region.
//!
//! A `gen-<region>-<index>-<n>` directory lives until its last transfer finishes, and a `recv-…`
//! directory until its replica has installed it. Leftovers from a crash are removed at the next
//! start. At run time, an unused directory is removed once it has stopped growing for a while.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: what to generate and send, and when directories expire |
//! | `messages.rs`, [`actor`] | messages and the actor shell |
//! | [`generate`] | the blocking part: exports files from one view of the engine |
//! | [`folders`] | directory names, disk space, usage tracking and cleanup |
pub mod actor;
pub mod core;
pub mod folders;
pub mod generate;
mod messages;

pub use actor::{SnapshotHandle, SnapshotParts, start};
pub use core::{Receivers, SnapshotOptions};
pub use messages::{
    GenerateSnapshot, GeneratedSnapshot, NoSnapshot, SendSnapshot, SnapshotMessage,
};
pub use troupe_transport::limiter;

#[cfg(test)]
mod tests;
