//! LogWriter: group commit of Raft entries for all Regions of one Store.
//!
//! ```text
//! RegionPeer ─ AppendEntries ─► LogWriter ─ one batch ─► log thread (one sync) ─ BatchDone ─► LogWriter
//!     ▲                                                                                          │
//!     └───────────────────────────── EntriesPersisted ◄──────────────────────────────────────────┘
//! ```
//! Writes that arrive during a sync form the next batch, so the sync itself is the batching window
//! and no delay is added. The Store supervises this actor as essential: a crash aborts the process.
//!
//! | message | from → to | delivery |
//! |---|---|---|
//! | [`AppendEntries`] | RegionPeer → LogWriter | Must |
//! | [`CompactLog`], [`ForgetLog`] | RegionPeer, Store → LogWriter | Must |
//! | [`FenceLog`] | supervisor of a RegionPeer → LogWriter | Must |
//! | `BatchDone` | log thread → LogWriter | Must |
mod actor;
pub mod core;

pub use actor::{AppendEntries, CompactLog, FenceLog, ForgetLog, LogWriter};

#[cfg(test)]
mod tests;
