//! `ORDER BY` with `LIMIT`.
use crate::error::Result;
use crate::expr::Expr;
use crate::session::Session;
use crate::tipb;
use crate::types::{Collation, FieldType, Value};
use prost::Message;
use std::cmp::Ordering;
use std::collections::BinaryHeap;

const COMPARISON_WORK: usize = 20;

pub(super) struct TopN {
    keys: Vec<(Expr, Collation, bool)>,
    limit: usize,
    /// The top is the worst row, which is evicted first.
    kept: BinaryHeap<Candidate>,
    arrivals: u64,
    pub(super) bytes: usize,
}

struct Candidate {
    /// Each with whether it sorts in descending order.
    keys: Vec<(Value, bool)>,
    /// Breaks ties.
    arrival: u64,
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
        orders.find(|it| it.is_ne()).unwrap_or(self.arrival.cmp(&other.arrival))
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

impl TopN {
    pub(super) fn new(
        from: tipb::TopN,
        input: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        let key = |encoded| {
            let item = tipb::ByItem::decode(encoded)?;
            let expr = Expr::compile(item.expr, input, session)?;
            let collation = expr.ty.collation()?;
            Ok((expr, collation, item.desc))
        };
        let keys = from.order_by.into_iter().map(key).collect::<Result<_>>()?;
        Ok(Self {
            keys,
            limit: from.limit as usize,
            kept: BinaryHeap::new(),
            arrivals: 0,
            bytes: 0,
        })
    }

    pub(super) fn push(&mut self, row: Vec<Value>, session: &mut Session) -> Result<()> {
        let keys = self.keys.iter_mut().map(|(expr, collation, is_descending)| {
            let value = expr.eval(&row, session)?;
            session.spend(value.key_work(*collation))?;
            Ok((value.into_sort_key(*collation), *is_descending))
        });
        let candidate =
            Candidate { keys: keys.collect::<Result<_>>()?, arrival: self.arrivals, row };
        self.arrivals += 1;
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
        std::mem::take(&mut self.kept).into_sorted_vec().into_iter().map(|it| it.row).collect()
    }
}
