//! Region snapshots in RocksDB: exports a range to SST files and replaces a range from them.
use super::super::files::{self, BYTES_PER_SYNC, family};
use super::super::{Cf, ExportedFile, KvEngine, KvSnapshot, Modify, WriteBatch};
use super::{RocksEngine, end_of};
use crate::encryption::Encryption;
use crate::error::StorageError;
use crate::region_state::dropped_row;
use rocksdb::{
    CompactOptions, ErrorKind, IngestExternalFileOptions, Options, SstFileWriter, properties,
};
use std::ffi::CStr;
use std::fs::File;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use troupe_types::KeyRange;
use troupe_types::key::key_just_below;

/// Level 0 file count at which an installation pauses to compact. RocksDB throttles writes at 20.
const MAX_LEVEL0_FILES: u64 = 8;
/// Property holding the sequence number of the oldest engine snapshot, or 0 if there is none.
const OLDEST_VIEW: &CStr = c"rocksdb.oldest-snapshot-sequence";

/// The SST files being exported from one column family. Only the last is open.
struct Export<'a> {
    cf: Cf,
    dir: &'a Path,
    options: &'a Options,
    encryption: &'a Encryption,
    max_bytes: u64,
    open: Option<OpenFile<'a>>,
    written: Vec<ExportedFile>,
}

struct OpenFile<'a> {
    writer: SstFileWriter<'a>,
    path: PathBuf,
    keys: u64,
    synced_bytes: u64,
}

impl OpenFile<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.writer.put(key, value).map_err(StorageError::engine)?;
        self.keys += 1;
        let bytes = self.writer.file_size();
        if bytes >= self.synced_bytes + BYTES_PER_SYNC {
            let synced = File::open(&self.path).and_then(|file| file.sync_data());
            synced.map_err(|e| StorageError::io("syncing", &self.path, e))?;
            self.synced_bytes = bytes;
        }
        Ok(())
    }
}

/// Writes the rows of `range` in one column family into as many files as needed.
pub(super) fn export_cf(
    engine: &RocksEngine,
    snapshot: &dyn KvSnapshot,
    (cf, range): (Cf, &KeyRange),
    dir: &Path,
) -> Result<Vec<ExportedFile>, StorageError> {
    let encryption = &engine.encryption;
    let options = super::options::sst_file(cf, encryption)?;
    let max_bytes = engine.options.export_file_bytes;
    let mut export = Export {
        cf,
        dir,
        options: &options,
        encryption,
        max_bytes,
        open: None,
        written: Vec::new(),
    };
    let mut failure = None;
    // Avoid evicting the cached blocks that clients are reading.
    let uncached = snapshot.uncached();
    let rows = uncached.as_deref().unwrap_or(snapshot);
    rows.scan(cf, range, false, &mut |key, value| match export.put(key, value) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => {
            failure = Some(error);
            ControlFlow::Break(())
        }
    })?;
    match failure {
        Some(error) => Err(error),
        None => export.finish(),
    }
}

