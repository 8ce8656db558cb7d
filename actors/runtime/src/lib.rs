//! The actor runtime: everything that actors have in common. `examples/crash_and_replay.rs` shows it at work.
//!
//! | module | subject |
//! |---|---|
//! | [`cell`] | the shell around every actor: mailbox, deadlines, flush, yield |
//! | [`supervision`] | fence, drop, restart from disk, quarantine |
//! | [`shard`] | dividing a busy actor among threads |
//! | [`registry`] | a node's actors and their statistics |
//! | [`trace`] | request tracing |
//! | [`observe`] | live figures, slow requests and the log, for dashboards |
//! | [`env`], [`real_env`] | clock, randomness, workers: traits and production implementations |
//! | [`cluster_clock`] | the time that the nodes agree on |
//! | [`meter`] | a rate limiter |
//! | [`open_files`] | a node's limit on open files |
pub mod cell;
pub mod cluster_clock;
pub mod env;
pub mod meter;
pub mod observe;
pub mod open_files;
pub mod real_env;
pub mod registry;
pub mod shard;
pub mod supervision;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod trace;

// The example's test runs with the unit tests, which saves linking another binary.
#[cfg(test)]
extern crate self as troupe_runtime;
#[cfg(test)]
#[path = "../examples/crash_and_replay.rs"]
#[allow(dead_code, reason = "the test does not call `main`")]
mod example;
