//! The integer inside a decimal. Up to 38 digits fit in 128 bits, and only longer ones go on the heap.
use num_bigint::{BigInt, Sign};
use std::cmp::Ordering;
use std::fmt;

const POWERS_OF_TEN: [i128; 39] = {
    let (mut powers, mut exponent) = ([1; 39], 1);
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

#[derive(Clone, Debug)]
pub(super) enum Digits {
    Small(i128),
    /// Never a number that fits in `Small`.
    Large(Box<BigInt>),
}

use Digits::{Large, Small};

impl Default for Digits {
    fn default() -> Self {
        Small(0)
    }
}

impl From<BigInt> for Digits {
    fn from(number: BigInt) -> Self {
        i128::try_from(&number).map_or_else(|_| Large(number.into()), Small)
    }
}

impl Digits {
    pub(super) fn ten_to(exponent: usize) -> Self {
        match POWERS_OF_TEN.get(exponent) {
            Some(power) => Small(*power),
            None => BigInt::from(10).pow(exponent as u32).into(),
        }
    }

    /// Appends `count` digits with the value `word`.
    #[inline]
    pub(super) fn append(&self, count: usize, word: u32) -> Self {
        self.shifted(count).plus(&Small(word.into()))
    }

    #[cold]
    fn widened(&self) -> BigInt {
        match self {
            Small(number) => (*number).into(),
            Large(number) => (**number).clone(),
        }
    }

    #[inline]
    fn combine(
        &self,
        other: &Self,
        small: impl Fn(i128, i128) -> Option<i128>,
        large: fn(BigInt, BigInt) -> BigInt,
    ) -> Self {
        if let (Small(a), Small(b)) = (self, other)
            && let Some(result) = small(*a, *b)
        {
            return Small(result);
        }
        self.combine_large(other, large)
    }

    #[cold]
    fn combine_large(&self, other: &Self, operation: fn(BigInt, BigInt) -> BigInt) -> Self {
        operation(self.widened(), other.widened()).into()
    }

    #[inline]
    pub(super) fn plus(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_add, |a, b| a + b)
    }

    #[inline]
    pub(super) fn times(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_mul, |a, b| a * b)
    }

    /// Rounds towards zero. `other` must not be zero.
    pub(super) fn quotient(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_div, |a, b| a / b)
    }

    /// Has the sign of `self`. `other` must not be zero.
    pub(super) fn remainder(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_rem, |a, b| a % b)
    }

    #[inline]
    pub(super) fn negated_if(self, negates: bool) -> Self {
        if negates { Small(0).combine(&self, i128::checked_sub, |a, b| a - b) } else { self }
    }

    /// Appends `zeros`.
    #[inline]
    pub(super) fn shifted(&self, zeros: usize) -> Self {
        if zeros == 0 { self.clone() } else { self.times(&Self::ten_to(zeros)) }
    }

    /// Removes the last `count` digits, at most nine, and returns their magnitude.
    pub(super) fn pop(&mut self, count: usize) -> u32 {
        let base = Self::ten_to(count);
        let word = self.remainder(&base).saturated().unsigned_abs() as u32;
        *self = self.quotient(&base);
        word
    }

    #[inline]
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Small(a), Small(b)) => a.cmp(b),
            _ => self.widened().cmp(&other.widened()),
        }
    }

    #[inline]
    pub(super) fn saturated(&self) -> i128 {
        match self {
            Small(number) => *number,
            Large(number) if number.sign() == Sign::Minus => i128::MIN,
            Large(_) => i128::MAX,
        }
    }

    /// Returns the number of digits, which is 0 for zero.
    pub(super) fn count(&self) -> usize {
        match self {
            Small(number) => number.unsigned_abs().checked_ilog10().map_or(0, |it| it as usize + 1),
            Large(_) => self.to_string().len(),
        }
    }
}

/// Writes the digits without a sign.
impl fmt::Display for Digits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Small(number) => number.unsigned_abs().fmt(f),
            Large(number) => number.magnitude().fmt(f),
        }
    }
}
