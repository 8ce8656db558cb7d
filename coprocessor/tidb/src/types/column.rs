//! The values of one column or expression for all rows of a batch.
use super::{Collation, Decimal, Duration, FieldType, Json, Kind, Time, Value, Vector};
use crate::error::{Error, Result};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Strings that share one buffer.
pub(crate) struct Strings {
    buffer: Vec<u8>,
    spans: Vec<Option<Range<usize>>>,
}

impl Strings {
    fn with_capacity(rows: usize) -> Self {
        Self { buffer: Vec::new(), spans: Vec::with_capacity(rows) }
    }

    pub(crate) fn push(&mut self, text: Option<&[u8]>) {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(text.unwrap_or_default());
        self.spans.push(text.map(|_| start..self.buffer.len()));
    }

    #[inline]
    pub(crate) fn get(&self, row: usize) -> Option<&[u8]> {
        self.spans[row].clone().map(|span| &self.buffer[span])
    }
}

/// Values of one kind. `None` is NULL.
pub(crate) enum Values {
    /// The 64 bits of each integer, and whether they are unsigned. Also holds enums and sets.
    Int(Vec<Option<i64>>, bool),
    Real(Vec<Option<f64>>),
    Decimal(Vec<Option<Decimal>>),
    String(Strings),
    Time(Vec<Option<Time>>),
    Duration(Vec<Option<Duration>>),
    Json(Vec<Option<Arc<Json>>>),
    Vector(Vec<Option<Vector>>),
}

/// Evaluates `$body` with the list that has an `Option` for each row, whatever its kind.
macro_rules! with_list {
    ($values:expr, $list:ident => $body:expr) => {
        match $values {
            Values::Int($list, _) => $body,
            Values::Real($list) => $body,
            Values::Decimal($list) => $body,
            Values::String(Strings { spans: $list, .. }) => $body,
            Values::Time($list) => $body,
            Values::Duration($list) => $body,
            Values::Json($list) => $body,
            Values::Vector($list) => $body,
        }
    };
}

impl Values {
    pub(crate) fn with_capacity(ty: &FieldType, rows: usize) -> Self {
        match ty.kind {
            Kind::Int | Kind::Enum | Kind::Set => {
                Self::Int(Vec::with_capacity(rows), ty.is_unsigned())
            }
            Kind::Real => Self::Real(Vec::with_capacity(rows)),
            Kind::Decimal => Self::Decimal(Vec::with_capacity(rows)),
            Kind::String => Self::String(Strings::with_capacity(rows)),
            Kind::Time => Self::Time(Vec::with_capacity(rows)),
            Kind::Duration => Self::Duration(Vec::with_capacity(rows)),
            Kind::Json => Self::Json(Vec::with_capacity(rows)),
            Kind::Vector => Self::Vector(Vec::with_capacity(rows)),
        }
    }

    pub(crate) fn push_null(&mut self) {
        with_list!(self, list => list.push(None));
    }

    /// Fails if `value` is of another kind.
    pub(crate) fn push(&mut self, value: Value) -> Result<()> {
        match (self, value) {
            (values, Value::Null) => values.push_null(),
            (Self::Int(list, _), Value::Int(it)) => list.push(Some(it as i64)),
            (Self::Real(list), Value::Real(it)) => list.push(Some(it)),
            (Self::Decimal(list), Value::Decimal(it)) => list.push(Some(it)),
            (Self::String(list), Value::String(it)) => list.push(Some(&it)),
            (Self::Time(list), Value::Time(it)) => list.push(Some(it)),
            (Self::Duration(list), Value::Duration(it)) => list.push(Some(it)),
            (Self::Json(list), Value::Json(it)) => list.push(Some(it)),
            (Self::Vector(list), Value::Vector(it)) => list.push(Some(it)),
            _ => return Err(Error::wrong_types()),
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let contents = match self {
            Self::String(list) => list.buffer.len(),
            Self::Json(list) => list.iter().flatten().map(|it| it.bytes()).sum(),
            Self::Vector(list) => list.iter().flatten().map(|it| size_of_val(it.elements())).sum(),
            _ => 0,
        };
        contents + with_list!(self, list => size_of_val(&list[..]))
    }

    fn select(&self, rows: &[usize]) -> Self {
        fn pick<T: Clone>(list: &[T], rows: &[usize]) -> Vec<T> {
            rows.iter().map(|row| list[*row].clone()).collect()
        }
        match self {
            Self::Int(list, is_unsigned) => Self::Int(pick(list, rows), *is_unsigned),
            Self::Real(list) => Self::Real(pick(list, rows)),
            Self::Decimal(list) => Self::Decimal(pick(list, rows)),
            Self::String(list) => {
                let mut picked = Strings::with_capacity(rows.len());
                rows.iter().for_each(|row| picked.push(list.get(*row)));
                Self::String(picked)
            }
            Self::Time(list) => Self::Time(pick(list, rows)),
            Self::Duration(list) => Self::Duration(pick(list, rows)),
            Self::Json(list) => Self::Json(pick(list, rows)),
            Self::Vector(list) => Self::Vector(pick(list, rows)),
        }
    }
}

/// Finished values, which are cheap to clone. A constant has one value that stands for every row.
#[derive(Clone)]
pub(crate) struct Column {
    values: Arc<Values>,
    bytes: usize,
    pub(crate) is_constant: bool,
}

impl From<Values> for Column {
    fn from(values: Values) -> Self {
        Self { bytes: values.bytes(), values: values.into(), is_constant: false }
    }
}

impl Column {
    pub(crate) fn constant(value: Value, ty: &FieldType) -> Result<Self> {
        let mut values = Values::with_capacity(ty, 1);
        values.push(value)?;
        Ok(Self { is_constant: true, ..values.into() })
    }

