//! Exact numbers. There is no floating point, so a sum does not depend on the order of its terms.
use crate::error::Fault;
use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, Signed, ToPrimitive, Zero};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

/// Maximum number of digits on each side of the decimal point. Any 64-bit float fits.
const MAX_DIGITS: i64 = 400;
/// Longer text is not parsed, because that takes quadratic time.
const MAX_TEXT_BYTES: usize = 1000;
/// Any number with this many digits fits in an `i64`.
pub(crate) const INT_DIGITS: usize = 18;
/// Minimum number of significant digits in a quotient.
const QUOTIENT_DIGITS: i64 = 20;

/// A number. Invariant: each has one representation, so `1.0` is an `Int`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Number {
    Int(i64),
    /// A fraction with at most 18 digits and 18 places, such as a price. It needs no allocation.
    Short {
        digits: i64,
        places: u8,
    },
    Decimal(#[serde(with = "encoding")] BigDecimal),
}

impl Number {
    /// Parses a valid JSON number. Returns `None` if it has too many digits.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if let Some(short) = Self::parse_short(text) {
            return Some(short);
        }
        let decimal: BigDecimal = (text.len() <= MAX_TEXT_BYTES).then(|| text.parse().ok())??;
        let is_near = decimal.fractional_digit_count().unsigned_abs() <= 2 * MAX_TEXT_BYTES as u64;
        is_near.then(|| Self::bounded(&decimal).ok())?
    }

    /// Parses a number that has few digits and no exponent. Most do, and this is much faster.
    fn parse_short(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        if !(1..=INT_DIGITS).contains(&unsigned.len()) {
            return text.parse().ok().map(Self::Int);
        }
        let (mut size, mut places) = (0, 0);
        for (i, byte) in unsigned.bytes().enumerate() {
            match byte {
                b'0'..=b'9' => size = size * 10 + i64::from(byte - b'0'),
                b'.' => places = (unsigned.len() - i - 1) as u8,
                _ => return None,
            }
        }
        while places > 0 && size % 10 == 0 {
            (size, places) = (size / 10, places - 1);
        }
        let digits = if unsigned.len() < text.len() { -size } else { size };
        Some(if places == 0 { Self::Int(digits) } else { Self::Short { digits, places } })
    }

    pub(crate) fn from_decimal(decimal: &BigDecimal) -> Self {
        let decimal = decimal.normalized();
        let small = match decimal.as_bigint_and_scale() {
            (_, places) if places.unsigned_abs() > INT_DIGITS as u64 => None,
            (_, ..=0) => decimal.to_i64().map(Self::Int),
            _ if decimal.digits() > INT_DIGITS as u64 => None,
            (digits, places) => {
                digits.to_i64().map(|digits| Self::Short { digits, places: places as u8 })
            }
        };
        small.unwrap_or(Self::Decimal(decimal))
    }

    /// Returns the number with [`INT_DIGITS`] places and no point, unless it is a `Decimal`.
    pub(crate) fn fixed_point(&self) -> Option<i128> {
        let (digits, places) = match self {
            Self::Int(int) => (*int, 0),
            Self::Short { digits, places } => (*digits, u32::from(*places)),
            Self::Decimal(_) => return None,
        };
        Some(i128::from(digits) * i128::from(10_i64.pow(INT_DIGITS as u32 - places)))
    }

    /// Limits the size of intermediate results, which could double with each multiplication.
    fn bounded(decimal: &BigDecimal) -> Result<Self, Fault> {
        match Self::from_decimal(decimal) {
            Self::Decimal(it) if it.fractional_digit_count().max(magnitude(&it)) > MAX_DIGITS => {
                Err(Fault::DecimalOverflow)
            }
            number => Ok(number),
        }
    }

    pub(crate) fn decimal(&self) -> Cow<'_, BigDecimal> {
        match self {
            Self::Int(int) => Cow::Owned((*int).into()),
            Self::Short { digits, places } => {
                Cow::Owned(BigDecimal::new((*digits).into(), (*places).into()))
            }
            Self::Decimal(decimal) => Cow::Borrowed(decimal),
        }
    }

    /// Returns a bound on the memory that the digits take, also when they are printed.
    pub(crate) fn heap_bytes(&self) -> u64 {
        match self {
            Self::Int(_) | Self::Short { .. } => 0,
            Self::Decimal(decimal) => decimal_bytes(decimal),
        }
    }

    pub(crate) fn add(&self, other: &Self) -> Result<Self, Fault> {
        self.combine(other, i64::checked_add, |a, b| a + b)
    }

    pub(crate) fn subtract(&self, other: &Self) -> Result<Self, Fault> {
        self.combine(other, i64::checked_sub, |a, b| a - b)
    }

    pub(crate) fn multiply(&self, other: &Self) -> Result<Self, Fault> {
        self.combine(other, i64::checked_mul, |a, b| a * b)
    }

    pub(crate) fn divide(&self, other: &Self) -> Result<Self, Fault> {
        if *other == Self::Int(0) {
            return Err(Fault::DivisionByZero);
        }
        Self::bounded(&quotient(&self.decimal(), &other.decimal()))
    }

    /// The result has the sign of `self`.
    pub(crate) fn remainder(&self, other: &Self) -> Result<Self, Fault> {
        if *other == Self::Int(0) {
            return Err(Fault::DivisionByZero);
        }
        self.combine(other, |a, b| Some(a.wrapping_rem(b)), |a, b| a % b)
    }

    /// Rounds towards zero.
    pub(crate) fn truncate(&self) -> Result<Self, Fault> {
        let (whole, _) = self.decimal().with_scale(0).into_bigint_and_scale();
        whole.to_i64().map(Self::Int).ok_or(Fault::IntegerOverflow)
    }

    fn combine(
        &self,
        other: &Self,
        ints: impl Fn(i64, i64) -> Option<i64>,
        decimals: impl Fn(&BigDecimal, &BigDecimal) -> BigDecimal,
    ) -> Result<Self, Fault> {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => {
                ints(*a, *b).map(Self::Int).ok_or(Fault::IntegerOverflow)
            }
            _ => Self::bounded(&decimals(&self.decimal(), &other.decimal())),
        }
    }
}

