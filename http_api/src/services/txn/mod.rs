//! Builds transactions from requests.
//!
//! | file | subject |
//! |---|---|
//! | [`steps`] | steps and conditions, checked against the limits |
//! | [`patch`] | patches, and conditions on fields |
//! | [`settings`] | mode, isolation, commit protocol and lock wait |
//! | [`moment`] | resolving times to timestamps |
//! | [`idempotency`] | `Idempotency-Key` |
pub mod idempotency;
pub mod moment;
pub mod patch;
pub mod settings;
pub mod steps;
