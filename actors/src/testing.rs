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
pub use troupe_client::testing::*;
pub use troupe_replica::testing::*;
pub use troupe_runtime::testing::*;
pub use troupe_transport::testing::*;
