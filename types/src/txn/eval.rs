//! Evaluates conditions and adds decimal integers.
use super::TxnRow;
use super::session::{Comparison, Condition};
use crate::ids::Timestamp;
use bytes::Bytes;
use std::cmp::Ordering;

/// Allows for leading zeros, but keeps a request from parsing a huge value thousands of times.
const MAX_INTEGER_BYTES: usize = 64;

/// A value or sum is not a decimal integer between −2^63 and 2^63 − 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value is not a 64-bit decimal integer, or the sum would overflow")]
pub struct NotAnInteger {
    /// The value is valid, but the sum is out of range.
    pub overflows: bool,
}

impl NotAnInteger {
    const VALUE: Self = Self { overflows: false };
}

/// Returns whether `condition` holds for `row`.
///
/// # Errors
/// Fails if the condition compares integers and the value is not an integer.
///
/// # Panics
/// For a condition on a field, which may take too long to evaluate here.
pub fn holds(condition: &Condition, row: Option<&TxnRow>) -> Result<bool, NotAnInteger> {
    match condition {
        Condition::Exists(wanted) => Ok(row.is_some() == *wanted),
        Condition::Value(comparison, wanted) => Ok(row
            .map_or(*comparison == Comparison::Ne, |row| {
                compares(row.value.cmp(wanted), *comparison)
            })),
        Condition::Int(comparison, wanted) => {
            let Some(row) = row else { return Ok(false) };
            Ok(compares(integer(&row.value)?.cmp(wanted), *comparison))
        }
        Condition::Version(comparison, wanted) => {
            let version = row.map_or(Timestamp::ZERO, |row| row.commit_ts);
            Ok(compares(version.cmp(wanted), *comparison))
        }
        Condition::Field(..) => unreachable!("invariant: the caller tests fields"),
    }
}

fn compares(found: Ordering, comparison: Comparison) -> bool {
    match comparison {
        Comparison::Eq => found.is_eq(),
        Comparison::Ne => found.is_ne(),
        Comparison::Lt => found.is_lt(),
        Comparison::Le => found.is_le(),
        Comparison::Gt => found.is_gt(),
        Comparison::Ge => found.is_ge(),
    }
}

/// Returns the value of `row` plus `by`. An absent key counts as 0.
///
/// # Errors
/// Fails if the value is not an integer or the sum overflows.
pub fn sum(row: Option<&TxnRow>, by: i64) -> Result<Bytes, NotAnInteger> {
    let before = row.map_or(Ok(0), |row| integer(&row.value))?;
    let sum = before.checked_add(by).ok_or(NotAnInteger { overflows: true })?;
    Ok(sum.to_string().into())
}

fn integer(value: &[u8]) -> Result<i64, NotAnInteger> {
    if value.len() > MAX_INTEGER_BYTES {
        return Err(NotAnInteger::VALUE);
    }
    let text = std::str::from_utf8(value).map_err(|_| NotAnInteger::VALUE)?;
    // Sums are never written with a leading plus sign, so reject it.
    if text.starts_with('+') {
        return Err(NotAnInteger::VALUE);
    }
    text.parse().map_err(|_| NotAnInteger::VALUE)
}
