//! Opens the data directory of a stopped node, and keeps the node from starting meanwhile.
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::{File, Permissions};
use std::ops::ControlFlow;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;
use troupe_actors::replica::store::{StoreDisks, space};
use troupe_node::keys;
use troupe_node::node::DataDirectory;
use troupe_storage::StorageError;
use troupe_storage::encryption::Encryption;
use troupe_storage::engine::rocks::{RocksEngine, RocksOptions};
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::error::{SEE_DAMAGED, with_causes};
use troupe_storage::raft_log::engine::{EngineRaftLog, RaftLogOptions};
use troupe_storage::region_state::{ReplicaState, StoreIdent, read_store_ident};
use troupe_terminal::CliError;
use troupe_types::{ClusterId, KeyRange, NodeId, RegionId, codec};

pub(crate) const DATABASE: &str = "kv";
pub(crate) const RAFT_LOG: &str = "raft";
pub(crate) const SNAPSHOTS: &str = "snap";

/// How to open a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Changes nothing. Writes go to a temporary directory, and are discarded with it.
    Read,
    /// Like `Read`, but makes do with what is left of a damaged directory.
    Salvage,
    /// Writes go to the directory itself.
    Write,
}

/// An open data directory.
pub struct Stopped {
    pub disks: StoreDisks,
    pub ident: StoreIdent,
    /// What [`Access::Salvage`] had to work around.
    pub damage: Vec<String>,
    /// The temporary directory and the lock. They must outlive `disks`.
    _shadow: Option<(TempDir, Option<File>)>,
}

impl Stopped {
    /// Opens the data directory `folder`.
    ///
    /// # Errors
    /// Fails if its node is running, if it holds no Store, if it has another version, or if it is
    /// encrypted and the master key is not available (see [`keys::unlock`]).
    pub fn open(folder: &Path, access: Access) -> Result<Self, CliError> {
        if access != Access::Write {
            return Self::open_shadow(folder, access);
        }
        let engine = open_engine(folder)?;
        let ident = read_store_ident(&engine).map_err(|error| unopened(folder, &error))?;
        let ident = ident.ok_or_else(|| no_store(folder))?;
        let log = Arc::new(open_log(folder, &engine.encryption())?);
        let engine = Arc::new(engine);
        let disks = StoreDisks { folder: folder.to_owned(), engine, log };
        Ok(Self { disks, ident, damage: Vec::new(), _shadow: None })
    }

    fn open_shadow(folder: &Path, access: Access) -> Result<Self, CliError> {
        let origin = folder.canonicalize().map_err(|source| unreadable(folder, source))?;
        let (kv, raft) = (origin.join(DATABASE), origin.join(RAFT_LOG));
        if !kv.try_exists().map_err(|source| unreadable(folder, source))? {
            return Err(no_store(folder));
        }
        let (lock, scratch) = (lock_for_reading(folder)?, scratch_folder()?);
        let keys = keys::unlock(folder)?;
        let (shadow, mut damage) = (scratch.path().to_owned(), Vec::new());
        let mut tolerate = |error: StorageError, effect: &str| {
            if access != Access::Salvage || !is_damage(&error) {
                return Err(unopened(folder, &error));
            }
            let why = with_causes(&error).replace(&format!(". {SEE_DAMAGED}"), "");
            let why = why.replace(&*shadow.to_string_lossy(), &folder.to_string_lossy());
            damage.push(format!("{effect}: {}", why.trim_end()));
            Ok(())
        };
        let opened = RocksEngine::open_shadow_with(&kv, &shadow.join(DATABASE), &options(), &keys);
        let (ident, engine) = match opened.and_then(|it| Ok((checked_ident(&it)?, it))) {
            Ok((ident, engine)) => (ident.ok_or_else(|| no_store(folder))?, engine),
            Err(error) => {
                tolerate(error, "any key may be missing, outdated or back from deletion")?;
                let engine =
                    RocksEngine::salvage_with(&kv, &shadow.join("salvaged-kv"), &options(), &keys)?;
                (salvaged_ident(&engine)?, engine)
            }
        };
        let log = match EngineRaftLog::open_shadow_with(&raft, &shadow.join(RAFT_LOG), &keys) {
            Ok(log) => log,
            Err(error) => {
                tolerate(error, "the latest writes may be missing")?;
                EngineRaftLog::salvage(&raft, &shadow.join("salvaged-raft"), &engine)?
            }
        };
        for (_, state) in replicas(&engine)? {
            if let ReplicaState::Applying { folder: name, .. } = state {
                let [from, to] = [&origin, &shadow].map(|it| it.join(SNAPSHOTS).join(&name));
                copy_snapshot(&from, &to).map_err(|e| CliError::io("cannot copy a snapshot", e))?;
            }
        }
        let disks = StoreDisks { folder: shadow, engine: Arc::new(engine), log: Arc::new(log) };
        Ok(Self { disks, ident, damage, _shadow: Some((scratch, lock)) })
    }

    /// Returns the directory as a node sees it. Do not use it after `self` is dropped.
    #[must_use]
    pub fn data(&self) -> DataDirectory {
        let snapshot_folder = self.disks.folder.join(SNAPSHOTS);
        DataDirectory { ident: self.ident.clone(), disks: self.disks.clone(), snapshot_folder }
    }

    /// Returns the state of every replica, including tombstones, in the order of the Regions' ids.
    pub fn replicas(&self) -> Result<Vec<(RegionId, ReplicaState)>, CliError> {
        Ok(replicas(&*self.disks.engine)?)
    }
}

