//! `troupe migrate`: converts a data directory of version 1 in place.
//!
//! Every row and log entry is translated, and none is applied or dropped. Raft's terms, votes and
//! indexes stay, so each node migrates alone, however it stopped.
//!
//! | step | after a crash in this step |
//! |---|---|
//! | 1. translate the log into a staging log; check that all rows can be translated | the old build still runs |
//! | 2. set the directory's version to 0 | from here on no build runs, and a new attempt starts at step 3 |
//! | 3. finish the installation of snapshots | their files are still there |
//! | 4. translate the rows | translated rows stay as they are |
//! | 5. replace the log's entries with the staged ones | the staging log is still whole |
//! | 6. mark the node as a member, set the current version, remove the staging log | a new attempt does the rest |
mod translate;

use crate::cli::MigrateArgs;
use crate::offline::stopped::{RAFT_LOG, SNAPSHOTS, no_store, open_engine, open_log};
use crate::offline::{BATCH_BYTES, warn_of_full_disks};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::path::Path;
use translate::{OLD_FORMAT, OUTCOMES};
use troupe_node::files;
use troupe_storage::engine::{
    Cf, Durability, ExportedFile, KvEngine, Modify, WriteBatch, verify_files,
};
use troupe_storage::raft_log::engine::{EngineRaftLog, RaftLogOptions};
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_storage::region_state::{
    ApplyState, ReplicaState, StoreIdent, apply_key, ident_row, read_store_ident, replica_row,
};
use troupe_terminal::CliError;
use troupe_terminal::output::write_line;
use troupe_types::key::successor;
use troupe_types::{KeyRange, LogIndex, codec};

/// The row with the Store's identity. Its first byte is the directory's version.
const IDENT: &[u8] = b"I";
const UNFINISHED: u8 = 0;
/// The subdirectory for the staging log.
const STAGING: &str = "migration";

/// Runs `troupe migrate`.
pub fn run(args: &MigrateArgs) -> Result<(), CliError> {
    warn_of_full_disks();
    args.data.iter().try_for_each(|folder| {
        let outcome = match migrate(folder, &|| Ok(()))? {
            true => "is migrated; start the nodes once all of them are",
            false => "needs no migration",
        };
        write_line(&format!("{} {outcome}", folder.display()))
    })
}

/// Called after each write. Tests use it to stop the migration there.
type AfterWrite<'a> = &'a dyn Fn() -> Result<(), CliError>;

/// Returns whether the directory was old.
fn migrate(folder: &Path, after_write: AfterWrite<'_>) -> Result<bool, CliError> {
    let engine = open_engine(folder)?;
    let migration = Migration { folder, engine: &engine, after_write };
    let row = engine.get(Cf::Raft, IDENT)?.ok_or_else(|| no_store(folder))?;
    let Some((version @ &(UNFINISHED | OLD_FORMAT), body)) = row.split_first() else {
        read_store_ident(&engine)?;
        return migration.remove_staging().map(|()| false);
    };
    let ident: StoreIdent = translate::decode(body).map_err(|e| damaged("the identity", &e))?;
    let log = open_log(folder, &engine.encryption())?;
    if *version == OLD_FORMAT {
        migration.prepare(&log)?;
        let row = [&[UNFINISHED][..], body].concat();
        migration
            .write(vec![Modify::Put(Cf::Raft, IDENT.into(), row.into())], Durability::Synced)?;
    }
    migration.install_snapshots(Pass::Write)?;
    migration.translate_rows(Pass::Write)?;
    migration.translate_log(&open_log(&folder.join(STAGING), &engine.encryption())?, &log)?;
    migration.mark_as_member(&ident)?;
    migration.write(vec![ident_row(&ident)], Durability::Synced)?;
    migration.remove_staging().map(|()| true)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Check,
    Write,
}

struct Migration<'a> {
    folder: &'a Path,
    engine: &'a dyn KvEngine,
    after_write: AfterWrite<'a>,
}

