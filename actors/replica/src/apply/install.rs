//! Installs a snapshot, replacing one Region's data. Runs on a dedicated thread and can take
//! minutes for a large Region. Only that Region's later work waits (see [`super::core`]).
//!
//! | step | state after a crash following this step |
//! |---|---|
//! | 1. check the files and the free disk space | the old data; the leader sends another snapshot |
//! | 2. claim the keys and sync the `Applying` row, invalidating the old data | the next incarnation starts at step 1 |
//! | 3. replace the Region's rows in the engine | same as 2 |
//! | 4. sync the `Normal` row and applied index in one batch | the new data; the log is reset |
//! | 5. remove the files | same as 4 |
//!
//! A failure before step 2 loses only the snapshot: the replica restarts with its old data. Step 2
//! is the point of no return. If the disk is full, the installation waits for free space, unless
//! the replica is removed in the meantime. It waits between attempts, never inside an engine write,
//! which would block until space is freed. If files are damaged or missing, the replica restarts,
//! tries once more and is then quarantined. The row remains, so restarting the node or releasing
//! the replica triggers another attempt. As elsewhere, any other engine failure aborts the process.
//!
//! | concurrent event | why it is safe |
//! |---|---|
//! | the Region receives entries | none commit until the log is reset, which waits for step 4 |
//! | the replica crashes | it restarts only when [`super::ApplyMessage::FenceApply`] completes, after step 4 |
//! | the replica is removed | `DestroyData` is queued and runs after step 4, or once the disk is full |
//! | the replica serves a read | rejected if its view has the `Applying` row; older views keep their rows |
//! | another replica gets some of the keys first | step 2 fails; it checks the range map under the executor's lock |
//! | the node stops | shutdown does not wait, so this is equivalent to a crash |
use super::executor::SharedExecutor;
use crate::snapshot::folders;
use std::path::{Path, PathBuf};
use troupe_storage::engine::{Cf, ExportedFile, KvEngine, Modify, verify_files_with};
use troupe_storage::region_state::{
    ApplyState, ReplicaState, apply_key, may_expire_key, read_replica_state, replica_row,
};
use troupe_storage::{StorageError, failure};
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::{KeyRange, PeerId, RegionId, codec};

/// A snapshot to install.
#[derive(Clone, Debug)]
pub struct Installation {
    pub peer: PeerId,
    pub manifest: SnapshotManifest,
    /// The directory holding the snapshot files `0`, `1`, ….
    pub folder: PathBuf,
}

/// Why a snapshot was not installed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum InstallError {
    /// The failure is permanent.
    #[error("the snapshot cannot be used: {0}")]
    Unusable(String),
    /// The snapshot may be partly installed; retry once the disk has free space.
    #[error("the disk is full")]
    DiskFull,
}

/// Installs a snapshot (steps 1 to 5 in the module docs). Aborts the process if the engine fails.
pub fn install(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    task: &Installation,
) -> Result<(), InstallError> {
    install_all(engine, executor, &[(task, false)]).remove(0)
}

/// Runs steps 2 to 5 on files that this process has already verified. Used to resume an
/// installation interrupted by a full disk.
pub fn replace(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    task: &Installation,
) -> Result<(), InstallError> {
    install_all(engine, executor, &[(task, true)]).remove(0)
}

/// Installs snapshots of different Regions, with the same effect as one after another. They share the
/// syncs of steps 2 and 4. The flags tell whose files have been verified.
pub(super) fn install_all(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    tasks: &[(&Installation, bool)],
) -> Vec<Result<(), InstallError>> {
    let (mut results, mut claims) = (Vec::new(), Vec::new());
    for &(task, is_checked) in tasks {
        // Its claim could displace a replica whose files have yet to be ingested.
        let range = &task.manifest.region.range;
        let overlaps =
            |(_, keys): &Claim<'_>| keys.as_ref().is_ok_and(|it| it.intersect(range).is_some());
        if claims.iter().any(overlaps) {
            results.extend(complete(engine, executor, std::mem::take(&mut claims)));
        }
        claims.push((task, claim(engine, executor, task, is_checked)));
    }
    results.extend(complete(engine, executor, claims));
    results
}

/// An installation, and its keys unless it has failed.
type Claim<'a> = (&'a Installation, Result<KeyRange, InstallError>);

/// Steps 1 and 2, without the sync.
fn claim(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    task: &Installation,
    is_checked: bool,
) -> Result<KeyRange, InstallError> {
    if !is_checked && !planted!(FilesUnchecked) {
        let is_promised = task.is_promised(engine);
        if let Err(why) = check(engine, &task.files(), &task.folder, is_promised) {
            if !is_promised {
                folders::remove(&task.folder);
            }
            return Err(InstallError::Unusable(why));
        }
    }
    let claimed = executor.lock_unless_full(engine)?.begin_install(task);
    if matches!(claimed, Err(InstallError::Unusable(_))) {
        folders::remove(&task.folder);
    }
    claimed
}