impl<'a> Export<'a> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        if self.open.as_ref().is_some_and(|file| file.writer.file_size() >= self.max_bytes) {
            self.close()?;
        }
        let mut file = match self.open.take() {
            Some(file) => file,
            None => self.begin()?,
        };
        file.put(key, value)?;
        self.open = Some(file);
        Ok(())
    }

    fn begin(&self) -> Result<OpenFile<'a>, StorageError> {
        let path = files::file_path(self.dir, self.cf, self.written.len());
        let writer = SstFileWriter::create(self.options);
        writer.open(&path).map_err(StorageError::engine)?;
        Ok(OpenFile { writer, path, keys: 0, synced_bytes: 0 })
    }

    fn close(&mut self) -> Result<(), StorageError> {
        if let Some(mut file) = self.open.take() {
            file.writer.finish().map_err(StorageError::engine)?;
            self.written.push(files::describe(file.path, self.cf, file.keys, self.encryption)?);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<ExportedFile>, StorageError> {
        self.close()?;
        Ok(self.written)
    }
}

/// Replaces the rows of `range` with the contents of `files`. Every step is idempotent, so the
/// caller recovers from a crash by calling this again.
///
/// RocksDB places an ingested file above every key and tombstone it overlaps, which for a fresh
/// tombstone means level 0. Too many files there throttle, and then stop, all writes to the Store.
/// So the old rows are compacted away first. Files that still land in level 0, because of a running
/// compaction or an open snapshot, are compacted before they pile up.
pub(super) fn replace(
    engine: &RocksEngine,
    range: &KeyRange,
    files: &[ExportedFile],
) -> Result<(), StorageError> {
    let _replacing = Replacing::begin(engine, range);
    let used = used_families(engine, range)?;
    // A new replica usually has nothing to clear, and every flush adds files to level 0.
    if !used.is_empty() {
        clear(engine, std::slice::from_ref(range), &used, Vec::new())?;
    }
    let targets = files.iter().map(family).collect::<Result<Vec<_>, _>>()?;
    for cf in used.into_iter().filter(|cf| targets.contains(cf)) {
        compact(engine, cf, range);
    }
    for (cf, file) in targets.into_iter().zip(files) {
        ingest(engine, cf, &file.path)?;
        if level0_files(engine, cf)? >= MAX_LEVEL0_FILES {
            compact(engine, cf, range);
        }
    }
    Ok(())
}

/// Atomically deletes all rows of `ranges` and applies `changes`.
pub(super) fn remove(
    engine: &RocksEngine,
    ranges: &[KeyRange],
    changes: Vec<Modify>,
) -> Result<(), StorageError> {
    let _replacing: Vec<_> = ranges.iter().map(|range| Replacing::begin(engine, range)).collect();
    clear(engine, ranges, &Cf::DATA, changes)
}

fn tombstones<'a>(cfs: &'a [Cf], range: &'a KeyRange) -> impl Iterator<Item = Modify> + 'a {
    cfs.iter().map(|cf| Modify::DeleteRange(*cf, cf.rows(range)))
}

/// Atomically deletes the rows of `ranges` in `cfs` and applies `changes`. Does not wait for free space.
///
/// Dropping a file also drops its tombstones, which can resurrect rows in deeper files that extend
/// beyond a range and are therefore kept. So files are dropped only from column families with a
/// fresh range tombstone. The range is then checked again, because a compaction may have moved that
/// tombstone into a dropped file.
fn clear(
    engine: &RocksEngine,
    ranges: &[KeyRange],
    cfs: &[Cf],
    mut changes: Vec<Modify>,
) -> Result<(), StorageError> {
    changes.extend(ranges.iter().flat_map(|range| tombstones(cfs, range)));
    engine.write_once(&WriteBatch { changes })?;
    let cleared_at = engine.db.latest_sequence_number();
    // There is no WAL, so flush to make the deletion and `changes` durable. This also empties the
    // memtables; otherwise an overlapping ingestion would flush them while blocking all writers.
    engine.flush()?;
    // Only a compaction tells RocksDB which blobs have become garbage.
    let has_blobs = |cf, range: &KeyRange| engine.blob_bytes(cf, &range.start, end_of(range)) > 0;
    let notes = ranges.iter().filter(|range| has_blobs(Cf::Default, range)).map(dropped_row);
    let changes = Vec::from_iter(notes);
    if !changes.is_empty() {
        engine.write_once(&WriteBatch { changes })?;
        engine.flush()?;
    }
    if has_older_views(engine, cleared_at)? {
        return Ok(());
    }
    for range in ranges {
        // The history of raw keys has other bounds. It is short-lived, so leave its files to compaction.
        let is_droppable = |cf: &Cf| cf.rows(range) == *range && !has_blobs(*cf, range);
        drop_whole_files(engine, &Vec::from_iter(cfs.iter().copied().filter(is_droppable)), range)?;
        let changes: Vec<_> = tombstones(&used_families(engine, range)?, range).collect();
        if !changes.is_empty() {
            engine.write_once(&WriteBatch { changes })?;
            engine.flush()?;
        }
    }
    Ok(())
}

/// A guard that excludes a range from garbage collection.
pub(super) struct Replacing<'a> {
    engine: &'a RocksEngine,
    range: &'a KeyRange,
}

impl<'a> Replacing<'a> {
    pub(super) fn begin(engine: &'a RocksEngine, range: &'a KeyRange) -> Self {
        engine.records_lock.lock().push(range.clone());
        Self { engine, range }
    }
}

