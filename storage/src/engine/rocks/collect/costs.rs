//! Counts the file bytes that garbage collection reads and writes.
#![allow(unsafe_code, reason = "the binding has no event listeners")]
use super::super::layout::BULKY;
use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, Options, PerfContext, PerfMetric, PerfStatsLevel};
use std::ffi::c_void;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Values of RocksDB's `CompactionReason`.
const MANUAL: u32 = 9;
const MANY_TOMBSTONES: u32 = 10;
const SNAPSHOT_RELEASED: u32 = 11;
const PERIODIC: u32 = 15;

/// Totals since the engine was opened.
#[derive(Debug, Default)]
pub(crate) struct Costs {
    pub(crate) read: AtomicU64,
    pub(crate) written: AtomicU64,
    /// The size of the small files that were merged, which is a cost of loading them.
    pub(crate) merged: AtomicU64,
    pub(super) is_merging: AtomicBool,
}

impl Costs {
    /// Counts what `work` reads on this thread.
    pub(super) fn count_reads<T>(&self, work: impl FnOnce() -> T) -> T {
        rocksdb::perf::set_perf_stats(PerfStatsLevel::EnableCount);
        let mut perf = PerfContext::default();
        perf.reset();
        let result = work();
        self.read.fetch_add(perf.metric(PerfMetric::BlockReadByte), Relaxed);
        result
    }

    /// Counts the compactions that exist to remove rows, in a database opened with `options`.
    pub(crate) fn count_compactions(self: &Arc<Self>, options: &mut Options) {
        let state = Arc::into_raw(Arc::clone(self)).cast_mut().cast();
        // SAFETY: `options` is borrowed exclusively, and takes over the listener. The listener owns
        // `state` until it calls `release`. RocksDB calls every callback, so none is null.
        unsafe {
            let listener = ffi::rocksdb_eventlistener_create(
                state,
                Some(release),
                Some(ignore_two),
                Some(ignore_two),
                Some(ignore_two),
                Some(on_compacted),
                Some(ignore_one),
                Some(ignore_one),
                Some(ignore_two),
                Some(ignore_two),
                Some(ignore_one),
                Some(ignore_one),
            );
            ffi::rocksdb_options_add_eventlistener(options.as_raw_ptr(), listener);
        }
    }

    fn compacted(&self, reason: u32, input: u64, output: u64, has_removed: bool) {
        // RocksDB also gives this reason when it rewrites a loaded file to clear its sequence numbers.
        let is_late_removal = reason == SNAPSHOT_RELEASED && has_removed;
        if reason == MANUAL && self.is_merging.load(Relaxed) {
            self.merged.fetch_add(input, Relaxed);
        } else if is_late_removal || matches!(reason, MANUAL | MANY_TOMBSTONES | PERIODIC) {
            self.read.fetch_add(input, Relaxed);
            self.written.fetch_add(output, Relaxed);
        }
    }
}

unsafe extern "C" fn on_compacted(
    state: *mut c_void,
    _db: *mut ffi::rocksdb_t,
    job: *const ffi::rocksdb_compactionjobinfo_t,
) {
    // SAFETY: `state` is the listener's `Costs`. The job and its name outlive this call.
    unsafe {
        let mut len = 0;
        let name = ffi::rocksdb_compactionjobinfo_cf_name(job, &raw mut len);
        let name = std::slice::from_raw_parts(name.cast::<u8>(), len);
        if BULKY.iter().any(|cf| cf.name().as_bytes() == name) {
            (*state.cast::<Costs>()).compacted(
                ffi::rocksdb_compactionjobinfo_compaction_reason(job),
                ffi::rocksdb_compactionjobinfo_total_input_bytes(job),
                ffi::rocksdb_compactionjobinfo_total_output_bytes(job),
                ffi::rocksdb_compactionjobinfo_output_records(job)
                    < ffi::rocksdb_compactionjobinfo_input_records(job),
            );
        }
    }
}

unsafe extern "C" fn release(state: *mut c_void) {
    // SAFETY: `state` came from `Arc::into_raw`, and the listener calls this once, last.
    drop(unsafe { Arc::from_raw(state.cast::<Costs>()) });
}

extern "C" fn ignore_one<A>(_state: *mut c_void, _: A) {}

extern "C" fn ignore_two<A, B>(_state: *mut c_void, _: A, _: B) {}
