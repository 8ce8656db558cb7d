//! Arithmetic on numbers of one kind. Integers are computed in 128 bits, so one kernel serves all
//! combinations of signs.
use super::kernel::{Call, Kernel, kernels};
use crate::error::{Error, Result};
use crate::types::{Decimal, FieldType, Loss};
use std::fmt::Display;

/// The work of dividing the longest decimals.
const DIVISION_WORK: usize = 500;

pub(super) const KERNELS: &[Kernel] = kernels! {
    PlusInt | PlusIntSignedSigned | PlusIntSignedUnsigned | PlusIntUnsignedSigned
        | PlusIntUnsignedUnsigned => add_ints,
    MinusInt | MinusIntSignedSigned | MinusIntSignedUnsigned | MinusIntUnsignedSigned
        | MinusIntUnsignedUnsigned => subtract_ints,
    MultiplyInt => |a: i128, b: i128, call: &mut Call<'_>| multiply_ints(a, b, has_unsigned(call)),
    MultiplyIntUnsigned => |a: u64, b: u64| multiply_ints(a.into(), b.into(), true),
    IntDivideInt | IntDivideIntSignedSigned | IntDivideIntSignedUnsigned
        | IntDivideIntUnsignedSigned | IntDivideIntUnsignedUnsigned => divide_ints,
    ModInt | ModIntSignedSigned | ModIntSignedUnsigned | ModIntUnsignedSigned
        | ModIntUnsignedUnsigned => int_remainder,
    UnaryMinusInt => negate_int,

    PlusReal => |a: f64, b: f64| fit_real(a + b, (a, "+", b)),
    MinusReal => |a: f64, b: f64| fit_real(a - b, (a, "-", b)),
    MultiplyReal => |a: f64, b: f64| fit_real(a * b, (a, "*", b)),
    DivideReal => divide_reals,
    ModReal => real_remainder,
    UnaryMinusReal => |a: f64| -a,

    PlusDecimal => add_decimals,
    MinusDecimal => |a: &Decimal, b: &Decimal| exact(a.subtract(b), (a, "-", b)),
    MultiplyDecimal => multiply_decimals,
    DivideDecimal => divide_decimals,
    IntDivideDecimal => divide_decimals_to_int,
    ModDecimal => decimal_remainder,
    UnaryMinusDecimal => Decimal::negated,
};

