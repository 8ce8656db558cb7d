//! Manages a Store's snapshot directories: usage tracking and cleanup.
use super::core::{GENERATED, RECEIVED};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::region_state::ReplicaState;
use troupe_storage::space::space_of;
use troupe_types::pd::MIN_FREE_BYTES_TO_INSTALL;
use troupe_types::{KeyRange, codec};

pub use troupe_transport::folder::{Folder, discard, has_room, remove};

/// Returns whether the disk holding `path` has enough space to link a snapshot's files into the
/// engine; `true` if unknown.
#[must_use]
pub fn has_room_to_install(path: &Path) -> bool {
    space_of(path).is_none_or(|(_, free)| free >= MIN_FREE_BYTES_TO_INSTALL)
}

/// Directories of snapshots that are waiting, possibly for hours, to be installed. Cleanup skips
/// them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FoldersInUse(Arc<Mutex<BTreeSet<String>>>);

/// Protects a directory from cleanup until dropped.
#[derive(Debug)]
pub struct Hold {
    all: FoldersInUse,
    name: String,
}

impl FoldersInUse {
    /// Protects `folder` from cleanup. A directory may have only one holder at a time.
    #[must_use]
    pub fn hold(&self, folder: &Path) -> Hold {
        let name = folder.file_name().map(|name| name.to_string_lossy().into_owned());
        let name = name.unwrap_or_default();
        self.0.lock().insert(name.clone());
        Hold { all: self.clone(), name }
    }

    /// Returns the names of all held directories.
    #[must_use]
    pub fn list(&self) -> BTreeSet<String> {
        self.0.lock().clone()
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.name);
    }
}

/// Returns the total size of the files under `path`, ignoring any that are deleted concurrently.
#[must_use]
pub fn bytes(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else { return 0 };
    let one = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    entries.filter_map(Result::ok).map(one).sum()
}

/// Returns the names of all snapshot directories in `parent`; empty if `parent` does not exist.
pub fn list(parent: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(parent) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut names = Vec::new();
    for entry in entries {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        if name.starts_with(GENERATED) || name.starts_with(RECEIVED) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Returns the names of the directories that unfinished installations refer to.
///
/// # Errors
/// Fails if the engine cannot be read or a replica state row cannot be decoded.
pub fn needed(engine: &dyn KvEngine) -> Result<BTreeSet<String>, StorageError> {
    let mut names = BTreeSet::new();
    let mut damaged = None;
    engine.snapshot().scan(Cf::Raft, &KeyRange::prefix(b"R"), false, &mut |_, row| {
        match codec::decode::<ReplicaState>(row) {
            Ok(ReplicaState::Applying { folder, .. }) => {
                names.insert(folder);
            }
            Ok(
                ReplicaState::Normal { .. }
                | ReplicaState::Tombstone { .. }
                | ReplicaState::Quarantined { .. },
            ) => {}
            Err(source) => {
                damaged = Some(StorageError::Corrupt { what: "replica state", source });
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    damaged.map_or(Ok(names), Err)
}

/// Returns the directories that an earlier process left in `parent` and that no replica needs. Call
/// this before the Store accepts snapshots, and [`remove`] each one.
///
/// # Errors
/// Fails if the engine cannot be read or `parent` cannot be listed.
pub fn left_over(parent: &Path, engine: &dyn KvEngine) -> Result<Vec<PathBuf>, StorageError> {
    let mut names = list(parent).map_err(|source| StorageError::Io {
        what: "listing",
        path: parent.display().to_string(),
        source,
    })?;
    if !names.is_empty() {
        let needed = needed(engine)?;
        names.retain(|name| !needed.contains(name));
    }
    Ok(names.iter().map(|name| parent.join(name)).collect())
}
