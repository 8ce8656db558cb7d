//! Samples the rows of a table, and counts the values of each column and of the columns of each index.
use super::sketches::{DistinctSketch, Heaviest, VALUE_WORK, random_weight};
use super::{datums, reader, sort_key};
use crate::codec::{Row, TableReader, datum};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{
    AnalyzeColumnGroup, AnalyzeColumnsReq, AnalyzeColumnsResp, RowSample, RowSampleCollector,
};
use prost::Message;
use std::time::Duration;

/// The statistics of one or more columns.
struct Group {
    positions: Vec<usize>,
    /// A group of several columns is never NULL.
    nulls: u64,
    value_bytes: u64,
    distinct: DistinctSketch,
}

pub(super) struct Rows {
    reader: TableReader,
    /// One for each column, and then those of the request.
    groups: Vec<Group>,
    count: u64,
    /// Already encoded, which takes the least memory.
    samples: Heaviest<i64, Vec<u8>>,
    /// Set if the request has a rate instead of a size: a row is sampled if its weight is lower.
    rate_limit: Option<f64>,
}

impl Rows {
    pub(super) fn new(request: &AnalyzeColumnsReq, session: &mut Session) -> Result<Self> {
        let reader = reader(request, session)?;
        let mut groups = Vec::from_iter((0..reader.columns.len()).map(|it| vec![it]));
        for encoded in &request.column_groups {
            let offsets = AnalyzeColumnGroup::decode(encoded.clone())?.column_offsets;
            session.count_plan_items(1 + offsets.len())?;
            if offsets.iter().any(|it| *it >= reader.columns.len() as u64) {
                return Err(Error::invalid("a group names a column that the request lacks"));
            }
            groups.push(offsets.into_iter().map(|it| it as usize).collect());
        }
        let count = groups.len();
        let group = |positions| Group {
            positions,
            nulls: 0,
            value_bytes: 0,
            distinct: DistinctSketch::new(request.sketch_size, count, session),
        };
        let has_rate = request.sample_size == 0;
        Ok(Self {
            reader,
            groups: groups.into_iter().map(group).collect(),
            count: 0,
            samples: Heaviest::new(
                if has_rate { u64::MAX } else { request.sample_size },
                1,
                session,
            ),
            rate_limit: has_rate.then_some(request.sample_rate * i64::MAX as f64),
        })
    }

    fn add_row(&mut self, row: Row<'_>, session: &mut Session) -> Result<()> {
        let (values, mut counted) = (datums(&self.reader, row, session)?, Vec::new());
        let keys = values.iter().zip(&self.reader.columns);
        let keys = keys
            .map(|(it, column)| sort_key(it, &column.ty, session))
            .collect::<Result<Vec<_>>>()?;
        session.spend(VALUE_WORK * self.groups.len())?;
        for group in &mut self.groups {
            if matches!(group.positions[..], [only] if values[only] == [datum::NULL]) {
                group.nulls += 1;
                continue;
            }
            counted.clear();
            for position in &group.positions {
                let key = keys[*position].as_ref().unwrap_or(&values[*position]);
                session.spend(size_of_val(key) + key.len())?;
                counted.extend(key);
                group.value_bytes += values[*position].len().saturating_sub(1) as u64;
            }
            group.distinct.add(&counted);
        }
        self.count += 1;
        let weight = random_weight(row.key, session);
        if self.rate_limit.is_none_or(|limit| (weight as f64) < limit) {
            let row = values.into_iter().map(Into::into).collect();
            let sample =
                RowSample { row, weight: if self.rate_limit.is_some() { 0 } else { weight } };
            self.samples.add(weight, sample.encode_to_vec(), sample.encoded_len());
        }
        Ok(())
    }
}

impl Job for Rows {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()> {
        rows.iter().try_for_each(|row| self.add_row(*row, session))
    }

    fn bytes(&self) -> usize {
        self.samples.bytes + self.groups.iter().map(|it| it.distinct.bytes()).sum::<usize>()
    }

    fn respond(&mut self, _: Duration, _: &mut Session) -> Result<Vec<u8>> {
        let collector = RowSampleCollector {
            samples: self.samples.take().into_iter().map(|(_, it)| it.into()).collect(),
            null_counts: self.groups.iter().map(|it| it.nulls).collect(),
            count: self.count,
            fm_sketch: self.groups.iter().map(|it| it.distinct.message()).collect(),
            total_size: self.groups.iter().map(|it| it.value_bytes).collect(),
        };
        Ok(AnalyzeColumnsResp { row_collector: Some(collector), ..Default::default() }
            .encode_to_vec())
    }
}
