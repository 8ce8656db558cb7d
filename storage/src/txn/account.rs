//! Summarises a key's commit records for one transaction, in a single pass from the newest record
//! down to the transaction's start timestamp.
use crate::error::StorageError;
use crate::mvcc::keys::Ordered;
use crate::mvcc::{Reader, Version, WriteRecord};
use std::ops::ControlFlow;
use troupe_types::Timestamp;
use troupe_types::txn::WriteKind;

/// The transaction's outcome on this key, according to the commit records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TxnOutcome {
    /// The transaction has no record yet.
    #[default]
    Open,
    Committed(Timestamp),
    RolledBack,
}

#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    pub(super) txn_outcome: TxnOutcome,
    /// Start and commit timestamps of the newest commit by another transaction since the start.
    pub(super) newest: Option<(Timestamp, Timestamp)>,
    /// Like `newest`, but ignores the records of shared locks.
    newest_exclusive: Option<(Timestamp, Timestamp)>,
    /// Start timestamps of later transactions rolled back on this key. If this transaction commits
    /// at one of them, its record overwrites that rollback record.
    pub(super) rollbacks: Vec<Timestamp>,
    /// The record of another transaction that committed at exactly the start timestamp.
    pub(super) at_start: Option<WriteRecord>,
    /// The newest put or delete at or after the start timestamp.
    pub(super) change: Option<Version>,
    /// The newest record before the start timestamp. Set only with [`Depth::Below`].
    pub(super) below: Option<Version>,
}

/// How far back to scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Down to the start timestamp.
    Start,
    /// Down to the first record before the start timestamp.
    Below,
}

impl KeyHistory {
    pub(super) fn of(
        reader: Reader<'_>,
        key: &Ordered,
        start_ts: Timestamp,
        depth: Depth,
    ) -> Result<Self, StorageError> {
        let mut history = Self::default();
        reader.versions(key, Timestamp::MAX, &mut |commit_ts, stored| {
            if commit_ts >= start_ts {
                history.add(start_ts, Version { commit_ts, record: WriteRecord::decode(stored)? });
                return Ok(ControlFlow::Continue(()));
            }
            if depth == Depth::Below {
                let record = WriteRecord::decode(stored)?;
                history.below = Some(Version { commit_ts, record });
            }
            Ok(ControlFlow::Break(()))
        })?;
        Ok(history)
    }

    /// Adds a record at or after the start timestamp.
    fn add(&mut self, start_ts: Timestamp, version: Version) {
        let Version { commit_ts, record } = &version;
        let own = record.start_ts == start_ts;
        if record.kind == WriteKind::Rollback {
            if own {
                self.txn_outcome = TxnOutcome::RolledBack;
            } else {
                self.rollbacks.push(*commit_ts);
            }
            return;
        }
        if own {
            self.txn_outcome = TxnOutcome::Committed(*commit_ts);
        } else if *commit_ts == start_ts {
            if record.protects_rollback {
                self.txn_outcome = TxnOutcome::RolledBack;
            }
            self.at_start = Some(record.clone());
        } else {
            let commit = (record.start_ts, *commit_ts);
            self.newest.get_or_insert(commit);
            if !record.is_shared() {
                self.newest_exclusive.get_or_insert(commit);
            }
        }
        if record.is_change() && self.change.is_none() {
            self.change = Some(version);
        }
    }

    /// Returns the newest commit that conflicts with a new lock, like [`KeyHistory::newest`].
    pub(super) fn conflict(&self, is_shared: bool) -> Option<(Timestamp, Timestamp)> {
        if is_shared { self.newest_exclusive } else { self.newest }
    }

    /// Returns the key's newest put or delete. Requires [`Depth::Below`].
    pub(super) fn newest_change(
        self,
        reader: Reader<'_>,
        key: &Ordered,
    ) -> Result<Option<Version>, StorageError> {
        match (self.change, self.below) {
            (Some(change), _) => Ok(Some(change)),
            (None, None) => Ok(None),
            (None, Some(below)) if below.record.is_change() => Ok(Some(below)),
            (None, Some(below)) => reader.newest_change(key, below.commit_ts),
        }
    }
}
