//! Encodes the rows of a response.
use crate::codec::{ChunkColumn, datum};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::{self, EncodeType};
use crate::types::{FieldType, Kind, Value};
use prost::Message;
use std::mem::take;

/// TiDB's default for the rows in one of its chunks.
const CHUNK_ROWS: usize = 1024;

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
        types: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        session.count_plan_items(request.output_offsets.len())?;
        let columns = request
            .output_offsets
            .iter()
            .map(|it| Some((*it as usize, types.get(*it as usize)?.clone())));
        let columns: Vec<_> = columns.collect::<Option<_>>().ok_or_else(|| {
            Error::invalid(format!(
                "an output offset is beyond the {} columns of the result",
                types.len()
            ))
        })?;
        // A response names its encoding, and every client reads the default one.
        let is_stream = session.environment.is_stream;
        let has_chunks = request.encode_type() == EncodeType::TypeChunk
            && !is_stream
            && columns.iter().all(|(_, ty)| ty.kind != Kind::Set);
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

    pub(super) fn push(&mut self, row: &[Value], session: &mut Session) -> Result<()> {
        for (i, (position, ty)) in self.columns.iter().enumerate() {
            let (value, before) = (&row[*position], self.datums.len());
            let bytes = match self.chunk_columns.get_mut(i) {
                Some(column) => column.push(value, ty),
                None => {
                    datum::put(value, ty, &mut self.datums);
                    self.datums.len() - before
                }
            };
            self.bytes += bytes;
            session.spend(value.bytes())?;
            session.check_memory(self.bytes)?;
        }
        self.rows += 1;
        // A message of a stream has room for only one chunk.
        if self.rows.is_multiple_of(CHUNK_ROWS) && !self.is_stream {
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

    pub(super) fn respond(
        &mut self,
        execution_summaries: Vec<tipb::ExecutorExecutionSummary>,
        session: &mut Session,
    ) -> Vec<u8> {
        self.end_chunk();
        (self.rows, self.bytes) = (0, 0);
        let (mut chunks, (warnings, count)) = (take(&mut self.chunks), session.take_warnings());
        let (error, warning_count, encode_type) = (None, Some(count), self.encoding.into());
        if self.is_stream {
            return tipb::StreamResponse { error, data: chunks.pop(), warnings, warning_count }
                .encode_to_vec();
        }
        tipb::SelectResponse {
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
