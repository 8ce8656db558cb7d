//! A DAG request, which despite its name is a scan followed by a list of executors. Each batch is
//! pushed through that list. Aggregation and top-N hold rows back until the response.
//!
//! A response may cover just a part of the Region, and then has partial aggregates and a partial
//! top-N. TiDB merges those as it does for different Regions.
//!
//! An *index lookup* asks the Store to follow index entries to their rows. The protocol lets it hand
//! back any entry instead, because the row may be in another Region. A task sees one range of keys, so
//! it hands back all of them, and TiDB reads the rows as it does without the push-down.
mod aggregate;
mod aggregation;
mod executor;
mod keys;
mod output;
mod top_n;

use crate::batch::{Batch, MAX_ROWS};
use crate::codec::{IndexReader, Row, StoredColumn, TableReader, request};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{self, ExecType};
use crate::types::FieldType;
use bytes::Bytes;
use executor::Executor;
use output::Output;
use prost::Message;
use std::time::Duration;

const MAX_EXECUTORS: usize = 64;

enum Scan {
    Table(TableReader),
    Index(IndexReader),
}

impl Scan {
    /// Also returns whether the scan is in descending order.
    fn new(executor: tipb::Executor, session: &mut Session) -> Result<(Self, bool)> {
        match (ExecType::try_from(executor.tp), executor.tbl_scan, executor.idx_scan) {
            (Ok(ExecType::TypeTableScan), Some(scan), _) => {
                let columns = StoredColumn::decode_all(scan.columns, session)?;
                Ok((Self::Table(TableReader::new(columns, scan.primary_column_ids)?), scan.desc))
            }
            (Ok(ExecType::TypeIndexScan), _, Some(scan)) => {
                let columns = StoredColumn::decode_all(scan.columns, session)?;
                Ok((
                    Self::Index(IndexReader::new(columns, scan.primary_column_ids.len())?),
                    scan.desc,
                ))
            }
            _ => Err(Error::unsupported(format!("starting with {}", executor::name(executor.tp)))),
        }
    }

    fn columns(&self) -> &[StoredColumn] {
        match self {
            Self::Table(reader) => &reader.columns,
            Self::Index(reader) => &reader.columns,
        }
    }

    fn read<'a>(&'a self, rows: &[Row<'a>], session: &mut Session) -> Result<Batch<'a>> {
        session.spend(rows.iter().map(Row::bytes).sum::<usize>() + self.columns().len())?;
        let stored = match self {
            Self::Table(reader) => reader.open(rows)?,
            Self::Index(reader) => reader.open(rows, session)?,
        };
        Ok(Batch::of_stored(stored, rows.len()))
    }
}

/// Returns the channel for the entries of an index lookup, if the request has one.
fn lookup_channel(
    request: &tipb::DagRequest,
    session: &Session,
) -> Result<Option<tipb::IntermediateOutputChannel>> {
    let channel: tipb::IntermediateOutputChannel = match &request.intermediate_output_channels[..] {
        [] => return Ok(None),
        [channel] if !session.environment.is_stream => Message::decode(channel.clone())?,
        _ => return Err(Error::unsupported("an index lookup in a stream or after another")),
    };
    let lookup = request.executors.get(channel.executor_idx as usize).cloned().unwrap_or_default();
    if decode_executor(&lookup)?.tp() != ExecType::TypeIndexLookUp {
        return Err(Error::invalid("an intermediate output must belong to an index lookup"));
    }
    Ok(Some(channel))
}

fn decode_executor(encoded: &Bytes) -> Result<tipb::Executor> {
    request::decode(encoded.clone(), request::EXECUTOR)
}

/// Everything after the scan.
struct Pipeline {
    executors: Vec<Executor>,
    output: Output,
    /// The rows that the scan and each executor of the request have produced.
    produced: Vec<u64>,
}

impl Pipeline {
    /// Passes a batch to the executor at `position` and those after it.
    fn push(&mut self, position: usize, mut batch: Batch<'_>, session: &mut Session) -> Result<()> {
        // A trial that fails must leave the counts as they were.
        let mut produced = self.produced.clone();
        produced[position] += batch.rows() as u64;
        for (executor, produced) in self.executors.iter_mut().zip(&mut produced[1..]).skip(position)
        {
            if batch.rows() > 0 {
                executor.push(&mut batch, *produced, session)?;
                *produced += batch.rows() as u64;
            }
        }
        if batch.rows() > 0 {
            self.output.push(&mut batch, session)?;
        }
        self.produced = produced;
        Ok(())
    }