/// Two operands and their operator, for the message of an error.
type Operation<T> = (T, &'static str, T);

#[cold]
fn overflow(name: &str, (a, operator, b): Operation<impl Display>) -> Error {
    Error::out_of_range(name, format!("({a} {operator} {b})"))
}

fn division_by_zero<T>(call: &mut Call<'_>) -> Result<Option<T>> {
    call.session.on_division_by_zero().map(|()| None)
}

fn has_unsigned(call: &Call<'_>) -> bool {
    call.argument_types.iter().any(FieldType::is_unsigned)
}

/// Fails unless `result` fits in 64 bits with the given sign.
pub(crate) fn fit_int(
    result: i128,
    is_unsigned: bool,
    operation: Operation<impl Display>,
) -> Result<i128> {
    match is_unsigned {
        true if u64::try_from(result).is_err() => Err(overflow("BIGINT UNSIGNED", operation)),
        false if i64::try_from(result).is_err() => Err(overflow("BIGINT", operation)),
        _ => Ok(result),
    }
}

fn add_ints(a: i128, b: i128, call: &mut Call<'_>) -> Result<i128> {
    fit_int(a + b, has_unsigned(call), (a, "+", b))
}

/// With `NO_UNSIGNED_SUBTRACTION`, the result's type is signed even if an argument is not.
fn subtract_ints(a: i128, b: i128, call: &mut Call<'_>) -> Result<i128> {
    fit_int(a - b, has_unsigned(call) && call.ty.is_unsigned(), (a, "-", b))
}

fn multiply_ints(a: i128, b: i128, is_unsigned: bool) -> Result<i128> {
    // TiKV rejects a negative factor even if the other one is zero.
    let product = if is_unsigned && a.min(b) < 0 { -1 } else { a.saturating_mul(b) };
    fit_int(product, is_unsigned, (a, "*", b))
}

fn divide_ints(a: i128, b: i128, call: &mut Call<'_>) -> Result<Option<i128>> {
    if b == 0 {
        return division_by_zero(call);
    }
    fit_int(a / b, has_unsigned(call), (a, "DIV", b)).map(Some)
}

fn int_remainder(a: i128, b: i128, call: &mut Call<'_>) -> Result<Option<i128>> {
    if b == 0 { division_by_zero(call) } else { Ok(Some(a % b)) }
}

fn negate_int(a: i128) -> Result<i64> {
    i64::try_from(-a).map_err(|_| Error::out_of_range("BIGINT", format!("-{a}")))
}

fn fit_real(result: f64, (a, operator, b): Operation<f64>) -> Result<f64> {
    if !result.is_finite() {
        return Err(overflow("DOUBLE", (format!("{a:e}"), operator, format!("{b:e}"))));
    }
    Ok(result)
}

fn divide_reals(a: f64, b: f64, call: &mut Call<'_>) -> Result<Option<f64>> {
    if b == 0.0 {
        return division_by_zero(call);
    }
    let quotient = fit_real(a / b, (a, "/", b));
    quotient.map(Some).or_else(|error| call.session.on_overflow(error).map(|()| None))
}

fn real_remainder(a: f64, b: f64, call: &mut Call<'_>) -> Result<Option<f64>> {
    if b == 0.0 { division_by_zero(call) } else { Ok(Some(a % b)) }
}

#[inline]
fn exact((result, loss): (Decimal, Loss), operation: Operation<&Decimal>) -> Result<Decimal> {
    match loss {
        Loss::Nothing => Ok(result),
        Loss::Fraction => Err(Error::truncated()),
        Loss::Overflow => Err(overflow("DECIMAL", operation)),
    }
}

#[inline]
pub(crate) fn add_decimals(a: &Decimal, b: &Decimal) -> Result<Decimal> {
    exact(a.add(b), (a, "+", b))
}

fn multiply_decimals(a: &Decimal, b: &Decimal) -> Result<Decimal> {
    match a.multiply(b) {
        (_, Loss::Overflow) => Err(overflow("DECIMAL", (a, "*", b))),
        (product, _) => Ok(product),
    }
}

/// Reports what a division has lost. `outcome` is `None` for a zero divisor.
fn divided(
    outcome: Option<(Decimal, Loss)>,
    operation: Operation<&Decimal>,
    call: &mut Call<'_>,
) -> Result<Option<Decimal>> {
    call.session.spend(DIVISION_WORK)?;
    let Some((result, loss)) = outcome else { return division_by_zero(call) };
    match loss {
        Loss::Nothing => {}
        Loss::Fraction => call.session.on_truncation(Error::wrong_value("DECIMAL", &result))?,
        Loss::Overflow => call.session.on_overflow(overflow("DECIMAL", operation))?,
    }
    Ok(Some(result))
}

fn divide_decimals(a: &Decimal, b: &Decimal, call: &mut Call<'_>) -> Result<Option<Decimal>> {
    divided(a.divide(b, call.session.division_digits), (a, "/", b), call)
}

fn divide_decimals_to_int(a: &Decimal, b: &Decimal, call: &mut Call<'_>) -> Result<Option<i128>> {
    let quotient = divide_decimals(a, b, call)?;
    quotient.map(|it| fit_int(it.to_int(), has_unsigned(call), (a, "DIV", b))).transpose()
}

fn decimal_remainder(a: &Decimal, b: &Decimal, call: &mut Call<'_>) -> Result<Option<Decimal>> {
    divided(a.remainder(b), (a, "%", b), call)
}
