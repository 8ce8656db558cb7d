//! Simple, hash and stream aggregation. The results are partial: `AVG` returns its count and its
//! sum, and no rows give no group, even without `GROUP BY`.
use crate::error::{Error, Result};
use crate::expr::{self, Expr};
use crate::session::Session;
use crate::tipb::{self, ExprType};
use crate::types::{Collation, FieldType, Kind, Value, code, flag};
use bytes::Bytes;
use indexmap::IndexMap;
use std::cmp::Ordering;

/// Estimated memory of a group, apart from its key and values.
const GROUP_BYTES: usize = 96;
/// The buffer for keys is not counted, so it must stay small between rows.
const SPARE_KEY_BYTES: usize = 256;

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

struct Aggregate {
    function: Function,
    argument: Expr,
    ty: FieldType,
}

impl Aggregate {
    fn new(encoded: Bytes, input: &[FieldType], session: &mut Session) -> Result<Self> {
        let (node, of, ty) = Expr::decode_node(encoded, session)?;
        let name = of.as_str_name();
        let function = match of {
            _ if node.has_distinct => {
                return Err(Error::unsupported(format!("{name} with DISTINCT")));
            }
            ExprType::Count => Function::Count,
            ExprType::Sum | ExprType::SumInt => Function::Sum,
            ExprType::Avg => Function::Average,
            ExprType::Min => Function::Extreme(Ordering::Less, ty.collation()?),
            ExprType::Max => Function::Extreme(Ordering::Greater, ty.collation()?),
            ExprType::First => Function::First,
            ExprType::AggBitAnd => Function::Bitwise(|a, b| a & b, u64::MAX),
            ExprType::AggBitOr => Function::Bitwise(|a, b| a | b, 0),
            ExprType::AggBitXor => Function::Bitwise(|a, b| a ^ b, 0),
            _ => return Err(Error::unsupported(format!("the aggregate {name}"))),
        };
        let [argument] = node
            .children
            .try_into()
            .map_err(|_| Error::unsupported(format!("{name} without exactly one argument")))?;
        let mut argument = Expr::compile(argument, input, session)?;
        let has_valid_type = match function {
            Function::Count => ty.kind == Kind::Int,
            // These order by name, and not by number.
            Function::Extreme(..) if ty.kind == Kind::Set => {
                return Err(Error::unsupported(format!("{name} of a SET")));
            }
            Function::Extreme(..) | Function::First => ty.kind == argument.ty.kind,
            Function::Sum | Function::Average | Function::Bitwise(..) => {
                let (is_sum, kind) = (!matches!(function, Function::Bitwise(..)), ty.kind);
                let code = match kind {
                    Kind::Real if is_sum => code::DOUBLE,
                    Kind::Decimal if is_sum => code::DECIMAL,
                    _ => code::BIGINT,
                };
                argument.convert(FieldType::plain(code, 0));
                argument.ty.kind == kind
            }
        };
        if !has_valid_type {
            return Err(Error::invalid(format!("{name} cannot return {:?}", ty.kind)));
        }
        Ok(Self { function, argument, ty })
    }

    fn add(&mut self, state: &mut State, row: &[Value], session: &mut Session) -> Result<()> {
        let value = self.argument.eval(row, session)?;
        let is_first = state.count == 0;
        if value.is_null() && !matches!(self.function, Function::First) {
            return Ok(());
        }
        state.count += 1;
        match (self.function, &state.value, &value) {
            (Function::Count, ..) => {}
            // A sum starts at 0, and so is never -0.
            (Function::Sum | Function::Average, Value::Null, Value::Real(first)) => {
                state.value = Value::Real(0.0 + first)
            }
            _ if is_first => state.value = value,
            // Unlike `+`, this overflows to infinity.
            (Function::Sum | Function::Average, Value::Real(sum), Value::Real(more))
                if !(sum + more).is_nan() =>
            {
                state.value = Value::Real(sum + more);
            }
            (Function::Sum | Function::Average, sum, _) => {
                state.value = expr::add(sum, &value, self.ty.is_unsigned(), session)?
            }
            (Function::Extreme(wanted, collation), old, new) => {
                let order = match (old, new) {
                    (Value::Int(old), Value::Int(new)) if self.ty.kind == Kind::Enum => {
                        let (old, new) = (self.ty.member(*old), self.ty.member(*new));
                        session.spend(new.len())?;
                        new.cmp(&old)
                    }
                    _ => new.compare(old, collation),
                };
                if order == wanted {
                    state.value = value;
                }
            }
            (Function::Bitwise(operation, _), Value::Int(a), Value::Int(b)) => {
                state.value = Value::Int(operation(*a as u64, *b as u64).into());
            }
            (Function::First | Function::Bitwise(..), ..) => {}
        }
        Ok(())
    }

