//! The pure decision logic of the coordinator.
//!
//! | file | subject |
//! |---|---|
//! | [`buffer`] | buffered writes and read-your-writes |
//! | [`claims`] | who owns each value of a unique index |
//! | [`read_set`] | what a transaction has read, for validation |
//! | [`formulas`] | which requests the leaders can evaluate |
//! | [`key_set`] | the keys that may be locked |
//! | [`lock_wait`] | how long a transaction waits for locks |
//! | [`place`] | a request's place in line for busy keys |
//! | [`places`] | the homes that a transaction touches |
//! | [`plan`] | a commit's mutations, primary and protocol |
pub mod buffer;
pub mod claims;
pub mod entries;
pub mod formulas;
pub mod key_set;
pub mod lock_wait;
pub mod place;
pub mod places;
pub mod plan;
pub mod read_set;
