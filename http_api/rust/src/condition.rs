//! The conditions of a transaction in one request.
use crate::row::encoded;
use serde_json::Value;
use troupe_json::txn::numbers::{BareOr, DecimalIn, IntegerIn};
use troupe_json::txn::patch::FieldIs;
use troupe_json::txn::request::{CompareIn, ValueIs, VersionIs};

/// How the stored side must compare with the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Is {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Is {
    /// Returns the API's `eq`, `ne`, `lt`, `le`, `gt` and `ge`, of which one has the operand.
    pub(crate) fn fields<T>(self, operand: T) -> [Option<T>; 6] {
        let mut fields = [const { None }; 6];
        fields[self as usize] = Some(operand);
        fields
    }
}

/// A test on one key. `docs/reference/steps.md` says what each means for a missing key.
#[derive(Debug)]
pub struct Condition(pub CompareIn);

impl Condition {
    /// The key has a value.
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        Self(CompareIn { exists: Some(true), ..on(key) })
    }

    /// The key has no value.
    pub fn missing(key: impl AsRef<[u8]>) -> Self {
        Self(CompareIn { exists: Some(false), ..on(key) })
    }

    /// Compares the value byte by byte.
    pub fn value(key: impl AsRef<[u8]>, is: Is, value: impl AsRef<[u8]>) -> Self {
        let [eq, ne, lt, le, gt, ge] = is.fields(encoded(value));
        let test = ValueIs { eq, ne, lt, le, gt, ge, ..ValueIs::default() };
        Self(CompareIn { value: Some(BareOr::Compared(test)), ..on(key) })
    }

    /// Compares the value as a decimal integer. It does not hold for a missing key.
    pub fn number(key: impl AsRef<[u8]>, is: Is, number: i64) -> Self {
        let [eq_int, ne_int, lt_int, le_int, gt_int, ge_int] = is.fields(IntegerIn(number));
        let test = ValueIs { eq_int, ne_int, lt_int, le_int, gt_int, ge_int, ..ValueIs::default() };
        Self(CompareIn { value: Some(BareOr::Compared(test)), ..on(key) })
    }

    /// Compares the key's version, which is 0 for a missing key.
    pub fn version(key: impl AsRef<[u8]>, is: Is, version: u64) -> Self {
        let [eq, ne, lt, le, gt, ge] = is.fields(DecimalIn(version));
        let test = VersionIs { eq, ne, lt, le, gt, ge };
        Self(CompareIn { version: Some(BareOr::Compared(test)), ..on(key) })
    }

    /// Compares the field of a document at `path`, a JSON Pointer such as `/stock`.
    pub fn field(key: impl AsRef<[u8]>, path: &str, is: Is, value: impl Into<Value>) -> Self {
        let [eq, ne, lt, le, gt, ge] = is.fields(value.into().to_string());
        let test = FieldIs { path: path.to_owned(), eq, ne, lt, le, gt, ge, exists: None };
        Self(CompareIn { fields: Some(vec![test]), ..on(key) })
    }
}

fn on(key: impl AsRef<[u8]>) -> CompareIn {
    CompareIn { key: encoded(key), exists: None, value: None, version: None, fields: None }
}
