//! Decodes the parts of rows that a plan uses into columns. One pass over a document finds all fields.
use crate::document;
use crate::notice::NotJson;
use crate::value::Value;
use indexmap::IndexSet;
use troupe_storage::mvcc::batch::RowRef;

const BUCKETS: usize = 256;

/// Where the values of a column come from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    Key,
    Value,
    Document,
    /// A top-level field of the document.
    Field(String),
}

/// The inputs for one batch of rows.
#[derive(Default)]
pub(crate) struct Columns {
    /// One column for each input.
    pub(crate) values: Vec<Vec<Value>>,
    /// For each input, whether any document has that field, even as null.
    pub(crate) has_field: Vec<bool>,
    pub(crate) not_json: NotJson,
}

/// The inputs of all expressions in a plan.
#[derive(Default)]
pub(crate) struct Inputs {
    all: IndexSet<Input>,
    /// The name of each field and its index in `all`, in buckets. Empty if there are no fields.
    fields: Vec<Vec<(String, usize)>>,
}

impl Inputs {
    /// Returns the index of the column for `input`, and adds that column if it is new.
    pub(super) fn index_of(&mut self, input: Input) -> usize {
        let (index, is_new) = self.all.insert_full(input);
        if is_new && let Input::Field(name) = &self.all[index] {
            self.fields.resize(BUCKETS, Vec::new());
            self.fields[bucket(name.as_bytes())].push((name.clone(), index));
        }
        index
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Input> {
        self.all.iter()
    }

    pub(crate) fn decode(&self, rows: &[RowRef<'_>]) -> Columns {
        let mut values: Vec<_> = self.all.iter().map(|_| Vec::with_capacity(rows.len())).collect();
        let (mut found, mut has_field) = (vec![None; self.all.len()], vec![false; self.all.len()]);
        let needs_json = !self.fields.is_empty() || self.all.contains(&Input::Document);
        let mut not_json = NotJson::default();
        for row in rows {
            let text = document::without_byte_order_mark(row.value);
            let mut is_json = !self.fields.is_empty()
                && str::from_utf8(text).is_ok_and(|json| self.find_fields(json, &mut found));
            let columns = values.iter_mut().zip(&mut found).zip(&mut has_field);
            for (input, ((column, field), has_field)) in self.all.iter().zip(columns) {
                column.push(match input {
                    Input::Key => Value::Text(row.user_key().to_vec()),
                    Input::Value => Value::Text(row.value.to_vec()),
                    Input::Document => {
                        let parsed = document::try_parse(text);
                        is_json |= parsed.is_some();
                        parsed.unwrap_or(Value::Null)
                    }
                    Input::Field(_) => {
                        *has_field |= field.is_some();
                        field.take().map_or(Value::Null, document::value_of_text)
                    }
                });
            }
            if needs_json && !is_json && !document::is_valid(text) {
                not_json.add(row.user_key());
            }
        }
        Columns { values, has_field, not_json }
    }

    /// Returns whether `json` is a valid object, and if so puts the text of each field into `found`.
    fn find_fields<'a>(&self, json: &'a str, found: &mut [Option<&'a str>]) -> bool {
        let is_plain = document::visit_plain_members(json, |name, value| {
            if let Some(index) = self.field(name) {
                found[index] = json.get(value);
            }
        });
        let is_object = is_plain
            || document::visit_members(json, |name, value| {
                if let Some(index) = self.field(name.as_bytes()) {
                    found[index] = Some(value.get());
                }
            });
        if !is_object {
            found.fill(None);
        }
        is_object
    }

    #[inline]
    fn field(&self, name: &[u8]) -> Option<usize> {
        self.fields[bucket(name)].iter().find(|it| it.0.as_bytes() == name).map(|it| it.1)
    }
}

/// A hash that is cheap enough to compute for every member of every document.
fn bucket(name: &[u8]) -> usize {
    name.last().map_or(0, |last| name.len().wrapping_mul(31) ^ usize::from(*last)) % BUCKETS
}
