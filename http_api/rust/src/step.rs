//! The steps of transactions, and their results.
use crate::client::millis;
use crate::condition::Is;
use crate::row::{Decoded, Row, RowReply, encoded, rows};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use troupe_json::txn::numbers::{DecimalIn, IntegerIn};
use troupe_json::txn::patch::{PatchOpIn, PatchStep};
use troupe_json::txn::request::{
    AddStep, DeleteStep, GetStep, LockStep, PutStep, StepIn, TouchStep,
};

/// A step of a transaction. For one that has no function here, wrap the API's own type.
#[derive(Debug)]
pub struct Step(pub StepIn);

impl Step {
    /// Reads a key.
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        Self(StepIn::Get(GetStep { key: encoded(key), for_update: false }))
    }

    /// Reads a key, which nobody else may change before the commit.
    pub fn get_for_update(key: impl AsRef<[u8]>) -> Self {
        Self(StepIn::Get(GetStep { key: encoded(key), for_update: true }))
    }

    /// Writes a key.
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self(StepIn::Put(write(key, value)))
    }

    /// Writes a key that expires after `ttl`.
    pub fn put_for(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Self {
        Self(StepIn::Put(PutStep { ttl: Some(millis(ttl)), ..write(key, value) }))
    }

    /// Writes a new key. Fails with `ALREADY_EXISTS` if the key has a value.
    pub fn insert(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self(StepIn::Insert(write(key, value)))
    }

    /// Deletes a key, if it exists.
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        Self(StepIn::Delete(DeleteStep { key: encoded(key) }))
    }

    /// Adds to a decimal integer, and returns the row with the sum. A missing key counts as 0.
    pub fn add(key: impl AsRef<[u8]>, by: i64) -> Self {
        Self(StepIn::Add(AddStep { key: encoded(key), by: IntegerIn(by), lease: None }))
    }

    /// Changes fields of a JSON document, and returns the new row.
    pub fn patch(key: impl AsRef<[u8]>, changes: impl IntoIterator<Item = Change>) -> Self {
        Self(StepIn::Patch(PatchStep {
            key: encoded(key),
            ops: Some(changes.into_iter().map(|change| change.0).collect()),
            merge: None,
            create: false,
            keys_only: false,
            lease: None,
        }))
    }

    /// Sets a key's time to live from now, or removes it.
    pub fn touch(key: impl AsRef<[u8]>, ttl: Option<Duration>) -> Self {
        let ttl = ttl.map_or_else(|| "none".to_owned(), millis);
        Self(StepIn::Touch(TouchStep { key: encoded(key), ttl, lease: None }))
    }

    /// Locks keys without changing them.
    pub fn lock(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        Self(StepIn::Lock(LockStep { keys: keys.into_iter().map(encoded).collect(), wait: None }))
    }
}

fn write(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutStep {
    PutStep { key: encoded(key), value: encoded(value), ttl: None, lease: None }
}

/// A change to a document. `path` is a JSON Pointer, such as `/sizes/0`.
#[derive(Debug)]
pub struct Change(pub PatchOpIn);

impl Change {
    /// Replaces a field or an element, which must exist.
    pub fn replace(path: &str, value: impl Into<Value>) -> Self {
        Self(operation("replace", path, Some(value.into())))
    }

    /// Sets a field, or inserts an element into an array. The path `/sizes/-` appends one.
    pub fn insert(path: &str, value: impl Into<Value>) -> Self {
        Self(operation("add", path, Some(value.into())))
    }

    /// Removes a field, which must exist.
    #[must_use]
    pub fn remove(path: &str) -> Self {
        Self(operation("remove", path, None))
    }

    /// Adds to a number, which must exist.
    pub fn increment(path: &str, by: impl Into<Value>) -> Self {
        Self(operation("increment", path, Some(by.into())))
    }

    /// Sets the fields of an object in the document. `null` removes a field.
    pub fn merge(fields: impl Into<Value>) -> Self {
        Self(operation("merge", "", Some(fields.into())))
    }

    /// Fails the whole patch with `CAS_MISMATCH` unless the field compares so.
    pub fn test(path: &str, is: Is, value: impl Into<Value>) -> Self {
        let [eq, ne, lt, le, gt, ge] = is.fields(value.into().to_string());
        Self(PatchOpIn { eq, ne, lt, le, gt, ge, ..operation("test", path, None) })
    }
}

fn operation(op: &str, path: &str, value: Option<Value>) -> PatchOpIn {
    let value = value.map(|value| value.to_string());
    PatchOpIn { op: op.to_owned(), path: path.to_owned(), value, ..PatchOpIn::default() }
}

/// What a step has returned.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "StepReply")]
#[non_exhaustive]
pub enum StepResult {
    /// The step returns nothing.
    Done,
    /// The key has no value.
    Missing,
    Row(Row),
    /// The rows of a `scan` or a `take`.
    Rows {
        rows: Vec<Row>,
        /// The `cursor` for the next page of a scan.
        next_cursor: Option<String>,
        /// The `start` for the next `take`, if this one has stopped early.
        next_start: Option<Bytes>,
    },
}

impl StepResult {
    /// Returns the row of a step on one key.
    #[must_use]
    pub fn row(&self) -> Option<&Row> {
        if let Self::Row(row) = self { Some(row) } else { None }
    }

    pub(crate) fn into_row(self) -> Option<Row> {
        if let Self::Row(row) = self { Some(row) } else { None }
    }
}

/// The API tells its results apart only by their fields.
#[derive(Deserialize)]
struct StepReply {
    key: Option<Decoded>,
    value: Option<Decoded>,
    version: Option<DecimalIn>,
    ttl_ms: Option<u64>,
    #[serde(default)]
    missing: bool,
    items: Option<Vec<RowReply>>,
    next_cursor: Option<String>,
    next_start: Option<Decoded>,
}

impl From<StepReply> for StepResult {
    fn from(reply: StepReply) -> Self {
        let StepReply { key, value, version, ttl_ms, missing, items, next_cursor, next_start } =
            reply;
        match (key, items) {
            (Some(_), _) if missing => Self::Missing,
            (Some(key), _) => Self::Row(RowReply { key, value, version, ttl_ms }.into()),
            (None, Some(items)) => {
                Self::Rows { rows: rows(items), next_cursor, next_start: next_start.map(|it| it.0) }
            }
            (None, None) => Self::Done,
        }
    }
}