impl Drop for Replacing<'_> {
    fn drop(&mut self) {
        let mut all = self.engine.records_lock.lock();
        if let Some(at) = all.iter().position(|one| one == self.range) {
            all.swap_remove(at);
        }
    }
}

/// Returns the column families that have rows in `range`.
fn used_families(engine: &RocksEngine, range: &KeyRange) -> Result<Vec<Cf>, StorageError> {
    let mut used = Vec::new();
    for cf in Cf::DATA {
        engine.snapshot().scan(cf, &cf.rows(range), false, &mut |_, _| {
            used.push(cf);
            ControlFlow::Break(())
        })?;
    }
    Ok(used)
}

/// Returns whether a snapshot older than `sequence` is open. Dropping files would remove its rows.
pub(super) fn has_older_views(engine: &RocksEngine, sequence: u64) -> Result<bool, StorageError> {
    let oldest = engine.db.property_int_value(OLDEST_VIEW).map_err(StorageError::engine)?;
    Ok(oldest.is_some_and(|oldest| oldest != 0 && oldest < sequence))
}

fn level0_files(engine: &RocksEngine, cf: Cf) -> Result<u64, StorageError> {
    let files = engine.db.property_int_value_cf(engine.cf(cf), properties::num_files_at_level(0));
    Ok(files.map_err(StorageError::engine)?.unwrap_or_default())
}

/// Compacts `range` as far down as possible, without blocking writes, flushes or other compactions.
fn compact(engine: &RocksEngine, cf: Cf, range: &KeyRange) {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    let range = &cf.rows(range);
    let (from, to) = (Some(range.start.as_ref()), Some(end_of(range)));
    engine.db.compact_range_cf_opt(engine.cf(cf), from, to, &options);
}

/// Ingests a file without copying it.
fn ingest(engine: &RocksEngine, cf: Cf, path: &Path) -> Result<(), StorageError> {
    // RocksDB consumes the link it is given. Keep the original for a retry after a crash.
    let link = path.with_extension("link");
    let _ = std::fs::remove_file(&link);
    let is_linked = std::fs::hard_link(path, &link).is_ok();
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(is_linked);
    let path = if is_linked { link.as_path() } else { path };
    let taken = engine.db.ingest_external_file_cf_opts(engine.cf(cf), &options, vec![path]);
    taken.map_err(|error| match error.kind() {
        ErrorKind::Corruption | ErrorKind::InvalidArgument | ErrorKind::NotSupported => {
            let detail = format!("{} cannot be ingested: {error}", path.display());
            StorageError::Inconsistent { detail }
        }
        _ => StorageError::engine(error),
    })
}

/// Deletes the files of `cfs` that lie entirely within `range`. The range tombstone covers the
/// remaining rows.
fn drop_whole_files(
    engine: &RocksEngine,
    cfs: &[Cf],
    range: &KeyRange,
) -> Result<(), StorageError> {
    let drop_files = |cf: Cf, first: &[u8], last: &[u8]| {
        engine.db.delete_file_in_range_cf(engine.cf(cf), first, last).map_err(StorageError::engine)
    };
    let bytes: u64 = cfs.iter().map(|cf| engine.file_bytes(*cf, &range.start, end_of(range))).sum();
    // Only a large range is worth a listing, which lets its files be deleted one at a time.
    if bytes <= engine.options.write_buffer_bytes / 2 {
        let last = key_just_below(end_of(range));
        for cf in cfs.iter().filter(|_| range.start <= last) {
            drop_files(*cf, &range.start, &last)?;
        }
        std::thread::sleep(files::delay_after_freeing(bytes));
        return Ok(());
    }
    for file in engine.list_files()? {
        let (Some(first), Some(last)) = (file.start_key, file.end_key) else { continue };
        let Some(cf) = cfs.iter().find(|cf| cf.name() == file.column_family_name) else { continue };
        // RocksDB never drops level 0 files this way.
        if file.level > 0 && range.contains(&first) && range.contains(&last) {
            drop_files(*cf, &first, &last)?;
            std::thread::sleep(files::delay_after_freeing(file.size as u64));
        }
    }
    Ok(())
}
