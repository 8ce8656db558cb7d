//! JSON types for the transactional space.
//!
//! | file | subject |
//! |---|---|
//! | [`numbers`] | 64-bit numbers; bare values and comparison objects |
//! | [`when`] | points in time: timestamps, RFC 3339 and ages |
//! | [`id`] | ids of interactive transactions |
//! | [`request`] | request bodies |
//! | [`patch`] | patches, and conditions on fields |
//! | [`row`] | rows and writes in replies |
//! | [`outcome`] | transaction outcomes in replies |
//! | [`lease`] | leases |
//! | [`locks`] | locks, waits, history and safe points in replies |
//! | [`refusal`] | messages and context for transaction errors |
pub mod id;
mod json_text;
pub mod lease;
pub mod locks;
pub mod numbers;
pub mod outcome;
pub mod patch;
pub mod refusal;
pub mod request;
pub mod row;
pub mod when;
