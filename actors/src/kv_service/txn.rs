//! The coordinator, which runs transactions across any number of Regions.
//!
//! ```text
//! gateway ─► calls ─┬─► reads ─────────────► resolve ─► status of a lock's primary, removal
//!                   └─► once ─► steps ─► commit ─► prewrites ─► commit of the primary ─► the rest
//!                          ▲      ▲         └─► background cleanup (aftermath)
//!               one-shot ──┘      └── interactive transactions (`crate::txn_session`)
//! ```
//! | file | subject |
//! |---|---|
//! | [`api`] | types exchanged with gateways |
//! | `calls` | entry points for gateways |
//! | [`core`] | pure logic: write buffer, conditions, commit plans, lock resolution |
//! | `tell` | sends a command to one Region, or to every Region of a set of keys |
//! | `oracle` | timestamps |
//! | `reads` | snapshot reads |
//! | `resolve` | resolves locks that block a request |
//! | `locks` | lists locks, versions and waits for operators |
//! | `collect` | support for garbage collection |
//! | `steps` | a transaction's steps, and its state between them |
//! | `pessimistic` | locks acquired before the prewrite |
//! | `take` | takes the first unlocked rows of a range |
//! | `commit`, `prewrite` | the commit protocols |
//! | `serializable` | read validation |
//! | `aftermath` | cleanup after the response |
//! | `once` | one-shot transactions and their retries |
//! | `turns` | orders retries on a contended key |
//! | `idempotency` | transactions that commit at most once |
//! | `delete_range` | deletes a range in several transactions |
//! | `leases` | keys that expire together |
//! | `lease_lists` | expires leases and schedules key deletion |
//! | `lease_end` | deletes the keys of ended leases |
//! | `session` | operations run for the actor of an interactive transaction |
//! | `owner` | requests to that actor, and the outcome when it does not reply |
mod aftermath;
pub mod api;
mod calls;
mod collect;
mod commit;
pub mod core;
mod delete_range;
mod idempotency;
mod lease_end;
mod lease_lists;
mod leases;
mod locks;
mod once;
mod oracle;
mod owner;
mod pessimistic;
mod prewrite;
mod reads;
mod resolve;
mod serializable;
mod session;
mod steps;
mod take;
mod tell;
pub(super) mod turns;

pub(crate) use collect::ROWS_PER_SCAN;
pub use collect::Walked;
pub use lease_lists::{LeaseList, LeaseRounds};
pub use leases::{Lease, Revoked};

use self::core::decided::Decided;
pub(crate) use commit::{Committed, Ended};
pub(crate) use pessimistic::HEARTBEAT_INTERVAL;
pub(crate) use session::{committed, session_key};
use std::sync::{Arc, Mutex};
pub(crate) use steps::Transaction;
use troupe_types::{Key, Timestamp};

/// State shared by all transactions on a node.
#[derive(Default)]
pub(super) struct Shared {
    decided: Mutex<Decided>,
    newest: Mutex<Option<oracle::Newest>>,
    /// Ranges recently searched for rows locked by dead workers.
    searches: take::Throttle<Key>,
    /// The large finished transactions whose locks are being resolved in a Region.
    sweeps: take::Throttle<(troupe_types::Timestamp, troupe_types::RegionId)>,
    stopped_searches: take::ResumeKeys,
    /// Workers whose status was recently checked, by transaction start timestamp.
    asked_workers: take::Throttle<Timestamp>,
    /// Bindings whose keys a deletion is waiting to lock.
    awaited_keys: take::Throttle<Key>,
    retry_limits: aftermath::RetryLimits,
    pub(super) turns: Arc<turns::Turns>,
}
