//! Decodes the constants in expressions.
use crate::codec::datum;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::ExprType;
use crate::types::{Column, Decimal, Duration, FieldType, Json, Kind, Time, Value, Vector};
use bytes::Bytes;

fn value(of: ExprType, bytes: &Bytes, ty: &FieldType, session: &Session) -> Option<Value> {
    let eight = || bytes.first_chunk::<8>().copied();
    Some(match of {
        ExprType::Null => Value::Null,
        ExprType::Int64 => Value::Int(datum::ordered_int(eight()?).into()),
        ExprType::Uint64 | ExprType::MysqlEnum => Value::Int(u64::from_be_bytes(eight()?).into()),
        ExprType::MysqlBit if ty.kind == Kind::Int && bytes.len() <= 8 => {
            Value::Int(bytes.iter().fold(0, |number, byte| number << 8 | i128::from(*byte)))
        }
        ExprType::Float32 | ExprType::Float64 => datum::ordered_real(eight()?).into(),
        ExprType::MysqlDecimal => Value::Decimal(Decimal::decode(bytes)?),
        ExprType::String | ExprType::Bytes | ExprType::MysqlBit => Value::String(bytes.clone()),
        ExprType::MysqlTime => {
            let stored = u64::from_be_bytes(eight()?);
            Value::Time(Time::from_stored(stored, ty.time_type(), ty.precision(), &session.zone)?)
        }
        ExprType::MysqlDuration => Value::Duration(Duration::new(datum::ordered_int(eight()?), 6)?),
        ExprType::MysqlJson => Json::decode(bytes)?.into(),
        ExprType::TiDbVectorFloat32 => Value::Vector(Vector::decode(bytes)?),
        _ => return None,
    })
}

/// Returns the constant and its actual type. A parameter or a folded constant may be of another kind
/// than TiDB has `declared`.
pub(super) fn decode(
    of: ExprType,
    bytes: &Bytes,
    declared: &FieldType,
    session: &Session,
) -> Result<(Column, FieldType)> {
    let value = value(of, bytes, declared, session).ok_or_else(|| {
        Error::unsupported(format!(
            "a {} constant of the type {:?}",
            of.as_str_name(),
            declared.kind
        ))
    })?;
    let ty = match value.kind() {
        Some(kind) if kind != declared.kind.stored() => {
            declared.with_kind(kind).with_sign(of == ExprType::Uint64)
        }
        _ => declared.clone(),
    };
    Ok((Column::constant(value, &ty)?, ty))
}
