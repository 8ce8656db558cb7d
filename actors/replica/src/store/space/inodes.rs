//! A reserve of inodes: empty files that are removed when something else has taken all the others.
//! The disk still counts as full then, but the Store can flush, compact and start log files.
use std::fs;
use std::io::Result;
use std::path::Path;
use troupe_storage::space::{SPARE_INODES, free_inodes};

/// Name of the reserve's directory in the data directory.
const RESERVE: &str = "RESERVE.inodes";
const FILES: u64 = SPARE_INODES / 2;

/// Returns whether the disk of the data directory `folder` is full, or nearly, for lack of inodes.
pub(super) fn are_short(folder: &Path) -> bool {
    free_inodes(folder).is_some_and(|free| free < 2 * SPARE_INODES)
}

/// Releases the reserve in the data directory `folder` if hardly an inode is left.
pub(super) fn release_if_needed(folder: &Path) -> Result<()> {
    let reserve = folder.join(RESERVE);
    let is_needed = free_inodes(folder).is_some_and(|free| free < SPARE_INODES / 4);
    if is_needed && reserve.exists() { fs::remove_dir_all(reserve) } else { Ok(()) }
}

/// Releases the reserve, or creates it if that leaves enough inodes.
pub(super) fn adjust(folder: &Path) -> Result<()> {
    let reserve = folder.join(RESERVE);
    let fits = free_inodes(folder).is_some_and(|free| free >= 2 * SPARE_INODES);
    // The last file is missing if a crash has interrupted this.
    if fits && !reserve.join(FILES.to_string()).exists() {
        fs::create_dir_all(&reserve)?;
        (1..=FILES).try_for_each(|number| fs::write(reserve.join(number.to_string()), ""))?;
    }
    release_if_needed(folder)
}
