//! Analyses each column of a table by itself, and its primary key.
use super::keys::Keys;
use super::sketches::{DistinctSketch, FrequencySketch, Heaviest, Histogram, random_weight};
use super::{datums, reader, sort_key};
use crate::codec::{Row, TableReader, datum};
use crate::error::Result;
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{
    AnalyzeColumnsReq, AnalyzeColumnsResp, AnalyzeIndexReq, AnalyzeMixedResp, SampleCollector,
};
use prost::Message;
use std::time::Duration;

struct Collector {
    nulls: u64,
    values: u64,
    value_bytes: u64,
    distinct: DistinctSketch,
    frequencies: FrequencySketch,
    /// Each value has the number of its row. TiDB estimates from their order how sorted the column is.
    samples: Heaviest<i64, (u64, Vec<u8>)>,
}

impl Collector {
    fn add(&mut self, value: Vec<u8>, weight: i64) {
        if value == [datum::NULL] {
            self.nulls += 1;
            return;
        }
        let bytes = value.len();
        self.values += 1;
        self.value_bytes += bytes.saturating_sub(1) as u64;
        self.distinct.add(&value);
        self.frequencies.add(&value, 1);
        self.samples.add(weight, (self.values, value), bytes);
    }

    fn message(&mut self) -> SampleCollector {
        let mut samples = Vec::from_iter(self.samples.take().into_iter().map(|(_, it)| it));
        samples.sort();
        SampleCollector {
            samples: samples.into_iter().map(|(_, value)| value.into()).collect(),
            null_count: self.nulls,
            count: self.values,
            fm_sketch: Some(self.distinct.message()),
            cm_sketch: self.frequencies.message(Vec::new()),
            total_size: Some(self.value_bytes),
        }
    }
}

pub(super) struct Columns {
    reader: TableReader,
    /// Of the first column, if that is an integer handle. It then has no collector.
    handles: Histogram,
    collectors: Vec<Collector>,
    /// The statistics of a clustered key, and the number of columns at the start that form it.
    clustered_key: Option<(Keys, usize)>,
}

impl Columns {
    pub(super) fn new(
        request: &AnalyzeColumnsReq,
        has_clustered_key: bool,
        session: &mut Session,
    ) -> Result<Self> {
        let reader = reader(request, session)?;
        let count = reader.columns.len()
            - usize::from(reader.columns.first().is_some_and(|it| it.is_handle));
        let collector = |_| {
            Ok(Collector {
                nulls: 0,
                values: 0,
                value_bytes: 0,
                distinct: DistinctSketch::new(request.sketch_size, count, session),
                frequencies: FrequencySketch::new(
                    request.cmsketch_depth,
                    request.cmsketch_width,
                    count,
                    session,
                )?,
                samples: Heaviest::new(request.sample_size, count, session),
            })
        };
        let key_columns = request.primary_column_ids.len();
        let key_request = AnalyzeIndexReq {
            bucket_size: request.bucket_size,
            num_columns: key_columns as u32,
            cmsketch_depth: request.cmsketch_depth,
            cmsketch_width: request.cmsketch_width,
            sketch_size: request.sketch_size,
            ..Default::default()
        };
        let keys = has_clustered_key.then(|| Keys::new(&key_request, true, session)).transpose()?;
        Ok(Self {
            collectors: (0..count).map(collector).collect::<Result<_>>()?,
            handles: Histogram::new(request.bucket_size, false),
            clustered_key: keys.map(|it| (it, key_columns)),
            reader,
        })
    }

    fn add_row(&mut self, row: Row<'_>, session: &mut Session) -> Result<()> {
        let (values, weight) =
            (datums(&self.reader, row, session)?, random_weight(row.key, session));
        if let Some((keys, columns)) = &mut self.clustered_key {
            keys.add_datums(&values[..values.len().min(*columns)].concat(), session)?;
        }
        let first = values.len() - self.collectors.len();
        values[..first].iter().for_each(|handle| self.handles.add(handle));
        for ((value, column), collector) in
            values.iter().zip(&self.reader.columns).skip(first).zip(&mut self.collectors)
        {
            let mut counted = Vec::new();
            match sort_key(value, &column.ty, session)? {
                Some(key) => datum::put_string(&key, &mut counted),
                None => counted = datum::shortened(value),
            }
            session.spend(collector.frequencies.work())?;
            collector.add(counted, weight);
        }
        Ok(())
    }
}

impl Job for Columns {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()> {
        rows.iter().try_for_each(|row| self.add_row(*row, session))
    }

    fn bytes(&self) -> usize {
        let collectors = self
            .collectors
            .iter()
            .map(|it| it.distinct.bytes() + it.frequencies.bytes() + it.samples.bytes);
        collectors.sum::<usize>()
            + self.handles.bytes
            + self.clustered_key.as_ref().map_or(0, |(it, _)| it.bytes())
    }

    fn respond(&mut self, _: Duration, _: &mut Session) -> Result<Vec<u8>> {
        let columns = AnalyzeColumnsResp {
            collectors: self.collectors.iter_mut().map(Collector::message).collect(),
            pk_hist: Some(self.handles.message()),
            row_collector: None,
        };
        Ok(match &mut self.clustered_key {
            Some((keys, _)) => {
                AnalyzeMixedResp { columns_resp: Some(columns), index_resp: Some(keys.message()) }
                    .encode_to_vec()
            }
            None => columns.encode_to_vec(),
        })
    }
}
