//! Bulk writes of sorted rows, raw or transactional.
use super::KvService;
use crate::ingest::{CountedIngest, IngestOptions, Ingested};
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use std::sync::Arc;
use troupe_types::access::{Level, Need};
use troupe_types::ingest::{IngestRow, check_order};
use troupe_types::key::RAW_PREFIX;
use troupe_types::{Code, Key};

/// The number of raw rows in an ordinary write.
const ROWS_PER_WRITE: usize = 1024;

impl KvService {
    /// Returns whether the cluster version allows files to be ingested.
    #[must_use]
    pub fn can_ingest(&self) -> bool {
        self.ingester.is_available()
    }

    /// Checks the order, key space, sizes and permissions of `rows`. It visits each row, so it must
    /// not run on an actor's thread.
    pub fn check_ingest(
        &self,
        rows: &[IngestRow],
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        check_order(rows).map_err(|why| ServiceError::new(Code::BadParameter, why))?;
        rows.iter().try_for_each(|row| {
            self.limits.check(&row.key, row.value.as_ref().map_or(0, Bytes::len))?;
            options.caller.check(Need::Key(Level::Write, &row.key))
        })
    }

    /// Writes `rows`, which must pass [`Self::check_ingest`], but not atomically. Transactional rows
    /// commit at new timestamps, each at most once. Calls of 8 to 32 MiB are the most efficient.
    ///
    /// # Errors
    /// `OUTCOME_UNKNOWN` if some of the rows may have been written.
    pub async fn ingest(
        &self,
        rows: impl Into<Arc<[IngestRow]>>,
        how: IngestOptions,
        options: &CallOptions,
    ) -> Result<Ingested, ServiceError> {
        match self.ingest_counted(rows, how, options).await {
            (written, Err(error)) if !written.is_empty() => {
                let detail = format!("only some of the rows were written: {error}");
                Err(ServiceError { code: Code::OutcomeUnknown, detail, ..error })
            }
            (_, outcome) => outcome,
        }
    }

    /// Like [`Self::ingest`], but says which rows were written. An error is only about the others.
    pub async fn ingest_counted(
        &self,
        rows: impl Into<Arc<[IngestRow]>>,
        how: IngestOptions,
        options: &CallOptions,
    ) -> CountedIngest {
        let rows: Arc<[IngestRow]> = rows.into();
        if rows.is_empty() {
            return (Vec::new(), Ok(Ingested::Done));
        }
        let (service, all, own) = (self.clone(), rows.clone(), options.clone());
        let check = move || service.check_ingest(&all, &own);
        if let Err(error) | Ok(Err(error)) = self.ingester.offload(options, check).await {
            return (Vec::new(), Err(error));
        }
        let options = &self.traced("ingest", options);
        // The history of a raw key holds the value that each write replaced, which a file cannot know.
        let takes_raw_files = self.can_ingest() && !self.client.local.keeps_raw_history();
        if rows[0].key.first() == Some(&RAW_PREFIX) && !takes_raw_files {
            return self.write_raw_rows(&rows, options).await;
        }
        self.ingester.load(rows, how, None, options).await
    }

    async fn write_raw_rows(&self, rows: &[IngestRow], options: &CallOptions) -> CountedIngest {
        let mut written = Vec::new();
        for (chunk, start) in rows.chunks(ROWS_PER_WRITE).zip((0..).step_by(ROWS_PER_WRITE)) {
            let _turn = match self.client.bulk_turn(&chunk[0].key, options).await {
                Ok(turn) => turn,
                Err(error) => return (written, Err(error)),
            };
            let changes = chunk.iter().map(|row| (row.key.clone(), row.into())).collect();
            let outcome = self.raw_write(changes, options).await;
            let (positions, errors) = (start..start + chunk.len(), outcome.failed.iter());
            let Some((_, error)) = errors.max_by_key(|it| it.1.code == Code::OutcomeUnknown) else {
                written.push(positions);
                continue;
            };
            let is_listed =
                |at: usize| outcome.failed.binary_search_by(|it| it.0.cmp(&rows[at].key)).is_ok();
            let succeeded = positions.filter(|at| outcome.written > 0 && !is_listed(*at));
            written.extend(succeeded.map(|at| at..at + 1));
            return (written, Err(error.clone()));
        }
        (written, Ok(Ingested::Done))
    }

    /// Splits at the stored `split_keys`, and starts to scatter the new Regions. Skips what PD refuses.
    pub async fn prepare_ingest(
        &self,
        split_keys: Vec<Key>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check_keys(Level::Write, &split_keys)?;
        self.ingester.prepare(split_keys, options).await
    }
}
