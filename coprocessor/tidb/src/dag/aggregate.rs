//! The aggregate functions. Their results are partial: `AVG` returns its count and its sum.
use crate::error::{Error, Result};
use crate::expr::{Expr, add_decimals, fit_int};
use crate::session::Session;
use crate::tipb::ExprType;
use crate::types::{Collation, Column, Decimal, FieldType, Kind, Value, Values, code, flag};
use bytes::Bytes;
use std::cmp::Ordering;

#[derive(Clone, Copy)]
enum Function {
    Count,
    Sum,
    Average,
    /// `MIN` or `MAX`: how a value must compare with the state to replace it.
    Extreme(Ordering, Collation),
    First,
    /// The operation, and its result for no rows.
    Bitwise(fn(u64, u64) -> u64, u64),
}

pub(super) struct Aggregate {
    function: Function,
    /// Only `COUNT` can have more than one.
    pub(super) arguments: Vec<Expr>,
    ty: FieldType,
}

/// What an aggregate has seen of one group.
#[derive(Clone, Default)]
pub(super) struct State {
    count: u64,
    value: Value,
}

impl State {
    /// Adds the change in memory to `bytes`.
    fn replace(&mut self, value: Value, bytes: &mut usize) {
        *bytes = *bytes + value.bytes() - self.value.bytes();
        self.value = value;
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() - size_of::<Value>() + self.value.bytes()
    }

    #[inline]
    fn add_decimal(&mut self, more: &Decimal, bytes: &mut usize) -> Result<()> {
        match &mut self.value {
            Value::Decimal(sum) => *sum = add_decimals(sum, more)?,
            _ => self.replace(Value::Decimal(more.clone()), bytes),
        }
        Ok(())
    }
}

impl Aggregate {
    pub(super) fn new(encoded: Bytes, input: &[FieldType], session: &mut Session) -> Result<Self> {
        let (node, of, ty) = Expr::decode_node(encoded)?;
        session.count_plan_bytes(size_of::<Self>() + ty.member_bytes())?;
        let name = of.as_str_name();
        let collation = || if ty.has_members() { ty.function_collation() } else { ty.collation() };
        let function = match of {
            ExprType::Min => Function::Extreme(Ordering::Less, collation()?),
            ExprType::Max => Function::Extreme(Ordering::Greater, collation()?),
            ExprType::First => Function::First,
            ExprType::AggBitAnd => Function::Bitwise(|a, b| a & b, u64::MAX),
            ExprType::AggBitOr => Function::Bitwise(|a, b| a | b, 0),
            // Duplicates do not affect the functions above.
            _ if node.has_distinct => {
                return Err(Error::unsupported(format!("{name} with DISTINCT")));
            }
            ExprType::Count => Function::Count,
            ExprType::Sum | ExprType::SumInt => Function::Sum,
            ExprType::Avg => Function::Average,
            ExprType::AggBitXor => Function::Bitwise(|a, b| a ^ b, 0),
            _ => return Err(Error::unsupported(format!("the aggregate {name}"))),
        };
        let mut arguments = Expr::compile_all(node.children, input, session)?;
        let is_sum = matches!(function, Function::Sum | Function::Average);
        match (function, &mut arguments[..], ty.kind) {
            (Function::Count, [_, ..], Kind::Int) => {}
            (Function::Extreme(..) | Function::First, [argument], _) => {
                argument.convert(ty.without_limits(), session)?;
            }
            (_, [argument], Kind::Decimal) if is_sum && argument.ty.kind == Kind::Int => {}
            (
                Function::Sum | Function::Average,
                [argument],
                Kind::Int | Kind::Real | Kind::Decimal,
            )
            | (Function::Bitwise(..), [argument], Kind::Int) => {
                argument.convert(ty.with_kind(ty.kind).with_sign(false), session)?;
            }
            (_, all, kind) => {
                let count = all.len();
                return Err(Error::invalid(format!(
                    "{name} of {count} arguments cannot return {kind:?}"
                )));
            }
        }
        Ok(Self { function, arguments, ty })
    }

