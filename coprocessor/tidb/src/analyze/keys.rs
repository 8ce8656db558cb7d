//! Analyses an index or a clustered primary key.
use super::sketches::{DistinctSketch, FrequencySketch, Heaviest, Histogram, VALUE_WORK};
use crate::codec::{Row, datum, split_index_key, split_row_key};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{AnalyzeIndexReq, AnalyzeIndexResp, CmSketchTopN, SampleCollector};
use prost::Message;
use std::time::Duration;

pub(super) struct Keys {
    is_clustered: bool,
    columns: u32,
    histogram: Histogram,
    distinct: DistinctSketch,
    /// Counts every prefix of the columns.
    frequencies: FrequencySketch,
    most_frequent: Heaviest<i32, Vec<u8>>,
    /// The last value, and how often it has occurred.
    current: (i32, Vec<u8>),
}

impl Keys {
    pub(super) fn new(
        request: &AnalyzeIndexReq,
        is_clustered: bool,
        session: &Session,
    ) -> Result<Self> {
        let is_version_2 = request.version == 2;
        Ok(Self {
            is_clustered,
            columns: request.num_columns,
            histogram: Histogram::new(request.bucket_size, is_version_2),
            distinct: DistinctSketch::new(request.sketch_size, 1, session),
            frequencies: FrequencySketch::new(
                request.cmsketch_depth,
                request.cmsketch_width,
                1,
                session,
            )?,
            most_frequent: Heaviest::new(
                if is_version_2 { request.top_n_size.into() } else { 0 },
                1,
                session,
            ),
            current: (0, Vec::new()),
        })
    }

    /// Adds the datums at the start of `key`.
    pub(super) fn add_datums(&mut self, key: &[u8], session: &mut Session) -> Result<()> {
        let (mut rest, mut value) = (key, &key[..0]);
        for _ in 0..self.columns {
            datum::take(&mut rest).ok_or_else(|| Error::malformed("the columns of a key"))?;
            value = &key[..key.len() - rest.len()];
            session.spend(VALUE_WORK + value.len() + self.frequencies.work())?;
            self.frequencies.add(value, 1);
        }
        self.distinct.add(value);
        self.histogram.add(value);
        if self.current.1 != value {
            self.end_value();
            self.current.1.extend(value);
        }
        self.current.0 = self.current.0.saturating_add(1);
        Ok(())
    }

    fn end_value(&mut self) {
        let (count, value) = std::mem::take(&mut self.current);
        let bytes = value.len();
        if count > 0 {
            self.most_frequent.add(count, value, bytes);
        }
    }

    pub(super) fn message(&mut self) -> AnalyzeIndexResp {
        self.end_value();
        // Without the most frequent values, the sketch is more accurate for the others.
        let top_n = self.most_frequent.take().into_iter().map(|(count, value)| {
            self.frequencies.add(&value, -count);
            CmSketchTopN { data: value.into(), count: count.unsigned_abs().into() }
        });
        let top_n = top_n.collect();
        AnalyzeIndexResp {
            hist: Some(self.histogram.message()),
            cms: self.frequencies.message(top_n),
            collector: Some(SampleCollector {
                fm_sketch: Some(self.distinct.message()),
                ..Default::default()
            }),
        }
    }

    fn add_row(&mut self, row: Row<'_>, session: &mut Session) -> Result<()> {
        let split = if self.is_clustered { split_row_key } else { split_index_key };
        self.add_datums(split(row.key)?.1, session)
    }
}

impl Job for Keys {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()> {
        rows.iter().try_for_each(|row| self.add_row(*row, session))
    }

    fn bytes(&self) -> usize {
        self.histogram.bytes
            + self.distinct.bytes()
            + self.frequencies.bytes()
            + self.most_frequent.bytes
    }

    fn respond(&mut self, _: Duration, _: &mut Session) -> Result<Vec<u8>> {
        Ok(self.message().encode_to_vec())
    }

    fn needs_values(&self) -> bool {
        false
    }
}
