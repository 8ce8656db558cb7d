//! Decodes the parts of rows that a plan uses into columns. One pass over a document finds all fields.
use crate::document;
use crate::value::Value;
use indexmap::IndexSet;
use std::collections::BTreeMap;
use troupe_types::key::PREFIX_LEN;
use troupe_types::txn::TxnRow;

/// Where the values of a column come from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Input {
    Key,
    Value,
    Document,
    /// A top-level field of the document.
    Field(String),
}

/// The inputs of all expressions in a plan.
#[derive(Default)]
pub(crate) struct Inputs {
    all: IndexSet<Input>,
    /// The index in `all` of each field.
    fields: BTreeMap<String, usize>,
}

impl Inputs {
    /// Returns the index of the column for `input`, and adds that column if it is new.
    pub(super) fn index_of(&mut self, input: Input) -> usize {
        let (index, _) = self.all.insert_full(input);
        if let Input::Field(name) = &self.all[index] {
            self.fields.insert(name.clone(), index);
        }
        index
    }

    pub(crate) fn needs_values(&self) -> bool {
        self.all.iter().any(|input| *input != Input::Key)
    }

    pub(crate) fn decode(&self, rows: &[&TxnRow]) -> Vec<Vec<Value>> {
        let mut columns: Vec<_> = self.all.iter().map(|_| Vec::with_capacity(rows.len())).collect();
        let mut found = vec![None; self.all.len()];
        for row in rows {
            let is_object = !self.fields.is_empty()
                && std::str::from_utf8(&row.value).is_ok_and(|json| {
                    document::visit_members(json, |name, value| {
                        if let Some(index) = self.fields.get(name) {
                            found[*index] = Some(value);
                        }
                    })
                });
            for ((input, column), field) in self.all.iter().zip(&mut columns).zip(&mut found) {
                column.push(match input {
                    Input::Key => Value::Text(user_key(row).to_vec()),
                    Input::Value => Value::Text(row.value.to_vec()),
                    Input::Document => document::parse(&row.value),
                    Input::Field(_) => {
                        field.take().filter(|_| is_object).map_or(Value::Null, document::value_of)
                    }
                });
            }
        }
        columns
    }
}

pub(crate) fn user_key(row: &TxnRow) -> &[u8] {
    row.key.get(PREFIX_LEN..).unwrap_or_default()
}
