//! Cluster-wide background work. These actors run on every node. All but the settings watcher act only
//! on the PD leader.
//!
//! | module | subject |
//! |---|---|
//! | [`gc`] | advances the safe points and resolves old locks |
//! | [`lease_expirer`] | deletes the keys of expired leases |
//! | [`settings`] | fetches the cluster's settings for its node |
pub mod gc;
pub mod lease_expirer;
pub mod settings;
