//! The pure decision logic of the coordinator.
//!
//! | file | subject |
//! |---|---|
//! | [`buffer`] | buffered writes and read-your-writes |
//! | [`eval`] | conditions and integer addition |
//! | [`plan`] | a commit's mutations, primary and protocol |
//! | [`fate`] | the outcome of a lock's transaction, and how to handle the lock |
//! | [`decided`] | cache of known outcomes |
//! | [`patience`] | how long a transaction waits for locks |
//! | [`reads`] | read sets, for validating serializable transactions |
pub mod buffer;
pub mod decided;
pub mod eval;
pub mod fate;
pub mod patience;
pub mod plan;
pub mod reads;

#[cfg(test)]
mod tests;