    fn flush(&mut self, session: &mut Session) -> Result<()> {
        for position in 0..self.executors.len() {
            let (rows, types) = self.executors[position].take_rows();
            let mut rows = rows.into_iter();
            while rows.len() > 0 {
                let batch = Batch::of_rows(rows.by_ref().take(MAX_ROWS).collect(), &types)?;
                self.push(position + 1, batch, session)?;
                session.check_memory(self.bytes())?;
            }
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.output.bytes() + self.executors.iter().map(Executor::bytes).sum::<usize>()
    }

    fn pending_rows(&self) -> usize {
        self.output.rows() + self.executors.iter().map(Executor::groups).sum::<usize>()
    }

    /// Returns the number of rows that the limits will still let pass.
    fn room(&self) -> u64 {
        let rooms = self.executors.iter().zip(&self.produced[1..]);
        rooms.map(|(it, produced)| it.limit() - produced).min().unwrap_or(u64::MAX)
    }
}

pub(crate) struct Dag {
    scan: Scan,
    is_reverse: bool,
    pipeline: Pipeline,
    /// What the pipeline had produced at the last response.
    reported: Vec<u64>,
    wants_summaries: bool,
}

impl Dag {
    pub(crate) fn new(request: tipb::DagRequest, session: &mut Session) -> Result<Self> {
        let count = request.executors.len();
        if !(1..=MAX_EXECUTORS).contains(&count) {
            return Err(Error::invalid(format!(
                "a DAG request needs 1 to {MAX_EXECUTORS} executors"
            )));
        }
        let channel = lookup_channel(&request, session)?;
        let first = decode_executor(&request.executors[0])?;
        let mut parent = first.parent_idx;
        let (scan, is_reverse) = Scan::new(first, session)?;
        let mut types: Vec<FieldType> = scan.columns().iter().map(|it| it.ty.clone()).collect();
        let mut executors = Vec::new();
        for encoded in &request.executors[1..] {
            if channel.as_ref().is_some_and(|it| it.executor_idx == parent) {
                break;
            }
            let executor = decode_executor(encoded)?;
            parent = executor.parent_idx;
            executors.push(Executor::new(executor, &mut types, session)?);
        }
        let output = Output::new(&request, channel.as_ref(), &types, session)?;
        Ok(Self {
            scan,
            is_reverse,
            pipeline: Pipeline { executors, output, produced: vec![0; count] },
            reported: vec![0; count],
            wants_summaries: request.collect_execution_summaries,
        })
    }
}

impl Job for Dag {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()> {
        self.pipeline.push(0, self.scan.read(rows, session)?, session)
    }

    /// Aims to end exactly at the limit or the page. If few rows get that far, such batches would stay
    /// tiny, so it allows a quarter of the rows that have been dropped or merged.
    fn wanted_rows(&self, page_rows: Option<usize>) -> usize {
        let pending = self.pipeline.pending_rows();
        let page_room = page_rows.unwrap_or(usize::MAX).saturating_sub(pending);
        let scanned = (self.pipeline.produced[0] - self.reported[0]) as usize;
        page_room.min(self.pipeline.room() as usize).max(scanned.saturating_sub(pending) / 4)
    }

    fn bytes(&self) -> usize {
        self.pipeline.bytes()
    }

    fn respond(&mut self, took: Duration, session: &mut Session) -> Result<Vec<u8>> {
        self.pipeline.flush(session)?;
        // The executors run as one loop, so each reports the time of all.
        let summary = |(produced, reported)| tipb::ExecutorExecutionSummary {
            time_processed_ns: Some(took.as_nanos() as u64),
            num_produced_rows: Some(produced - reported),
            num_iterations: Some(1),
        };
        let counts = self.pipeline.produced.iter().zip(&self.reported);
        let summaries = counts.filter(|_| self.wants_summaries).map(summary).collect();
        self.reported.clone_from(&self.pipeline.produced);
        Ok(self.pipeline.output.respond(summaries, session))
    }

    fn is_reverse(&self) -> bool {
        self.is_reverse
    }

    fn needs_values(&self) -> bool {
        !matches!(&self.scan, Scan::Table(reader) if !reader.needs_values())
    }

    fn is_done(&self) -> bool {
        self.pipeline.room() == 0
    }

    fn pending_rows(&self) -> Option<usize> {
        Some(self.pipeline.pending_rows())
    }
}
