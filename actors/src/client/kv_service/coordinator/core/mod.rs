//! The pure decision logic of the coordinator.
//!
//! | file | subject |
//! |---|---|
//! | [`buffer`] | buffered writes and read-your-writes |
//! | [`read_set`] | what a transaction has read, for validation |
//! | [`eval`] | conditions and integer addition |
//! | [`lock_wait`] | how long a transaction waits for locks |
//! | [`plan`] | a commit's mutations, primary and protocol |
pub mod buffer;
pub mod eval;
pub mod lock_wait;
pub mod plan;
pub mod read_set;
