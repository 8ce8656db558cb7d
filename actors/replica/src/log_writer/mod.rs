//! LogWriter: group commit of Raft entries for all Regions of one Store.
//!
//! ```text
//! RegionPeer ─ Append ─► LogWriter ─ one batch ─► log thread (one sync) ─ Done ─► LogWriter
//!     ▲                                                                               │
//!     └─────────────────────────── EntriesPersisted ◄─────────────────────────────────┘
//! ```
//! Writes that arrive during a sync form the next batch, so the sync itself is the batching window
//! and no delay is added. The Store supervises this actor as essential: a crash aborts the process.
mod actor;
pub mod core;
mod messages;

pub use actor::LogWriter;
pub use messages::LogMessage;

#[cfg(test)]
mod tests;
