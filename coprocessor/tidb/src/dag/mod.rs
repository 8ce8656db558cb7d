//! A DAG request, which despite its name is a scan followed by a list of executors. Each row is
//! pushed through that list. Aggregation and top-N hold rows back until the response.
//!
//! A response may cover just a part of the Region, and then has partial aggregates and a partial
//! top-N. TiDB merges those as it does for different Regions.
mod aggregate;
mod executor;
mod output;
mod top_n;

use crate::codec::{Column, IndexReader, Row, TableReader};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{self, ExecType};
use crate::types::{FieldType, Value};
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
                let columns = Column::decode_all(scan.columns, session)?;
                Ok((Self::Table(TableReader::new(columns, scan.primary_column_ids)?), scan.desc))
            }
            (Ok(ExecType::TypeIndexScan), _, Some(scan)) => {
                let columns = Column::decode_all(scan.columns, session)?;
                Ok((
                    Self::Index(IndexReader::new(columns, scan.primary_column_ids.len())?),
                    scan.desc,
                ))
            }
            _ => Err(Error::unsupported(format!("starting with {}", executor::name(executor.tp)))),
        }
    }

    fn columns(&self) -> &[Column] {
        match self {
            Self::Table(reader) => &reader.columns,
            Self::Index(reader) => &reader.columns,
        }
    }

    fn read(&self, row: Row<'_>, session: &mut Session) -> Result<Vec<Value>> {
        session.spend(row.key.len() + row.value.len())?;
        let cells = match self {
            Self::Table(reader) => reader.read(row)?,
            Self::Index(reader) => reader.read(row)?,
        };
        let mut values = Vec::with_capacity(cells.len());
        for (cell, column) in cells.iter().zip(self.columns()) {
            values.push(cell.decode(&column.ty, session)?);
        }
        Ok(values)
    }
}

pub(crate) struct Dag {
    scan: Scan,
    is_reverse: bool,
    executors: Vec<Executor>,
    output: Output,
    /// The rows that the scan and each executor have produced since the last response.
    produced: Vec<u64>,
    wants_summaries: bool,
}

impl Dag {
    pub(crate) fn new(request: tipb::DagRequest, session: &mut Session) -> Result<Self> {
        let count = request.executors.len();
        let Some((first, others)) =
            request.executors.split_first().filter(|_| count <= MAX_EXECUTORS)
        else {
            return Err(Error::invalid(format!(
                "a DAG request needs 1 to {MAX_EXECUTORS} executors"
            )));
        };
        let (scan, is_reverse) = Scan::new(Message::decode(first.clone())?, session)?;
        let mut types: Vec<FieldType> = scan.columns().iter().map(|it| it.ty.clone()).collect();
        let executors = others
            .iter()
            .map(|it| Executor::new(Message::decode(it.clone())?, &mut types, session));
        Ok(Self {
            scan,
            is_reverse,
            executors: executors.collect::<Result<_>>()?,
            output: Output::new(&request, &types, session)?,
            produced: vec![0; count],
            wants_summaries: request.collect_execution_summaries,
        })
    }

    /// Passes a row to the executor at `position` and those after it.
    fn push(&mut self, position: usize, mut row: Vec<Value>, session: &mut Session) -> Result<()> {
        self.produced[position] += 1;
        for (executor, produced) in
            self.executors.iter_mut().zip(&mut self.produced[1..]).skip(position)
        {
            match executor.push(row, session)? {
                Some(next) => (row, *produced) = (next, *produced + 1),
                None => return Ok(()),
            }
        }
        self.output.push(&row, session)
    }

    fn flush(&mut self, session: &mut Session) -> Result<()> {
        for position in 0..self.executors.len() {
            for row in self.executors[position].take_rows() {
                self.push(position + 1, row, session)?;
                session.check_memory(self.bytes())?;
            }
        }
        Ok(())
    }
}

impl Job for Dag {
    fn add(&mut self, row: Row<'_>, session: &mut Session) -> Result<()> {
        let values = self.scan.read(row, session)?;
        self.push(0, values, session)
    }

    fn bytes(&self) -> usize {
        self.output.bytes() + self.executors.iter().map(Executor::bytes).sum::<usize>()
    }

    fn respond(&mut self, took: Duration, session: &mut Session) -> Result<Vec<u8>> {
        self.flush(session)?;
        // The executors run as one loop, so each reports the time of all.
        let summary = |rows: &mut u64| tipb::ExecutorExecutionSummary {
            time_processed_ns: Some(took.as_nanos() as u64),
            num_produced_rows: Some(std::mem::take(rows)),
            num_iterations: Some(1),
        };
        let summaries =
            self.produced.iter_mut().filter(|_| self.wants_summaries).map(summary).collect();
        Ok(self.output.respond(summaries, session))
    }

    fn is_reverse(&self) -> bool {
        self.is_reverse
    }

    fn needs_values(&self) -> bool {
        !matches!(&self.scan, Scan::Table(reader) if !reader.needs_values())
    }

    fn is_done(&self) -> bool {
        self.executors.iter().any(Executor::is_done)
    }

    fn pending_rows(&self) -> Option<usize> {
        Some(self.output.rows() + self.executors.iter().map(Executor::groups).sum::<usize>())
    }
}
