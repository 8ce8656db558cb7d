//! The pure decision logic of the Region client.
//!
//! | file | subject |
//! |---|---|
//! | [`cache`] | the Region and leader for each key |
//! | [`picker`] | which replica to try next |
//! | [`retry`] | whether and how to retry after an error |
//! | [`causes`] | a request's error history and final error code |
//! | [`pacer`] | when the next bulk write may begin |
//! | [`rounds`] | multi-key reads: which Regions to query next, and for how many bytes |
pub mod cache;
pub mod causes;
pub mod pacer;
pub mod picker;
pub mod retry;
pub mod rounds;