    fn finish(&self, State { count, value }: State, row: &mut Vec<Value>) {
        let count = Value::Int(count.into());
        match (self.function, value) {
            (Function::Count, _) => row.push(count),
            (Function::Average, sum) => row.extend([count, sum]),
            (Function::Bitwise(_, initial), Value::Null) => row.push(self.ty.int(initial.into())),
            (_, Value::Int(number)) => row.push(self.ty.int(number)),
            (_, value) => row.push(value),
        }
    }
}

#[derive(Clone, Default)]
struct State {
    count: u64,
    value: Value,
}

struct Group {
    /// As in the first row of the group.
    key_values: Vec<Value>,
    states: Vec<State>,
}

pub(super) struct Aggregation {
    aggregates: Vec<Aggregate>,
    keys: Vec<Expr>,
    collations: Vec<Collation>,
    /// If set, the rows of a group arrive together, so each group ends when the next begins.
    is_sorted: bool,
    groups: IndexMap<Box<[u8]>, Group>,
    /// The key of the current row. Kept to reuse its memory.
    key: Vec<u8>,
    pub(super) bytes: usize,
}

impl Aggregation {
    pub(super) fn new(
        from: tipb::Aggregation,
        is_sorted: bool,
        input: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        let keys = Expr::compile_all(from.group_by, input, session)?;
        Ok(Self {
            aggregates: from
                .agg_func
                .into_iter()
                .map(|it| Aggregate::new(it, input, session))
                .collect::<Result<_>>()?,
            collations: keys.iter().map(|it| it.ty.collation()).collect::<Result<_>>()?,
            keys,
            is_sorted,
            groups: IndexMap::new(),
            key: Vec::new(),
            bytes: 0,
        })
    }

    /// Returns the types of the output: first the aggregates, then the keys.
    pub(super) fn types(&self) -> Vec<FieldType> {
        let results = self.aggregates.iter().flat_map(|it| {
            let count = matches!(it.function, Function::Average)
                .then(|| FieldType::plain(code::BIGINT, flag::UNSIGNED));
            count.into_iter().chain([it.ty.clone()])
        });
        results.chain(self.keys.iter().map(|it| it.ty.clone())).collect()
    }

    pub(super) fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Returns the result for the previous group, if that has ended.
    pub(super) fn push(
        &mut self,
        row: &[Value],
        session: &mut Session,
    ) -> Result<Option<Vec<Value>>> {
        let key_values = Expr::eval_all(&mut self.keys, row, session)?;
        for (value, collation) in key_values.iter().zip(&self.collations) {
            session.spend(value.key_work(*collation))?;
            value.append_group_key(*collation, &mut self.key);
        }
        let mut ended = None;
        let position = self.groups.get_index_of(&self.key[..]).unwrap_or_else(|| {
            ended = self.is_sorted.then(|| self.take_rows().pop()).flatten();
            self.add_group(key_values)
        });
        self.key.clear();
        self.key.shrink_to(SPARE_KEY_BYTES);
        for (aggregate, state) in self.aggregates.iter_mut().zip(&mut self.groups[position].states)
        {
            let before = state.value.bytes();
            session.spend(before)?;
            aggregate.add(state, row, session)?;
            self.bytes = self.bytes + state.value.bytes() - before;
        }
        Ok(ended)
    }

    fn add_group(&mut self, key_values: Vec<Value>) -> usize {
        let states = vec![State::default(); self.aggregates.len()];
        self.bytes += GROUP_BYTES + self.key.len() + size_of_val(&states[..]);
        self.bytes += key_values.iter().map(Value::bytes).sum::<usize>();
        self.groups.insert_full(self.key[..].into(), Group { key_values, states }).0
    }

    pub(super) fn take_rows(&mut self) -> Vec<Vec<Value>> {
        let row = |(_, group): (_, Group)| {
            let mut row = Vec::new();
            self.aggregates
                .iter()
                .zip(group.states)
                .for_each(|(aggregate, state)| aggregate.finish(state, &mut row));
            row.extend(group.key_values);
            row
        };
        self.bytes = 0;
        self.groups.drain(..).map(row).collect()
    }
}
