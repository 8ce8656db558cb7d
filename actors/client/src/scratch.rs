//! Temporary files for uploaded rows that are not written yet. Every function may block.
//!
//! The files lie on the disk of the first data directory, and have no name. So the system frees one as
//! soon as nothing refers to it, even after `kill -9`. On a node with encryption, each has a key that is
//! never stored.
use crate::ServiceError;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_config::Config;
use troupe_storage::encryption::Cipher;
use troupe_storage::space::space_of;
use troupe_types::Code;

/// Creates files, and limits their total size.
pub struct ScratchDisk {
    folder: PathBuf,
    is_encrypted: bool,
    reserve_bytes: u64,
    spare_times: u64,
    staged_bytes: AtomicU64,
}

impl ScratchDisk {
    /// The files leave room for their rows, and for `spare_times` as much again.
    #[must_use]
    pub fn new(config: &Config, spare_times: u64) -> Arc<Self> {
        Arc::new(Self {
            folder: config.node.data.first().cloned().unwrap_or_default(),
            is_encrypted: config.encryption.is_on(),
            reserve_bytes: config.storage.reserve.bytes(),
            spare_times,
            staged_bytes: AtomicU64::new(0),
        })
    }

    /// Creates an empty file.
    pub fn create(self: &Arc<Self>) -> Result<ScratchFile, ServiceError> {
        Ok(ScratchFile {
            file: tempfile::tempfile_in(&self.folder).map_err(cannot_stage)?,
            cipher: if self.is_encrypted { Cipher::ephemeral() } else { Cipher::default() },
            bytes: AtomicU64::new(0),
            disk: self.clone(),
        })
    }
}

/// Checks that the `staged` bytes of all files, `own` of them in the caller's, could still be ingested
/// without bringing the Store near its `reserve`, at which it would refuse everybody's writes.
fn check_room(
    (total, free): (u64, u64),
    reserve: u64,
    staged: u64,
    own: u64,
) -> Result<(), ServiceError> {
    let margin = 2 * reserve.min(total / 50);
    let detail = || {
        format!("uploads take {staged} bytes, and the node's disk has only {free} left for them")
    };
    if staged + margin <= free {
        Ok(())
    } else if own + margin <= free + (staged - own) {
        // There will be room once the other files have gone.
        Err(ServiceError::new(Code::ServerBusy, detail()))
    } else {
        Err(ServiceError::new(Code::DiskFull, detail()))
    }
}

fn cannot_stage(error: io::Error) -> ServiceError {
    let is_full = error.kind() == io::ErrorKind::StorageFull;
    let code = if is_full { Code::DiskFull } else { Code::ServerBusy };
    ServiceError::new(code, format!("cannot stage the upload: {error}"))
}

/// A file with one writer and any number of readers. It counts towards the limit until it is dropped.
pub struct ScratchFile {
    file: File,
    cipher: Cipher,
    bytes: AtomicU64,
    disk: Arc<ScratchDisk>,
}

impl ScratchFile {
    /// Returns the offset of the next append.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Encrypts `data` in place, and adds it at the end. Its offsets are used up even if that fails,
    /// because the cipher must not repeat.
    ///
    /// # Errors
    /// `DISK_FULL`, or `SERVER_BUSY` if the cause may pass.
    pub fn append(&self, data: &mut [u8]) -> Result<(), ServiceError> {
        let (more, disk) = (data.len() as u64, &self.disk);
        let [staged, own] = [&disk.staged_bytes, &self.bytes]
            .map(|count| count.fetch_add(more, Ordering::Relaxed) + more);
        if let Some((total, free)) = space_of(&disk.folder) {
            let free = free.saturating_sub(disk.spare_times * staged);
            check_room((total, free), disk.reserve_bytes, staged, own)?;
        }
        self.cipher.apply(own - more, data);
        self.file.write_all_at(data, own - more).map_err(cannot_stage)
    }

    /// Fills `buffer` with the bytes at `offset`.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)?;
        self.cipher.apply(offset, buffer);
        Ok(())
    }

    /// Frees the file in steps. Freeing gigabytes at once would hold up the syncs of the Raft log.
    pub fn discard(self) {
        const STEP_BYTES: u64 = 8 << 20;
        let mut bytes = self.bytes();
        while bytes > STEP_BYTES && self.file.set_len(bytes - STEP_BYTES).is_ok() {
            bytes -= STEP_BYTES;
        }
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        self.disk.staged_bytes.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
