//! Large values in blob files, which compactions do not rewrite (ADR 44).
//!
//! A table file then holds only a short reference to each. RocksDB removes a blob file once compactions
//! have dropped all references to it. Its estimates of sizes ignore blobs, so each table file records
//! how much it refers to up to some of its keys.
//!
//! | file | subject |
//! |---|---|
//! | this one | when blob files are written, and how much a range has in them |
//! | `collect.rs` | emptying files that are partly garbage |
//! | `salvage.rs` | repairing a database that has some |
use super::super::survey::Tally;
use super::snapshot::OwnedSnapshot;
use super::view::View;
use super::{Cf, RocksEngine, end_of};
use crate::engine::{KvSnapshot, Modify, WriteBatch};
use crate::error::StorageError;
use rocksdb::{Cache, DBCompressionType, Options};
use std::ffi::CStr;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use troupe_types::KeyRange;

mod collect;
#[cfg_attr(foreign_rocksdb, path = "blobs/foreign.rs")]
mod native;
mod salvage;

pub(super) use collect::Urgency;
pub(super) use salvage::register_files;

const MIN_VALUE_BYTES: usize = 32 << 10;
/// Emptying a file needs space for a copy of it.
const FILE_BYTES: u64 = 64 << 20;
/// Each flush makes a file of its own, however small, so a trickle of large values stays in table files.
/// These are the recent bytes from which blob files are written, and below which that stops.
const START_BYTES: u64 = 8 << 20;
const STOP_BYTES: u64 = 1 << 20;
/// What is recent fades by one part in this many with each adaptation, which is about once a second.
const FADING: u64 = 32;
/// A survey reads this many values, and then one in ever more.
const SAMPLES_PER_STRIDE: u64 = 32;

const LIVE_BYTES: &CStr = c"rocksdb.live-blob-file-size";
const GARBAGE_BYTES: &CStr = c"rocksdb.live-blob-file-garbage-size";

#[derive(Clone, Copy, Debug)]
#[repr(C)]
struct BlobFile {
    number: u64,
    bytes: u64,
    garbage: u64,
}

/// A table file that refers to blobs.
#[derive(Debug, PartialEq, Eq)]
struct Referrer {
    oldest_file: u64,
    first: Vec<u8>,
    bytes: u64,
}

#[derive(Debug, Default)]
struct Listing {
    /// Oldest first.
    files: Vec<BlobFile>,
    tables: Vec<Referrer>,
}

#[derive(Clone, Copy)]
#[repr(u8)]
enum Step {
    Next,
    /// Visit the row again, with its size.
    Read,
}

/// Gets each key and the size of its value, unless that would take a read.
type VisitSize<'a> = dyn FnMut(&[u8], Option<usize>) -> Step + 'a;

#[derive(Debug, Default)]
pub(super) struct Blobs {
    recent_bytes: AtomicU64,
    /// Spares an engine without blob files all questions about them.
    may_exist: AtomicBool,
}

impl Blobs {
    pub(super) fn written(&self, batch: &WriteBatch) {
        for change in &batch.changes {
            if let Modify::Put(Cf::Default, _, value) = change
                && value.len() >= MIN_VALUE_BYTES
            {
                self.recent_bytes.fetch_add(value.len() as u64, Relaxed);
            }
        }
    }

    /// Returns whether there are enough large values for blob files. Call once per adaptation.
    pub(super) fn are_wanted(&self, are_written: bool) -> bool {
        let recent = self.recent_bytes.load(Relaxed);
        self.recent_bytes.fetch_sub(recent / FADING, Relaxed);
        let threshold = if are_written { STOP_BYTES } else { START_BYTES };
        recent >= threshold && cfg!(not(foreign_rocksdb))
    }

    /// Counts as many large values as start blob files.
    fn want(&self) {
        self.recent_bytes.fetch_max(START_BYTES, Relaxed);
    }

    pub(super) fn expect_files(&self) {
        self.may_exist.store(true, Relaxed);
    }
}

/// Returns the number of the blob file at `path`, if it is one.
pub(super) fn number_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_suffix(".blob")?.parse().ok()
}

/// Prepares the column family of values. [`super::layout`] decides when it writes blob files.
pub(super) fn configure(options: &mut Options, cache: &Cache) {
    options.set_min_blob_size(MIN_VALUE_BYTES as u64);
    options.set_blob_file_size(FILE_BYTES);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    options.set_blob_cache(cache);
    native::record_sizes(options);
}

