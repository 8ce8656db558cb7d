//! Keeps table files from spanning the keys that a load is about to fill.
//!
//! RocksDB ingests a file into the last level only if it fits between the files there. Otherwise a
//! compaction merges it with the file around it, and the result spans the rest of the gap again. So
//! each few files of a load would rewrite the same rows. Instead, compactions start a new file at
//! both edges of each recently ingested range, and the files that follow fit in.
//!
//! The binding cannot divide a compaction's output, so `gaps/partitioner.cc` does. It is not built
//! for a system's RocksDB, whose headers may differ.
#![allow(unsafe_code, reason = "the binding has no partitioners")]
use super::layout::BULKY;
use super::{end_of, handle};
use crate::engine::Cf;
use librocksdb_sys::{rocksdb_column_family_handle_t, rocksdb_options_t, rocksdb_t};
use rocksdb::{AsColumnFamilyRef, AsRawPtr, DB, Options};
use troupe_types::KeyRange;

unsafe extern "C-unwind" {
    fn troupe_cut_at_edges(options: *mut rocksdb_options_t);
    fn troupe_add_edges(
        db: *mut rocksdb_t,
        family: *mut rocksdb_column_family_handle_t,
        start: *const u8,
        start_size: usize,
        end: *const u8,
        end_size: usize,
    );
}

pub(super) fn configure(options: &mut Options, cf: Cf) {
    if BULKY.contains(&cf) {
        // SAFETY: the pointer is valid, and nothing else uses the options.
        unsafe { troupe_cut_at_edges(options.as_raw_ptr()) }
    }
}

/// Keeps the rows of `range` apart from their neighbours for the next minutes.
pub(super) fn keep_around(db: &DB, cf: Cf, range: &KeyRange) {
    if BULKY.contains(&cf) {
        let (family, start, end) = (handle(db, cf).inner(), &range.start, end_of(range));
        // SAFETY: the engine has called `configure` for this family, and the keys outlive the call.
        unsafe {
            let db = db.as_raw_ptr();
            troupe_add_edges(db, family, start.as_ptr(), start.len(), end.as_ptr(), end.len());
        }
    }
}
