//! Clusters on this machine, to try Troupe and to test it.
//!
//! | module | subject |
//! |---|---|
//! | [`cli`] | argument definitions and help texts only |
//! | [`demo`] | `troupe demo`: a cluster in one process or several |
//! | [`scenario`] | `troupe scenario`: runs the scripts in `scenarios/` against fresh clusters |
pub mod cli;
pub mod demo;
pub mod scenario;
mod sys;
