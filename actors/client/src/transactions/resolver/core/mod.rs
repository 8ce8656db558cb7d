//! The pure decision logic of the lock resolver.
//!
//! | file | subject |
//! |---|---|
//! | [`outcome`] | the outcome of a lock's transaction, and how to handle the lock |
//! | [`cache`] | known outcomes |
pub mod cache;
pub mod outcome;