    /// Estimates the bytes that it takes to read or copy the column in a batch of `rows`.
    pub(crate) fn bytes(&self, rows: usize) -> usize {
        if self.is_constant { self.bytes * rows } else { self.bytes }
    }

    /// Returns the values, and the position of `row` in them.
    #[inline]
    pub(crate) fn locate(&self, row: usize) -> (&Values, usize) {
        (&self.values, if self.is_constant { 0 } else { row })
    }

    pub(crate) fn is_null(&self, row: usize) -> bool {
        let (values, row) = self.locate(row);
        with_list!(values, list => list[row].is_none())
    }

    /// Returns `None` for NULL, and in a column of another kind.
    #[inline]
    pub(crate) fn int(&self, row: usize) -> Option<i128> {
        let (Values::Int(list, is_unsigned), row) = self.locate(row) else { return None };
        list[row].map(|bits| if *is_unsigned { bits.cast_unsigned().into() } else { bits.into() })
    }

    /// Returns `None` for NULL, and in a column of another kind.
    #[inline]
    pub(crate) fn string(&self, row: usize) -> Option<&[u8]> {
        let (Values::String(list), row) = self.locate(row) else { return None };
        list.get(row)
    }

    /// Copies a string, so that the value does not keep the whole column in memory.
    pub(crate) fn value(&self, row: usize) -> Value {
        let (values, row) = self.locate(row);
        let value = match values {
            Values::Int(..) => self.int(row).map(Value::Int),
            Values::Real(list) => list[row].map(Value::Real),
            Values::Decimal(list) => list[row].clone().map(Value::Decimal),
            Values::String(list) => list.get(row).map(Bytes::copy_from_slice).map(Value::String),
            Values::Time(list) => list[row].map(Value::Time),
            Values::Duration(list) => list[row].map(Value::Duration),
            Values::Json(list) => list[row].clone().map(Value::Json),
            Values::Vector(list) => list[row].clone().map(Value::Vector),
        };
        value.unwrap_or_default()
    }

    /// Returns a column of just `rows`.
    pub(crate) fn select(&self, rows: &[usize]) -> Self {
        if self.is_constant { self.clone() } else { self.values.select(rows).into() }
    }

    /// Appends bytes that are the same for exactly the rows that belong in one group.
    pub(crate) fn append_group_key(&self, row: usize, collation: Collation, key: &mut Vec<u8>) {
        let (start, (values, row)) = (key.len(), self.locate(row));
        let appended = match values {
            Values::Int(list, _) => list[row].map(|it| key.extend(it.to_le_bytes())),
            // Adding zero turns -0 into 0.
            Values::Real(list) => list[row].map(|it| key.extend((it + 0.0).to_le_bytes())),
            Values::Decimal(list) => list[row].as_ref().map(|it| it.trimmed().encode(key)),
            Values::String(list) => list.get(row).map(|it| collation.append_key(it, key)),
            Values::Time(list) => list[row].map(|it| key.extend(it.packed.to_le_bytes())),
            Values::Duration(list) => list[row].map(|it| key.extend(it.nanos.to_le_bytes())),
            Values::Json(list) => list[row].as_ref().map(|it| it.encode(key)),
            Values::Vector(list) => list[row].as_ref().map(|it| it.encode(key)),
        };
        let length = appended.map_or(u32::MAX, |()| (key.len() - start) as u32);
        key.extend(length.to_le_bytes());
    }
}
