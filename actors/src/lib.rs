//! Troupe's actors and their runtime.
//!
//! | module | subject |
//! |---|---|
//! | [`cell`] | the shell around every actor: mailbox, traces, deadlines, flush, yield |
//! | [`supervision`] | fence, drop, restart from disk, quarantine |
//! | [`env`], [`real_env`] | clock, randomness, workers: traits and production implementations |
//! | [`registry`], [`trace`] | a node's actors; request tracing |
//! | [`node`] | state and interfaces shared within a node |
//! | [`memory`] | memory limits for requests |
//! | [`transport`] | node-to-node network |
//! | [`snapshot`] | creating, sending, receiving and cleaning up Region snapshots |
//! | [`txn_scheduler`] | runs transaction commands on a Store's leaders |
//! | [`txn_session`] | interactive transactions, one actor each |
//! | [`deadlock`] | cluster-wide deadlock detection |
//! | [`pd_client`] | locates and calls the PD leader |
//! | [`kv_service`] | one function per command, used by every gateway |
//! | `testing` | fakes of the ports, for tests |
/// Returns whether this mutant is enabled. See `storage/src/mutants.rs`.
#[cfg(feature = "mutants")]
macro_rules! planted {
    ($mutant:ident) => {
        troupe_storage::mutants::is_planted(troupe_storage::mutants::Mutant::$mutant)
    };
}
/// Always `false` without the `mutants` feature.
#[cfg(not(feature = "mutants"))]
macro_rules! planted {
    ($mutant:ident) => {
        false
    };
}

pub mod apply;
pub mod cell;
pub mod deadlock;
pub mod env;
pub mod gc;
pub mod kv_service;
pub mod lease_expirer;
pub mod log_writer;
pub mod memory;
pub mod node;
pub mod pd_client;
pub mod real_env;
pub mod region_peer;
pub mod registry;
pub mod router;
pub mod snapshot;
pub mod store;
pub mod supervision;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod trace;
pub mod transport;
pub mod txn_scheduler;
pub mod txn_session;
