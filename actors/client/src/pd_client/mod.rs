//! Locates and calls the PD leader from any node.
//!
//! ```text
//! caller ─► PdClient ─┬─ cached leader, else LocalPd ──────┐ NotLeader{leader} ─► that address
//!                     └─ directory nodes, bootstrap nodes ◄┘ no response ─► next node, with backoff
//! ```
//! The directory lists the nodes that run PD first.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: which node to try next, how long to wait, when to give up |
//! | [`client`] | the retry loop |
//! | [`merge`] | merges concurrent timestamp requests |
pub mod client;
pub mod core;
pub mod merge;

pub use client::{PdClient, PdClientParts};

#[cfg(test)]
mod tests;
