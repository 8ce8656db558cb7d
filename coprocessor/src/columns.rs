//! The keys and decoded fields of one batch, packed for the column cache. Reading and parsing
//! documents is most of a query's work, and the next query often uses the same fields.
use crate::expr::{Columns, Input, Inputs};
use crate::notice::NotJson;
use crate::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_storage::mvcc::batch::RowRef;
use troupe_types::{Key, codec};

/// The fields of earlier queries are kept only while the batch stays within this size.
const MAX_INHERITED_BYTES: usize = 256 << 10;
const FIELD_OVERHEAD_BYTES: usize = 128;

pub(crate) struct PackedBatch {
    keys: Vec<u8>,
    key_lengths: Vec<u32>,
    /// Whether any document has the field, and its column. Encoded, because a [`Value`] takes about
    /// eight times the memory.
    fields: BTreeMap<String, Arc<[u8]>>,
    not_json: NotJson,
    /// The key at which the next batch starts.
    pub(crate) next: Option<Key>,
    /// What the scan cost. A cached batch counts the same, so that limits do not depend on the cache.
    pub(crate) scanned_bytes: u64,
    pub(crate) skipped_rows: u64,
}

impl PackedBatch {
    pub(crate) fn new(rows: &[RowRef<'_>], next: Option<Key>, skipped_rows: u64) -> Self {
        Self {
            keys: Vec::from_iter(rows.iter().map(|row| row.key)).concat(),
            key_lengths: rows.iter().map(|row| row.key.len() as u32).collect(),
            fields: BTreeMap::new(),
            not_json: NotJson::default(),
            next,
            scanned_bytes: rows.iter().map(RowRef::bytes).sum(),
            skipped_rows,
        }
    }

    pub(crate) fn add(&mut self, inputs: &Inputs, columns: &Columns) {
        self.not_json = columns.not_json.clone();
        for (input, column) in inputs.iter().zip(columns.has_field.iter().zip(&columns.values)) {
            if let Input::Field(name) = input {
                self.fields.insert(name.clone(), codec::encode(&column).into());
            }
        }
    }

    /// Adds the other fields of `earlier`, which starts at the same key in the same data.
    pub(crate) fn inherit(&mut self, earlier: &Self) {
        // A batch ends after a number of versions, which garbage collection may have changed.
        if earlier.next != self.next {
            return;
        }
        let mut bytes = self.bytes();
        for (name, column) in &earlier.fields {
            let grown = bytes + field_bytes(name, column);
            if grown <= MAX_INHERITED_BYTES && !self.fields.contains_key(name) {
                self.fields.insert(name.clone(), column.clone());
                bytes = grown;
            }
        }
    }

    /// Returns the rows with empty values.
    pub(crate) fn rows(&self) -> Vec<RowRef<'_>> {
        let mut end = 0;
        let row = |length: &u32| {
            end += *length as usize;
            RowRef { key: &self.keys[end - *length as usize..end], value: &[] }
        };
        self.key_lengths.iter().map(row).collect()
    }

    /// Returns `None` if one of `inputs` is missing.
    pub(crate) fn columns(&self, inputs: &Inputs) -> Option<Columns> {
        let (has_field, values) = inputs.iter().map(|it| self.column(it)).collect::<Option<_>>()?;
        Some(Columns { values, has_field, not_json: self.not_json.clone() })
    }

    fn column(&self, input: &Input) -> Option<(bool, Vec<Value>)> {
        match input {
            Input::Key => {
                let key = |row: &RowRef<'_>| Value::Text(row.user_key().to_vec());
                Some((false, self.rows().iter().map(key).collect()))
            }
            Input::Field(name) => codec::decode(self.fields.get(name)?).ok(),
            Input::Value | Input::Document => None,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let fields = self.fields.iter().map(|(name, it)| field_bytes(name, it));
        let next = self.next.as_ref().map_or(0, Key::len);
        self.keys.len() + size_of_val(&*self.key_lengths) + next + fields.sum::<usize>()
    }
}

fn field_bytes(name: &str, column: &[u8]) -> usize {
    FIELD_OVERHEAD_BYTES + name.len() + column.len()
}
