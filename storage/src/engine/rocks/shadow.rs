//! Opens a stopped database without changing it.
//!
//! RocksDB never modifies a table or blob file. A *shadow* is a scratch directory with links to those files
//! and copies of the few others. Unlike RocksDB's read-only mode, it accepts the writes of a replay.
use super::{RocksEngine, RocksOptions};
use crate::encryption::Encryption;
use crate::error::StorageError;
use std::path::Path;

impl RocksEngine {
    /// Opens a shadow of the database at the absolute path `origin`, in the new directory `scratch`.
    pub fn open_shadow(
        origin: &Path,
        scratch: &Path,
        options: &RocksOptions,
    ) -> Result<Self, StorageError> {
        Self::open_shadow_with(origin, scratch, options, &Encryption::default())
    }

    /// Like [`RocksEngine::open_shadow`], for a database that may be encrypted.
    pub fn open_shadow_with(
        origin: &Path,
        scratch: &Path,
        options: &RocksOptions,
        encryption: &Encryption,
    ) -> Result<Self, StorageError> {
        let current = origin.join("CURRENT");
        current.metadata().map_err(|e| StorageError::io("reading", &current, e))?;
        mirror(origin, scratch).map_err(|e| StorageError::io("copying", origin, e))?;
        // A compaction would copy the data to the scratch disk.
        Self::open_with(scratch, options, encryption, false)
    }

    /// Like [`RocksEngine::open_shadow`], but rebuilds the database from its readable table files.
    /// Rows that a lost file had replaced or deleted come back.
    pub fn salvage(
        origin: &Path,
        scratch: &Path,
        options: &RocksOptions,
    ) -> Result<Self, StorageError> {
        Self::salvage_with(origin, scratch, options, &Encryption::default())
    }

    /// Like [`RocksEngine::salvage`], for a database that may be encrypted.
    pub fn salvage_with(
        origin: &Path,
        scratch: &Path,
        options: &RocksOptions,
        encryption: &Encryption,
    ) -> Result<Self, StorageError> {
        mirror(origin, scratch).map_err(|e| StorageError::io("copying", origin, e))?;
        let database = options.database(encryption)?;
        rocksdb::DB::repair(&database, scratch).map_err(StorageError::engine)?;
        super::blobs::register_files(scratch, encryption)
            .map_err(|e| StorageError::io("adding the blob files", scratch, e))?;
        let engine = Self::open_with(scratch, options, encryption, false)?;
        engine.drop_unreadable_blobs()?;
        Ok(engine)
    }
}

fn mirror(origin: &Path, scratch: &Path) -> std::io::Result<()> {
    std::fs::create_dir(scratch)?;
    for entry in std::fs::read_dir(origin)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let (from, to) = (origin.join(&name), scratch.join(&name));
        if name.ends_with(".sst") || name.ends_with(".blob") {
            std::os::unix::fs::symlink(from, to)?;
        } else if name == "CURRENT" || name == "IDENTITY" || name.starts_with("MANIFEST-") {
            crate::engine::copy_content(&from, &to)?;
        }
    }
    Ok(())
}
