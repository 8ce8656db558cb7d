//! Lets a search for changes skip the files whose commit records are all older or newer.
//!
//! The binding can neither add a property to files nor filter by one, so `times/table_filter.cc` does.
//! It is not built for a system's RocksDB, whose headers may differ.
#![allow(unsafe_code, reason = "the binding has no table filters")]
use super::snapshot::OwnedSnapshot;
use super::{end_of, handle};
use crate::engine::{Cf, Visit};
use librocksdb_sys::{rocksdb_column_family_handle_t, rocksdb_options_t, rocksdb_t};
use rocksdb::{AsColumnFamilyRef, AsRawPtr, Options};
use std::ffi::c_void;
use std::ops::RangeInclusive;
use std::slice;
use troupe_types::{KeyRange, Timestamp};

/// The C++ side uses the pointers only during the call.
#[repr(C)]
struct Scan {
    sequence: u64,
    oldest: u64,
    newest: u64,
    start: *const u8,
    start_size: usize,
    end: *const u8,
    end_size: usize,
    /// Points to a `&mut Visit`.
    visitor: *mut c_void,
    visit: unsafe extern "C-unwind" fn(*mut c_void, *const u8, usize, *const u8, usize) -> bool,
}

unsafe extern "C-unwind" {
    fn troupe_record_times(options: *mut rocksdb_options_t);
    fn troupe_scan_times(
        db: *mut rocksdb_t,
        family: *mut rocksdb_column_family_handle_t,
        scan: Scan,
    ) -> bool;
}

/// Makes each new file record its oldest and newest timestamp.
pub(super) fn record(options: &mut Options) {
    // SAFETY: the pointer is valid, and nothing else uses the options.
    unsafe { troupe_record_times(options.as_raw_ptr()) }
}

/// See [`crate::engine::KvSnapshot::scan_records_of`]. Returns `false` if reading failed.
pub(super) fn scan(
    snapshot: &OwnedSnapshot,
    rows: &KeyRange,
    times: &RangeInclusive<Timestamp>,
    mut visitor: &mut Visit<'_>,
) -> bool {
    let (db, end) = (snapshot.db(), end_of(rows));
    let scan = Scan {
        sequence: snapshot.get().sequence_number(),
        oldest: times.start().get(),
        newest: times.end().get(),
        start: rows.start.as_ptr(),
        start_size: rows.start.len(),
        end: end.as_ptr(),
        end_size: end.len(),
        visitor: (&raw mut visitor).cast(),
        visit,
    };
    // SAFETY: both sides declare the same struct, and all that it points to outlives the call.
    unsafe { troupe_scan_times(db.as_raw_ptr(), handle(db, Cf::Write).inner(), scan) }
}

unsafe extern "C-unwind" fn visit(
    visitor: *mut c_void,
    key: *const u8,
    key_size: usize,
    value: *const u8,
    value_size: usize,
) -> bool {
    // SAFETY: see `Scan`. RocksDB's slices are never null.
    unsafe {
        let visitor = &mut *visitor.cast::<&mut Visit<'_>>();
        visitor(slice::from_raw_parts(key, key_size), slice::from_raw_parts(value, value_size))
            .is_continue()
    }
}
