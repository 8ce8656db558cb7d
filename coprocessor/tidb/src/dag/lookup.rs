//! An index lookup, which follows index entries to their rows.
//!
//! ```text
//! index scan ─► executors ─► entries ─┬─ the row arrives ─► executors ─► rows for TiDB
//!                                     └─ it does not ──────────────────► entries for TiDB
//! ```
//! Before each response, the caller may supply any of the rows. TiDB reads the others itself, so a row
//! that is locked, in another Region or too large for the response needs no special treatment.
use super::executor::Executor;
use super::output::Output;
use super::{Dag, Scan, decode_executor};
use crate::batch::{Batch, MAX_ROWS};
use crate::codec::Row;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{self, ExecType};
use crate::types::Value;
use prost::Message;
use std::collections::BTreeSet;
use std::time::Duration;

/// No more entries are held, and no more rows are read, once either take this much.
const MAX_BYTES: usize = 2 << 20;

/// Index entries that wait for their rows, with the keys of those.
#[derive(Default)]
pub(super) struct Entries {
    pub(super) all: Vec<(Vec<u8>, Vec<Value>)>,
    pub(super) bytes: usize,
}

impl Entries {
    pub(super) fn has_room(&self) -> bool {
        self.bytes < MAX_BYTES
    }

    pub(super) fn push(&mut self, batch: &mut Batch<'_>, session: &mut Session) -> Result<()> {
        let columns = batch.all_columns(session)?;
        session.commit_batch();
        for row in 0..batch.rows() {
            let key = columns.last().and_then(|it| it.string(row)).unwrap_or_default().to_vec();
            let values = Vec::from_iter(columns.iter().map(|it| it.value(row)));
            self.bytes += key.len() + values.iter().map(Value::bytes).sum::<usize>();
            self.all.push((key, values));
        }
        Ok(())
    }
}

pub(super) struct IndexLookup {
    index: Dag,
    table: Dag,
    /// The keys of the rows that have arrived. `None` while the index is read.
    found: Option<BTreeSet<Vec<u8>>>,
}

impl IndexLookup {
    /// The executors are those of the index, a table scan, the lookup, and those of the rows.
    pub(super) fn new(request: &tipb::DagRequest, session: &mut Session) -> Result<Self> {
        let channel = match &request.intermediate_output_channels[..] {
            [channel] if !session.environment.is_stream => {
                tipb::IntermediateOutputChannel::decode(channel.clone())?
            }
            _ => return Err(Error::unsupported("an index lookup in a stream or after another")),
        };
        let misshapen = || Error::invalid("an index lookup needs an index scan and a table scan");
        let parts = request.executors.split_at_checked(channel.executor_idx as usize);
        let Some(([index, below @ .., table], [lookup, above @ ..])) = parts else {
            return Err(misshapen());
        };
        let (index, table) = (Scan::new(index, session)?, Scan::new(table, session)?);
        let ((Scan::Index(reader), is_reverse), (Scan::Table(_), _), ExecType::TypeIndexLookUp) =
            (index, &table, decode_executor(lookup)?.tp())
        else {
            return Err(misshapen());
        };
        let index = (Scan::Index(reader.with_row_keys()), is_reverse);
        let mut index = Dag::new(index, below, &channel.output_offsets, request, session)?;
        let keeps_columns =
            |it: &Executor| !matches!(it, Executor::Projection(_) | Executor::Aggregation(_));
        index.pipeline.entries =
            index.pipeline.executors.iter().all(keeps_columns).then(Entries::default);
        let table = Dag::new(table, above, &request.output_offsets, request, session)?;
        Ok(Self { index, table, found: None })
    }

    /// Passes the entries whose rows have not arrived to the output, unless a limit has been reached.
    fn hand_back(&mut self, session: &mut Session) -> Result<&mut Output> {
        let (pipeline, mut found) =
            (&mut self.index.pipeline, self.found.take().unwrap_or_default());
        let mut entries = pipeline.entries.as_mut().map(std::mem::take).unwrap_or_default().all;
        entries.retain(|(key, _)| !found.remove(key) && !self.table.is_done());
        let (mut rest, types) = (entries.into_iter().map(|it| it.1), self.index.scan.types());
        while rest.len() > 0 {
            let mut batch = Batch::of_rows(rest.by_ref().take(MAX_ROWS).collect(), &types)?;
            pipeline.output.push(&mut batch, session)?;
        }
        Ok(&mut pipeline.output)
    }
}

impl Job for IndexLookup {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()> {
        let Some(found) = &mut self.found else { return self.index.add(rows, session) };
        self.table.add(rows, session)?;
        found.extend(rows.iter().map(|it| it.key.to_vec()));
        Ok(())
    }

    fn begin_lookup(&mut self, session: &mut Session) -> Result<BTreeSet<Vec<u8>>> {
        self.index.pipeline.flush(session)?;
        self.found = Some(BTreeSet::new());
        Ok(self
            .index
            .pipeline
            .entries
            .iter()
            .flat_map(|it| &it.all)
            .map(|it| it.0.clone())
            .collect())
    }

    fn wanted_rows(&self, page_rows: Option<usize>) -> usize {
        match self.found {
            None => self.index.wanted_rows(page_rows),
            Some(_) => self.table.wanted_rows(None),
        }
    }

    fn bytes(&self) -> usize {
        self.index.bytes() + self.table.bytes()
    }

    fn respond(&mut self, took: Duration, session: &mut Session) -> Result<Vec<u8>> {
        let mut summaries = self.index.finish(took, session)?;
        let entries = self.hand_back(session)?.take();
        let above = self.table.finish(took, session)?;
        // The lookup has produced as many rows as its table scan.
        summaries.extend(above.first().into_iter().chain(&above));
        Ok(self.table.pipeline.output.respond(summaries, vec![entries], session))
    }

    fn is_reverse(&self) -> bool {
        self.index.is_reverse()
    }

    fn is_done(&self) -> bool {
        self.table.is_done()
            || match self.found {
                None => self.index.is_done(),
                Some(_) => self.table.bytes() >= MAX_BYTES,
            }
    }

    fn pending_rows(&self) -> Option<usize> {
        self.index.pending_rows().filter(|_| self.found.is_none())
    }
}
