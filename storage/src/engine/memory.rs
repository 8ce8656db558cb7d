//! In-memory implementation of the key-value engine, with the same crash semantics as RocksDB.
//!
//! A crash keeps the durable state and, if the test requests it, a prefix of the buffered batches.
//! A batch is never torn.
//!
//! Snapshots share the maps, which are copied on write.
//!
//! An export writes one file per column family, with its rows in key order:
//!
//! ```text
//! key length u32 big endian | value length u32 big endian | key | value
//! ```
use super::dead::DeadSpans;
use super::{
    Cf, Collected, DeadView, Durability, ExportedFile, KvEngine, KvSnapshot, Modify, StagedFile,
    Visit, WriteBatch, files,
};
use crate::error::StorageError;
use crate::gc;
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use troupe_types::{KeyRange, Timestamp};

type Map = BTreeMap<Bytes, Bytes>;

/// An in-memory [`KvEngine`] that can simulate crashes and I/O failures.
#[derive(Default)]
pub struct MemoryEngine {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    now: Maps,
    /// The state that would survive a power failure.
    durable: Maps,
    /// Buffered batches. Applying them to `durable` yields `now`.
    tail: Vec<WriteBatch>,
    gc_safe_point: Timestamp,
    fail_next_write: bool,
    dead: Arc<DeadSpans>,
}

#[derive(Clone, Default)]
struct Maps {
    cfs: [Arc<Map>; Cf::ALL.len()],
}

struct Snapshot {
    maps: Maps,
    dead: DeadView,
}

impl MemoryEngine {
    /// Creates an empty engine.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power failure, discarding everything that is not durable.
    pub fn crash(&self) {
        self.crash_keeping(0);
    }

    /// Simulates a power failure in which the first `batches` buffered batches reached the disk.
    pub fn crash_keeping(&self, batches: usize) {
        let mut state = self.state();
        let kept = batches.min(state.tail.len());
        state.persist(kept);
        state.tail.clear();
        state.now = state.durable.clone();
        state.gc_safe_point = Timestamp::ZERO;
        state.dead = Arc::default();
    }

    /// Returns the number of batches that a crash would lose.
    #[must_use]
    pub fn buffered_batches(&self) -> usize {
        self.state().tail.len()
    }

    /// Replaces the content with what is durable in `other`, as restoring an image of a disk would.
    pub fn copy_from(&self, other: &Self) {
        let durable = other.state().durable.clone();
        *self.state() = State { now: durable.clone(), durable, ..State::default() };
    }

    /// Makes the next write fail with no effect.
    pub fn fail_next_write(&self) {
        self.state().fail_next_write = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("invariant: nothing panics while the maps are locked")
    }
}

impl State {
    fn write(&mut self, batch: WriteBatch) -> Result<(), StorageError> {
        if std::mem::take(&mut self.fail_next_write) {
            return Err(StorageError::Injected { what: "write" });
        }
        let batch = match batch.is_conditional() {
            true => batch.resolve_conditions(|key| Ok(self.now.of(Cf::Write).contains_key(key)))?,
            false => batch,
        };
        let _writing = self.dead.write(&batch);
        self.now.apply(&batch);
        self.tail.push(batch);
        Ok(())
    }

    fn sync(&mut self) {
        self.persist(self.tail.len());
    }

    /// Makes the first `batches` of the tail durable.
    fn persist(&mut self, batches: usize) {
        for batch in self.tail.drain(..batches) {
            self.durable.apply(&batch);
        }
    }
}

impl Maps {
    fn of(&self, cf: Cf) -> &Map {
        &self.cfs[cf as usize]
    }

    fn apply(&mut self, batch: &WriteBatch) {
        for change in &batch.changes {
            match change {
                Modify::Put(cf, key, value) => {
                    self.of_mut(*cf).insert(key.clone(), value.clone());
                }
                Modify::Delete(cf, key) => {
                    self.of_mut(*cf).remove(key);
                }
                // Already resolved when the batch was written.
                Modify::ReplaceRecord(..) => {}
                Modify::DeleteRange(cf, range) => {
                    let doomed: Vec<_> =
                        rows(self.of(*cf), range).map(|(k, _)| k.clone()).collect();
                    let map = self.of_mut(*cf);
                    for key in doomed {
                        map.remove(&key);
                    }
                }
            }
        }
    }

    fn of_mut(&mut self, cf: Cf) -> &mut Map {
        Arc::make_mut(&mut self.cfs[cf as usize])
    }
}

fn rows<'a>(
    map: &'a Map,
    range: &'a KeyRange,
) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Bytes)> {
    // `BTreeMap::range` panics if `start > end`.
    let start = if range.is_empty() { &range.end } else { &range.start };
    let end =
        if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(range.end.as_ref()) };
    map.range::<[u8], _>((Bound::Included(start.as_ref()), end))
}

impl KvSnapshot for Maps {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.of(cf).get(key).cloned())
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut visit = |(key, value): (&Bytes, &Bytes)| visit(key, value);
        // Stopping early is not an error.
        let _ = if reverse {
            rows(self.of(cf), range).rev().try_for_each(&mut visit)
        } else {
            rows(self.of(cf), range).try_for_each(&mut visit)
        };
        Ok(())
    }
}

