//! The directory that holds the files of one snapshot: its creation, disk space and removal.
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_runtime::env::Env;
use troupe_storage::engine::delay_after_freeing;
use troupe_storage::space::space_of;
use troupe_types::pd::snapshot_fits;
use troupe_types::raft_message::SnapshotFile;
use troupe_types::{LogIndex, RegionId};

/// Directory name prefix for received snapshots.
pub const RECEIVED: &str = "recv-";

/// A new snapshot directory, removed on drop unless it is kept.
pub struct Folder {
    path: PathBuf,
    is_kept: bool,
    /// If set, the directory is removed on a background thread instead of the dropping thread.
    remove_in_background: Option<Env>,
}

/// Distinguishes directories for the same snapshot; names left by an earlier process are skipped.
static NEXT: AtomicU64 = AtomicU64::new(0);

impl Folder {
    /// Creates `<prefix><region>-<index>-<n>` in `parent`, creating `parent` too if needed.
    pub fn create(
        parent: &Path,
        prefix: &str,
        region: RegionId,
        index: LogIndex,
    ) -> io::Result<Self> {
        std::fs::create_dir_all(parent)?;
        loop {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let path = parent.join(format!("{prefix}{region}-{index}-{number}"));
            match std::fs::create_dir(&path) {
                Ok(()) => return Ok(Self { path, is_kept: false, remove_in_background: None }),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the removal on drop to a background thread, for callers that must not block on disk.
    #[must_use]
    pub fn discarded_by(mut self, env: &Env) -> Self {
        self.remove_in_background = Some(env.clone());
        self
    }

    /// Creates the snapshot's empty files and preallocates their space, so that concurrent
    /// transfers do not count on the same free bytes.
    pub fn allocate(&self, files: &[SnapshotFile]) -> io::Result<()> {
        for (number, meta) in files.iter().enumerate() {
            let file = std::fs::File::create_new(self.path.join(number.to_string()))?;
            // Keep the file length: cleanup watches it to detect a transfer in progress.
            let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
            match rustix::fs::fallocate(&file, flags, 0, meta.bytes.max(1)) {
                Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Cancels the removal on drop and returns the path.
    #[must_use]
    pub fn keep(mut self) -> PathBuf {
        self.is_kept = true;
        std::mem::take(&mut self.path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        match &self.remove_in_background {
            Some(env) => discard(env, std::mem::take(&mut self.path)),
            None => remove(&self.path),
        }
    }
}

/// Removes a directory on a new background thread.
pub fn discard(env: &Env, folder: PathBuf) {
    env.spawner.worker("discard", 1).run(Box::new(move || remove(&folder)));
}

/// Bytes freed per step when a large file is deleted.
const TRUNCATE_STEP_BYTES: u64 = 8 << 20;

/// Removes a directory at a throttled rate. A missing directory is not an error; one that cannot be
/// removed is left for the periodic cleanup.
pub fn remove(path: &Path) {
    shorten_files(path);
    if let Err(error) = std::fs::remove_dir_all(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove a snapshot directory");
    }
}

/// Gradually truncates the large files under `path`, skipping any that cannot be truncated.
fn shorten_files(path: &Path) {
    for entry in std::fs::read_dir(path).into_iter().flatten().filter_map(Result::ok) {
        match entry.metadata() {
            Ok(found) if found.is_dir() => shorten_files(&entry.path()),
            // A file with a second hard link has been ingested and now belongs to the engine.
            Ok(found) if found.is_file() && found.nlink() == 1 => {
                let _ = shorten(&entry.path(), found.blocks() * BLOCK_BYTES);
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// Unit of [`MetadataExt::blocks`], whatever the file system.
const BLOCK_BYTES: u64 = 512;

/// `bytes` is the allocated size, which exceeds the length of a partly received file.
fn shorten(path: &Path, mut bytes: u64) -> io::Result<()> {
    let file = std::fs::OpenOptions::new().write(true).open(path)?;
    while bytes > TRUNCATE_STEP_BYTES {
        bytes -= TRUNCATE_STEP_BYTES;
        file.set_len(bytes)?;
        std::thread::sleep(delay_after_freeing(TRUNCATE_STEP_BYTES));
    }
    Ok(())
}

/// Returns whether the disk holding `path` fits `bytes` more snapshot data; `true` if unknown.
#[must_use]
pub fn has_room(path: &Path, bytes: u64) -> bool {
    space_of(path).is_none_or(|space| snapshot_fits(bytes, space))
}
