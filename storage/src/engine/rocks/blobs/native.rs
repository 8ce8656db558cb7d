//! Calls `blob_files.cc`, which has what the binding lacks.
#![allow(unsafe_code, reason = "the binding knows too little of blob files")]
use super::super::handle;
use super::super::snapshot::OwnedSnapshot;
use super::{BlobFile, Listing, Referrer, Step, VisitSize};
use crate::engine::Cf;
use librocksdb_sys::{rocksdb_column_family_handle_t as Family, rocksdb_options_t, rocksdb_t};
use rocksdb::{AsColumnFamilyRef, AsRawPtr, DB, Options};
use std::ffi::c_void;

/// Bytes that are valid during one call.
#[derive(Clone, Copy)]
#[repr(C)]
struct Span(*const u8, usize);

impl Span {
    const fn of(bytes: &[u8]) -> Self {
        Self(bytes.as_ptr(), bytes.len())
    }

    /// # Safety
    /// The call that passed this span must not have returned. RocksDB's slices are never null.
    const unsafe fn bytes<'a>(self) -> &'a [u8] {
        // SAFETY: see above.
        unsafe { std::slice::from_raw_parts(self.0, self.1) }
    }
}

unsafe extern "C-unwind" {
    fn troupe_record_blob_bytes(options: *mut rocksdb_options_t);
    fn troupe_blob_bytes(db: *mut rocksdb_t, family: *mut Family, start: Span, end: Span) -> u64;
    fn troupe_scan_lazily(
        db: *mut rocksdb_t,
        family: *mut Family,
        sequence: u64,
        start: Span,
        end: Span,
        visitor: *mut c_void,
        visit: unsafe extern "C-unwind" fn(*mut c_void, Span, usize, bool) -> Step,
    ) -> bool;
    fn troupe_list_blobs(
        db: *mut rocksdb_t,
        family: *mut Family,
        listing: *mut c_void,
        add_file: unsafe extern "C-unwind" fn(*mut c_void, BlobFile),
        add_table: unsafe extern "C-unwind" fn(*mut c_void, u64, Span, u64),
    );
    fn troupe_move_blobs(db: *mut rocksdb_t, family: *mut Family, key: Span, share: f64) -> bool;
}

fn family(db: &DB) -> *mut Family {
    handle(db, Cf::Default).inner()
}

/// Makes each new table file record where it refers to how many bytes of blobs.
pub(super) fn record_sizes(options: &mut Options) {
    // SAFETY: the pointer is valid, and nothing else uses the options.
    unsafe { troupe_record_blob_bytes(options.as_raw_ptr()) }
}

pub(super) fn blob_bytes(db: &DB, start: &[u8], end: &[u8]) -> u64 {
    // SAFETY: here and below, both sides declare the same types, and all pointers outlive the call.
    unsafe { troupe_blob_bytes(db.as_raw_ptr(), family(db), Span::of(start), Span::of(end)) }
}

/// Returns `false` if reading failed.
pub(super) fn scan_sizes(
    snapshot: &OwnedSnapshot,
    (start, end): (&[u8], &[u8]),
    mut visitor: &mut VisitSize<'_>,
) -> bool {
    unsafe extern "C-unwind" fn visit(
        to: *mut c_void,
        key: Span,
        size: usize,
        is_read: bool,
    ) -> Step {
        // SAFETY: `to` is the visitor below.
        unsafe { (*to.cast::<&mut VisitSize<'_>>())(key.bytes(), is_read.then_some(size)) }
    }
    let (db, sequence) = (snapshot.db(), snapshot.get().sequence_number());
    let (start, end, visitor) = (Span::of(start), Span::of(end), (&raw mut visitor).cast());
    // SAFETY: see `blob_bytes`.
    unsafe { troupe_scan_lazily(db.as_raw_ptr(), family(db), sequence, start, end, visitor, visit) }
}

pub(super) fn list(db: &DB) -> Listing {
    unsafe extern "C-unwind" fn add_file(to: *mut c_void, file: BlobFile) {
        // SAFETY: `to` is the listing below.
        unsafe { (*to.cast::<Listing>()).files.push(file) }
    }
    unsafe extern "C-unwind" fn add_table(
        to: *mut c_void,
        oldest_file: u64,
        first: Span,
        bytes: u64,
    ) {
        // SAFETY: `to` is the listing below.
        let (listing, first) = unsafe { (&mut *to.cast::<Listing>(), first.bytes().to_vec()) };
        listing.tables.push(Referrer { oldest_file, first, bytes });
    }
    let mut listing = Listing::default();
    // SAFETY: see `blob_bytes`.
    unsafe {
        troupe_list_blobs(
            db.as_raw_ptr(),
            family(db),
            (&raw mut listing).cast(),
            add_file,
            add_table,
        );
    }
    listing
}

/// Compacts the table files that span `key`, and moves their values out of the oldest `share` of the
/// blob files. Returns `false` if that failed.
pub(super) fn move_blobs(db: &DB, key: &[u8], share: f64) -> bool {
    // SAFETY: see `blob_bytes`.
    unsafe { troupe_move_blobs(db.as_raw_ptr(), family(db), Span::of(key), share) }
}
