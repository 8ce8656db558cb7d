//! Clusters on this machine, to try Troupe and to test it.
//!
//! | module | subject |
//! |---|---|
//! | [`cli`] | argument definitions and help texts only |
//! | [`demo`] | `troupe demo`: a cluster in one process or several |
//! | `faults` | `/v1/faults`: breaking that cluster on demand |
//! | [`scenario`] | `troupe scenario`: runs scripts against fresh clusters |
pub mod cli;
pub mod demo;
mod faults;
pub mod scenario;
mod sys;