impl Migration<'_> {
    fn prepare(&self, log: &dyn RaftLog) -> Result<(), CliError> {
        self.install_snapshots(Pass::Check)?;
        self.translate_rows(Pass::Check)?;
        // The old build may have run since an earlier attempt.
        self.remove_staging()?;
        let path = self.folder.join(STAGING).join(RAFT_LOG);
        let (options, keys) = (RaftLogOptions::default(), self.engine.encryption());
        self.translate_log(log, &EngineRaftLog::open_encrypted(&path, &options, &keys)?)?;
        let synced =
            path.ancestors().take(3).try_for_each(|it| std::fs::File::open(it)?.sync_all());
        synced.map_err(|source| CliError::io(format!("cannot sync {}", path.display()), source))
    }

    /// Without the mark, a node counts as new, and waits for a PD that needs it for a quorum.
    fn mark_as_member(&self, ident: &StoreIdent) -> Result<(), CliError> {
        let path = self.folder.join("identity");
        let written = files::replace(&path, format!("{} member", ident.identity).as_bytes());
        written
            .map_err(|source| CliError::io(format!("cannot write {}", path.display()), source))?;
        (self.after_write)()
    }

    fn remove_staging(&self) -> Result<(), CliError> {
        let path = self.folder.join(STAGING);
        let removed = if path.exists() { std::fs::remove_dir_all(&path) } else { Ok(()) };
        removed.map_err(|source| CliError::io(format!("cannot remove {}", path.display()), source))
    }

    fn write(&self, changes: Vec<Modify>, durability: Durability) -> Result<(), CliError> {
        self.engine.write(WriteBatch { changes }, durability)?;
        (self.after_write)()
    }

    /// Translates the first of `rows`, and removes them from that range. Each page has its own
    /// snapshot, so that compactions can free the rows that were replaced.
    fn page(&self, cf: Cf, rows: &mut KeyRange) -> Result<Option<Vec<(Bytes, Bytes)>>, CliError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        self.engine.snapshot().scan(cf, rows, false, &mut |key, value| {
            page.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            bytes += (key.len() + value.len()) as u64;
            if bytes < BATCH_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let Some((last, _)) = page.last() else { return Ok(None) };
        rows.start = successor(last);
        for (key, value) in &mut page {
            let translated = translate::row(cf, key, value);
            *value = translated.map_err(|e| damaged(&format!("row {}", key.escape_ascii()), &e))?;
        }
        Ok(Some(page))
    }

    /// A snapshot's files hold old rows, so it cannot be left for the node to install.
    fn install_snapshots(&self, pass: Pass) -> Result<(), CliError> {
        let mut rows = KeyRange::prefix(b"R");
        while let Some(page) = self.page(Cf::Raft, &mut rows)? {
            for (_, row) in page {
                self.install(codec::decode(&row).map_err(|e| damaged("a replica", &e))?, pass)?;
            }
        }
        Ok(())
    }

    fn install(&self, state: ReplicaState, pass: Pass) -> Result<(), CliError> {
        let ReplicaState::Applying { peer, manifest, folder, held } = state else { return Ok(()) };
        let folder = self.folder.join(SNAPSHOTS).join(folder);
        let files = manifest.files.into_iter().enumerate();
        let files =
            files.map(|(at, meta)| ExportedFile { path: folder.join(at.to_string()), meta });
        let files = Vec::from_iter(files);
        verify_files(&files).map_err(|e| damaged("a snapshot", &e))?;
        if pass == Pass::Check {
            return Ok(());
        }
        self.engine.replace_range(&held.data_range(), &files)?;
        (self.after_write)()?;
        let apply =
            ApplyState { applied: manifest.index, applied_term: manifest.term, halted: None };
        let (id, region) = (manifest.region.id, manifest.region);
        let changes = vec![
            replica_row(id, &ReplicaState::Normal { peer, region }),
            Modify::Put(Cf::Raft, apply_key(id), codec::encode(&apply).into()),
        ];
        self.write(changes, Durability::Synced)
    }

    /// Raw values and the clients' long values stay as they are, so they are not even read.
    fn translate_rows(&self, pass: Pass) -> Result<(), CliError> {
        for (cf, mut rows) in [
            (Cf::Raft, KeyRange::prefix(b"A")),
            (Cf::Raft, KeyRange::prefix(b"R")),
            (Cf::Default, KeyRange::system()),
            (Cf::Default, OUTCOMES.clone()),
            (Cf::Lock, KeyRange::default()),
            (Cf::Write, KeyRange::default()),
        ] {
            while let Some(page) = self.page(cf, &mut rows)? {
                if pass == Pass::Write {
                    let changes = page.into_iter().map(|(key, value)| Modify::Put(cf, key, value));
                    self.write(changes.collect(), Durability::Buffered)?;
                }
            }
        }
        Ok(())
    }

    /// Replaces the entries in `to` with the translated ones of `from`. Terms and votes in `to` stay.
    fn translate_log(&self, from: &dyn RaftLog, to: &dyn RaftLog) -> Result<(), CliError> {
        for region in from.regions() {
            let (state, what) =
                (from.state(region)?.unwrap_or_default(), format!("the log of Region {region}"));
            let (mut done, mut reset_to) = (state.truncated.0, Some(state.truncated));
            while done < state.last_index {
                let entries =
                    from.entries(region, done.next(), state.last_index.next(), BATCH_BYTES);
                let mut entries = entries.map_err(|e| damaged(&what, &e))?;
                for entry in &mut entries {
                    entry.data = translate::entry(entry).map_err(|e| damaged(&what, &e))?;
                    done = LogIndex(entry.index);
                }
                let write =
                    RegionLogWrite { entries, reset_to: reset_to.take(), ..Default::default() };
                to.append(LogBatch { regions: vec![(region, write)] })?;
                (self.after_write)()?;
            }
        }
        Ok(())
    }
}

fn damaged(what: &str, why: &dyn std::fmt::Display) -> CliError {
    CliError::Corrupt(format!(
        "cannot migrate {what}: {why}. See docs/operating/accidents.md#a-directory-is-too-old"
    ))
}

#[cfg(test)]
mod tests;
