//! The pure decision logic of the coordinator.
//!
//! | file | subject |
//! |---|---|
//! | [`buffer`] | buffered writes and read-your-writes |
//! | [`claims`] | who owns each value of a unique index |
//! | [`read_set`] | what a transaction has read, for validation |
//! | [`eval`] | conditions and integer addition |
//! | [`key_set`] | the keys that may be locked |
//! | [`lock_wait`] | how long a transaction waits for locks |
//! | [`plan`] | a commit's mutations, primary and protocol |
pub mod buffer;
pub mod claims;
pub mod entries;
pub mod eval;
pub mod key_set;
pub mod lock_wait;
pub mod plan;
pub mod read_set;
