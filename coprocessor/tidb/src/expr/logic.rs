//! Tests for truth and NULL, and operations on bits.
use super::cast::text_to_real;
use super::kernel::{Kernel, Present, kernels};
use crate::error::Result;
use crate::session::Session;
use crate::types::{Decimal, Json, Value};

pub(super) const KERNELS: &[Kernel] = kernels! {
    IntIsNull | RealIsNull | DecimalIsNull | StringIsNull | TimeIsNull | DurationIsNull | JsonIsNull
        | VectorFloat32IsNull => |a: Option<Present>| a.is_none(),

    IntIsTrue => |a: Option<bool>| a == Some(true),
    RealIsTrue => |a: Option<f64>| a.is_some_and(|it| it != 0.0),
    DecimalIsTrue => |a: Option<&Decimal>| a.is_some_and(|it| !it.is_zero()),
    IntIsFalse => |a: Option<bool>| a == Some(false),
    RealIsFalse => |a: Option<f64>| a == Some(0.0),
    DecimalIsFalse => |a: Option<&Decimal>| a.is_some_and(Decimal::is_zero),
    IntIsTrueWithNull => |a: bool| a,
    RealIsTrueWithNull => |a: f64| a != 0.0,
    DecimalIsTrueWithNull => |a: &Decimal| !a.is_zero(),
    UnaryNotInt | IntIsFalseWithNull => |a: bool| !a,
    UnaryNotReal | RealIsFalseWithNull => |a: f64| a == 0.0,
    UnaryNotDecimal | DecimalIsFalseWithNull => Decimal::is_zero,
    UnaryNotJSON => Json::is_zero,
    LogicalXor => |a: bool, b: bool| a != b,

    BitAndSig => |a: u64, b: u64| a & b,
    BitOrSig => |a: u64, b: u64| a | b,
    BitXorSig => |a: u64, b: u64| a ^ b,
    BitNegSig => |a: u64| !a,
    LeftShift => |a: u64, count: u64| if count < 64 { a << count } else { 0 },
    RightShift => |a: u64, count: u64| if count < 64 { a >> count } else { 0 },
};

/// Returns whether a row passes a condition with this value.
pub(super) fn is_true(value: &Value, session: &mut Session) -> Result<bool> {
    Ok(match value {
        Value::Null => false,
        Value::Int(number) => *number != 0,
        Value::Real(number) => *number != 0.0,
        Value::Decimal(number) => !number.is_zero(),
        Value::String(text) => !text.is_empty() && text_to_real(text, session)? != 0.0,
        Value::Time(time) => time.packed != 0,
        Value::Duration(duration) => duration.nanos != 0,
        Value::Json(json) => !json.is_zero(),
        Value::Vector(vector) => !vector.elements().is_empty(),
    })
}
