//! Tests that do not depend on real time: simulated clusters, models and single cores.
//! They are a crate of their own so that they can stay unoptimised, unlike the simulator they call.
#![allow(clippy::unwrap_used, reason = "these are tests: they may panic")]
mod clocks;
mod cluster;
mod model;
mod ranges;
mod recovery;
mod transactions;

mod batching;
mod changes;
mod consistency;
mod containment;
mod donors;
mod drops;
mod far;
mod follower_reads;
mod formulas;
mod homes;
mod indexes;
mod ingest;
mod joining;
mod known_bugs;
mod lanes;
mod late_sync;
mod leader_groups;
mod leases;
mod left_behind;
mod lost_stores;
#[cfg(feature = "mutants")]
mod mutants;
mod pacing;
mod placement;
mod queries;
mod relays;
#[cfg(feature = "mutants")]
mod replay;
mod sessions;
mod short_of_room;
mod sick;
mod strays;
mod tikv;
mod traces;
mod turns;
mod versions;
