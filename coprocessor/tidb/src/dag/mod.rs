//! A DAG request, which despite its name is a scan followed by a list of executors. Each batch is
//! pushed through that list. Aggregation and top-N hold rows back until the response.
//!
//! A response may cover just a part of the Region, and then has partial aggregates and a partial
//! top-N. TiDB merges those as it does for different Regions.
mod aggregate;
mod aggregation;
mod executor;
mod keys;
mod lookup;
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
use lookup::{Entries, IndexLookup};
use output::Output;
use std::time::Duration;

const MAX_EXECUTORS: usize = 64;

enum Scan {
    Table(TableReader),
    Index(IndexReader),
}

impl Scan {
    /// Also returns whether the scan is in descending order.
    fn new(encoded: &Bytes, session: &mut Session) -> Result<(Self, bool)> {
        let executor = decode_executor(encoded)?;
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

    fn types(&self) -> Vec<FieldType> {
        self.columns().iter().map(|it| it.ty.clone()).collect()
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

fn decode_executor(encoded: &Bytes) -> Result<tipb::Executor> {
    request::decode(encoded.clone(), request::EXECUTOR)
}

/// Everything after the scan.
struct Pipeline {
    executors: Vec<Executor>,
    /// In an index lookup, these take the rows before the output does.
    entries: Option<Entries>,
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
        match &mut self.entries {
            _ if batch.rows() == 0 => {}
            Some(entries) if entries.has_room() => entries.push(&mut batch, session)?,
            Some(_) | None => self.output.push(&mut batch, session)?,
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
        self.output.bytes()
            + self.entries.as_ref().map_or(0, |it| it.bytes)
            + self.executors.iter().map(Executor::bytes).sum::<usize>()
    }

    fn pending_rows(&self) -> usize {
        self.output.rows()
            + self.entries.as_ref().map_or(0, |it| it.all.len())
            + self.executors.iter().map(Executor::groups).sum::<usize>()
    }

    /// Returns the number of rows that the limits will still let pass.
    fn room(&self) -> u64 {
        let rooms = self.executors.iter().zip(&self.produced[1..]);
        rooms.map(|(it, produced)| it.limit() - produced).min().unwrap_or(u64::MAX)
    }
}

struct Dag {
    scan: Scan,
    is_reverse: bool,
    pipeline: Pipeline,
    /// What the pipeline had produced at the last response.
    reported: Vec<u64>,
    wants_summaries: bool,
}

/// Compiles a DAG request.
pub(crate) fn job(request: &tipb::DagRequest, session: &mut Session) -> Result<Box<dyn Job>> {
    if !(1..=MAX_EXECUTORS).contains(&request.executors.len()) {
        return Err(Error::invalid(format!("a DAG request needs 1 to {MAX_EXECUTORS} executors")));
    } else if !request.intermediate_output_channels.is_empty() {
        return Ok(Box::new(IndexLookup::new(request, session)?));
    }
    let (scan, rest) = (Scan::new(&request.executors[0], session)?, &request.executors[1..]);
    Ok(Box::new(Dag::new(scan, rest, &request.output_offsets, request, session)?))
}

impl Dag {
    fn new(
        (scan, is_reverse): (Scan, bool),
        rest: &[Bytes],
        output_offsets: &[u32],
        request: &tipb::DagRequest,
        session: &mut Session,
    ) -> Result<Self> {
        let (mut types, mut executors) = (scan.types(), Vec::new());
        for encoded in rest {
            executors.push(Executor::new(decode_executor(encoded)?, &mut types, session)?);
        }
        let output = Output::new(request, output_offsets, &types, session)?;
        let produced = vec![0; 1 + rest.len()];
        Ok(Self {
            scan,
            is_reverse,
            reported: produced.clone(),
            pipeline: Pipeline { executors, entries: None, output, produced },
            wants_summaries: request.collect_execution_summaries,
        })
    }

    /// Releases the rows that executors hold back, and reports on each since the last response.
    fn finish(
        &mut self,
        took: Duration,
        session: &mut Session,
    ) -> Result<Vec<tipb::ExecutorExecutionSummary>> {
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
        Ok(summaries)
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
        let summaries = self.finish(took, session)?;
        Ok(self.pipeline.output.respond(summaries, Vec::new(), session))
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
