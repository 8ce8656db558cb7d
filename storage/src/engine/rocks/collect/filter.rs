//! Removes garbage from the commit records that RocksDB compacts anyway.
//!
//! The filter is called from C++ and must never panic. It sees only the records in the files being
//! compacted. RocksDB invokes it regardless of snapshots, so it must not drop anything that a read
//! at or above the safe point could need in any snapshot.
use super::{Garbage, lock};
use crate::gc::forecast::{DAY_MS, later};
use crate::gc::{self, Verdict, WriteFilter};
use rocksdb::CompactionDecision;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Garbage of this age is cleaned up however sparse it is.
const OVERDUE_MS: u64 = 7 * DAY_MS;
const RECORDS_PER_CLUMP: u64 = 1024;
/// Further clumps are left to the samples.
const MAX_CLUMPS: usize = 4096;

/// Successive records that a filter could not drop, from the key `first` to the key `last`.
#[derive(Debug, Default)]
pub(super) struct Clump {
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    pub(super) records: u64,
}

/// Creates a filter for each compaction.
pub(crate) struct FilterFactory(pub(in super::super) Arc<Garbage>);

impl CompactionFilterFactory for FilterFactory {
    type Filter = Filter;

    fn create(&mut self, _context: CompactionFilterContext) -> Filter {
        let core = WriteFilter::new(self.0.safe_point());
        Filter { core, garbage: self.0.clone(), dropped: 0, clump: Clump::default() }
    }

    fn name(&self) -> &CStr {
        c"troupe.gc"
    }
}

/// The filter for a single compaction.
pub(crate) struct Filter {
    core: WriteFilter,
    garbage: Arc<Garbage>,
    dropped: u64,
    clump: Clump,
}

impl Filter {
    fn report(&mut self, key: &[u8]) {
        if later(self.core.last_change(), OVERDUE_MS) <= self.garbage.safe_point() {
            return lock(&self.garbage.waiting).add_key(key);
        }
        if self.clump.records == 0 {
            self.clump.first = key.to_vec();
        }
        key.clone_into(&mut self.clump.last);
        self.clump.records += 1;
        if self.clump.records == RECORDS_PER_CLUMP {
            self.end_clump();
        }
    }

    fn end_clump(&mut self) {
        let (clump, mut clumps) = (std::mem::take(&mut self.clump), lock(&self.garbage.clumps));
        if clump.records > 0 && clumps.len() < MAX_CLUMPS {
            clumps.push(clump);
        }
    }
}

impl CompactionFilter for Filter {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        match self.core.row(key, value) {
            Verdict::Keep => CompactionDecision::Keep,
            Verdict::Drop => {
                self.dropped += 1;
                CompactionDecision::Remove
            }
            Verdict::Clean => {
                if let Some(key) = gc::key_of_row(key) {
                    self.report(key);
                }
                CompactionDecision::Keep
            }
        }
    }

    fn name(&self) -> &CStr {
        c"troupe.gc"
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        self.garbage.dropped.fetch_add(self.dropped, Ordering::Relaxed);
        self.end_clump();
    }
}
