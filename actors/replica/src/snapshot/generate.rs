//! Generates a snapshot from one consistent view of the engine. Blocking; runs on a worker thread.
use super::GeneratedSnapshot;
use super::core::GENERATED;
use super::folders::{Folder, has_room};
use std::path::Path;
use std::sync::Arc;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, ExportedFile, KvEngine, KvSnapshot};
use troupe_storage::region_state::{ApplyState, ReplicaState, apply_key, replica_key};
use troupe_types::codec;
use troupe_types::raft_message::{SnapshotFile, SnapshotManifest};
use troupe_types::{LogIndex, Region, RegionId};

/// Why a snapshot could not be generated.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    /// The replica has no usable data.
    #[error("cannot generate a snapshot of Region {region}: {why}")]
    NotServing { region: RegionId, why: &'static str },
    /// No receiver has enough free space for the snapshot.
    #[error("no receiving Store has enough free space for {bytes} bytes")]
    TooLarge {
        /// Approximate size of the snapshot.
        bytes: u64,
    },
    /// The disk is too full for a copy of the data.
    #[error("cannot generate a snapshot of Region {region}: not enough free disk space")]
    NoRoom { region: RegionId },
    /// The engine or the disk failed.
    #[error("cannot generate a snapshot: {0}")]
    Storage(#[from] StorageError),
    /// A file operation failed.
    #[error("cannot prepare the snapshot files")]
    Io(#[from] std::io::Error),
}

/// A consistent view of a Region, from which its snapshot is generated.
pub struct RegionData {
    view: Arc<dyn KvSnapshot>,
    descriptor: Region,
    applied: ApplyState,
}

impl RegionData {
    /// Captures the current state of `region`.
    pub fn of(engine: &dyn KvEngine, region: RegionId) -> Result<Self, GenerateError> {
        let view = engine.snapshot();
        let descriptor = descriptor(view.as_ref(), region)?;
        let applied = applied(view.as_ref(), region)?;
        Ok(Self { view, descriptor, applied })
    }

    /// Returns the applied index of the view.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.applied.applied
    }

    /// Fails with [`GenerateError::TooLarge`] if the estimated size exceeds `room` bytes.
    pub fn check_size(&self, engine: &dyn KvEngine, room: u64) -> Result<(), GenerateError> {
        // Even an empty snapshot cannot go to a full disk.
        let bytes = engine.approximate_bytes(&self.descriptor.range.data_range()).max(1);
        if bytes > room { Err(GenerateError::TooLarge { bytes }) } else { Ok(()) }
    }

    /// Writes the snapshot to a new subdirectory of `parent`, which may take a long time. Leaves
    /// nothing in `parent` on failure.
    pub fn export(
        self,
        engine: &dyn KvEngine,
        parent: &Path,
    ) -> Result<GeneratedSnapshot, GenerateError> {
        let Self { view, descriptor, applied } = self;
        let (index, term) = (applied.applied, applied.applied_term);
        let range = descriptor.range.data_range();
        let folder = Folder::create(parent, GENERATED, descriptor.id, index)?;
        if !has_room(folder.path(), engine.approximate_bytes(&range)) {
            return Err(GenerateError::NoRoom { region: descriptor.id });
        }
        // Use a subdirectory, so that the engine's file names cannot collide with ours.
        let raw = folder.path().join("export");
        std::fs::create_dir(&raw)?;
        let exported = engine.export(view.as_ref(), &range, &raw)?;
        drop(view);
        let files = number(folder.path(), exported)?;
        std::fs::remove_dir_all(&raw)?;
        let manifest = SnapshotManifest { region: descriptor, index, term, files };
        Ok(GeneratedSnapshot { manifest, folder: folder.keep() })
    }
}

fn number(folder: &Path, exported: Vec<ExportedFile>) -> std::io::Result<Vec<SnapshotFile>> {
    let mut files = Vec::with_capacity(exported.len());
    for (i, file) in exported.into_iter().enumerate() {
        std::fs::rename(&file.path, folder.join(i.to_string()))?;
        files.push(file.meta);
    }
    Ok(files)
}

fn descriptor(view: &dyn KvSnapshot, region: RegionId) -> Result<Region, GenerateError> {
    let not_serving = |why| GenerateError::NotServing { region, why };
    let row = view.get(Cf::Raft, &replica_key(region))?;
    let row = row.ok_or_else(|| not_serving("it is not on this Store"))?;
    let state = codec::decode(&row)
        .map_err(|source| StorageError::Corrupt { what: "replica state", source })?;
    match state {
        ReplicaState::Normal { region, .. } => Ok(region),
        ReplicaState::Applying { .. } => Err(not_serving("it is installing a snapshot")),
        ReplicaState::Tombstone { .. } => Err(not_serving("it was destroyed")),
        ReplicaState::Quarantined { .. } => Err(not_serving("it is in quarantine")),
    }
}

fn applied(view: &dyn KvSnapshot, region: RegionId) -> Result<ApplyState, GenerateError> {
    let not_serving = |why| GenerateError::NotServing { region, why };
    let row = view.get(Cf::Raft, &apply_key(region))?;
    let row = row.ok_or_else(|| not_serving("it has applied nothing"))?;
    let state: ApplyState = codec::decode(&row)
        .map_err(|source| StorageError::Corrupt { what: "apply state", source })?;
    match state.halted {
        None => Ok(state),
        Some(_) => Err(not_serving("it is halted at an entry")),
    }
}
