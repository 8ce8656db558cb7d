//! Fakes of the clock, workers and faults, for tests.
#![allow(clippy::unwrap_used, reason = "only tests run this code")]

mod clock;
mod faults;
mod workers;

pub use clock::{PausedClock, run, run_with, until};
pub use faults::PlantedPanics;
pub use workers::{InlineSpawner, InlineWorker};