impl KvSnapshot for Snapshot {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.maps.get(cf, key)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.maps.scan(cf, range, reverse, visit)
    }

    fn dead_spans(&self) -> Option<&DeadView> {
        Some(&self.dead)
    }
}

impl KvEngine for MemoryEngine {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.state().now.get(cf, key)
    }

    fn get_persisted(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.state().durable.get(cf, key)
    }

    fn snapshot(&self) -> Arc<dyn KvSnapshot> {
        let state = self.state();
        Arc::new(Snapshot { dead: state.dead.view(), maps: state.now.clone() })
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        let mut state = self.state();
        state.write(batch)?;
        match durability {
            Durability::Buffered => {}
            Durability::Synced => state.sync(),
        }
        Ok(())
    }

    fn make_durable(&self) -> Result<(), StorageError> {
        self.state().sync();
        Ok(())
    }

    fn export(
        &self,
        snapshot: &dyn KvSnapshot,
        range: &KeyRange,
        dir: &Path,
    ) -> Result<Vec<ExportedFile>, StorageError> {
        let mut exported = Vec::new();
        for cf in Cf::DATA {
            let (mut content, mut keys) = (Vec::new(), 0);
            snapshot.scan(cf, &cf.rows(range), false, &mut |key, value| {
                encode_row(&mut content, key, value);
                keys += 1;
                ControlFlow::Continue(())
            })?;
            if keys > 0 {
                let path = files::file_path(dir, cf, 0);
                std::fs::write(&path, content)
                    .map_err(|e| StorageError::io("writing", &path, e))?;
                exported.push(files::describe(path, cf, keys, &self.encryption())?);
            }
        }
        Ok(exported)
    }

    fn replace_range(&self, range: &KeyRange, files: &[ExportedFile]) -> Result<(), StorageError> {
        let mut changes: Vec<_> =
            Cf::DATA.into_iter().map(|cf| Modify::DeleteRange(cf, cf.rows(range))).collect();
        for file in files {
            let cf = files::family(file)?;
            let content = std::fs::read(&file.path)
                .map_err(|e| StorageError::io("reading", &file.path, e))?;
            let rows = decode_rows(content.into()).ok_or_else(|| StorageError::Inconsistent {
                detail: format!("{} is truncated in the middle of a row", file.path.display()),
            })?;
            changes.extend(rows.into_iter().map(|(key, value)| Modify::Put(cf, key, value)));
        }
        self.write(WriteBatch { changes }, Durability::Synced)
    }

    fn ingest_file(&self, file: &StagedFile, _: Option<KeyRange>) -> Result<(), StorageError> {
        let (batch, mut state) = (file.plain_rows()?, self.state());
        let rows: Vec<_> = batch.changes.iter().map(Modify::row).collect();
        let overlaps =
            |change: &Modify| change.row().is_none() || rows.binary_search(&change.row()).is_ok();
        // As in RocksDB, the file overtakes the buffered writes unless they overlap it.
        if state.tail.iter().flat_map(|buffered| &buffered.changes).any(overlaps) {
            state.sync();
        }
        let dead = state.dead.clone();
        let _writing = dead.ingest(file.cf);
        state.now.apply(&batch);
        state.durable.apply(&batch);
        Ok(())
    }

    fn set_gc_safe_point(&self, safe_point: Timestamp) {
        let mut state = self.state();
        state.gc_safe_point = state.gc_safe_point.max(safe_point);
    }

    fn collect_garbage(&self) -> Result<Collected, StorageError> {
        let mut state = self.state();
        let all = gc::all_records();
        let garbage = gc::find(&state.now, &all, state.gc_safe_point, usize::MAX)?.garbage;
        let records = garbage.len() as u64;
        if records > 0 {
            state.write(WriteBatch { changes: garbage.into_iter().flatten().collect() })?;
        }
        Ok(Collected { records, has_more: false })
    }

    fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        let now = self.state().now.clone();
        let bytes = |cf| rows(now.of(cf), range).map(|(k, v)| k.len() + v.len()).sum::<usize>();
        Cf::DATA.into_iter().map(bytes).sum::<usize>() as u64
    }

    fn health(&self) -> Result<Vec<(&'static str, u64)>, StorageError> {
        let state = self.state();
        let keys: usize = Cf::ALL.into_iter().map(|cf| state.now.of(cf).len()).sum();
        Ok(vec![("keys", keys as u64), ("buffered_batches", state.tail.len() as u64)])
    }
}

fn encode_row(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        out.put_u32(u32::try_from(part.len()).expect("invariant: a row is far below 4 GiB"));
    }
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

fn decode_rows(mut content: Bytes) -> Option<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    while content.has_remaining() {
        if content.remaining() < 8 {
            return None;
        }
        let (key, value) = (content.get_u32() as usize, content.get_u32() as usize);
        if content.remaining() < key.checked_add(value)? {
            return None;
        }
        rows.push((content.split_to(key), content.split_to(value)));
    }
    Some(rows)
}

#[cfg(test)]
mod tests;
