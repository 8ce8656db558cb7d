//! A forward scan's use of the engine's [spans of deleted keys](crate::engine::DeadView): it jumps over
//! those that are known, and reports those that it had to step through.
use super::keys::rows_of_key;
use super::reader::Reader;
use crate::engine::{Cf, DeadRun, DeadView};
use crate::error::StorageError;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::key::encode_ordered;
use troupe_types::{KeyRange, Timestamp};

/// Fewer deleted keys in a row are cheaper to step over than to remember.
const MIN_RUN: u64 = 8;
/// A run ends at the lock after these.
const MAX_LOCKS: usize = 64;

/// Follows a forward walk.
#[derive(Default)]
pub(super) struct Skipper<'a> {
    /// `None` turns the skipper off.
    spans: Option<&'a DeadView>,
    ts: Timestamp,
    /// Where the current run starts, if it adjoins a span or has a key.
    start: Option<Bytes>,
    /// The number of keys in the current run, the last of them, and the latest deletion.
    keys: u64,
    last: Vec<u8>,
    since: Timestamp,
    /// Whether the current key has a record that is too new for the walk to examine.
    is_unknown: bool,
    runs: Vec<DeadRun>,
    jumped: Vec<KeyRange>,
}

impl<'a> Skipper<'a> {
    pub(super) fn new(spans: Option<&'a DeadView>, ts: Timestamp) -> Self {
        Self { spans, ts, ..Self::default() }
    }

    /// Returns the row at which to begin instead of `row`.
    pub(super) fn begin(&mut self, row: &Bytes) -> Option<Bytes> {
        self.start = Some(row.clone());
        self.jump(row)
    }

    /// Notes a key's newest record. Returns the row at which to continue instead.
    pub(super) fn enter(&mut self, key: &[u8], newest: Timestamp) -> Option<Bytes> {
        self.is_unknown = newest > self.ts;
        if self.is_unknown {
            self.end_run(None);
        }
        if self.keys > 0 && self.keys.is_multiple_of(MIN_RUN) { self.jump(key) } else { None }
    }

    /// Notes that the walk has found the current key deleted.
    pub(super) fn deleted(&mut self, key: &[u8], at: Timestamp) {
        if self.spans.is_some() && !self.is_unknown {
            self.start.get_or_insert_with(|| Bytes::copy_from_slice(key));
            key.clone_into(&mut self.last);
            self.keys += 1;
            self.since = self.since.max(at);
        }
    }

    /// Notes that the current key has a value, even one that has expired.
    pub(super) fn live(&mut self) {
        self.end_run(None);
    }

    fn jump(&mut self, row: &[u8]) -> Option<Bytes> {
        let KeyRange { start, end } = self.spans?.around(row, self.ts)?;
        self.end_run(Some(start));
        self.jumped.push(KeyRange::new(Bytes::copy_from_slice(row), end.clone()));
        self.start = Some(end.clone());
        Some(end)
    }

    /// Ends the current run, by default after its last key.
    fn end_run(&mut self, end: Option<Bytes>) {
        let (keys, since) = (std::mem::take(&mut self.keys), std::mem::take(&mut self.since));
        let Some(start) = self.start.take().filter(|_| keys >= MIN_RUN) else { return };
        let end = end.unwrap_or_else(|| rows_of_key(&self.last).end);
        if start < end {
            self.runs.push(DeadRun { rows: KeyRange { start, end }, since, keys });
        }
    }

    /// Reports the runs. Returns the rows that were jumped over, in order; they have no locks.
    /// `left` is what remains of the range.
    pub(super) fn finish(
        mut self,
        reader: Reader<'_>,
        left: Option<&KeyRange>,
    ) -> Result<Vec<KeyRange>, StorageError> {
        // The next page's run must adjoin this one.
        self.end_run(left.filter(|_| self.keys > 0).map(|left| encode_ordered(&left.start)));
        let Some(spans) = self.spans else { return Ok(Vec::new()) };
        for mut run in self.runs {
            let (mut locked, mut end) = (Vec::new(), run.rows.end.clone());
            reader.scan(Cf::Lock, &run.rows, false, &mut |key, _| {
                if locked.len() == MAX_LOCKS {
                    end = Bytes::copy_from_slice(key);
                    return Ok(ControlFlow::Break(()));
                }
                locked.push(rows_of_key(key));
                Ok(ControlFlow::Continue(()))
            })?;
            run.rows.end = end;
            spans.report(&run, locked);
        }
        Ok(self.jumped)
    }
}

#[cfg(test)]
mod tests;
