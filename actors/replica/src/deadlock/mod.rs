//! Cluster-wide deadlock detection.
//!
//! The Store that leads the system Region hosts the wait-for graph, and every Store's scheduler
//! reports to it. A new leader starts with an empty graph and rebuilds it within a second, because
//! schedulers periodically re-send all their waits.
//!
//! ```text
//!  TxnScheduler ─ Report(a → b, …) ─► DetectorClient ─► Store that leads the system Region: DetectorHost
//!               ◄─ Deadlocks(cycle, …), if b is already waiting (transitively) for a
//! ```
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: the graph, cycles, expiry, recent deadlocks |
//! | `ended.rs` | pure: recently ended waits |
//! | `ranks.rs` | pure: transaction ranks, which avoid most searches |
//! | [`host`] | a Store's graph for its current term as leader |
//! | [`client`] | locates the host |
//!
//! The host is not an actor: it serves each request from memory in microseconds and has no durable
//! state.
pub mod client;
pub mod core;
mod ended;
pub mod host;
mod ranks;

pub use client::{DetectorCaller, DetectorClient};
pub use host::DetectorHost;

#[cfg(test)]
mod tests;
