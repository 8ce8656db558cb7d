//! What the actors, the coprocessor and the jobs report to users.
//!
//! These types are here so that `troupe-json` can show them without depending on their producers,
//! which re-export them. A type whose methods need its producer stays there, and converts into a
//! plain `…Report`.
//!
//! | file | subject |
//! |---|---|
//! | [`service`] | errors, limits and leases |
//! | [`query`] | the cost of a query, its notices, and modules |
//! | [`backup`] | backups, and the progress of jobs |
//! | [`node`], [`histogram`] | a node's actors, figures and log |
//! | [`requests`], [`trace`] | finished requests, old locks, and spans |
pub mod backup;
pub mod histogram;
pub mod node;
pub mod query;
pub mod requests;
pub mod service;
pub mod trace;
