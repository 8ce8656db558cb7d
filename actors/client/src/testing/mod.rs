//! Fakes of the data behind a Region, and of an application, for tests.
#![allow(clippy::unwrap_used, reason = "only tests run this code")]

mod candidate;
mod store;

pub use candidate::Candidate;
pub use store::{MemoryStore, route};
