//! The result of a plan over some of its rows. The same type serves a batch, a task and the whole query.
use crate::aggregate::{Function, State};
use crate::error::{Fault, QueryError};
use crate::expr::Fuel;
use crate::plan::Layout;
use crate::profile::Profile;
use crate::user_code::Step;
use crate::value::{Row, row_bytes};
use indexmap::IndexMap;
use indexmap::map::Entry;
use serde::{Deserialize, Serialize};
use troupe_types::Footprint;

/// The memory for a group's entry in the hash table, apart from its key and states.
const GROUP_BYTES: u64 = 64;

/// The states of each group, by the group's key.
pub(crate) type Groups = IndexMap<Row, Vec<State>>;

/// A partial result. It has either rows or groups.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Partial {
    rows: Vec<Row>,
    groups: Groups,
    /// The memory that both take.
    bytes: u64,
}

/// What a task sends to the gateway. Its [observations](crate::notice::Observations) may follow.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TaskOutput {
    pub(crate) partial: Partial,
    pub(crate) profile: Profile,
    /// The failure of the row after those in `partial`. A limit may end the query before that row.
    pub(crate) failure: Option<QueryError>,
}

impl Partial {
    /// Drops the rows that cannot be within the limit.
    pub(crate) fn of_rows(rows: Vec<Row>, layout: &Layout) -> Self {
        let mut partial = Self { bytes: rows.iter().map(row_bytes).sum(), rows, ..Self::default() };
        partial.drop_earlier_pages(layout);
        partial.apply_limit(layout);
        partial
    }

    pub(crate) fn drop_earlier_pages(&mut self, layout: &Layout) {
        if !layout.after.is_empty() {
            let earlier = self.rows.extract_if(.., |row| !layout.is_after(row));
            self.bytes -= earlier.map(|row| row_bytes(&row)).sum::<u64>();
        }
    }

    pub(crate) fn of_groups(groups: Groups) -> Self {
        let bytes = groups.iter().map(|(key, states)| group_bytes(key, states)).sum();
        Self { groups, bytes, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len() + self.groups.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns a bound on how much this would grow if `other` were added.
    pub(crate) fn growth(&self, other: &Self) -> u64 {
        let known = other.groups.iter().filter(|(key, _)| self.groups.contains_key(*key));
        let saved = known
            .map(|(key, states)| GROUP_BYTES + row_bytes(key) + size_of_val(&states[..]) as u64);
        other.bytes - saved.sum::<u64>()
    }

    /// Adds `other`. If the layout is streaming, its rows must follow these in key order.
    pub(crate) fn merge(&mut self, other: Self, layout: &Layout) -> Result<(), QueryError> {
        let Some(functions) = &layout.functions else {
            self.rows.extend(other.rows);
            self.bytes += other.bytes;
            self.apply_limit(layout);
            return Ok(());
        };
        other
            .groups
            .into_iter()
            .try_for_each(|(key, states)| self.merge_group(key, states, functions))
    }

    fn merge_group(
        &mut self,
        key: Row,
        states: Vec<State>,
        functions: &[Function],
    ) -> Result<(), QueryError> {
        match self.groups.entry(key) {
            Entry::Vacant(entry) => {
                self.bytes += group_bytes(entry.key(), &states);
                entry.insert(states);
            }
            Entry::Occupied(entry) => {
                for ((state, other), function) in
                    entry.into_mut().iter_mut().zip(states).zip(functions)
                {
                    self.bytes -= state.footprint();
                    state.merge(*function, other)?;
                    self.bytes += state.footprint();
                }
            }
        }
        Ok(())
    }

    fn apply_limit(&mut self, layout: &Layout) {
        if self.rows.len() <= layout.limit {
            return;
        }
        if !layout.is_streaming() {
            self.rows.select_nth_unstable_by(layout.limit, |a, b| layout.compare(a, b));
        }
        self.bytes -= self.rows.drain(layout.limit..).map(|row| row_bytes(&row)).sum::<u64>();
    }

    /// Runs one step of the modules' aggregates for every group.
    pub(crate) fn call_modules(
        &mut self,
        step: Step,
        layout: &Layout,
        fuel: &Fuel,
    ) -> Result<(), Fault> {
        for (position, aggregate) in &layout.user_aggregates {
            for states in self.groups.values_mut() {
                if let Some(State::Wasm(values)) = states.get_mut(*position) {
                    let before = values.footprint();
                    aggregate.run(step, values, fuel)?;
                    self.bytes = self.bytes + values.footprint() - before;
                }
            }
        }
        Ok(())
    }

    /// Removes the rows, or the groups with the keys, for which `is_final` holds.
    pub(crate) fn split_off(&mut self, is_final: impl Fn(&Row) -> bool) -> Self {
        let mut part =
            Self::of_groups(self.groups.extract_if(.., |key, _| is_final(key)).collect());
        part.rows = self.rows.extract_if(.., |row| is_final(row)).collect();
        part.bytes += part.rows.iter().map(row_bytes).sum::<u64>();
        self.bytes -= part.bytes;
        part
    }

    /// Returns the rows as the user sees them.
    pub(crate) fn finish(mut self, layout: &Layout) -> Result<Vec<Row>, Fault> {
        let fuel = &Fuel::for_groups();
        // As in SQL, aggregates without groups return one row even if there is no input.
        if let Some(functions) = &layout.functions
            && layout.expressions.is_empty()
            && self.groups.is_empty()
        {
            self.groups.insert(Row::new(), new_states(functions));
            self.call_modules(Step::Fold, layout, fuel)?;
        }
        self.call_modules(Step::Finish, layout, fuel)?;
        let mut rows = match &layout.functions {
            Some(functions) => finish_groups(self.groups, functions),
            None => self.rows,
        };
        if !layout.is_streaming() {
            rows.sort_unstable_by(|a, b| layout.compare(a, b));
        }
        rows.truncate(layout.limit);
        for row in &mut rows {
            row.truncate(layout.width);
            row.shrink_to_fit();
        }
        Ok(rows)
    }
}

pub(crate) fn new_states(functions: &[Function]) -> Vec<State> {
    functions.iter().copied().map(State::new).collect()
}

fn group_bytes(key: &Row, states: &[State]) -> u64 {
    GROUP_BYTES + row_bytes(key) + states.footprint()
}

fn finish_groups(groups: Groups, functions: &[Function]) -> Vec<Row> {
    let finish = |(mut row, states): (Row, Vec<State>)| {
        row.reserve_exact(states.len());
        row.extend(
            states.into_iter().zip(functions).map(|(state, function)| state.finish(*function)),
        );
        row
    };
    groups.into_iter().map(finish).collect()
}
