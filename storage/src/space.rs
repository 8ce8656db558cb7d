//! Disk space queries.
use std::path::Path;

/// Returns the total and available bytes of the file system containing `folder`, if known.
#[must_use]
pub fn space_of(folder: &Path) -> Option<(u64, u64)> {
    let space = rustix::fs::statvfs(folder).ok()?;
    Some((space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize))
}
