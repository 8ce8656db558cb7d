//! Encodes the rows of a response.
use crate::batch::{Batch, MAX_ROWS};
use crate::codec::{ChunkColumn, datum};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::{self, EncodeType};
use crate::types::{Column, FieldType};
use prost::Message;
use std::mem::take;

pub(super) struct Output {
    /// The position of each column in the rows that arrive, and its type.
    columns: Vec<(usize, FieldType)>,
    encoding: EncodeType,
    is_stream: bool,
    chunks: Vec<tipb::Chunk>,
    /// The chunk in progress, in the default encoding or in columns.
    datums: Vec<u8>,
    chunk_columns: Vec<ChunkColumn>,
    rows: usize,
    bytes: usize,
}

impl Output {
    pub(super) fn new(
        request: &tipb::DagRequest,
        offsets: &[u32],
        types: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        session.count_plan_items(offsets.len())?;
        let columns =
            offsets.iter().map(|it| Some((*it as usize, types.get(*it as usize)?.clone())));
        let columns: Vec<_> = columns.collect::<Option<_>>().ok_or_else(|| {
            Error::invalid(format!(
                "an output offset is beyond the {} columns of the result",
                types.len()
            ))
        })?;
        // A response names its encoding, and every client reads the default one.
        let is_stream = session.environment.is_stream;
        let has_chunks = request.encode_type() == EncodeType::TypeChunk && !is_stream;
        Ok(Self {
            encoding: if has_chunks { EncodeType::TypeChunk } else { EncodeType::TypeDefault },
            is_stream,
            chunks: Vec::new(),
            datums: Vec::new(),
            chunk_columns: columns
                .iter()
                .filter(|_| has_chunks)
                .map(|_| ChunkColumn::default())
                .collect(),
            columns,
            rows: 0,
            bytes: 0,
        })
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, batch: &mut Batch<'_>, session: &mut Session) -> Result<()> {
        let mut columns = Vec::with_capacity(self.columns.len());
        let mut text_bytes = 0;
        for (position, _) in &self.columns {
            let column = batch.column(*position, session)?;
            // A row that is too large should get this error, which has a remedy, and not the work limit's.
            text_bytes += column.string(0).map_or(0, <[u8]>::len);
            session.check_memory(text_bytes)?;
            columns.push(column);
        }
        session.commit_batch();
        (0..batch.rows()).try_for_each(|row| self.push_row(&columns, row, session))
    }

    fn push_row(&mut self, columns: &[Column], row: usize, session: &Session) -> Result<()> {
        for (i, (column, (_, ty))) in columns.iter().zip(&self.columns).enumerate() {
            self.bytes += match self.chunk_columns.get_mut(i) {
                Some(encoded) => encoded.push(column, row, ty),
                None => {
                    let before = self.datums.len();
                    datum::put(&column.value(row), ty, &mut self.datums);
                    self.datums.len() - before
                }
            };
            session.check_memory(self.bytes)?;
        }
        self.rows += 1;
        // A message of a stream has room for only one chunk.
        if self.rows.is_multiple_of(MAX_ROWS) && !self.is_stream {
            self.end_chunk();
        }
        Ok(())
    }

    fn end_chunk(&mut self) {
        let mut data = take(&mut self.datums);
        self.chunk_columns.iter_mut().for_each(|column| take(column).finish(&mut data));
        if !data.is_empty() {
            self.chunks.push(tipb::Chunk { rows_data: data.into_boxed_slice().into() });
        }
    }

    /// Removes the rows so far.
    pub(super) fn take(&mut self) -> tipb::IntermediateOutput {
        self.end_chunk();
        (self.rows, self.bytes) = (0, 0);
        tipb::IntermediateOutput {
            encode_type: self.encoding.into(),
            chunks: take(&mut self.chunks),
        }
    }

    pub(super) fn respond(
        &mut self,
        execution_summaries: Vec<tipb::ExecutorExecutionSummary>,
        intermediate_outputs: Vec<tipb::IntermediateOutput>,
        session: &mut Session,
    ) -> Vec<u8> {
        let tipb::IntermediateOutput { encode_type, mut chunks } = self.take();
        let (warnings, count) = session.take_warnings();
        let (error, warning_count) = (None, Some(count));
        if self.is_stream {
            return tipb::StreamResponse { error, data: chunks.pop(), warnings, warning_count }
                .encode_to_vec();
        }
        tipb::SelectResponse {
            intermediate_outputs,
            error,
            chunks,
            warnings,
            warning_count,
            execution_summaries,
            encode_type,
        }
        .encode_to_vec()
    }
}
