//! Aggregate functions. Their states can be merged in any order, with the same result.
use crate::error::QueryError;
use crate::number::{self, INT_DIGITS, Number, decimal_bytes, quotient};
use crate::value::Value;
use bigdecimal::BigDecimal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use troupe_storage::mvcc::batch::RowRef;
use troupe_types::Footprint;
use troupe_types::command::RawChecksum;

/// An aggregate function. Each ignores nulls, and values of a type that it cannot use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Function {
    Count,
    /// The number of different values.
    Distinct,
    Sum,
    Avg,
    VarPop,
    VarSamp,
    Min,
    Max,
    /// The value in the row with the lowest key.
    First,
    BitAnd,
    BitOr,
    BitXor,
    /// The checksum that an export of the same rows ends with.
    Checksum,
    /// An aggregate of a module. Its argument is the whole call, such as `wasm.stats.mode(json.n)`.
    Wasm,
}

impl Function {
    /// The built-in functions.
    pub const ALL: [Self; 13] = [
        Self::Count,
        Self::Distinct,
        Self::Sum,
        Self::Avg,
        Self::VarPop,
        Self::VarSamp,
        Self::Min,
        Self::Max,
        Self::First,
        Self::BitAnd,
        Self::BitOr,
        Self::BitXor,
        Self::Checksum,
    ];

    /// Returns the name that queries use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::Distinct => "distinct",
            Self::Sum => "sum",
            Self::Avg => "avg",
            Self::VarPop => "var_pop",
            Self::VarSamp => "var_samp",
            Self::Min => "min",
            Self::Max => "max",
            Self::First => "first",
            Self::BitAnd => "bit_and",
            Self::BitOr => "bit_or",
            Self::BitXor => "bit_xor",
            Self::Checksum => "checksum",
            Self::Wasm => "wasm",
        }
    }
}

/// What a function has seen of one group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum State {
    Count(u64),
    Distinct(Distinct),
    /// For sums, averages and variances. Only the variances maintain `squares`.
    Moments {
        count: u64,
        sum: Total,
        squares: Total,
    },
    /// For minimums, maximums and bit operations. Null until there is a value.
    Folded(Value),
    /// A stored key and its value.
    First(Option<(Vec<u8>, Value)>),
    Checksum(RawChecksum),
    /// The input of the module's next [`crate::user_code::Step`], or in the end its result.
    Wasm(Vec<Value>),
}

impl State {
    pub(crate) fn new(function: Function) -> Self {
        match function {
            Function::Count => Self::Count(0),
            Function::Distinct => Self::Distinct(Distinct::default()),
            Function::Sum | Function::Avg | Function::VarPop | Function::VarSamp => {
                Self::Moments { count: 0, sum: Total::default(), squares: Total::default() }
            }
            Function::Min
            | Function::Max
            | Function::BitAnd
            | Function::BitOr
            | Function::BitXor => Self::Folded(Value::Null),
            Function::First => Self::First(None),
            Function::Wasm => Self::Wasm(Vec::new()),
            Function::Checksum => Self::Checksum(RawChecksum::default()),
        }
    }

    /// Adds the value of the function's argument for `row`. Rows must arrive in key order.
    pub(crate) fn add(&mut self, function: Function, row: RowRef<'_>, value: &Value) {
        if value.is_null() {
            return;
        }
        match self {
            Self::Count(count) => *count += 1,
            Self::Wasm(values) => values.push(value.clone()),
            Self::Distinct(distinct) => distinct.add(value),
            Self::Moments { count, sum, squares } => {
                let Value::Number(number) = value else { return };
                *count += 1;
                sum.add(number);
                if matches!(function, Function::VarPop | Function::VarSamp) {
                    squares.add_square(number);
                }
            }
            Self::Folded(folded) => fold(function, folded, value),
            Self::First(first) => {
                first.get_or_insert_with(|| (row.key.to_vec(), value.clone()));
            }
            Self::Checksum(checksum) => checksum.add(row.user_key(), row.value),
        }
    }

    pub(crate) fn merge(&mut self, function: Function, other: Self) -> Result<(), QueryError> {
        match (self, other) {
            (Self::Count(count), Self::Count(other)) => *count += other,
            (Self::Distinct(distinct), Self::Distinct(other)) => {
                other.values.iter().for_each(|value| distinct.add(value));
            }
            (
                Self::Moments { count, sum, squares },
                Self::Moments { count: more, sum: other_sum, squares: other_squares },
            ) => {
                *count += more;
                sum.merge(other_sum);
                squares.merge(other_squares);
            }
            (Self::Folded(folded), Self::Folded(other)) => fold(function, folded, &other),
            (Self::First(first), Self::First(other)) => {
                *first = first.take().into_iter().chain(other).min();
            }
            (Self::Checksum(checksum), Self::Checksum(other)) => checksum.merge(&other),
            (Self::Wasm(states), Self::Wasm(other)) => states.extend(other),
            _ => return Err(QueryError::malformed("the state of an aggregate")),
        }
        Ok(())
    }