/// Runs the remaining steps.
fn complete(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    mut claims: Vec<Claim<'_>>,
) -> Vec<Result<(), InstallError>> {
    sync(engine, &mut claims);
    for (task, claimed) in &mut claims {
        if let Ok(keys) = claimed
            && let Err(error) = replace_rows(engine, executor, task, keys)
        {
            *claimed = Err(error);
        }
    }
    sync(engine, &mut claims);
    claims.into_iter().map(|(task, keys)| keys.map(|_| folders::remove(&task.folder))).collect()
}

/// Steps 3 and 4, without the sync.
fn replace_rows(
    engine: &dyn KvEngine,
    executor: &SharedExecutor,
    task: &Installation,
    keys: &KeyRange,
) -> Result<(), InstallError> {
    let (region, index) = (task.region(), task.manifest.index);
    // `make crash` watches for this log line.
    tracing::info!(%region, %index, "replacing the old data with a snapshot");
    engine.replace_range(&keys.data_range(), &task.files())?;
    executor.lock_unless_full(engine)?.finish_install(task)
}

/// Makes the last step of the installations that are under way durable, or fails them all.
fn sync(engine: &dyn KvEngine, claims: &mut [Claim<'_>]) {
    if claims.iter().any(|(_, keys)| keys.is_ok())
        && let Err(error) = engine.make_durable().map_err(InstallError::from)
    {
        for (_, keys) in claims.iter_mut().filter(|(_, keys)| keys.is_ok()) {
            *keys = Err(error.clone());
        }
    }
}

/// Step 1. The files are linked into the engine, not copied, so only a reserve must be free.
fn check(
    engine: &dyn KvEngine,
    files: &[ExportedFile],
    folder: &Path,
    is_promised: bool,
) -> Result<(), String> {
    verify_files_with(files, &engine.encryption()).map_err(|error| describe(&error))?;
    // After step 2, wait for free space instead of failing.
    if is_promised || folders::has_room_to_install(folder) {
        Ok(())
    } else {
        Err("not enough free disk space".to_owned())
    }
}

impl From<StorageError> for InstallError {
    /// Aborts the process if the engine itself has failed.
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::DiskFull => Self::DiskFull,
            StorageError::Inconsistent { .. } if !planted!(FilesUnchecked) => {
                Self::Unusable(describe(&error))
            }
            _ => failure::fatal(&error),
        }
    }
}

fn describe(error: &StorageError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

impl Installation {
    /// Returns the unfinished installation for `region`, if any. Its files are in a subdirectory of
    /// `parent`.
    pub fn unfinished(
        engine: &dyn KvEngine,
        region: RegionId,
        parent: &Path,
    ) -> Result<Option<Self>, StorageError> {
        Ok(match read_replica_state(engine, region)? {
            Some(ReplicaState::Applying { peer, manifest, folder, .. }) => {
                Some(Self { peer, manifest, folder: parent.join(folder) })
            }
            Some(
                ReplicaState::Normal { .. }
                | ReplicaState::Tombstone { .. }
                | ReplicaState::Quarantined { .. },
            )
            | None => None,
        })
    }

    /// Returns the id of the snapshot's Region.
    #[must_use]
    pub fn region(&self) -> RegionId {
        self.manifest.region.id
    }

    fn is_promised(&self, engine: &dyn KvEngine) -> bool {
        let parent = self.folder.parent().unwrap_or(Path::new(""));
        match Self::unfinished(engine, self.region(), parent) {
            Ok(unfinished) => unfinished.is_some(),
            Err(error) => failure::fatal(&error),
        }
    }

    fn files(&self) -> Vec<ExportedFile> {
        let path = |number: usize| self.folder.join(number.to_string());
        let metas = self.manifest.files.iter().cloned().enumerate();
        metas.map(|(number, meta)| ExportedFile { path: path(number), meta }).collect()
    }

    pub(super) fn promise(&self, held: KeyRange) -> Modify {
        let name = self.folder.file_name().map(|name| name.to_string_lossy().into_owned());
        let applying = ReplicaState::Applying {
            peer: self.peer,
            manifest: self.manifest.clone(),
            folder: name.unwrap_or_default(),
            held,
        };
        replica_row(self.region(), &applying)
    }

    pub(super) fn end(&self) -> Vec<Modify> {
        let SnapshotManifest { region, index, term, .. } = &self.manifest;
        let normal = ReplicaState::Normal { peer: self.peer, region: region.clone() };
        let applied = ApplyState { applied: *index, applied_term: *term, halted: None };
        vec![
            replica_row(region.id, &normal),
            Modify::Put(Cf::Raft, apply_key(region.id), codec::encode(&applied).into()),
            Modify::Delete(Cf::Raft, may_expire_key(region.id)),
        ]
    }
}
