//! Builds, stages and ingests the SST files that travel in Raft entries.
use super::super::{Cf, FileRows, StagedFile};
use super::{RocksEngine, options, retry_while_disk_full};
use crate::encryption::Encryption;
use crate::error::StorageError;
use bytes::Bytes;
use rocksdb::{ErrorKind, IngestExternalFileOptions, SstFileWriter};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// RocksDB ignores files with this prefix in its directory.
const STAGED_PREFIX: &str = "staged-";

impl RocksEngine {
    fn staging_path(&self) -> PathBuf {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        self.db.path().join(format!("{STAGED_PREFIX}{}.tmp", NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// Removes the staged files that a crash has left behind. With encryption, it also removes old
    /// info logs, which may name keys.
    pub(super) fn remove_leftovers(&self) -> Result<(), StorageError> {
        let failed = |e| StorageError::io("removing leftover files", self.db.path(), e);
        for entry in std::fs::read_dir(self.db.path()).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_old_log = self.encryption.is_on() && name.starts_with("LOG.old");
            if name.starts_with(STAGED_PREFIX) || is_old_log {
                std::fs::remove_file(entry.path()).map_err(failed)?;
            }
        }
        Ok(())
    }

    pub(super) fn build_sst(&self, cf: Cf, rows: &FileRows<'_>) -> Result<Bytes, StorageError> {
        // RocksDB writes only to a path, and syncs it. A file in memory spares the disk.
        if let Some((_open, path)) = memory_file() {
            return write_sst(&path, cf, rows, &Encryption::default());
        }
        let path = self.staging_path();
        let built = write_sst(&path, cf, rows, &self.encryption);
        let _ = std::fs::remove_file(path);
        built
    }

    pub(super) fn stage_sst(&self, cf: Cf, content: Bytes) -> Result<StagedFile, StorageError> {
        let path = self.staging_path();
        retry_while_disk_full(|| {
            let written = File::create(&path).and_then(|mut file| {
                file.write_all(&self.encryption.seal(&content)).and_then(|()| file.sync_data())
            });
            written.map_err(|error| {
                // A flush may need the space more.
                let _ = std::fs::remove_file(&path);
                StorageError::io("writing", &path, error)
            })
        })?;
        Ok(StagedFile { cf, content, path: Some(path) })
    }

    pub(super) fn ingest_sst(&self, file: &StagedFile) -> Result<(), StorageError> {
        let path = file.path.as_ref().expect("invariant: this engine has staged the file");
        let ingest = |may_flush| {
            let mut options = IngestExternalFileOptions::default();
            options.set_move_files(true);
            options.set_allow_blocking_flush(may_flush);
            self.db.ingest_external_file_cf_opts(self.cf(file.cf), &options, vec![path])
        };
        retry_while_disk_full(|| match ingest(false) {
            // The file overlaps a memtable. RocksDB would stop all writers while it flushes that.
            Err(error) if error.kind() == ErrorKind::InvalidArgument => {
                self.flush()?;
                ingest(true).map_err(StorageError::engine)
            }
            result => result.map_err(StorageError::engine),
        })
    }
}

fn write_sst(
    path: &Path,
    cf: Cf,
    rows: &FileRows<'_>,
    encryption: &Encryption,
) -> Result<Bytes, StorageError> {
    let options = options::sst_file(cf, encryption)?;
    let mut writer = SstFileWriter::create(&options);
    writer.open(path).map_err(StorageError::engine)?;
    rows(&mut |key, value| {
        let added = match value {
            Some(value) => writer.put(key, value),
            None => writer.delete(key),
        };
        added.map_err(StorageError::engine)
    })?;
    writer.finish().map_err(StorageError::engine)?;
    encryption.read(path).map(Bytes::from).map_err(|e| StorageError::io("reading", path, e))
}

/// Returns an anonymous file, and a path that names it for as long as it is open.
#[cfg(target_os = "linux")]
fn memory_file() -> Option<(File, PathBuf)> {
    use rustix::fs::{MemfdFlags, memfd_create};
    use std::os::fd::AsRawFd;
    let file = File::from(memfd_create("sorted", MemfdFlags::CLOEXEC).ok()?);
    let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    File::create(&path).is_ok().then_some((file, path))
}

#[cfg(not(target_os = "linux"))]
fn memory_file() -> Option<(File, PathBuf)> {
    None
}
