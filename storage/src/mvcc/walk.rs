//! Walks a key range and yields each key's newest put or delete at or below a timestamp. Makes one
//! pass over the commit records, in either direction, and seeks past long runs of versions.
use super::keys::{Ordered, rows_of, split, stored_key};
use super::reader::{MAX_STEPS_BEFORE_SEEK, Reader, Version, Walk};
use super::record::WriteRecord;
use crate::engine::{Cf, Move};
use crate::error::StorageError;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::key::successor;
use troupe_types::{Key, KeyRange, Timestamp};

/// Receives the keys that a walk yields.
pub(crate) trait Sink {
    /// Accepts an encoded key and its newest change. Returns [`ControlFlow::Break`] if the sink is
    /// full, in which case the walk stops before this key.
    fn take(&mut self, key: &[u8], newest: Version<&[u8]>)
    -> Result<ControlFlow<()>, StorageError>;

    /// Sees each record that the walk visits. In a forward walk, that includes each key's newest.
    fn visit(&mut self, _commit_ts: Timestamp) {}

    /// Sees the engine key at which a forward walk begins. May return a later one to begin at.
    fn begin(&mut self, _row: &Bytes) -> Option<Bytes> {
        None
    }

    /// Sees an encoded key's newest record in a forward walk. May return an engine key to jump to.
    fn enter(&mut self, _key: &[u8], _newest: Timestamp) -> Option<Bytes> {
        None
    }
}

/// The parameters of a walk.
pub(crate) struct Route<'a> {
    pub(crate) range: &'a KeyRange,
    pub(crate) newest: Timestamp,
    pub(crate) reverse: bool,
    /// After this many records, the walk stops before the next key.
    pub(crate) max_rows: u64,
}

/// Feeds `sink` and returns the part of the range that remains.
pub(crate) fn walk(
    reader: Reader<'_>,
    route: &Route<'_>,
    sink: &mut dyn Sink,
) -> Result<Option<KeyRange>, StorageError> {
    if route.range.is_empty() {
        return Ok(None);
    }
    let mut walker =
        Walker { reader, route, sink, key: Vec::new(), at: At::Done, rows: 0, steps: 0 };
    let mut rows = rows_of(route.range);
    if !route.reverse
        && let Some(to) = walker.sink.begin(&rows.start)
    {
        rows.start = to;
    }
    let mut end = None;
    reader.snapshot().seeking_scan(Cf::Write, &rows, route.reverse, &mut |row, stored| {
        Ok(match walker.step(row, stored)? {
            None => Move::Next,
            Some(Stop::Jump(to)) => Move::Seek(to),
            Some(Stop::Before(key)) => {
                end = Some(key);
                Move::Stop
            }
        })
    })?;
    if end.is_none() {
        end = walker.finish()?;
    }
    Ok(end.map(|key| left(route, &key)))
}

/// Returns the remaining range if the walk stops before `key`.
pub(crate) fn left(route: &Route<'_>, key: &Key) -> KeyRange {
    rest(route.range, route.reverse, key)
}

/// Returns the part of `range` from `key` onwards, in scan direction.
pub(crate) fn rest(range: &KeyRange, reverse: bool, key: &Key) -> KeyRange {
    if reverse {
        KeyRange::new(range.start.clone(), successor(key))
    } else {
        KeyRange::new(key.clone(), range.end.clone())
    }
}

/// Why a scan ends early.
enum Stop {
    /// Seek to this engine key: inclusive when scanning forwards, exclusive in reverse.
    Jump(Bytes),
    /// The walk ends before this key.
    Before(Key),
}

/// The walk's progress through the versions of the current key.
enum At {
    /// Searching for the newest change. In reverse, no old enough change has been found yet.
    Searching,
    /// Reverse only: the newest change so far.
    Candidate(Version),
    /// Finished with this key.
    Done,
}

