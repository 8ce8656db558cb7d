//! RegionPeer: one replica of one Region.
//!
//! Supervision path: node → store → region_peer. The Store builds the peer from disk, supervises it
//! and restarts it independently of its other actors. The Raft logic is in [`core`]; its inputs
//! are this actor's messages, and the actor turns its outputs into messages to others.
//!
//! ```text
//!  gateway ─ Propose, ReadIndex, Admin ─────►┐              ┌─► LogWriter (entries to persist)
//!  transport ─ Raft, SnapshotReceived ──────►│              ├─► Apply (committed entries, snapshots)
//!  store ─ PeerTick, LogMayBeCut, StepAside ►│  RegionPeer  ├─► transport (messages, snapshots)
//!  LogWriter ─ EntriesPersisted ────────────►│              │
//!  Apply ─ EntriesApplied ──────────────────►┘              └─► store (reports, PeerDestroyed)
//! ```
//! States are raft-rs's (follower, pre-candidate, candidate, leader) plus *halted* (an entry cannot be
//! applied) and *destroyed* (removed from the group).
//!
//! | when changing | also check |
//! |---|---|
//! | order of outputs in a Ready | `core/ready.rs`, the list at its top |
//! | the rules for voting or lease reads | `core/lease.rs`, `../router.rs` |
//! | what the core reads besides its input | `replay/mod.rs` |
//! | a message to Apply or LogWriter | their fences in `spec.rs`: a restart waits for both |
mod actor;
pub mod core;
mod messages;
pub mod replay;
mod spec;

pub use actor::RegionPeer;
pub use messages::{PeerMessage, Waiter};
pub use spec::{Origin, PeerParts, PeerSpec};

#[cfg(test)]
mod tests;
