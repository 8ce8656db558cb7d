//! Encodes the rows of a plan, as files or as ordinary changes.
use super::{Fate, IngestPlan};
use crate::engine::{AddRow, KvEngine};
use crate::error::StorageError;
use crate::mvcc::WriteRecord;
use crate::mvcc::keys::push_ts;
use crate::mvcc::record::SHORT_VALUE_BYTES;
use bytes::Bytes;
use troupe_types::command::{RawChange, TxnCf, TxnChange};
use troupe_types::ingest::{IngestRow, SortedFile, SortedFiles};
use troupe_types::key::encode_ordered_to;
use troupe_types::raw_value::RawValue;
use troupe_types::txn::WriteKind;
use troupe_types::{WriteCommand, codec};

/// Fewer bytes are cheaper to write through the memtable, because every file costs several syncs.
const MIN_FILE_BYTES: usize = 256 << 10;

impl IngestPlan<'_> {
    /// Returns the command that writes the rows, or `None` if there is nothing to write.
    pub fn command(&self, engine: &dyn KvEngine) -> Result<Option<WriteCommand>, StorageError> {
        let rows = || self.written().map(|(row, _)| row);
        let bytes: usize = rows().map(IngestRow::bytes).sum();
        if bytes < MIN_FILE_BYTES {
            return (bytes > 0).then(|| self.ordinary_command()).transpose();
        }
        let build = |cf: TxnCf| {
            let content = engine.build_file(cf.into(), &|add| self.encode(cf, add));
            content.map(|content| SortedFile::new(cf, content))
        };
        let ends = |row: &IngestRow| row.value.is_none() || row.expires_at.is_some();
        Ok(Some(WriteCommand::Ingest(Box::new(SortedFiles {
            span: self.piece.span.clone(),
            files: self.families().map(build).collect::<Result<_, _>>()?,
            rows: rows().count() as u64,
            row_bytes: bytes as u64,
            earliest_expiry: rows().filter_map(|row| row.expires_at).min(),
            leaves_garbage: self.has_history || rows().any(ends),
        }))))
    }

    fn ordinary_command(&self) -> Result<WriteCommand, StorageError> {
        if !self.piece.span.is_raw() {
            return Ok(WriteCommand::Txn { changes: self.changes()?, stores_values: true });
        }
        let changes = self.rows.iter().map(|row| (row.key.clone(), RawChange::from(row)));
        Ok(WriteCommand::RawWrite { changes: changes.collect() })
    }

    pub(super) fn changes(&self) -> Result<Vec<TxnChange>, StorageError> {
        let mut changes = Vec::new();
        for cf in self.families() {
            self.encode(cf, &mut |key, value| {
                let (key, value) = (Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice));
                changes.push(TxnChange { cf, key, value, if_present: false });
                Ok(())
            })?;
        }
        Ok(changes)
    }

    fn written(&self) -> impl Iterator<Item = (&IngestRow, Fate)> {
        let all = self.rows.iter().zip(self.fates.iter().copied());
        all.filter(|(_, fate)| matches!(fate, Fate::Wins | Fate::Loses))
    }

    /// Returns the column families that get rows, values first.
    fn families(&self) -> impl Iterator<Item = TxnCf> {
        let is_raw = self.piece.span.is_raw();
        let has_values = is_raw || self.written().any(|(row, fate)| self.is_apart(row, fate));
        has_values.then_some(TxnCf::Default).into_iter().chain((!is_raw).then_some(TxnCf::Write))
    }

    /// Returns whether the row's value is stored apart from its record.
    ///
    /// Below the safe point, another replica may still hold a record with the same start timestamp that
    /// this one has collected. Collecting it there would remove the value that the two share.
    fn is_apart(&self, row: &IngestRow, fate: Fate) -> bool {
        let is_long = row.value.as_ref().is_some_and(|value| value.len() > SHORT_VALUE_BYTES);
        is_long && fate == Fate::Wins && self.start_ts(row) >= self.gc_safe_point
    }

    fn encode(&self, cf: TxnCf, add: &mut AddRow<'_>) -> Result<(), StorageError> {
        let mut key = Vec::new();
        for (row, fate) in self.written() {
            let value = row.value.as_deref();
            if self.piece.span.is_raw() {
                let stored = value.map(|value| RawValue::encode_parts(value, row.expires_at));
                add(&row.key, stored.as_deref())?;
                continue;
            }
            key.clear();
            encode_ordered_to(&row.key, &mut key);
            if cf == TxnCf::Write {
                push_ts(&mut key, self.commit_ts);
                add(&key, Some(&codec::encode(&self.record(row, fate))))?;
            } else if self.is_apart(row, fate) {
                push_ts(&mut key, self.start_ts(row));
                add(&key, value)?;
            }
        }
        Ok(())
    }

    fn record<'r>(&self, row: &'r IngestRow, fate: Fate) -> WriteRecord<&'r Bytes> {
        let kind = match row.value {
            _ if fate == Fate::Loses => WriteKind::Rollback,
            Some(_) => WriteKind::Put,
            None => WriteKind::Delete,
        };
        WriteRecord {
            kind,
            start_ts: self.start_ts(row),
            short_value: row.value.as_ref().filter(|_| !self.is_apart(row, fate)),
            expires_at: row.expires_at.filter(|_| kind == WriteKind::Put),
            protects_rollback: fate == Fate::Loses,
            last_change: None,
        }
    }
}
