//! Cluster-wide background work. These actors run on every node, but act only on the PD leader.
//!
//! | module | subject |
//! |---|---|
//! | [`gc`] | advances the safe points and resolves old locks |
//! | [`lease_expirer`] | deletes the keys of expired leases |
pub mod gc;
pub mod lease_expirer;
