//! Applies the entries that carry sorted files. ADR 33 has the rules.
//!
//! | step | state after a crash following this step |
//! |---|---|
//! | 1. stage the files, without the executor's lock | unchanged; the next start removes the files |
//! | 2. ingest the values | values that no record refers to yet |
//! | 3. ingest the commit records | the rows, but perhaps not the writes of earlier entries |
//! | 4. write the applied index, buffered | same as 3, until the next flush |
//!
//! In each case the log is replayed, and the files are ingested again above the earlier writes.
use super::{Applied, ApplyShared, Executor, RegionOutcome, Replica, Round};
use crate::region_peer::Waiter;
use crate::region_peer::core::CommittedEntry;
use raft::eraftpb::Entry;
use troupe_storage::engine::{Cf, Durability, KvEngine, StagedFile, WriteBatch};
use troupe_storage::region_state::may_expire_row;
use troupe_storage::{StorageError, failure};
use troupe_types::command::EntryPayload;
use troupe_types::ingest::{SortedFile, SortedFiles};
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::{
    Generation, LogIndex, RegionError, RegionId, Term, WriteCommand, WriteReply, codec,
};

/// Files fill no memtable, so nothing else would bound the log that a restart replays.
pub(super) const BYTES_PER_FLUSH: u64 = 256 << 20;

/// An entry whose files are ready to be ingested.
pub(super) struct Staged {
    version: u64,
    sorted: Box<SortedFiles>,
    files: Vec<StagedFile>,
}

fn or_fatal<T>(result: Result<T, StorageError>) -> T {
    result.unwrap_or_else(|error| failure::fatal(&error))
}

/// Step 1. Returns `None` if the entry is damaged.
pub(super) fn stage(engine: &dyn KvEngine, shared: &ApplyShared, entry: &Entry) -> Option<Staged> {
    let Ok(EntryPayload::Writes { epoch, commands }) = codec::decode_sliced(&entry.data) else {
        return None;
    };
    let Ok([WriteCommand::Ingest(sorted)]) = <[WriteCommand; 1]>::try_from(commands) else {
        return None;
    };
    if !sorted.files.iter().all(SortedFile::is_intact) {
        return None;
    }
    let mut debt = shared.flush_debt.lock();
    // The engine would flush overlapping rows by itself, but a split would then wait for that.
    let rows = sorted.span.data_range();
    let overlaps = |file: &SortedFile| engine.has_buffered_rows(file.cf.into(), &rows);
    if *debt >= BYTES_PER_FLUSH || sorted.files.iter().any(overlaps) {
        or_fatal(engine.write(WriteBatch::default(), Durability::Synced));
        *debt = 0;
    }
    *debt += sorted.bytes() as u64;
    drop(debt);
    let stage = |file: &SortedFile| {
        engine.expect_file(file.cf.into(), &rows);
        or_fatal(engine.stage_file(file.cf.into(), file.content.clone()))
    };
    Some(Staged { version: epoch.version, files: sorted.files.iter().map(stage).collect(), sorted })
}

impl Executor {
    /// Steps 2 to 4. All earlier entries of the Region must have been written.
    pub(super) fn apply_staged(
        &mut self,
        (region, generation): (RegionId, Generation),
        committed: CommittedEntry<Waiter>,
        staged: Option<Staged>,
        done: &mut Vec<RegionOutcome>,
    ) {
        let Some(mut state) = self.regions.get(&region).cloned() else { return };
        let entry = &committed.entry;
        if state.skips(entry) {
            return self.report((region, generation), None, done);
        }
        let Some(staged) = staged.filter(|_| entry.index == state.applied.get() + 1) else {
            self.halt(state, entry, "an entry with files is damaged or out of order".to_owned());
            return self.report((region, generation), None, done);
        };
        let result = self.ingest(&state, &staged);
        let (applied, applied_term) = (LogIndex(entry.index), Term(entry.term));
        (state.applied, state.applied_term) = (applied, applied_term);
        let earliest_expiry = staged.sorted.earliest_expiry.filter(|_| staged.sorted.span.is_raw());
        let mut changes = vec![state.apply_row()];
        changes.extend(earliest_expiry.map(|_| may_expire_row(region, true)));
        self.write(WriteBatch { changes });
        self.regions.insert(region, state);
        let entries = vec![Applied { commands: 1, results: vec![result], conf_change: None }];
        let round = Round { entries, applied, applied_term, earliest_expiry };
        self.finish(vec![(region, generation, vec![committed])], vec![Some(round)], done);
    }

    fn ingest(&self, state: &Replica, Staged { version, sorted, files }: &Staged) -> RegionResult {
        let (region, span) = (&state.region, &sorted.span);
        if *version != region.epoch.version {
            return Err(RegionError::epoch_not_match(region));
        }
        if !region.range.covers(span) {
            return Err(RegionError::KeyNotInRegion { region: region.id });
        }
        if !span.is_raw() {
            // Watches scan for these changes, so that no replica has to list them.
            self.shared.journal.lock().note_gap(span.clone());
        }
        for file in files {
            let has_garbage = sorted.leaves_garbage && file.cf == Cf::Write;
            or_fatal(self.engine.ingest_file(file, has_garbage.then(|| span.data_range())));
        }
        Ok(RegionReply::Write(WriteReply::Done))
    }
}
