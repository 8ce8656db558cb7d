//! Simple, hash and stream aggregation. A batch first finds the group of each row, and then each
//! aggregate runs over its column. No rows give no group, even without `GROUP BY`.
use super::aggregate::{Aggregate, State};
use super::keys::{KeyColumns, Keys};
use crate::batch::Batch;
use crate::error::Result;
use crate::expr::Expr;
use crate::session::Session;
use crate::tipb;
use crate::types::{FieldType, Value};
use indexmap::IndexSet;

/// Estimated memory of a group, apart from its key and values.
const GROUP_BYTES: usize = 96;

struct Group {
    /// As in the first row of the group.
    key_values: Vec<Value>,
    states: Vec<State>,
}

impl Group {
    fn bytes(&self) -> usize {
        let values = self.key_values.iter().map(Value::bytes);
        GROUP_BYTES + values.chain(self.states.iter().map(State::bytes)).sum::<usize>()
    }
}

pub(super) struct Aggregation {
    aggregates: Vec<Aggregate>,
    keys: Keys,
    /// Of the output: first the aggregates, then the keys.
    pub(super) types: Vec<FieldType>,
    /// If set, the rows of a group arrive together, so each group ends when the next begins.
    is_sorted: bool,
    groups: Vec<Group>,
    /// The keys of the groups that can still grow, which are the last in `groups`.
    open: IndexSet<Box<[u8]>>,
    pub(super) bytes: usize,
}

impl Aggregation {
    pub(super) fn new(
        from: tipb::Aggregation,
        is_sorted: bool,
        input: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        let keys = Keys::new(from.group_by, input, session)?;
        let aggregates = from.agg_func.into_iter().map(|it| Aggregate::new(it, input, session));
        let aggregates = aggregates.collect::<Result<Vec<_>>>()?;
        let types = aggregates.iter().flat_map(Aggregate::types).chain(keys.types()).collect();
        Ok(Self {
            aggregates,
            keys,
            types,
            is_sorted,
            groups: Vec::new(),
            open: IndexSet::new(),
            bytes: 0,
        })
    }

    pub(super) fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Returns the results for the groups that have ended.
    pub(super) fn push(
        &mut self,
        batch: &mut Batch<'_>,
        session: &mut Session,
    ) -> Result<Vec<Vec<Value>>> {
        let keys = self.keys.eval(batch, session)?;
        let arguments =
            self.aggregates.iter_mut().map(|it| Expr::eval_all(&mut it.arguments, batch, session));
        let arguments = arguments.collect::<Result<Vec<_>>>()?;
        session.spend(batch.rows() * arguments.len() * size_of::<State>())?;
        session.commit_batch();

        let mut key = Vec::new();
        let groups =
            Vec::from_iter((0..batch.rows()).map(|row| self.group_of(&keys, row, &mut key)));
        for (position, (aggregate, arguments)) in self.aggregates.iter().zip(&arguments).enumerate()
        {
            for (row, group) in groups.iter().enumerate() {
                let state = &mut self.groups[*group].states[position];
                aggregate.add(state, arguments, row, &mut self.bytes, session)?;
            }
        }
        Ok(self.take_ended())
    }

    /// Finds or adds the group of `row`. `key` is a buffer.
    fn group_of(&mut self, keys: &KeyColumns, row: usize, key: &mut Vec<u8>) -> usize {
        if keys.0.is_empty() && !self.groups.is_empty() {
            return 0;
        }
        keys.write_group_key(row, key);
        if let Some(position) = self.open.get_index_of(&key[..]) {
            return self.groups.len() - self.open.len() + position;
        }
        if self.is_sorted {
            self.end_groups();
        }
        let group = Group {
            key_values: keys.0.iter().map(|(column, _)| column.value(row)).collect(),
            states: vec![State::default(); self.aggregates.len()],
        };
        self.bytes += key.len() + group.bytes();
        self.open.insert(key[..].into());
        self.groups.push(group);
        self.groups.len() - 1
    }

    fn end_groups(&mut self) {
        self.bytes -= self.open.drain(..).map(|key| key.len()).sum::<usize>();
    }

    fn take_ended(&mut self) -> Vec<Vec<Value>> {
        let ended = self.groups.drain(..self.groups.len() - self.open.len());
        Vec::from_iter(ended.map(|group| {
            self.bytes -= group.bytes();
            let mut row = Vec::with_capacity(self.types.len());
            for (aggregate, state) in self.aggregates.iter().zip(group.states) {
                aggregate.finish(state, &mut row);
            }
            row.extend(group.key_values);
            row
        }))
    }

    pub(super) fn take_rows(&mut self) -> Vec<Vec<Value>> {
        self.end_groups();
        self.take_ended()
    }
}