struct Walker<'a, 'b> {
    reader: Reader<'a>,
    route: &'a Route<'a>,
    sink: &'b mut dyn Sink,
    /// Current key, encoded; empty at the start.
    key: Vec<u8>,
    at: At,
    /// Total number of records visited.
    rows: u64,
    /// Number of records visited for the current key.
    steps: u64,
}

impl Walker<'_, '_> {
    fn step(&mut self, row: &[u8], stored: &[u8]) -> Result<Option<Stop>, StorageError> {
        let (key, commit_ts) = split(row)?;
        self.sink.visit(commit_ts);
        self.rows += 1;
        if key != self.key.as_slice() {
            if let Some(full) = self.finish()? {
                return Ok(Some(Stop::Before(full)));
            }
            if self.rows > self.route.max_rows && !self.key.is_empty() {
                return Ok(Some(Stop::Before(stored_key(key)?)));
            }
            self.key.clear();
            self.key.extend_from_slice(key);
            (self.at, self.steps) = (At::Searching, 0);
            if !self.route.reverse
                && let Some(to) = self.sink.enter(key, commit_ts)
            {
                return Ok(Some(Stop::Jump(to)));
            }
        }
        self.steps += 1;
        if self.route.reverse {
            self.step_back(commit_ts, stored)
        } else {
            self.step_forward(commit_ts, stored)
        }
    }

    /// Visits a record in a forward walk, which sees the newest version first.
    fn step_forward(&mut self, ts: Timestamp, stored: &[u8]) -> Result<Option<Stop>, StorageError> {
        let far = self.steps > MAX_STEPS_BEFORE_SEEK;
        if matches!(self.at, At::Done) {
            return Ok(far.then(|| Stop::Jump(self.ordered().after_versions())));
        }
        if ts > self.route.newest {
            return Ok(far.then(|| Stop::Jump(self.ordered().at(self.route.newest))));
        }
        match Walk::after(ts, WriteRecord::decode_borrowed(stored)?) {
            Walk::Nothing => {}
            Walk::Absent => self.at = At::Done,
            Walk::Jump(to) => return Ok(Some(Stop::Jump(self.ordered().at(to)))),
            Walk::Found(version) => return self.emit(version).map(|end| end.map(Stop::Before)),
        }
        Ok(None)
    }

    /// Visits a record in a reverse walk, which sees the oldest version first.
    fn step_back(&mut self, ts: Timestamp, stored: &[u8]) -> Result<Option<Stop>, StorageError> {
        if matches!(self.at, At::Done) || ts > self.route.newest {
            // All remaining versions of this key are newer.
            let far = self.steps > MAX_STEPS_BEFORE_SEEK;
            return Ok(far.then(|| Stop::Jump(self.ordered().bytes().clone())));
        }
        if self.steps > MAX_STEPS_BEFORE_SEEK {
            let newest = self.reader.newest_change(&self.ordered(), self.route.newest)?;
            self.at = newest.map_or(At::Done, At::Candidate);
            return Ok(Some(Stop::Jump(self.ordered().bytes().clone())));
        }
        let record = WriteRecord::decode(stored)?;
        if record.is_change() {
            self.at = At::Candidate(Version { commit_ts: ts, record });
        }
        Ok(None)
    }

    /// Passes the current candidate, if any, to the sink. Returns its stored key if it did not fit.
    fn finish(&mut self) -> Result<Option<Key>, StorageError> {
        match std::mem::replace(&mut self.at, At::Done) {
            At::Candidate(Version { commit_ts, record }) => {
                self.emit(Version { commit_ts, record: record.borrowed() })
            }
            At::Searching | At::Done => Ok(None),
        }
    }

    fn emit(&mut self, version: Version<&[u8]>) -> Result<Option<Key>, StorageError> {
        self.at = At::Done;
        match self.sink.take(&self.key, version)? {
            ControlFlow::Continue(()) => Ok(None),
            ControlFlow::Break(()) => stored_key(&self.key).map(Some),
        }
    }

    fn ordered(&self) -> Ordered {
        Ordered::from_encoded(&self.key)
    }
}
