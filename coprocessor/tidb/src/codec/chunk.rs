//! The chunk encoding of results, which TiDB uses as its own columns without decoding them.
//!
//! ```text
//! rows, NULLs, [a bit for each row that has a value], [offsets, unless the width is fixed], values
//! ```
use crate::types::{Column, FieldType, Kind, Value, code};
use bytes::BufMut;

#[derive(Default)]
pub(crate) struct ChunkColumn {
    rows: u32,
    nulls: u32,
    present: Vec<u8>,
    ends: Vec<u8>,
    values: Vec<u8>,
}

fn width(ty: &FieldType) -> Option<usize> {
    match ty.kind {
        Kind::Real if ty.code == code::FLOAT => Some(4),
        Kind::Int if ty.code == code::BIT => None,
        Kind::Int | Kind::Real | Kind::Time | Kind::Duration => Some(8),
        Kind::Decimal => Some(40),
        Kind::String | Kind::Json | Kind::Vector | Kind::Enum | Kind::Set => None,
    }
}

fn put(value: &Value, ty: &FieldType, values: &mut Vec<u8>) {
    match value {
        Value::Null => values.put_bytes(0, width(ty).unwrap_or(0)),
        Value::Int(number) if ty.code == code::BIT => values
            .put_uint(*number as u64, ty.length.unwrap_or(64).clamp(1, 64).div_ceil(8) as usize),
        Value::Int(number) => {
            values.put_u64_le(*number as u64);
            if ty.has_members() {
                values.extend_from_slice(&ty.member(*number));
            }
        }
        Value::Real(number) if ty.code == code::FLOAT => values.put_f32_le(*number as f32),
        Value::Real(number) => values.put_f64_le(*number),
        Value::Decimal(number) => number.encode_for_chunk(values),
        Value::String(text) => values.extend_from_slice(text),
        Value::Time(time) => values.put_u64_le(time.to_bits()),
        Value::Duration(duration) => values.put_i64_le(duration.nanos),
        Value::Json(json) => json.encode(values),
        Value::Vector(vector) => vector.encode(values),
    }
}

impl ChunkColumn {
    /// Returns the number of bytes that it has added.
    pub(crate) fn push(&mut self, column: &Column, row: usize, ty: &FieldType) -> usize {
        let before = self.ends.len() + self.values.len();
        let (values, is_null) = (&mut self.values, column.is_null(row));
        match column.string(row) {
            Some(text) => values.extend_from_slice(text),
            None => put(&column.value(row), ty, values),
        }
        if width(ty).is_none() {
            self.ends.put_u64_le(values.len() as u64);
        }
        self.present.resize(self.rows as usize / 8 + 1, 0);
        self.present[self.rows as usize / 8] |= u8::from(!is_null) << (self.rows % 8);
        self.nulls += u32::from(is_null);
        self.rows += 1;
        self.ends.len() + self.values.len() - before
    }

    /// Appends the column, unless it is empty.
    pub(crate) fn finish(self, output: &mut Vec<u8>) {
        if self.rows == 0 {
            return;
        }
        output.put_u32_le(self.rows);
        output.put_u32_le(self.nulls);
        if self.nulls > 0 {
            output.extend(self.present);
        }
        if !self.ends.is_empty() {
            output.put_u64_le(0);
            output.extend(self.ends);
        }
        output.extend(self.values);
    }
}
