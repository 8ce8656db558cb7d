//! Cluster-wide background work. These actors run on every node. Garbage collection, lease expiry and
//! index builds act only on the PD leader.
//!
//! | module | subject |
//! |---|---|
//! | [`gc`] | advances the safe points and resolves old locks |
//! | [`indexer`] | builds and drops secondary indexes |
//! | [`lease_expirer`] | deletes the keys of expired leases |
//! | [`settings`] | fetches the cluster's settings for its node |
//! | [`watches`] | reads new changes for its node's watches |
pub mod gc;
pub mod indexer;
pub mod lease_expirer;
pub mod settings;
pub mod watches;
