//! The API's JSON types. They are defined in [`troupe_json`]; this module adds what needs the server.
//!
//! | file | subject |
//! |---|---|
//! | [`query`], [`lines`] | plans, and results that hold the coprocessor's values |
//! | [`changes`] | the lines of a feed |
//! | [`joining`] | join tokens |
//! | `describe_job`, `describe_history`, `describe_node` | implementations of [`troupe_json::convert::Convert`] |
pub mod changes;
mod describe_history;
pub(crate) mod describe_job;
mod describe_node;
pub mod joining;
pub mod lines;
pub mod query;

pub use troupe_json::{
    auth, bytes, calls, can_stop, check, clock, cluster, contention, formats, geo, heat, indexes,
    jobs, live, modules, node, node_history, operators, placement, problems, ranges, reply,
    request, settings, stores, strict, take, trace, txn,
};

/// Marks the gateway's implementations of [`troupe_json::convert::Convert`].
pub enum Gateway {}
