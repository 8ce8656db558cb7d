//! Arithmetic on two numbers of one kind.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Decimal, Loss, Value};
use std::fmt::Display;

/// The work of multiplying or dividing the longest decimals.
const DECIMAL_WORK: usize = 500;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    /// Takes the bits of both integers as unsigned.
    MultiplyUnsigned,
    Divide,
    /// `DIV`.
    DivideToInt,
    Remainder,
}

/// Adds to a sum. For integers, `is_unsigned` selects the range.
pub(crate) fn add(a: &Value, b: &Value, is_unsigned: bool, session: &mut Session) -> Result<Value> {
    Arithmetic::Add.apply(a, b, is_unsigned, session)
}

pub(super) fn negate(value: &Value) -> Result<Value> {
    match value {
        Value::Int(number) if i64::try_from(-number).is_ok() => Ok(Value::Int(-number)),
        Value::Int(number) => Err(Error::out_of_range("BIGINT", format!("-{number}"))),
        Value::Real(number) => Ok(Value::Real(-number)),
        Value::Decimal(number) => Ok(Value::Decimal(number.negated())),
        _ => Err(Error::wrong_types()),
    }
}

impl Arithmetic {
    /// An integer result must fit the unsigned range if `is_unsigned` is set, and the signed one if not.
    pub(super) fn apply(
        self,
        a: &Value,
        b: &Value,
        is_unsigned: bool,
        session: &mut Session,
    ) -> Result<Value> {
        match (a, b) {
            (Value::Int(a), Value::Int(b)) => self.on_ints(*a, *b, is_unsigned),
            (Value::Real(a), Value::Real(b)) => self.on_reals(*a, *b, session),
            (Value::Decimal(a), Value::Decimal(b)) => self.on_decimals(a, b, is_unsigned, session),
            _ => Err(Error::wrong_types()),
        }
    }

    fn overflow(self, name: &str, a: impl Display, b: impl Display) -> Error {
        let symbol = match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply | Self::MultiplyUnsigned => "*",
            Self::Divide => "/",
            Self::DivideToInt => "DIV",
            Self::Remainder => "%",
        };
        Error::out_of_range(name, format!("({a} {symbol} {b})"))
    }

    fn in_range(
        self,
        result: Option<i128>,
        is_unsigned: bool,
        a: impl Display,
        b: impl Display,
    ) -> Result<Value> {
        let fits = |it: &i128| {
            if is_unsigned { u64::try_from(*it).is_ok() } else { i64::try_from(*it).is_ok() }
        };
        let name = if is_unsigned { "BIGINT UNSIGNED" } else { "BIGINT" };
        result.filter(fits).map(Value::Int).ok_or_else(|| self.overflow(name, a, b))
    }

    fn on_ints(self, a: i128, b: i128, is_unsigned: bool) -> Result<Value> {
        let result = match self {
            Self::Add => Some(a + b),
            Self::Subtract => Some(a - b),
            // TiKV rejects a negative factor even if the other one is zero.
            Self::Multiply => a.checked_mul(b).filter(|_| !is_unsigned || a.min(b) >= 0),
            Self::MultiplyUnsigned => {
                return Self::Multiply.on_ints((a as u64).into(), (b as u64).into(), true);
            }
            _ if b == 0 => return Ok(Value::Null),
            Self::Divide | Self::DivideToInt => Some(a / b),
            Self::Remainder => return Ok(Value::Int(a % b)),
        };
        self.in_range(result, is_unsigned, a, b)
    }

    fn on_reals(self, a: f64, b: f64, session: &mut Session) -> Result<Value> {
        let result = match self {
            Self::Add => a + b,
            Self::Subtract => a - b,
            Self::Multiply | Self::MultiplyUnsigned => a * b,
            Self::Remainder => return Ok((a % b).into()),
            _ if b == 0.0 => return session.on_division_by_zero().map(|()| Value::Null),
            Self::Divide | Self::DivideToInt => a / b,
        };
        let overflow = || self.overflow("DOUBLE", format!("{a:e}"), format!("{b:e}"));
        match self {
            _ if result.is_finite() => Ok(result.into()),
            Self::Divide => session.on_overflow(overflow()).map(|()| Value::Null),
            _ => Err(overflow()),
        }
    }

    fn on_decimals(
        self,
        a: &Decimal,
        b: &Decimal,
        is_unsigned: bool,
        session: &mut Session,
    ) -> Result<Value> {
        session.spend(DECIMAL_WORK)?;
        let outcome = match self {
            Self::Add => Some(a.add(b)),
            Self::Subtract => Some(a.subtract(b)),
            Self::Multiply | Self::MultiplyUnsigned => Some(a.multiply(b)),
            Self::Divide | Self::DivideToInt => a.divide(b, session.division_digits),
            Self::Remainder => a.remainder(b),
        };
        let Some((result, loss)) = outcome else {
            return session.on_division_by_zero().map(|()| Value::Null);
        };
        let overflow = || self.overflow("DECIMAL", a, b);
        match (self, loss) {
            (_, Loss::Nothing) | (Self::Multiply, Loss::Fraction) => {}
            (Self::Add | Self::Subtract, Loss::Fraction) => return Err(Error::truncated()),
            (Self::Add | Self::Subtract | Self::Multiply, Loss::Overflow) => return Err(overflow()),
            (_, Loss::Fraction) => session.on_truncation(Error::truncated())?,
            (_, Loss::Overflow) => session.on_overflow(overflow())?,
        }
        match self {
            Self::DivideToInt => self.in_range(Some(result.to_int()), is_unsigned, a, b),
            _ => Ok(Value::Decimal(result)),
        }
    }
}
