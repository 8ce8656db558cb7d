//! A column, and its stored value in one row.
use super::datum;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb;
use crate::types::{Decimal, Duration, FieldType, Json, Kind, Time, Values, Vector, code};
use bytes::Bytes;
use prost::Message;
use std::borrow::Cow;

pub(crate) struct StoredColumn {
    pub(crate) id: i64,
    pub(crate) ty: FieldType,
    /// Whether the column is an integer handle, which only the key holds.
    pub(crate) is_handle: bool,
    /// The datum for rows that are older than the column. May be empty.
    pub(super) default: Bytes,
}

impl StoredColumn {
    pub(crate) fn decode_all(columns: Vec<Bytes>, session: &mut Session) -> Result<Vec<Self>> {
        let decode = |encoded| {
            let info = tipb::ColumnInfo::decode(encoded)?;
            let (id, is_handle, default) =
                (info.column_id, info.pk_handle, info.default_val.clone());
            let ty = FieldType::of_column(info)?;
            session.count_plan_items(1)?;
            session.count_plan_bytes(ty.member_bytes())?;
            Ok(Self { id, ty, is_handle, default })
        };
        columns.into_iter().map(decode).collect()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Cell<'a> {
    Datum(&'a [u8]),
    /// From a row in format 2, where only the column's type tells what the bytes mean.
    Bare(&'a [u8]),
    Int(i64),
    /// A string that was put together from an index entry.
    Restored(Vec<u8>),
}

/// Reads an integer of 1, 2, 4 or 8 bytes.
pub(super) fn bare_int(bytes: &[u8], is_signed: bool) -> Option<i64> {
    let bits = match *bytes {
        [a] => a.into(),
        [a, b] => u16::from_le_bytes([a, b]).into(),
        [a, b, c, d] => u32::from_le_bytes([a, b, c, d]).into(),
        _ => i64::from_le_bytes(bytes.try_into().ok()?),
    };
    let unused = 64 - 8 * bytes.len();
    Some(if is_signed { bits << unused >> unused } else { bits })
}

fn is_stored_signed(ty: &FieldType) -> bool {
    ty.kind == Kind::Duration
        || ty.code == code::YEAR
        || (ty.kind == Kind::Int && !ty.is_unsigned())
}

impl Cell<'_> {
    pub(crate) const NULL: Self = Self::Datum(&[datum::NULL]);

    fn int(&self, ty: &FieldType) -> Option<i64> {
        match self {
            Self::Datum(datum) => datum::int(datum),
            Self::Bare(bytes) => bare_int(bytes, is_stored_signed(ty)),
            Self::Int(number) => Some(*number),
            Self::Restored(_) => None,
        }
    }

    /// For the types that both row formats encode alike, apart from the `flag`.
    fn payload(&self, flag: u8) -> Option<&[u8]> {
        match self {
            Self::Datum(datum) => datum.strip_prefix(&[flag]),
            Self::Bare(bytes) => Some(bytes),
            Self::Int(_) | Self::Restored(_) => None,
        }
    }

    fn string(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Datum(datum) => datum::string(datum),
            Self::Bare(text) => Some(Cow::Borrowed(text)),
            Self::Restored(text) => Some(Cow::Borrowed(text)),
            Self::Int(_) => None,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Datum(bytes) | Self::Bare(bytes) => bytes.len(),
            Self::Restored(text) => text.len(),
            Self::Int(_) => 8,
        }
    }

    /// Appends the value to `values`, which are of the type `ty`.
    #[inline]
    pub(super) fn decode(
        &self,
        ty: &FieldType,
        values: &mut Values,
        session: &mut Session,
    ) -> Result<()> {
        session.spend(self.bytes())?;
        self.append_to(values, ty, session)
            .ok_or_else(|| Error::malformed(&format!("a value as {:?}", ty.kind)))
    }

    fn append_to(&self, values: &mut Values, ty: &FieldType, session: &Session) -> Option<()> {
        match values {
            _ if matches!(self, Self::Datum([datum::NULL])) => values.push_null(),
            Values::Int(list, _) => list.push(Some(self.int(ty)?)),
            Values::Real(list) => {
                let number = datum::ordered_real(*self.payload(datum::REAL)?.first_chunk()?);
                let number = if ty.code == code::FLOAT { f64::from(number as f32) } else { number };
                list.push((!number.is_nan()).then_some(number));
            }
            Values::Decimal(list) => {
                list.push(Some(Decimal::decode(self.payload(datum::DECIMAL)?)?))
            }
            Values::String(list) => list.push(Some(&self.string()?)),
            Values::Time(list) => {
                let (stored, zone) = (self.int(ty)?.cast_unsigned(), &session.zone);
                list.push(Some(Time::from_stored(stored, ty.time_type(), ty.precision(), zone)?));
            }
            Values::Duration(list) => {
                // A client that does not declare the precision must still get the fraction.
                let exact = Duration::new(self.int(ty)?, 6)?;
                list.push(Some(Duration { precision: ty.precision(), ..exact }));
            }
            Values::Json(list) => list.push(Some(Json::decode(self.payload(datum::JSON)?)?.into())),
            Values::Vector(list) => list.push(Some(Vector::decode(self.payload(datum::VECTOR)?)?)),
        }
        Some(())
    }

    /// Converts the value without interpreting it.
    pub(crate) fn to_datum(&self, ty: &FieldType) -> Result<Vec<u8>> {
        let mut output = Vec::new();
        let int = || self.int(ty).ok_or_else(|| Error::malformed("an integer"));
        match (self, ty.kind) {
            (Self::Datum(datum), _) => output.extend(*datum),
            (Self::Restored(text), _) => datum::put_string(text, &mut output),
            (Self::Bare(text), Kind::String) => datum::put_string(text, &mut output),
            (Self::Bare(payload), Kind::Real) => output = [&[datum::REAL], *payload].concat(),
            (Self::Bare(payload), Kind::Decimal) => output = [&[datum::DECIMAL], *payload].concat(),
            (Self::Bare(payload), Kind::Json) => output = [&[datum::JSON], *payload].concat(),
            (Self::Bare(payload), Kind::Vector) => output = [&[datum::VECTOR], *payload].concat(),
            (_, Kind::Duration) => datum::put_duration(int()?, &mut output),
            _ => datum::put_int(int()?, !is_stored_signed(ty), &mut output),
        }
        Ok(output)
    }
}