fn replicas(engine: &dyn KvEngine) -> Result<Vec<(RegionId, ReplicaState)>, StorageError> {
    let mut rows = Vec::new();
    engine.snapshot().scan(Cf::Raft, &KeyRange::prefix(b"R"), false, &mut |key, value| {
        let id = RegionId(key.last_chunk().map_or(0, |id| u64::from_be_bytes(*id)));
        rows.push(codec::decode::<ReplicaState>(value).map(|state| (id, state)));
        ControlFlow::Continue(())
    })?;
    let rows: Result<_, _> = rows.into_iter().collect();
    rows.map_err(|source| StorageError::Corrupt { what: "replica state", source })
}

/// An installation consumes its files. It also reports those that are missing.
fn copy_snapshot(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    let mut files = std::fs::read_dir(from).into_iter().flatten().flatten();
    files.try_for_each(|file| std::fs::copy(file.path(), to.join(file.file_name())).map(drop))
}

/// Returns the Store's identity, if all of its own rows are readable.
fn checked_ident(engine: &dyn KvEngine) -> Result<Option<StoreIdent>, StorageError> {
    let all = KeyRange::default();
    engine.snapshot().scan(Cf::Raft, &all, false, &mut |_, _| ControlFlow::Continue(()))?;
    read_store_ident(engine)
}

/// A replay needs the Store's id even if its row is lost. The other ids are 0 then.
fn salvaged_ident(engine: &dyn KvEngine) -> Result<StoreIdent, StorageError> {
    if let Some(ident) = read_store_ident(engine)? {
        return Ok(ident);
    }
    let own = replicas(engine)?.into_iter().find_map(|(_, state)| match state {
        ReplicaState::Normal { peer, region } => region.peer(peer),
        _ => None,
    });
    let store = own.map(|peer| peer.store).unwrap_or_default();
    Ok(StoreIdent {
        cluster: ClusterId(0),
        node: NodeId(0),
        store,
        identity: 0,
        bootstrapped: true,
    })
}

fn is_damage(error: &StorageError) -> bool {
    match error {
        StorageError::Layout { .. } | StorageError::DiskFull | StorageError::InUse => false,
        StorageError::Io { source, .. } => source.kind() != std::io::ErrorKind::PermissionDenied,
        _ => true,
    }
}

/// Fits a small machine, and a shell's limit of 1,024 open files.
fn options() -> RocksOptions {
    RocksOptions { block_cache_bytes: 32 << 20, max_open_files: 256, ..RocksOptions::default() }
}

fn scratch_folder() -> Result<TempDir, CliError> {
    let private = Permissions::from_mode(0o700);
    let made = tempfile::Builder::new().prefix("troupe-").permissions(private).tempdir();
    made.map_err(|source| CliError::io("cannot create a temporary directory; set TMPDIR", source))
}

/// Shares the lock that a node's RocksDB takes exclusively. A copied directory may lack the file.
fn lock_for_reading(folder: &Path) -> Result<Option<File>, CliError> {
    let file = match File::open(folder.join(DATABASE).join("LOCK")) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|source| unreadable(folder, source))?,
    };
    match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(file)),
        Err(Errno::AGAIN | Errno::ACCESS) => Err(unopened(folder, &StorageError::InUse)),
        Err(error) => Err(unreadable(folder, error.into())),
    }
}

/// Opens the database in `folder` for writing, whatever its version.
pub(crate) fn open_engine(folder: &Path) -> Result<RocksEngine, CliError> {
    let owner = match folder.join(DATABASE).join("CURRENT").metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Err(no_store(folder)),
        found => found.map_err(|source| unreadable(folder, source))?.uid(),
    };
    if owner != 0 && rustix::process::geteuid().is_root() {
        return Err(CliError::Usage(format!(
            "{} belongs to user {owner}, who could not open files that root writes: run this with `sudo -u '#{owner}'`",
            folder.display()
        )));
    }
    // RocksDB would rotate a running node's info log before it noticed the lock.
    drop(lock_for_reading(folder)?);
    let keys = keys::unlock(folder)?;
    space::make_room(folder).map_err(|source| unreadable(folder, source))?;
    RocksEngine::open_encrypted(&folder.join(DATABASE), &options(), &keys)
        .map_err(|error| unopened(folder, &error))
}

/// Opens the Raft log in `folder` for writing. Never creates one.
pub(crate) fn open_log(folder: &Path, keys: &Encryption) -> Result<EngineRaftLog, CliError> {
    let path = folder.join(RAFT_LOG);
    let mut files = std::fs::read_dir(&path).into_iter().flatten().flatten();
    if !files.any(|file| file.path().extension().is_some_and(|it| it == "raftlog")) {
        let path = path.display();
        return Err(CliError::Corrupt(format!("the Raft log in {path} is missing. {SEE_DAMAGED}")));
    }
    EngineRaftLog::open_encrypted(&path, &RaftLogOptions::default(), keys)
        .map_err(|error| unopened(folder, &error))
}

fn unopened(folder: &Path, error: &StorageError) -> CliError {
    let folder = folder.display();
    match error {
        StorageError::InUse => CliError::Failed(format!(
            "{folder} is in use by a running node or another command: stop it first"
        )),
        _ => CliError::Corrupt(format!("cannot open {folder}: {}", with_causes(error))),
    }
}

fn unreadable(folder: &Path, source: std::io::Error) -> CliError {
    CliError::io(format!("cannot read {}", folder.display()), source)
}

pub(crate) fn no_store(folder: &Path) -> CliError {
    let folder = folder.display();
    CliError::NotFound(format!("{folder} holds no Store: pass the --data of a node that has run"))
}
