//! Support between Stores, on which the leases of all Regions rest. `docs/internals/leases.md` describes the
//! protocol.
//!
//! Supervision path: node → store → support. The actor is essential: only a restart of the Store
//! keeps the promises that it held in memory.
//!
//! | file | subject |
//! |---|---|
//! | `core/mod.rs` | asking for support, granting it and withdrawing it |
//! | `core/view.rs` | what replicas and readers conclude from it |
//! | `actor.rs` | timers, calls and the disk |
mod actor;
pub mod core;

pub use actor::{SharedSupport, Support, SupportMessage, SupportParts};
pub use core::{Backing, SupportView};

#[cfg(test)]
mod tests;
