//! Resolves blocking locks: determines the outcome of their transactions and removes them.
//!
//! The primary decides the outcome. A request that encounters a lock queries the primary's Region,
//! passing an oracle timestamp as the current time. The query itself rolls back an expired
//! transaction, so that it cannot commit later. An async commit whose coordinator is dead is
//! committed if all its keys are locked. Checking a key whose lock is missing writes a rollback
//! record, so every resolver reaches the same outcome, whenever it checks.
//!
//! A lock that committed within a read's snapshot is resolved before the read continues, rather than
//! read through, so that the row carries its commit timestamp.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure logic: interpreting a status, and the cache of outcomes |
//! | `status` | determines or forces the outcome of a transaction |
//! | `resolve` | unblocks a read or a write, and removes the locks of finished transactions |
//! | `range` | lists and resolves all locks in a range |
//! | `tied` | finishes the transactions that reach into a range before it is dropped |
//! | `read_context` | what a read has learned about locks |
pub(crate) mod core;
mod range;
mod read_context;
mod resolve;
mod status;
mod tied;

pub(crate) use self::core::outcome::{TxnOutcome, committed_at, is_expired, resolve_command};
pub(crate) use range::{LockFilter, group_by_txn};
pub(crate) use read_context::ReadContext;
pub(crate) use resolve::{MIN_SWEEP_KEYS, can_resolve, lock_backoff, or_locked, resolve_keys};
pub(crate) use status::decided_outcome;

use self::core::cache::OutcomeCache;
use crate::routing::RegionClient;
use crate::throttle::Throttle;
use crate::transactions::oracle::Oracle;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use troupe_types::{RegionId, Timestamp};

/// Finds out what became of the transaction behind a lock, and commits or rolls back the lock.
pub(crate) struct LockResolver {
    client: Arc<RegionClient>,
    oracle: Arc<Oracle>,
    outcomes: Mutex<OutcomeCache>,
    /// The large finished transactions whose locks are being resolved in a Region.
    sweeps: Throttle<(Timestamp, RegionId)>,
}

impl LockResolver {
    pub(crate) fn new(client: &Arc<RegionClient>, oracle: &Arc<Oracle>) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            oracle: oracle.clone(),
            outcomes: Mutex::default(),
            sweeps: Throttle::default(),
        })
    }

    /// Returns the cache of known outcomes.
    pub(crate) fn outcomes(&self) -> MutexGuard<'_, OutcomeCache> {
        self.outcomes.lock()
    }
}
