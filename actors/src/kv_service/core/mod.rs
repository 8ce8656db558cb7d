//! The pure decision logic of the service layer.
//!
//! | file | subject |
//! |---|---|
//! | [`cache`] | the Region and leader for each key |
//! | [`reaction`] | whether and how to retry after an error |
//! | [`causes`] | a request's error history and final error code |
//! | [`rounds`] | multi-key reads: which Regions to query next, and for how many bytes |
pub mod cache;
pub mod causes;
pub mod reaction;
pub(crate) mod rounds;

pub use cache::{RegionCache, Route};
pub use causes::Causes;
pub use reaction::{Reaction, RetryBackoff, on_region_error, on_transport_error};
