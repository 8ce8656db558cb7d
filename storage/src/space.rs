//! Disk space queries.
use rustix::fs::{StatVfs, statvfs};
use std::path::Path;

/// A disk counts as full while it has no more inodes than this. Flushes and the log still need some.
pub const SPARE_INODES: u64 = 64;
/// Each further inode counts as room for one large file.
const BYTES_PER_INODE: u64 = 128 << 20;

/// Returns the total and available bytes of the file system containing `folder`, if known. Bytes are
/// available only if there are inodes for the files that would hold them.
#[must_use]
pub fn space_of(folder: &Path) -> Option<(u64, u64)> {
    let space = statvfs(folder).ok()?;
    let usable = inodes(&space).saturating_sub(SPARE_INODES).saturating_mul(BYTES_PER_INODE);
    Some((space.f_blocks * space.f_frsize, usable.min(space.f_bavail * space.f_frsize)))
}

/// Returns the available bytes, however few inodes are left. Compactions need only those, and free inodes.
pub(crate) fn free_bytes(folder: &Path) -> Option<u64> {
    statvfs(folder).ok().map(|space| space.f_bavail * space.f_frsize)
}

/// Returns how many more files fit the file system containing `folder`, if that is known and limited.
#[must_use]
pub fn free_inodes(folder: &Path) -> Option<u64> {
    statvfs(folder).ok().map(|space| inodes(&space)).filter(|free| *free < u64::MAX)
}

/// A file system without a fixed number of inodes reports none at all.
const fn inodes(space: &StatVfs) -> u64 {
    if space.f_files == 0 { u64::MAX } else { space.f_favail }
}
