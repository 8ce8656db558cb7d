//! The coordinator, which runs transactions across any number of Regions.
//!
//! ```text
//! one_shot ─┬─► steps ─► commit ─► prewrite ─► commit of the primary ─► reply
//! session ──┘     │         └─► cleanup of the other keys, in the background
//!                 └─► pessimistic, take
//! ```
//! | file | subject |
//! |---|---|
//! | [`core`] | pure logic: write buffer, read set, commit plans |
//! | `transaction` | a transaction's state between its steps |
//! | `steps` | runs the steps |
//! | `patch` | changes and tests the fields of documents |
//! | `pessimistic`, `heartbeat` | acquires locks before the prewrite, and keeps them alive |
//! | `take`, `reclaim` | takes the first unlocked rows of a range; frees the rows of dead workers |
//! | `bindings` | binds written keys to leases |
//! | `indexing` | adds the entries of secondary indexes |
//! | `commit`, `prewrite` | the commit protocols |
//! | `serializable` | read validation |
//! | `cleanup`, `joint_commits` | commits or rolls back the remaining locks after the response |
//! | `one_shot`, `turns` | one-shot transactions, and their turns on busy keys |
//! | `formulas` | commits sums and conditions without reading first |
//! | `idempotency`, `records` | transactions that commit at most once, and where their outcomes are kept |
//! | `session`, `session_record` | interactive transactions, driven by `crate::txn_session` |
mod bindings;
mod cleanup;
mod commit;
pub(crate) mod core;
mod formulas;
mod heartbeat;
mod idempotency;
mod indexing;
mod joint_commits;
mod one_shot;
mod patch;
mod pessimistic;
mod prewrite;
mod reclaim;
mod records;
mod serializable;
mod session;
mod session_record;
mod steps;
mod take;
mod transaction;
mod turns;

pub(crate) use bindings::{
    DIGITS, LEASES, binding, bindings_of, lease_key, lease_not_found, lease_owner, stand_in,
};
pub(crate) use cleanup::Cleanup;
pub(crate) use commit::{Committed, Finished, outcome_unknown};
pub(crate) use heartbeat::HEARTBEAT_INTERVAL;
pub(crate) use idempotency::RECORD_MS;
pub(crate) use indexing::settings_for_entries;
pub(crate) use records::shared_records;
pub(crate) use session_record::{already_committed, session_key};
pub(crate) use transaction::Transaction;

use self::cleanup::CleanupLimits;
use self::core::place::BusyKeys;
use self::joint_commits::OpenBatch;
use self::reclaim::Reclaimer;
use crate::offload::Offload;
use crate::queries::indexes::CatalogCache;
use crate::routing::RegionClient;
use crate::transactions::oracle::Oracle;
use crate::transactions::reader::SnapshotReader;
use crate::transactions::resolver::LockResolver;
use parking_lot::Mutex;
use std::sync::Arc;
use troupe_runtime::env::Priority;

/// Runs a [`Transaction`]'s steps and commits it. Holds no state that must survive a crash.
pub(crate) struct Coordinator {
    client: Arc<RegionClient>,
    oracle: Arc<Oracle>,
    resolver: Arc<LockResolver>,
    reader: Arc<SnapshotReader>,
    catalog: Arc<CatalogCache>,
    /// Patches large documents, and finds their indexed fields.
    pub(crate) parser: Offload,
    /// The size that a patch may give a document.
    max_value_bytes: usize,
    reclaimer: Arc<Reclaimer>,
    cleanup_limits: CleanupLimits,
    open_batch: OpenBatch,
    busy_keys: Mutex<BusyKeys>,
}

impl Coordinator {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        oracle: &Arc<Oracle>,
        resolver: &Arc<LockResolver>,
        reader: &Arc<SnapshotReader>,
        catalog: &Arc<CatalogCache>,
        max_value_bytes: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            oracle: oracle.clone(),
            resolver: resolver.clone(),
            reader: reader.clone(),
            catalog: catalog.clone(),
            parser: Offload::new(Priority::Normal, "index", 2),
            max_value_bytes,
            reclaimer: Reclaimer::new(client, resolver),
            cleanup_limits: CleanupLimits::default(),
            open_batch: OpenBatch::default(),
            busy_keys: Mutex::default(),
        })
    }
}
