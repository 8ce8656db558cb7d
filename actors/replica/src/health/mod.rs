//! Health: decides whether this Store is sick, by comparing it with its peers.
//! `docs/internals/health.md` gives the rules and their reasons.
//!
//! Supervision path: node → store → health. It restarts without its samples. The verdict only moves
//! leaders, so a wrong one costs time, but never data.
//!
//! | file | subject |
//! |---|---|
//! | `meter.rs` | times the work of the Store's threads |
//! | `core/samples.rs` | turns samples into a delay that has lasted |
//! | `core/peers.rs` | how the answers of other Stores arrive |
//! | `core/mod.rs` | the verdict |
//! | `actor.rs` | the timer and the calls |
mod actor;
pub mod core;
mod meter;

pub use actor::{Health, HealthMessage, HealthParts};
pub use meter::{Meter, Meters};

#[cfg(test)]
mod tests;
