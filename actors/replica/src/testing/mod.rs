//! A faulty engine, and replicas and a Store on fake disks, for tests.
#![allow(clippy::unwrap_used, reason = "only tests run this code")]

mod engine;
pub mod one_store;
mod replicas;

pub use engine::{FaultyEngine, InjectedFailure};
pub use replicas::{create_replicas, executor};
