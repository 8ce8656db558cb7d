//! Troupe's actors and their runtime.
//!
//! ```text
//! gateway ─► client ─┬────────────► replica ─► storage
//!               ▲    └─ transport ─► replica on another node
//!             jobs
//! ```
//! | module | subject |
//! |---|---|
//! | [`runtime`] | what every actor gets: mailbox, supervision, traces, clock |
//! | [`replica`] | the Store and the actors that replicate and apply its Regions |
//! | [`client`] | the caller's side: routing, retries, transactions |
//! | [`transport`] | node-to-node network |
//! | [`jobs`] | cluster-wide background work on the PD leader |
//! | [`node`] | the interfaces through which these parts call each other |
//! | `testing` | fakes of the ports, for tests |
#[macro_use(planted)]
extern crate troupe_storage;

pub mod client;
pub mod jobs;
pub mod node;
pub mod replica;
pub mod runtime;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod transport;
