//! `ORDER BY` with `LIMIT`, for all rows or for each partition of a window. The rows of a partition
//! arrive together.
use super::keys::{KeyColumns, Keys};
use crate::batch::Batch;
use crate::error::Result;
use crate::session::Session;
use crate::tipb;
use crate::types::{Collation, FieldType, Value};
use bytes::Bytes;
use prost::Message;
use std::cmp::Ordering;
use std::collections::BinaryHeap;

const COMPARISON_WORK: usize = 20;

pub(super) struct TopN {
    keys: Keys,
    descending: Vec<bool>,
    partition_by: Keys,
    /// The key of the partition that is in `kept`.
    partition: Vec<u8>,
    pub(super) types: Vec<FieldType>,
    limit: usize,
    /// The top is the worst row, which is evicted first. Ties are left to the heap, as in TiKV,
    /// because TiDB's tests expect the order that results.
    kept: BinaryHeap<Candidate>,
    bytes: usize,
}

struct Candidate {
    /// Each with whether it sorts in descending order.
    keys: Vec<(Value, bool)>,
    row: Vec<Value>,
}

impl Candidate {
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.keys.iter().map(|(key, _)| key).chain(&self.row).map(Value::bytes).sum::<usize>()
    }
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> Ordering {
        let mut orders = self.keys.iter().zip(&other.keys).map(|((a, is_descending), (b, _))| {
            let order = a.compare(b, Collation::Binary);
            if *is_descending { order.reverse() } else { order }
        });
        orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Candidate {}

/// Also returns whether each key sorts in descending order.
fn compile(
    items: Vec<Bytes>,
    input: &[FieldType],
    session: &mut Session,
) -> Result<(Keys, Vec<bool>)> {
    let items =
        items.into_iter().map(|it| Ok(tipb::ByItem::decode(it).map(|it| (it.expr, it.desc))?));
    let (keys, descending) = items.collect::<Result<_>>()?;
    Ok((Keys::new(keys, input, session)?, descending))
}

impl TopN {
    pub(super) fn new(
        from: tipb::TopN,
        input: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        session.count_plan_items(input.len())?;
        let (keys, descending) = compile(from.order_by, input, session)?;
        Ok(Self {
            keys,
            descending,
            partition_by: compile(from.partition_by, input, session)?.0,
            partition: Vec::new(),
            types: input.to_vec(),
            limit: from.limit as usize,
            kept: BinaryHeap::new(),
            bytes: 0,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.partition.len()
    }

    /// Returns the results for the partitions that have ended.
    pub(super) fn push(
        &mut self,
        batch: &mut Batch<'_>,
        session: &mut Session,
    ) -> Result<Vec<Vec<Value>>> {
        let keys = self.keys.eval(batch, session)?;
        let partitions = self.partition_by.eval(batch, session)?;
        // Most rows lose against the worst one that is kept, and need no further decoding.
        let worst =
            self.kept.peek().filter(|_| self.kept.len() == self.limit && partitions.0.is_empty());
        let (rows, candidates): (Vec<_>, Vec<_>) = (0..batch.rows())
            .map(|row| (row, self.candidate(&keys, row)))
            .filter(|(_, candidate)| worst.is_none_or(|worst| candidate < worst))
            .unzip();
        batch.keep(&rows, session)?;
        let columns = batch.all_columns(session)?;
        session.commit_batch();

        let (mut ended, mut partition) = (Vec::new(), Vec::new());
        for (row, mut candidate) in candidates.into_iter().enumerate() {
            partitions.write_group_key(row, &mut partition);
            if partition != self.partition {
                ended.extend(self.take_rows());
                self.partition = partition.clone();
            }
            candidate.row = columns.iter().map(|it| it.value(row)).collect();
            self.offer(candidate, session)?;
        }
        Ok(ended)
    }

    /// Returns a candidate that has only its keys so far.
    fn candidate(&self, keys: &KeyColumns, row: usize) -> Candidate {
        let keys = keys.0.iter().map(|(it, collation)| it.value(row).into_sort_key(*collation));
        let keys = keys.zip(self.descending.iter().copied()).collect();
        Candidate { keys, row: Vec::new() }
    }

    fn offer(&mut self, candidate: Candidate, session: &mut Session) -> Result<()> {
        let depth = 1 + self.kept.len().max(1).ilog2() as usize;
        session.spend(candidate.bytes() + depth * COMPARISON_WORK)?;
        if self.kept.len() < self.limit {
            self.bytes += candidate.bytes();
            self.kept.push(candidate);
        } else if let Some(mut last) = self.kept.peek_mut().filter(|last| candidate < **last) {
            self.bytes = self.bytes + candidate.bytes() - last.bytes();
            *last = candidate;
        }
        Ok(())
    }

    pub(super) fn take_rows(&mut self) -> Vec<Vec<Value>> {
        self.bytes = 0;
        let kept = std::mem::take(&mut self.kept);
        // A limit for each partition has no keys. Its rows all tie, and sorting would shuffle them.
        let is_limit = self.descending.is_empty();
        let kept = if is_limit { kept.into_vec() } else { kept.into_sorted_vec() };
        kept.into_iter().map(|it| it.row).collect()
    }
}
