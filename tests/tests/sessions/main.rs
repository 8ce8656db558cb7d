//! Interactive transactions in simulated clusters: requests through any node, owner crashes and lost
//! commit replies.
#![allow(clippy::unwrap_used, reason = "these are tests: they may panic")]
#[path = "../known_bugs/cluster.rs"]
#[allow(dead_code, reason = "shared with the known bugs")]
mod cluster;
mod late_lock;
mod lead_moves;
mod owner_gone;
mod steps;
mod talk;
