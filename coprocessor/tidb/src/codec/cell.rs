//! A column, and its stored value in one row.
use super::datum;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb;
use crate::types::{Decimal, Duration, FieldType, Json, Kind, Time, Value, code};
use bytes::Bytes;
use prost::Message;

pub(crate) struct Column {
    pub(crate) id: i64,
    pub(crate) ty: FieldType,
    /// Whether the column is an integer handle, which only the key holds.
    pub(crate) is_handle: bool,
    /// The datum for rows that are older than the column. May be empty.
    pub(super) default: Bytes,
}

impl Column {
    pub(crate) fn decode_all(columns: Vec<Bytes>, session: &mut Session) -> Result<Vec<Self>> {
        let decode = |encoded| {
            let info = tipb::ColumnInfo::decode(encoded)?;
            let (id, is_handle, default) =
                (info.column_id, info.pk_handle, info.default_val.clone());
            let ty = FieldType::of_column(info)?;
            session.count_plan_items(1 + ty.members())?;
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
    let mut wide = [if is_signed && *bytes.last()? >= 0x80 { 0xff } else { 0 }; 8];
    wide.get_mut(..bytes.len()).filter(|it| it.len().is_power_of_two())?.copy_from_slice(bytes);
    Some(i64::from_le_bytes(wide))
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

    fn string(&self) -> Option<Bytes> {
        match self {
            Self::Datum(datum) => datum::string(datum).map(|it| it.into_owned().into()),
            Self::Bare(text) => Some(Bytes::copy_from_slice(text)),
            Self::Restored(text) => Some(text.clone().into()),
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

    pub(crate) fn decode(&self, ty: &FieldType, session: &mut Session) -> Result<Value> {
        let value = match self {
            Self::Datum([datum::NULL]) => Some(Value::Null),
            _ => self.decode_value(ty, session),
        };
        let value = value.ok_or_else(|| Error::malformed(&format!("a value as {:?}", ty.kind)))?;
        session.spend(value.bytes()).map(|()| value)
    }

    fn decode_value(&self, ty: &FieldType, session: &Session) -> Option<Value> {
        Some(match ty.kind {
            Kind::Int | Kind::Enum | Kind::Set => ty.int(self.int(ty)?.into()),
            Kind::Real => {
                let number = datum::ordered_real(*self.payload(datum::REAL)?.first_chunk()?);
                if ty.code == code::FLOAT { f64::from(number as f32) } else { number }.into()
            }
            Kind::Decimal => Value::Decimal(Decimal::decode(self.payload(datum::DECIMAL)?)?),
            Kind::String => Value::String(self.string()?),
            Kind::Time => {
                let stored = self.int(ty)?.cast_unsigned();
                Value::Time(Time::from_stored(
                    stored,
                    ty.time_type(),
                    ty.precision(),
                    &session.zone,
                )?)
            }
            // A client that does not declare the precision must still get the fraction.
            Kind::Duration => Value::Duration(Duration {
                precision: ty.precision(),
                ..Duration::new(self.int(ty)?, 6)?
            }),
            Kind::Json => Json::decode(self.payload(datum::JSON)?)?.into(),
        })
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
            (_, Kind::Duration) => datum::put_duration(int()?, &mut output),
            _ => datum::put_int(int()?, !is_stored_signed(ty), &mut output),
        }
        Ok(output)
    }
}
