//! Measures how close RocksDB is to slowing all writes.
use super::{Cf, RocksEngine};
use crate::error::StorageError;
use rocksdb::properties::{self, ESTIMATE_PENDING_COMPACTION_BYTES, PropName};

/// The limits at which it does so; see [`super::stalls`].
const SLOWDOWN_FILES: u64 = 20;
const SLOWDOWN_BYTES: u64 = 64 << 30;

impl RocksEngine {
    /// See [`crate::engine::KvEngine::debt_percent`].
    pub(super) fn debt(&self) -> Result<u64, StorageError> {
        let mut percent = 0;
        // Nothing stalls on a full disk, and a writer should learn that the disk is the problem.
        let may_stall = !*self.stalls_lifted.lock();
        for cf in Cf::ALL.into_iter().filter(|_| may_stall) {
            let value = |name: &PropName| {
                let value = self.db.property_int_value_cf(self.cf(cf), name);
                value.map(Option::unwrap_or_default).map_err(StorageError::engine)
            };
            percent = percent
                .max(value(&properties::num_files_at_level(0))? * 100 / SLOWDOWN_FILES)
                .max(value(ESTIMATE_PENDING_COMPACTION_BYTES)? * 100 / SLOWDOWN_BYTES);
        }
        Ok(percent)
    }
}
