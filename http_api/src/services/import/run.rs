//! Consecutive batches of an import that are sorted and ingested together.
use super::batch::{Batch, Outcome, as_bulk};
use crate::gate::call::Call;
use crate::services::space::Space;
use std::ops::Range;
use std::sync::Arc;
use troupe_actors::client::kv_service::{IngestOptions, Ingested, ServiceError};
use troupe_actors::client::memory::MemoryShare;
use troupe_types::KeyRange;
use troupe_types::command::RawRow;
use troupe_types::ingest::IngestRow;
use troupe_types::key::successor;
use troupe_types::pd::{PdReply, PdRequest};

/// A run that spans more Regions is too thin for files, and might not visit them all within one deadline.
const MAX_REGIONS: u32 = 64;

pub(super) struct Run {
    batches: Vec<Batch>,
    /// The last row for each key.
    sorted: Arc<[IngestRow]>,
}

impl Run {
    pub(super) fn sort(batches: Vec<Batch>) -> Self {
        // The sort is stable, so the last line for a key comes first.
        let mut rows = Vec::from_iter(batches.iter().flat_map(|batch| &batch.rows).rev());
        rows.sort_by_key(|row| &row.key);
        rows.dedup_by_key(|row| &row.key);
        let convert = |row: &RawRow| IngestRow {
            expires_at: row.expires_at,
            ..IngestRow::put(row.key.clone(), row.value.clone())
        };
        let sorted = rows.into_iter().map(convert).collect();
        Self { batches, sorted }
    }

    /// Writes the rows, which are charged to `memory`.
    pub(super) async fn write(
        self,
        call: &Call,
        space: Space,
        memory: Arc<MemoryShare>,
    ) -> Outcome {
        if !self.is_dense(call).await {
            return self.write_batches(call, space, &memory).await;
        }
        let mut written = Vec::new();
        let ingest = async |options| {
            let (rows, how) = (self.sorted.clone(), IngestOptions::default());
            let (more, outcome) = call.service().ingest_counted(rows, how, &options).await;
            written.extend(more);
            outcome
        };
        match as_bulk(call, &memory, ingest).await {
            Ok(Ingested::Done) => {
                let mut outcome = Outcome::default();
                self.batches.iter().for_each(|batch| outcome.sum.merge(&batch.sum));
                outcome
            }
            Ok(Ingested::Unsuitable(_)) => self.write_batches(call, space, &memory).await,
            Err(error) => self.failure(&written, error),
        }
    }

    /// Also returns `false` while PD is unavailable: ingestion needs it, but ordinary raw writes do not.
    async fn is_dense(&self, call: &Call) -> bool {
        let (first, last) = (&self.sorted[0], &self.sorted[self.sorted.len() - 1]);
        let range = KeyRange::new(first.key.clone(), successor(&last.key));
        let request = PdRequest::Regions { range, limit: MAX_REGIONS + 1 };
        let reply = call.service().pd(request, call.deadline()).await;
        matches!(reply, Ok(PdReply::Routes(routes)) if routes.len() <= MAX_REGIONS as usize)
    }

    /// Writes one batch at a time, because they may repeat each other's keys.
    async fn write_batches(self, call: &Call, space: Space, memory: &MemoryShare) -> Outcome {
        let mut all = Outcome { was_unsuitable: true, ..Outcome::default() };
        for batch in self.batches {
            let Outcome { sum, failed, .. } =
                batch.write_as_bulk(call, space, memory.sibling()).await;
            all.sum.merge(&sum);
            if failed.is_some() {
                return Outcome { failed, ..all };
            }
        }
        all
    }

    /// Counts the lines whose keys are at the `written` positions, and blames the first batch that has others.
    fn failure(&self, written: &[Range<usize>], error: ServiceError) -> Outcome {
        let mut is_written = vec![false; self.sorted.len()];
        written.iter().for_each(|range| is_written[range.clone()].fill(true));
        let position = |row: &RawRow| self.sorted.partition_point(|it| it.key < row.key);
        let count =
            |batch: &Batch| batch.rows.iter().filter(|row| is_written[position(row)]).count();
        let incomplete = self.batches.iter().find(|batch| count(batch) < batch.rows.len());
        let rows: usize = self.batches.iter().map(count).sum();
        Outcome::failure(rows as u64, error, incomplete.unwrap_or(&self.batches[0]).first_line)
    }
}
