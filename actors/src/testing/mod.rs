//! Fakes of a node's ports, shared by the tests of this crate and of the crates above it.
//!
//! | port | fake |
//! |---|---|
//! | `Clock` | [`PausedClock`], which [`run`] installs |
//! | `Worker`, `Spawner` | [`InlineWorker`], [`InlineSpawner`] |
//! | `Faults` | [`PlantedPanics`] |
//! | `Transport` | [`FakeTransport`] |
//! | `KvEngine` | [`FaultyEngine`] |
//! | the data behind a `RegionService` | [`MemoryStore`] |
//! | a certificate authority | [`Authority`] |
//!
//! The simulator has its own implementations, because a seed must decide all that they do.
#![allow(clippy::unwrap_used, reason = "only tests run this code")]

mod authority;
mod clock;
mod damage;
mod engine;
mod faults;
mod replicas;
mod store;
mod transport;
mod workers;

pub use authority::{Authority, Holder};
pub use clock::{PausedClock, run, run_with, until};
pub use damage::{Edit, damaged};
pub use engine::{FaultyEngine, InjectedFailure};
pub use faults::PlantedPanics;
pub use replicas::{create_replicas, executor};
pub use store::{MemoryStore, route};
pub use transport::FakeTransport;
pub use workers::{InlineSpawner, InlineWorker};