    pub(super) fn types(&self) -> impl Iterator<Item = FieldType> {
        let count = matches!(self.function, Function::Average)
            .then(|| FieldType::plain(code::BIGINT, flag::UNSIGNED));
        count.into_iter().chain([self.ty.clone()])
    }

    /// Adds one row to `state`, and the change in memory to `bytes`.
    #[inline]
    pub(super) fn add(
        &self,
        state: &mut State,
        arguments: &[Column],
        row: usize,
        bytes: &mut usize,
        session: &mut Session,
    ) -> Result<()> {
        if !matches!(self.function, Function::First) && arguments.iter().any(|it| it.is_null(row)) {
            return Ok(());
        }
        state.count += 1;
        let column = &arguments[0];
        match self.function {
            Function::Count => {}
            Function::Sum | Function::Average => self.add_to_sum(state, column, row, bytes)?,
            _ if state.count == 1 => state.replace(column.value(row), bytes),
            Function::First => {}
            Function::Extreme(wanted, collation) => {
                let value = column.value(row);
                if self.order(&value, &state.value, collation, session)? == wanted {
                    state.replace(value, bytes);
                }
            }
            Function::Bitwise(operation, _) => {
                if let (Value::Int(bits), Some(more)) = (&mut state.value, column.int(row)) {
                    *bits = operation(*bits as u64, more as u64).into();
                }
            }
        }
        Ok(())
    }

    fn add_to_sum(
        &self,
        state: &mut State,
        column: &Column,
        row: usize,
        bytes: &mut usize,
    ) -> Result<()> {
        if let (Values::Decimal(list), row) = column.locate(row) {
            return list[row].iter().try_for_each(|more| state.add_decimal(more, bytes));
        }
        state.value = match (&state.value, column.value(row)) {
            (_, Value::Int(more)) if self.ty.kind == Kind::Decimal => {
                return state.add_decimal(&more.into(), bytes);
            }
            (Value::Int(sum), Value::Int(more)) => {
                Value::Int(fit_int(sum + more, self.ty.is_unsigned(), (*sum, "+", more))?)
            }
            (Value::Real(sum), Value::Real(more)) if (sum + more).is_nan() => {
                return Err(Error::out_of_range("DOUBLE", format!("({sum} + {more})")));
            }
            // Unlike `+`, this overflows to infinity.
            (Value::Real(sum), Value::Real(more)) => Value::Real(sum + more),
            // A sum starts at 0, and so is never -0.
            (_, Value::Real(first)) => Value::Real(0.0 + first),
            (_, first) => first,
        };
        Ok(())
    }

    /// Unlike `ORDER BY`, `MIN` and `MAX` compare enums and sets by their names.
    fn order(
        &self,
        a: &Value,
        b: &Value,
        collation: Collation,
        session: &mut Session,
    ) -> Result<Ordering> {
        let name = |number| Value::String(self.ty.member(number));
        let (a, b) = match (a, b) {
            (Value::Int(a), Value::Int(b)) if self.ty.has_members() => (&name(*a), &name(*b)),
            values => values,
        };
        // A comparison of strings ends with the shorter one.
        let other = if matches!(b, Value::String(_)) { b.bytes() / 64 } else { b.bytes() };
        session.spend(a.bytes() * collation.work_per_byte() + other)?;
        Ok(a.compare(b, collation))
    }

    pub(super) fn finish(&self, State { count, value }: State, row: &mut Vec<Value>) {
        let count = Value::Int(count.into());
        match (self.function, value) {
            (Function::Count, _) => row.push(count),
            (Function::Average, sum) => row.extend([count, sum]),
            (Function::Bitwise(_, initial), Value::Null) => row.push(Value::Int(initial.into())),
            (_, value) => row.push(value),
        }
    }
}