    pub(crate) fn finish(self, function: Function) -> Value {
        match self {
            Self::Count(count) => Value::count(count),
            Self::Distinct(distinct) => Value::count(distinct.values.len()),
            Self::Moments { count, sum, squares } => {
                let result = statistic(function, count, sum.finish(), &squares.finish());
                result.map_or(Value::Null, |it| Value::Number(Number::from_decimal(&it)))
            }
            Self::Folded(value) => value,
            Self::Wasm(mut result) => result.pop().unwrap_or(Value::Null),
            Self::First(first) => first.map_or(Value::Null, |(_, value)| value),
            Self::Checksum(checksum) => Value::Text(format!("{:016x}", checksum.xor).into()),
        }
    }
}

impl Footprint for State {
    fn footprint(&self) -> u64 {
        let heap = match self {
            Self::Count(_) | Self::Checksum(_) | Self::First(None) => 0,
            Self::Distinct(distinct) => distinct.bytes,
            Self::Moments { sum, squares, .. } => {
                decimal_bytes(&sum.rest) + decimal_bytes(&squares.rest)
            }
            Self::Folded(value) => value.footprint(),
            Self::Wasm(values) => values.footprint(),
            Self::First(Some((key, value))) => key.len() as u64 + value.footprint(),
        };
        size_of::<Self>() as u64 + heap
    }
}

fn fold(function: Function, folded: &mut Value, value: &Value) {
    let bits = |combine: fn(i64, i64) -> i64| {
        let int = value.as_int()?;
        Some(Value::int(folded.as_int().map_or(int, |before| combine(before, int))))
    };
    let next = match function {
        _ if value.is_null() => None,
        Function::BitAnd => bits(|a, b| a & b),
        Function::BitOr => bits(|a, b| a | b),
        Function::BitXor => bits(|a, b| a ^ b),
        Function::Min => (folded.is_null() || value < folded).then(|| value.clone()),
        _ => (value > folded).then(|| value.clone()),
    };
    if let Some(next) = next {
        *folded = next;
    }
}

/// Only the final division rounds, so the variance does not suffer from cancellation.
fn statistic(
    function: Function,
    count: u64,
    sum: BigDecimal,
    squares: &BigDecimal,
) -> Option<BigDecimal> {
    let freedom =
        count.checked_sub(u64::from(function == Function::VarSamp)).filter(|it| *it > 0)?;
    let count = BigDecimal::from(count);
    Some(match function {
        Function::Sum => sum,
        Function::Avg => quotient(&sum, &count),
        _ => quotient(&(&count * squares - sum.square()), &(count * BigDecimal::from(freedom))),
    })
}

/// A set of values that knows its size.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Distinct {
    values: BTreeSet<Value>,
    bytes: u64,
}

impl Distinct {
    /// A B-tree allocates room for eleven values at once, and keeps its nodes at least half full.
    const FIRST_NODE_BYTES: u64 = 11 * size_of::<Value>() as u64;

    fn add(&mut self, value: &Value) {
        if !self.values.contains(value) {
            self.values.insert(value.clone());
            self.bytes = self.bytes.max(Self::FIRST_NODE_BYTES)
                + value.footprint()
                + size_of::<Value>() as u64;
        }
    }
}

/// An exact sum that cannot overflow. Adding an ordinary number allocates nothing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Total {
    /// See [`Number::fixed_point`].
    fixed: i128,
    #[serde(with = "number::encoding")]
    rest: BigDecimal,
}

impl Total {
    fn add(&mut self, number: &Number) {
        match number.fixed_point() {
            Some(fixed) => self.add_fixed(fixed),
            None => self.rest += &*number.decimal(),
        }
    }

    fn add_square(&mut self, number: &Number) {
        match number {
            Number::Int(int) if i32::try_from(*int).is_ok() => self.add(&Number::Int(int * int)),
            _ => self.rest += number.decimal().square(),
        }
    }

    fn add_fixed(&mut self, fixed: i128) {
        match self.fixed.checked_add(fixed) {
            Some(sum) => self.fixed = sum,
            None => *self = Self { fixed, rest: std::mem::take(self).finish() },
        }
    }

    fn merge(&mut self, other: Self) {
        self.add_fixed(other.fixed);
        self.rest += other.rest;
    }

    fn finish(self) -> BigDecimal {
        self.rest + BigDecimal::new(self.fixed.into(), INT_DIGITS as i64)
    }
}