impl RocksEngine {
    /// Call when the engine has been opened. RocksDB would miss a lost blob file until it needs a value.
    pub(super) fn find_blob_files(&self) -> Result<(), StorageError> {
        self.blobs.may_exist.store(self.value_property(LIVE_BYTES)? > 0, Relaxed);
        for file in native::list(&self.db).files {
            let path = self.db.path().join(format!("{:06}.blob", file.number));
            // A compaction may have removed it since.
            if let Err(error) = path.metadata()
                && native::list(&self.db).files.iter().any(|it| it.number == file.number)
            {
                return Err(StorageError::io("reading", &path, error));
            }
        }
        Ok(())
    }

    /// Returns the size of the blob files, and how much of that is known to be garbage.
    pub(super) fn blob_file_bytes(&self) -> Result<(u64, u64), StorageError> {
        if !self.blobs.may_exist.load(Relaxed) {
            return Ok((0, 0));
        }
        Ok((self.value_property(LIVE_BYTES)?, self.value_property(GARBAGE_BYTES)?))
    }

    /// Returns the most that the live values of one blob file can take.
    pub(super) fn space_to_empty_a_blob_file(&self) -> Result<u64, StorageError> {
        let (bytes, garbage) = self.blob_file_bytes()?;
        Ok(bytes.saturating_sub(garbage).min(FILE_BYTES))
    }

    fn value_property(&self, name: &CStr) -> Result<u64, StorageError> {
        let value = self.db.property_int_value_cf(self.cf(Cf::Default), name);
        value.map(Option::unwrap_or_default).map_err(StorageError::engine)
    }

    /// Estimates what the rows of `cf` from `start` to `end` have in blob files, including deleted rows. That
    /// is exact for the table files within the range, and off by about a MiB for each that it cuts, or by
    /// 16 KiB for each byte of a long key.
    pub(super) fn blob_bytes(&self, cf: Cf, start: &[u8], end: &[u8]) -> u64 {
        let may_have_some = cf == Cf::Default && self.blobs.may_exist.load(Relaxed) && start < end;
        if may_have_some { native::blob_bytes(&self.db, start, end) } else { 0 }
    }

    /// Like [`RocksEngine::file_bytes`], including blob files.
    pub(super) fn stored_bytes(&self, cf: Cf, start: &[u8], end: &[u8]) -> u64 {
        self.file_bytes(cf, start, end) + self.blob_bytes(cf, start, end)
    }

    /// Returns whether distances in table files misjudge `rows` by more than a sixteenth.
    pub(super) fn hides_blobs(&self, cf: Cf, rows: &KeyRange) -> bool {
        let (start, end) = (&rows.start, end_of(rows));
        let blob_bytes = self.blob_bytes(cf, start, end);
        blob_bytes > 0 && blob_bytes > self.file_bytes(cf, start, end) / 16
    }

    /// Passes all `rows` of values through `tally`. Most of those in blob files are not read, and count
    /// like the last one that was.
    pub(super) fn count_with_blobs(
        &self,
        snapshot: &OwnedSnapshot,
        tally: &mut Tally,
        rows: &KeyRange,
    ) -> Result<(), StorageError> {
        let (mut samples, mut to_skip, mut last_size, mut is_sampling) = (0, 0, 0, false);
        let mut count = |row: &[u8], size: Option<usize>| {
            if size.is_none() && to_skip == 0 {
                is_sampling = true;
                return Step::Read;
            }
            match size {
                Some(size) if std::mem::take(&mut is_sampling) => {
                    samples += 1;
                    (last_size, to_skip) = (size, (1_u64 << (samples / SAMPLES_PER_STRIDE)) - 1);
                }
                Some(_) => {}
                None => to_skip -= 1,
            }
            tally.count_value(row, size.unwrap_or(last_size));
            Step::Next
        };
        if native::scan_sizes(snapshot, (&rows.start, end_of(rows)), &mut count) {
            return Ok(());
        }
        Err(scan_error(snapshot, rows))
    }
}

/// Returns why a scan of `rows` has failed. Only the binding can create its errors, so it runs into the same one.
fn scan_error(snapshot: &OwnedSnapshot, rows: &KeyRange) -> StorageError {
    let uncached = View { fills_cache: false, ..View::new(snapshot) };
    let scanned = uncached.scan(Cf::Default, rows, false, &mut |_, _| ControlFlow::Continue(()));
    let detail = "cannot read the values".to_owned();
    scanned.err().unwrap_or(StorageError::Inconsistent { detail })
}

#[cfg(test)]
#[cfg(not(foreign_rocksdb))]
mod tests;
