//! What a Store remembers of its recoveries.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use troupe_actors::replica::store::recovery::row;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, KvEngine, Modify};
use troupe_types::{ClusterId, KeyRange, StoreId, codec};

/// Ends a message about a recovery.
pub const MANUAL: &str = "See docs/operating/accidents.md#a-majority-is-lost";

const KEY: &[u8] = b"recovery";

/// A row in [`Cf::Raft`]. Its fields must not change (ADR 5).
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The plan that is being applied. Replicas may have applied entries that never committed.
    pub applying: Option<ClusterId>,
    /// The ranges that were in quarantine when that began. The replay releases them.
    pub quarantined: BTreeSet<KeyRange>,
    pub former_clusters: BTreeSet<ClusterId>,
    pub fenced: BTreeSet<StoreId>,
}

impl Progress {
    /// Reads the row. A Store that was never recovered has the default.
    pub fn load(engine: &dyn KvEngine) -> Result<Self, StorageError> {
        Ok(row(engine, KEY, "record of recoveries")?.unwrap_or_default())
    }

    /// Returns the write that stores this row.
    pub fn row(&self) -> Modify {
        Modify::Put(Cf::Raft, KEY.into(), codec::encode(self).into())
    }
}

/// Keeps a Store from starting halfway through a recovery.
pub(super) fn check_not_interrupted(engine: &dyn KvEngine) -> Result<(), StorageError> {
    if Progress::load(engine)?.applying.is_none() {
        return Ok(());
    }
    let detail = format!("`troupe recover` was interrupted; run it again. {MANUAL}");
    Err(StorageError::Inconsistent { detail })
}
