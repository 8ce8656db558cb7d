//! Names, describes and verifies Region snapshot files. Shared by both engines.
use super::{Cf, ExportedFile};
use crate::encryption::Encryption;
use crate::error::StorageError;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_types::raft_message::SnapshotFile;

const READ_BUFFER_BYTES: usize = 256 * 1024;

/// A file being written is synced after this many bytes. Otherwise the next Raft log sync on the
/// same disk would wait for all the unsynced data.
pub const BYTES_PER_SYNC: u64 = 2 << 20;

/// Returns the delay after deleting `bytes` that throttles a thread to 200 MB/s. Some file systems
/// discard freed blocks, which delays every sync.
#[must_use]
pub const fn delay_after_freeing(bytes: u64) -> Duration {
    Duration::from_micros(bytes / 200)
}

/// Returns the path of file `number` of `cf`.
pub(super) fn file_path(dir: &Path, cf: Cf, number: usize) -> PathBuf {
    dir.join(format!("{}-{number:06}.sst", cf.name()))
}

/// Describes a file that was just written with `keys` keys.
pub(super) fn describe(
    path: PathBuf,
    cf: Cf,
    keys: u64,
    encryption: &Encryption,
) -> Result<ExportedFile, StorageError> {
    let (bytes, crc32c) = sum(&path, encryption)?;
    Ok(ExportedFile { path, meta: SnapshotFile { cf: cf.name().to_owned(), bytes, crc32c, keys } })
}

/// Checks that every file exists, has the expected length and checksum, and belongs to a data
/// column family. Reads each file in full.
///
/// # Errors
/// Returns the error for the first file that fails a check.
pub fn verify_files(files: &[ExportedFile]) -> Result<(), StorageError> {
    verify_files_with(files, &Encryption::default())
}

/// Like [`verify_files`], for files that may be encrypted.
pub fn verify_files_with(
    files: &[ExportedFile],
    encryption: &Encryption,
) -> Result<(), StorageError> {
    files.iter().try_for_each(|file| verify_one(file, encryption))
}

fn verify_one(file: &ExportedFile, encryption: &Encryption) -> Result<(), StorageError> {
    family(file)?;
    let (bytes, actual) = sum(&file.path, encryption)?;
    if bytes != file.meta.bytes {
        let (path, expected) = (file.path.display(), file.meta.bytes);
        return Err(StorageError::Inconsistent {
            detail: format!("{path} has {bytes} bytes, but its manifest says {expected}"),
        });
    }
    if actual != file.meta.crc32c {
        let path = file.path.display().to_string();
        return Err(StorageError::Checksum { path, expected: file.meta.crc32c, actual });
    }
    Ok(())
}

/// Returns the column family that `file` belongs to.
pub(super) fn family(file: &ExportedFile) -> Result<Cf, StorageError> {
    let cf = Cf::from_name(&file.meta.cf).filter(|cf| Cf::DATA.contains(cf));
    cf.ok_or_else(|| StorageError::Inconsistent {
        detail: format!("{} is for an unknown column family", file.path.display()),
    })
}

/// Returns the length and CRC-32C of a file's content.
fn sum(path: &Path, encryption: &Encryption) -> Result<(u64, u32), StorageError> {
    let mut file = encryption.open(path).map_err(|e| StorageError::io("opening", path, e))?;
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    let (mut bytes, mut crc32c) = (0, 0);
    loop {
        let read = file.read(&mut buffer).map_err(|e| StorageError::io("reading", path, e))?;
        if read == 0 {
            return Ok((bytes, crc32c));
        }
        bytes += read as u64;
        crc32c = crc32c::crc32c_append(crc32c, &buffer[..read]);
    }
}

/// Copies a file without its permissions, so that the copy of a read-only file can be written.
pub(crate) fn copy_content(from: &Path, to: &Path) -> std::io::Result<()> {
    std::io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop)
}
