//! Stands in for `native.rs` with a system's RocksDB, whose headers may differ. Such a build writes no blob
//! files. It reads those of another build, but neither measures nor empties them.
use super::super::snapshot::OwnedSnapshot;
use super::{Listing, VisitSize};
use rocksdb::{DB, Options};

pub(super) fn record_sizes(_: &mut Options) {}

pub(super) fn blob_bytes(_: &DB, _: &[u8], _: &[u8]) -> u64 {
    0
}

pub(super) fn scan_sizes(_: &OwnedSnapshot, _: (&[u8], &[u8]), _: &mut VisitSize<'_>) -> bool {
    true
}

pub(super) fn list(_: &DB) -> Listing {
    Listing::default()
}

pub(super) fn move_blobs(_: &DB, _: &[u8], _: f64) -> bool {
    false
}
