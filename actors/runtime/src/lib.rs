//! The actor runtime: everything that actors have in common.
//!
//! | module | subject |
//! |---|---|
//! | [`cell`] | the shell around every actor: mailbox, deadlines, flush, yield |
//! | [`supervision`] | fence, drop, restart from disk, quarantine |
//! | [`registry`] | a node's actors and their statistics |
//! | [`trace`] | request tracing |
//! | [`observe`] | live figures, slow requests and the log, for dashboards |
//! | [`env`], [`real_env`] | clock, randomness, workers: traits and production implementations |
//! | [`cluster_clock`] | the time that the nodes agree on |
//! | [`meter`] | a rate limiter |
pub mod cell;
pub mod cluster_clock;
pub mod env;
pub mod meter;
pub mod observe;
pub mod real_env;
pub mod registry;
pub mod supervision;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod trace;
