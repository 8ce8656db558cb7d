//! Mathematical functions. An argument outside a function's domain gives NaN, which becomes NULL.
use super::kernel::{Call, Kernel, kernels};
use crate::error::{Error, Result};
use crate::types::{Decimal, Loss};
use std::f64::consts::{LOG2_E, LOG10_E, PI};

pub(super) const KERNELS: &[Kernel] = kernels! {
    AbsInt => |x: i64| x.checked_abs().ok_or_else(|| Error::out_of_range("BIGINT", format!("abs({x})"))),
    AbsReal => f64::abs,
    AbsDecimal => Decimal::abs,
    Sign => |x: f64| i64::from(x > 0.0) - i64::from(x < 0.0),

    AbsUInt | CeilIntToInt | FloorIntToInt | RoundInt => |x: i64| x,
    CeilIntToDec | FloorIntToDec => |x: i128| Decimal::from(x),
    CeilReal => f64::ceil,
    CeilDecToDec => |x: &Decimal| in_range(x.ceil()),
    CeilDecToInt => |x: &Decimal| to_bigint(&x.ceil().0),
    FloorReal => f64::floor,
    FloorDecToDec => |x: &Decimal| in_range(x.floor()),
    FloorDecToInt => |x: &Decimal| to_bigint(&x.floor().0),
    RoundReal => f64::round_ties_even,
    RoundDec => |x: &Decimal| in_range(x.round(0)),

    Sqrt => f64::sqrt,
    Pow => |x: f64, y: f64| finite(x.powf(y), || format!("pow({x}, {y})")),
    Exp => |x: f64| finite(x.exp(), || format!("exp({x})")),
    Log1Arg => |x: f64, call: &mut Call<'_>| logarithm(x.ln(), call),
    Log2Args => log_to_base,
    // TiDB computes these two from the natural logarithm, which shows in the last digit.
    Log2 => |x: f64, call: &mut Call<'_>| logarithm(x.log2(), call).map(|it| log2_as_in_tidb(x, it)),
    Log10 => |x: f64, call: &mut Call<'_>| logarithm(x.ln() * LOG10_E, call),

    PI => || PI,
    Degrees => |x: f64| finite(x * 180.0 / PI, || format!("degrees({x:e})")),
    Radians => f64::to_radians,
    Sin => f64::sin,
    Cos => f64::cos,
    Cot => |x: f64| finite(x.tan().recip(), || format!("cot({x})")),
    Asin => f64::asin,
    Acos => f64::acos,
    Atan1Arg => f64::atan,
    Atan2Args => f64::atan2,

    RandWithSeedFirstGen => first_random,
    Conv => change_base,
};

fn in_range((number, loss): (Decimal, Loss)) -> Result<Decimal> {
    if loss == Loss::Overflow { Err(Error::out_of_range("DECIMAL", number)) } else { Ok(number) }
}

fn to_bigint(number: &Decimal) -> Result<i64> {
    number.to_int().try_into().map_err(|_| Error::out_of_range("BIGINT", number))
}

fn finite(result: f64, expression: impl FnOnce() -> String) -> Result<f64> {
    if result.is_finite() { Ok(result) } else { Err(Error::out_of_range("DOUBLE", expression())) }
}

fn logarithm(result: f64, call: &mut Call<'_>) -> Option<f64> {
    if !result.is_finite() {
        call.session.warn(Error::Sql(3020, "Invalid argument for logarithm".to_owned()));
    }
    result.is_finite().then_some(result)
}

fn log_to_base(base: f64, x: f64, call: &mut Call<'_>) -> Option<f64> {
    logarithm(x.ln() / logarithm(base.ln(), call)?, call)
}

/// Splits `x` into a power of two and a factor below 1, and adds their logarithms.
fn log2_as_in_tidb(x: f64, exact: f64) -> f64 {
    let power = exact.floor().min(f64::from(f64::MAX_EXP - 1));
    power + 1.0 + (x / power.exp2() / 2.0).ln() * LOG2_E
}

/// Returns the first number of MySQL's generator, which is all that `RAND(column)` uses.
fn first_random(seed: Option<u64>) -> f64 {
    const MODULUS: u32 = (1 << 30) - 1;
    let seed = seed.unwrap_or(0) as u32;
    let a = seed.wrapping_mul(0x1_0001).wrapping_add(55_555_555) % MODULUS;
    let b = seed.wrapping_mul(0x1000_0001) % MODULUS;
    f64::from((a * 3 + b) % MODULUS) / f64::from(MODULUS)
}

/// Reads the digits that `text` starts with as 64 bits. With a negative base, those are signed.
fn change_base(text: &[u8], from: i64, to: i64) -> Result<Option<Vec<u8>>> {
    const DIGITS: &[u8; 36] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ";
    let (old @ 2..=36, new @ 2..=36) = (from.unsigned_abs(), to.unsigned_abs()) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(text.trim_ascii_start());
    let mut pieces =
        text.strip_prefix(['+', '-']).unwrap_or(&text).split(|it: char| !it.is_digit(old as u32));
    let digits = pieces.next().filter(|it| !it.is_empty()).unwrap_or("0");
    let size = u64::from_str_radix(digits, old as u32)
        .map_err(|_| Error::out_of_range("BIGINT UNSIGNED", digits))?;
    let number = i128::from(size) * if text.starts_with('-') { -1 } else { 1 };
    let bits =
        if from < 0 { number.clamp(i64::MIN.into(), i64::MAX.into()) } else { number } as i64;

    let size = if to < 0 { bits.unsigned_abs() } else { bits.cast_unsigned() };
    let quotients = std::iter::successors(Some(size), |it| (*it >= new).then(|| it / new));
    let mut result = Vec::from_iter(quotients.map(|it| DIGITS[(it % new) as usize]));
    result.extend((to < 0 && bits < 0).then_some(b'-'));
    result.reverse();
    Ok(Some(result))
}
