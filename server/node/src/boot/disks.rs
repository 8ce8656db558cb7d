//! Opens a node's data directories, and reads the identities of their Stores.
use super::options;
use super::{BootError, identity};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use troupe_actors::replica::store::{StoreDisks, space};
use troupe_actors::runtime::env::Env;
use troupe_config::Config;
use troupe_storage::encryption::Encryption;
use troupe_storage::engine::rocks::RocksEngine;
use troupe_storage::failure;
use troupe_storage::raft_log::engine::EngineRaftLog;
use troupe_storage::region_state::{StoreIdent, read_store_ident};

/// An open data directory, with its Store's identity if it has one.
pub(super) struct Disk {
    pub disks: StoreDisks,
    /// The engine in `disks`.
    pub engine: Weak<RocksEngine>,
    pub ident: Option<StoreIdent>,
    /// See [`identity::may_have_served`].
    pub may_have_served: bool,
}

/// The RocksDB subdirectory of a data directory.
pub(super) const DATABASE: &str = "kv";
const RAFT_LOG: &str = "raft";

/// Returns a Store's snapshot directory.
pub(super) fn snapshot_folder(folder: &Path) -> PathBuf {
    folder.join("snap")
}

/// Opens all data directories. After three fatal failures in ten minutes, a node does not start
/// until an operator intervenes.
pub(super) fn open(
    config: &Config,
    keys: &[Encryption],
    env: &Env,
) -> Result<Vec<Disk>, BootError> {
    let folders: Vec<PathBuf> = config.node.data.clone();
    for folder in &folders {
        std::fs::create_dir_all(folder)
            .map_err(|source| BootError::Folder { folder: folder.clone(), source })?;
    }
    if let Some(first) = folders.first() {
        failure::set_mark_dir(first.clone());
        check_marks(first, env)?;
    }
    folders.iter().zip(keys).map(|(folder, keys)| open_one(config, folder, keys)).collect()
}

fn check_marks(folder: &Path, env: &Env) -> Result<(), BootError> {
    let ends = failure::read_marks(folder)
        .map_err(|source| BootError::Folder { folder: folder.to_owned(), source })?;
    if let Some(last) = ends.last() {
        tracing::warn!(reason = %last.reason, at = %last.at, "a previous run ended in a fatal failure");
    }
    if failure::may_serve(&ends, env.clock.unix()) {
        Ok(())
    } else {
        Err(BootError::CrashLoop { mark: folder.join(failure::PANIC_MARK) })
    }
}

/// Rejects a directory whose database or Raft log is missing or empty, because opening it would
/// create an empty one.
fn check_complete(folder: &Path) -> Result<(), BootError> {
    let holds_a_file = |path: &Path| {
        let entries = std::fs::read_dir(path).into_iter().flatten();
        entries.filter_map(Result::ok).any(|entry| entry.path().is_file())
    };
    let parts = [DATABASE, RAFT_LOG].map(|part| folder.join(part));
    match parts.into_iter().find(|part| !holds_a_file(part)) {
        Some(folder) => Err(BootError::LostData { folder }),
        None => Ok(()),
    }
}

fn open_one(config: &Config, folder: &Path, keys: &Encryption) -> Result<Disk, BootError> {
    let may_have_served = identity::may_have_served(folder)?;
    if may_have_served {
        check_complete(folder)?;
    }
    space::make_room(folder)
        .map_err(|source| BootError::Folder { folder: folder.to_owned(), source })?;
    let unopened = |source| BootError::Unopened { folder: folder.to_owned(), source };
    let engine = RocksEngine::open_encrypted(&folder.join(DATABASE), &options::rocks(config), keys);
    let engine = Arc::new(engine.map_err(unopened)?);
    // Only now that the engine is encrypted, an older build stops before it takes the log for damaged.
    let log =
        EngineRaftLog::open_encrypted(&folder.join(RAFT_LOG), &options::raft_log(config), keys);
    let log = log.map_err(unopened)?;
    let snapshots = snapshot_folder(folder);
    std::fs::create_dir_all(&snapshots)
        .map_err(|source| BootError::Folder { folder: snapshots.clone(), source })?;
    let ident = read_store_ident(&*engine)?;
    let disks =
        StoreDisks { folder: folder.to_owned(), engine: engine.clone(), log: Arc::new(log) };
    Ok(Disk { disks, engine: Arc::downgrade(&engine), ident, may_have_served })
}

#[cfg(test)]
mod tests;
