//! Frees the disk space of dropped ranges.
//!
//! A drop writes tombstones and a [note](crate::region_state::dropped_row) in one batch, so the work
//! survives a restart. The noted ranges are then compacted. Deleting their files would be cheaper, but would
//! also take rows from open snapshots, and rows that were written or ingested after the drop.
use super::files::has_older_views;
use super::options::LEVEL_BASE_BYTES;
use super::{RocksEngine, end_of};
use crate::engine::{Cf, KvEngine, Modify, WriteBatch};
use crate::error::StorageError;
use crate::region_state::DROPPED_PREFIX;
use bytes::Bytes;
use rocksdb::LiveFile;
use std::ops::ControlFlow;
use troupe_types::{KeyRange, codec};

const FAMILIES: [Cf; 2] = [Cf::Default, Cf::Write];
const MAX_NOTES: usize = 4096;
/// One call frees about this much.
const CHUNK_BYTES: u64 = 512 << 20;
/// A range is left to ordinary compactions if it is smaller than this, or if freeing a byte would
/// rewrite more than [`MAX_COST`] others.
const MIN_BYTES: u64 = 256 << 10;
const MAX_COST: u64 = 16;

struct Note {
    key: Bytes,
    rows: KeyRange,
    /// Snapshots from this sequence number on do not see the dropped rows. Unset in a new note.
    sequence: Option<u64>,
}

/// Ranges that are close enough to be compacted together.
struct Group {
    notes: Vec<Note>,
    rows: KeyRange,
    /// For each of [`FAMILIES`].
    dropped_bytes: [u64; 2],
}

impl RocksEngine {
    /// Returns the number of ranges that are waiting to be freed, up to a limit.
    pub(super) fn dropped_ranges(&self) -> Result<u64, StorageError> {
        Ok(self.drop_notes()?.len() as u64)
    }

    /// Frees some dropped ranges. The others keep their notes.
    pub(super) fn free_dropped(&self) -> Result<(), StorageError> {
        let mut notes = self.drop_notes()?;
        if notes.is_empty() {
            return Ok(());
        }
        let (sequence, mut changes) = (self.db.latest_sequence_number(), Vec::new());
        for note in notes.iter_mut().filter(|it| it.sequence.is_none()) {
            note.sequence = Some(sequence);
            changes.push(Modify::Put(Cf::Raft, note.key.clone(), codec::encode(&sequence).into()));
        }
        self.write_once(&WriteBatch { changes })?;
        let (mut files, mut freed) = (Vec::new(), 0);
        for group in self.group_notes(notes) {
            let sequence = group.notes.iter().filter_map(|it| it.sequence).max();
            if freed >= CHUNK_BYTES || has_older_views(self, sequence.unwrap_or_default())? {
                continue;
            }
            let bytes: u64 = group.dropped_bytes.iter().sum();
            if bytes >= MIN_BYTES {
                if files.is_empty() {
                    self.flush()?;
                    files = self.list_files()?;
                }
                if !self.compact_group(&group, &files)? {
                    continue;
                }
                freed += bytes;
            }
            self.forget_notes(group.notes)?;
        }
        Ok(())
    }

    fn drop_notes(&self) -> Result<Vec<Note>, StorageError> {
        let (all, mut notes) = (KeyRange::prefix(DROPPED_PREFIX), Vec::new());
        self.snapshot().scan(Cf::Raft, &all, false, &mut |key, value| {
            if let Ok(rows) = codec::decode(&key[DROPPED_PREFIX.len()..]) {
                let (key, sequence) = (Bytes::copy_from_slice(key), codec::decode(value).ok());
                notes.push(Note { key, rows, sequence });
            }
            if notes.len() < MAX_NOTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(notes)
    }

    fn group_notes(&self, mut notes: Vec<Note>) -> Vec<Group> {
        let sizes = |from: &[u8], to: &[u8]| FAMILIES.map(|cf| self.stored_bytes(cf, from, to));
        let total = |bytes: [u64; 2]| bytes[0] + bytes[1];
        notes.sort_by(|a, b| a.rows.cmp(&b.rows));
        let mut groups: Vec<Group> = Vec::new();
        for note in notes {
            let (rows, bytes) = (note.rows.clone(), sizes(&note.rows.start, end_of(&note.rows)));
            let is_near = |last: &&mut Group| {
                total(last.dropped_bytes) < CHUNK_BYTES
                    && total(sizes(end_of(&last.rows), &rows.start)) <= total(bytes).max(MIN_BYTES)
            };
            match groups.last_mut().filter(is_near) {
                Some(last) => {
                    last.rows.end = rows.end.max(last.rows.end.clone());
                    last.dropped_bytes = [0, 1].map(|at| last.dropped_bytes[at] + bytes[at]);
                    last.notes.push(note);
                }
                None => groups.push(Group { notes: vec![note], rows, dropped_bytes: bytes }),
            }
        }
        groups
    }

    /// Returns `false` if it must be tried again.
    fn compact_group(&self, group: &Group, files: &[LiveFile]) -> Result<bool, StorageError> {
        let (start, end) = (&group.rows.start[..], end_of(&group.rows));
        for (cf, dropped) in FAMILIES.into_iter().zip(group.dropped_bytes) {
            let files = files.iter().filter(|it| it.column_family_name == cf.name());
            let overlapping = files.clone().filter(|file| {
                file.start_key.as_deref() < Some(end) && file.end_key.as_deref() >= Some(start)
            });
            if dropped * MAX_COST <= overlapping.map(|it| it.size as u64).sum::<u64>() {
                continue;
            }
            let largest_step =
                files.map(|it| it.size as u64).sum::<u64>().min(2 * LEVEL_BASE_BYTES);
            if !self.fits_compaction(largest_step)? {
                // This measures what survives. If even that does not fit, the Store goes on asking for it.
                return self.reclaim().map(|has_more| !has_more);
            }
            self.compact_to_last_level(cf, start, end);
        }
        Ok(true)
    }

    fn forget_notes(&self, notes: Vec<Note>) -> Result<(), StorageError> {
        let mut changes = Vec::new();
        for Note { key, .. } in notes {
            // An empty note means that the range was dropped again during the compaction.
            if self.get(Cf::Raft, &key)?.is_some_and(|it| !it.is_empty()) {
                changes.push(Modify::Delete(Cf::Raft, key));
            }
        }
        self.write_once(&WriteBatch { changes })
    }
}