/// Returns `a / b`, rounded half away from zero. It keeps all digits before the decimal point, and
/// at least [`QUOTIENT_DIGITS`] in total, unless that takes more than [`MAX_DIGITS`] places. `b` must not be zero.
pub(crate) fn quotient(a: &BigDecimal, b: &BigDecimal) -> BigDecimal {
    if a.is_zero() {
        return BigDecimal::zero();
    }
    let places = (QUOTIENT_DIGITS - magnitude(a) + magnitude(b)).clamp(0, MAX_DIGITS);
    let ((a, a_places), (b, b_places)) = (a.as_bigint_and_scale(), b.as_bigint_and_scale());
    let shift = places - a_places + b_places;
    let shifted = |int: &BigInt, by: i64| int.abs() * BigInt::from(10).pow(by.max(0) as u32);
    let (dividend, divisor) = (shifted(&a, shift), shifted(&b, -shift));
    let size = (dividend * 2 + &divisor) / (divisor * 2);
    BigDecimal::new(size * a.signum() * b.signum(), places)
}

/// Returns the position of the first digit: 3 for 123.4, and -1 for 0.01.
pub(crate) fn magnitude(decimal: &BigDecimal) -> i64 {
    decimal.digits() as i64 - decimal.fractional_digit_count()
}

pub(crate) fn decimal_bytes(decimal: &BigDecimal) -> u64 {
    let (digits, places) = decimal.as_bigint_and_scale();
    digits.bits().div_ceil(3) + places.unsigned_abs()
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.fixed_point(), other.fixed_point()) {
            (Some(a), Some(b)) => a.cmp(&b),
            _ => self.decimal().cmp(&other.decimal()),
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Writes a JSON number without an exponent.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(int) => int.fmt(f),
            Self::Short { .. } | Self::Decimal(_) => self.decimal().write_plain_string(f),
        }
    }
}

/// A binary encoding for decimals. The library's own needs a self-describing format.
pub(crate) mod encoding {
    use bigdecimal::BigDecimal;
    use bigdecimal::num_bigint::BigInt;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(decimal: &BigDecimal, to: S) -> Result<S::Ok, S::Error> {
        let (digits, places) = decimal.as_bigint_and_scale();
        (digits.to_signed_bytes_le(), places).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BigDecimal, D::Error> {
        let (digits, places) = <(Vec<u8>, i64)>::deserialize(from)?;
        Ok(BigDecimal::new(BigInt::from_signed_bytes_le(&digits), places))
    }
}
