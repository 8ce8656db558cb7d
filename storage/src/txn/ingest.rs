//! Ingestion at the leader: a one-phase commit of many sorted rows, which it checks in a single scan.
//!
//! Unlike a transaction, a piece commits the rows that it can and defers the others. Otherwise one
//! busy key would hold up thousands. `output.rs` turns the result into files or ordinary changes.
use super::TxnContext;
use super::draft::{Draft, Stop};
use crate::engine::Cf;
use crate::error::StorageError;
use crate::mvcc::keys::{Ordered, rows_of, split, stored_key, versioned};
use crate::mvcc::locks::limit_blocking;
use crate::mvcc::reader::MAX_STEPS_BEFORE_SEEK;
use crate::mvcc::{Lock, Reader, WriteRecord};
use std::ops::ControlFlow;
use troupe_types::ingest::{IngestRow, Piece, Precedence};
use troupe_types::key::encode_ordered_to;
use troupe_types::txn::{LockInfo, TxnError, TxnReply};
use troupe_types::{Footprint, Key, Timestamp};

mod output;

/// The sender finds further locks when it retries.
const MAX_REPORTED_LOCKS: usize = 256;

/// What happens to a row. If several apply, the last one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Wins,
    /// See [`Precedence::ByTimestamp`].
    Loses,
    /// The key is locked, or has a record at or above the commit timestamp.
    Deferred,
    /// The row is already written, or no longer wanted.
    Skipped,
}

/// The decision about each row of a piece.
pub struct IngestPlan<'a> {
    piece: &'a Piece,
    rows: &'a [IngestRow],
    fates: Vec<Fate>,
    locks: Vec<LockInfo>,
    commit_ts: Timestamp,
    gc_safe_point: Timestamp,
    /// Whether any of the keys has a record already.
    has_history: bool,
}

impl<'a> IngestPlan<'a> {
    /// Decides about `rows`, which come from [`Piece::unpack`], or rejects them all.
    pub fn new(
        piece: &'a Piece,
        rows: &'a [IngestRow],
        context: &TxnContext<'_>,
    ) -> Result<Result<Self, TxnError>, StorageError> {
        let (start_ts, key) = (piece.terms.attempt_ts, piece.span.start.clone());
        let commit_ts = Timestamp(context.max_ts.max(start_ts).get().saturating_add(1));
        if commit_ts > piece.terms.max_commit_ts {
            let (attempted, min_commit_ts) = (piece.terms.max_commit_ts, commit_ts);
            return Ok(Err(TxnError::CommitTsExpired { start_ts, attempted, key, min_commit_ts }));
        }
        let mut plan = Self {
            piece,
            rows,
            fates: vec![Fate::Wins; rows.len()],
            locks: Vec::new(),
            commit_ts,
            gc_safe_point: context.gc_safe_point,
            has_history: false,
        };
        if !piece.span.is_raw() {
            // A reader has rolled back the lock of an earlier delivery, and would ignore it now.
            if context.snapshot.get(Cf::Write, &versioned(&key, start_ts))?.is_some() {
                return Ok(Err(TxnError::RolledBack { start_ts, key }));
            }
            let uncached = context.snapshot.uncached();
            plan.meet_records(Reader::new(uncached.as_deref().unwrap_or(context.snapshot)))?;
            plan.meet_locks(context)?;
        }
        Ok(Ok(plan))
    }

    /// Returns the reply to send once the rows are written.
    #[must_use]
    pub fn reply(&self) -> TxnReply {
        let deferred = (0..).zip(&self.fates).filter(|(_, fate)| **fate == Fate::Deferred);
        TxnReply::Ingested {
            deferred: deferred.map(|(position, _)| position).collect(),
            locks: limit_blocking(self.locks.clone(), LockInfo::footprint),
        }
    }

    fn start_ts(&self, row: &IngestRow) -> Timestamp {
        match self.piece.terms.precedence {
            Precedence::ByTimestamp => row.ts,
            Precedence::Overwrite | Precedence::UnlessChangedSince(_) => self.piece.terms.start_ts,
        }
    }

    /// Walks the rows and the span's records side by side, and seeks over long runs that do not matter.
    fn meet_records(&mut self, reader: Reader<'_>) -> Result<(), StorageError> {
        let (rows, snapshot_ts) = (self.rows, self.piece.terms.snapshot_ts());
        let (mut left, mut at) = (rows_of(&self.piece.span), 0);
        let mut wanted = left.start.to_vec();
        loop {
            let (mut seek, mut steps) = (None, 0);
            reader.scan(Cf::Write, &left, false, &mut |version, stored| {
                let (key, commit_ts) = split(version)?;
                while wanted.as_slice() < key {
                    (at, steps) = (at + 1, 0);
                    let Some(row) = rows.get(at) else { return Ok(ControlFlow::Break(())) };
                    wanted.clear();
                    encode_ordered_to(&row.key, &mut wanted);
                }
                let is_wanted = wanted == key;
                self.has_history |= is_wanted;
                if is_wanted && commit_ts > self.start_ts(&rows[at]).min(snapshot_ts) {
                    let record = WriteRecord::decode_borrowed(stored)?;
                    self.fates[at] = self.fates[at].max(self.fate(&rows[at], commit_ts, &record));
                } else if steps < MAX_STEPS_BEFORE_SEEK {
                    steps += 1;
                } else {
                    let next = Ordered::from_encoded(&wanted);
                    seek =
                        Some(if is_wanted { next.after_versions() } else { next.bytes().clone() });
                    return Ok(ControlFlow::Break(()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
            let Some(start) = seek else { return Ok(()) };
            left.start = start;
        }
    }

    /// Returns what one recent record of its key means for `row`.
    fn fate(&self, row: &IngestRow, commit_ts: Timestamp, record: &WriteRecord<&[u8]>) -> Fate {
        match self.piece.terms.precedence {
            _ if record.start_ts == self.start_ts(row) => Fate::Skipped,
            Precedence::UnlessChangedSince(_) if record.is_change() => Fate::Skipped,
            _ if commit_ts >= self.commit_ts => Fate::Deferred,
            Precedence::ByTimestamp if record.is_change() && record.start_ts > row.ts => {
                if row.value.is_some() { Fate::Loses } else { Fate::Skipped }
            }
            _ => Fate::Wins,
        }
    }

    fn meet_locks(&mut self, context: &TxnContext<'_>) -> Result<(), StorageError> {
        context.memory.iter().for_each(|(key, lock)| self.meet_lock(key.clone(), lock));
        context.reader().scan(Cf::Lock, &rows_of(&self.piece.span), false, &mut |key, stored| {
            self.meet_lock(stored_key(key)?, &Lock::decode(stored)?);
            Ok(ControlFlow::Continue(()))
        })
    }

    fn meet_lock(&mut self, key: Key, lock: &Lock) {
        let Ok(at) = self.rows.binary_search_by(|row| row.key.cmp(&key)) else { return };
        self.fates[at] = self.fates[at].max(Fate::Deferred);
        if self.fates[at] == Fate::Deferred && self.locks.len() < MAX_REPORTED_LOCKS {
            self.locks.push(lock.info(key));
        }
    }
}

/// Executes [`troupe_types::TxnCommand::Ingest`] for a caller that has no engine to build files with.
pub(super) fn as_changes(
    piece: &Piece,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<TxnReply, Stop> {
    let rows = piece.unpack().map_err(|why| StorageError::Inconsistent { detail: why.into() })?;
    let plan = IngestPlan::new(piece, &rows, context)??;
    draft.out.changes = plan.changes()?;
    Ok(plan.reply())
}

#[cfg(test)]
mod tests;
