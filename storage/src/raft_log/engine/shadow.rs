//! Opens a stopped log without changing it, or salvages the entries of a damaged one.
use super::super::file_system::AbortingFileSystem;
use super::super::synced::{SYNCED, name_of, places_in};
use super::{CacheOwner, EngineRaftLog, HARD_STATE_KEY, RaftEntry, RaftLogOptions, STORE_GROUP};
use crate::encryption::Encryption;
use crate::engine::{KvEngine, copy_content};
use crate::error::StorageError;
use crate::raft_log::{Entry, LogBatch, RaftLog, RegionLogWrite};
use crate::region_state::read_apply_state;
use raft_engine::Engine;
use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;
use troupe_types::{LogIndex, RAFT_INIT_INDEX, RAFT_INIT_TERM, RegionId};

impl EngineRaftLog {
    /// Opens the log at the absolute path `origin` through the new directory `scratch`, which gets
    /// copies of the files that raft-engine writes to, and links to the others.
    pub fn open_shadow(origin: &Path, scratch: &Path) -> Result<Self, StorageError> {
        Self::open_shadow_with(origin, scratch, &Encryption::default())
    }

    /// Like [`EngineRaftLog::open_shadow`], for a log that may be encrypted.
    pub fn open_shadow_with(
        origin: &Path,
        scratch: &Path,
        encryption: &Encryption,
    ) -> Result<Self, StorageError> {
        mirror(origin, scratch).map_err(|e| StorageError::io("copying", origin, e))?;
        // A purge would recycle a linked file, and so overwrite the original.
        let never_purges = RaftLogOptions { purge_threshold_bytes: 1 << 50, ..Default::default() };
        Self::open_encrypted(scratch, &never_purges, encryption)
    }

    /// Builds a log in `scratch` from the readable entries in `origin` that follow the state of
    /// `applied` without a gap. Votes may be missing, so a node must never run on it.
    pub fn salvage(
        origin: &Path,
        scratch: &Path,
        applied: &dyn KvEngine,
    ) -> Result<Self, StorageError> {
        let (options, alone) = (RaftLogOptions::default(), scratch.join("alone"));
        let encryption = applied.encryption();
        let log = Self::open_encrypted(scratch, &options, &encryption)?;
        let mut places = Vec::from_iter(places_in(origin).unwrap_or_default());
        // The rewrite queue holds the oldest entries.
        places.sort_by_key(|(queue, number)| (Reverse(*queue), *number));
        for name in places.into_iter().map(name_of) {
            // As the only file of a log, each is read up to its first damaged record.
            std::fs::create_dir(&alone).map_err(|e| StorageError::io("creating", &alone, e))?;
            if let Err(error) = copy_content(&origin.join(&name), &alone.join(&name)) {
                tracing::warn!(%error, name, "cannot copy all of a Raft log file");
            }
            let files = AbortingFileSystem::new(&alone, Arc::default());
            let files = files.map_err(|e| StorageError::io("writing to", &alone, e))?;
            // Keep the entries that follow a damaged one.
            files.end_recovery();
            let files = Arc::new(files.with_encryption(&encryption));
            match Engine::open_with_file_system(options.to_config(&alone)?, files) {
                Ok(file) => log.take_from((&file, &alone), applied)?,
                Err(error) => tracing::warn!(%error, name, "skipping a Raft log file"),
            }
            std::fs::remove_dir_all(&alone).map_err(|e| StorageError::io("removing", &alone, e))?;
        }
        Ok(log)
    }

    fn take_from(
        &self,
        (file, dir): (&Engine<AbortingFileSystem>, &Path),
        applied: &dyn KvEngine,
    ) -> Result<(), StorageError> {
        for group in file.raft_groups().into_iter().filter(|group| *group != STORE_GROUP) {
            let region = RegionId(group);
            let start = read_apply_state(applied, region)?.map(|it| (it.applied, it.applied_term));
            let start = start.unwrap_or((RAFT_INIT_INDEX, RAFT_INIT_TERM));
            let first = file.first_index(group).unwrap_or(0).max(start.0.get() + 1);
            let read = |index| file.get_entry::<RaftEntry>(group, index).ok().flatten();
            let mut entries: Vec<Entry> =
                CacheOwner::new(dir)?.run(|| (first..u64::MAX).map_while(read).collect());
            let before = LogIndex(first - 1);
            let term = if before == start.0 { Ok(start.1) } else { self.term(region, before) };
            if !term.is_ok_and(|term| entries.first().is_some_and(|it| it.term >= term.get())) {
                entries.clear();
            }
            let hard_state = file.get_message(group, HARD_STATE_KEY).map_err(StorageError::Log)?;
            let reset_to = self.state(region)?.is_none().then_some(start);
            let write = RegionLogWrite { entries, hard_state, pledge: None, reset_to };
            self.append(LogBatch { regions: vec![(region, write)] })?;
        }
        Ok(())
    }
}

fn mirror(origin: &Path, scratch: &Path) -> std::io::Result<()> {
    std::fs::create_dir(scratch)?;
    let places = places_in(origin)?;
    if places.is_empty() {
        return Err(std::io::Error::other("the Raft log has no files"));
    }
    for place in &places {
        let (from, to) = (origin.join(name_of(*place)), scratch.join(name_of(*place)));
        match places.contains(&(place.0, place.1 + 1)) {
            true => std::os::unix::fs::symlink(from, to)?,
            false => copy_content(&from, &to)?,
        }
    }
    match origin.join(SYNCED).try_exists()? {
        true => copy_content(&origin.join(SYNCED), &scratch.join(SYNCED)),
        false => Ok(()),
    }
}
