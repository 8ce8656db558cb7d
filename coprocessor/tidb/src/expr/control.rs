//! The functions that do not need all their arguments: `AND`, `OR`, `IF`, `CASE`, `IFNULL` and `COALESCE`.
use super::kernel::{Argument, Call, Kernel, Rest, kernels};
use crate::error::Result;
use crate::types::{Column, TimeType, Value};

pub(super) const AND: &[Kernel] = kernels! {
    LogicalAnd => |a: Option<bool>, b: Option<bool>| connect(a, b, false),
};

pub(super) const OR: &[Kernel] = kernels! {
    LogicalOr => |a: Option<bool>, b: Option<bool>| connect(a, b, true),
};

pub(super) const CASE: &[Kernel] = kernels! {
    IfInt | CaseWhenInt => choose::<i64>,
    IfString | CaseWhenString => choose::<&[u8]>,
    IfReal | IfDecimal | IfTime | IfDuration | IfJson | CaseWhenReal | CaseWhenDecimal
        | CaseWhenTime | CaseWhenDuration | CaseWhenJson => choose::<Value>,
};

pub(super) const COALESCE: &[Kernel] = kernels! {
    IfNullInt | CoalesceInt => coalesce::<i64>,
    IfNullString | CoalesceString => coalesce::<&[u8]>,
    IfNullReal | IfNullDecimal | IfNullTime | IfNullDuration | IfNullJson | CoalesceReal
        | CoalesceDecimal | CoalesceJson => coalesce::<Value>,
    CoalesceTime | CoalesceDuration => coalesce_times,
};

/// Applies `AND` if `decisive` is false, and `OR` if it is true.
fn connect(a: Option<bool>, b: Option<bool>, decisive: bool) -> Option<bool> {
    if a == Some(decisive) || b == Some(decisive) { Some(decisive) } else { a.and(b) }
}

/// Takes pairs of a condition and a result, and then an optional default.
fn choose<'a, T: Argument<'a>>(arguments: Rest<'a, T>) -> Result<Option<T>> {
    let mut position = 0;
    while position + 1 < arguments.len() {
        if arguments.get_as(position)? == Some(true) {
            return Ok(arguments.get(position + 1));
        }
        position += 2;
    }
    Ok(arguments.get(position))
}

fn coalesce<'a, T: Argument<'a>>(first: Option<T>, others: Rest<'a, T>) -> Option<T> {
    first.or_else(|| others.iter().flatten().next())
}

/// The result shows as many digits as the most precise argument.
fn coalesce_times(
    first: Option<Value>,
    others: Rest<'_, Value>,
    call: &mut Call<'_>,
) -> Option<Value> {
    let mut value = coalesce(first, others)?;
    let precision = match &mut value {
        Value::Time(time) if time.ty != TimeType::Date => &mut time.precision,
        Value::Duration(duration) => &mut duration.precision,
        _ => return Some(value),
    };
    *precision = call.ty.precision().max(*precision);
    Some(value)
}

/// What the last argument must be for a row to need the next one.
#[derive(Clone, Copy)]
pub(super) enum Guard {
    True,
    NotTrue,
    NotFalse,
    Null,
    /// The last argument is a result of `CASE`, and the condition before it is not true.
    NotChosen,
}

impl Guard {
    pub(super) fn narrow(self, stack: &[Column], wanted: &mut [bool]) {
        let column = &stack[stack.len() - if matches!(self, Self::NotChosen) { 2 } else { 1 }];
        for (row, is_wanted) in wanted.iter_mut().enumerate() {
            *is_wanted &= match self {
                Self::True => bool::read(column, row) == Some(true),
                Self::NotTrue | Self::NotChosen => bool::read(column, row) != Some(true),
                Self::NotFalse => bool::read(column, row) != Some(false),
                Self::Null => column.is_null(row),
            };
        }
    }
}
