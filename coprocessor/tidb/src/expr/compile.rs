//! Turns the tree of an expression into steps. It walks the tree without recursion.
use super::call::{Call, Operation};
use super::cast::Cast;
use super::signature::{Function, Signature};
use super::{Expr, Step};
use crate::codec::datum;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::{self, ExprType};
use crate::types::{Collation, Decimal, Duration, FieldType, Json, Kind, Time, Value, code};
use bytes::Bytes;
use prost::Message;

/// A call whose arguments are being compiled.
struct OpenCall {
    signature: Signature,
    ty: FieldType,
    metadata: Bytes,
    arity: usize,
    remaining: std::vec::IntoIter<Bytes>,
    argument_types: Vec<FieldType>,
}

impl OpenCall {
    fn new(node: tipb::Expr, ty: FieldType) -> Result<Self> {
        let (signature, arity) = (Signature::with_number(node.sig)?, node.children.len());
        if !signature.arity().contains(&arity) {
            return Err(Error::invalid(format!(
                "{} cannot take {arity} arguments",
                signature.name
            )));
        }
        // A cast goes by the types. TiDB does not always name the matching signature.
        let is_cast = matches!(signature.function, Function::Cast)
            && !matches!(ty.kind, Kind::Enum | Kind::Set);
        if !is_cast && ty.kind != signature.result() {
            return Err(Error::invalid(format!("{} cannot return {:?}", signature.name, ty.kind)));
        }
        let remaining = node.children.into_iter();
        Ok(Self { signature, ty, metadata: node.val, arity, remaining, argument_types: Vec::new() })
    }

    /// Checks the argument that `steps` end with.
    fn accept(&mut self, ty: FieldType, steps: &mut Vec<Step>) -> Result<()> {
        let is_null = matches!(steps.last(), Some(Step::Constant(Value::Null)));
        match (self.signature.parameter(self.argument_types.len(), self.arity), ty.kind) {
            (_, Kind::Set) => return Err(Error::unsupported("an expression on the type SET")),
            (None, _) | (Some(Kind::Int), Kind::Enum) => {}
            (Some(Kind::String), Kind::Enum) => {
                push_cast(ty.clone(), FieldType::plain(code::VARCHAR, 0), false, steps)
            }
            (Some(expected), actual) if expected == actual || is_null => {}
            (Some(expected), actual) => {
                return Err(Error::invalid(format!(
                    "{} takes {expected:?}, not {actual:?}",
                    self.signature.name
                )));
            }
        }
        self.argument_types.push(ty);
        Ok(())
    }

    fn close(mut self, steps: &mut Vec<Step>) -> Result<FieldType> {
        // The type of a comparison carries the collation of its strings.
        let collation = match self.signature.compares_strings() {
            true if self.ty.collation_id >= 0 => Collation::Characters,
            true => Collation::with_id(self.ty.collation_id)?,
            false => Collation::Binary,
        };
        let is_constant = |step: &Step| matches!(step, Step::Constant(_));
        let operation = match self.signature.function {
            Function::Cast => {
                let is_in_union = tipb::InUnionMetadata::decode(self.metadata)?.in_union;
                push_cast(self.argument_types.remove(0), self.ty.clone(), is_in_union, steps);
                return Ok(self.ty);
            }
            Function::In if steps[steps.len() + 1 - self.arity..].iter().all(is_constant) => {
                let list = steps.drain(steps.len() + 1 - std::mem::replace(&mut self.arity, 1)..);
                let values = list.filter_map(|it| {
                    if let Step::Constant(value) = it { Some(value) } else { None }
                });
                Operation::in_constants(values, collation)
            }
            function => Operation::Function(function),
        };
        let has_unsigned = self.argument_types.iter().any(FieldType::is_unsigned);
        let call =
            Call { operation, arity: self.arity, ty: self.ty.clone(), collation, has_unsigned };
        steps.push(Step::Call(call.into()));
        Ok(self.ty)
    }
}

fn push_cast(from: FieldType, ty: FieldType, is_in_union: bool, steps: &mut Vec<Step>) {
    let is_binary_literal =
        from.is_binary_string() && matches!(steps.last(), Some(Step::Constant(_)));
    let operation = Operation::Cast(Cast { from, is_binary_literal, is_in_union });
    let call = Call { operation, arity: 1, ty, collation: Collation::Binary, has_unsigned: false };
    steps.push(Step::Call(call.into()));
}

fn constant(of: ExprType, bytes: &Bytes, ty: &FieldType, session: &Session) -> Option<Value> {
    let eight = || bytes.first_chunk::<8>().copied();
    Some(match (of, ty.kind) {
        (ExprType::Null, _) => Value::Null,
        (ExprType::Int64, Kind::Int) => ty.int(datum::ordered_int(eight()?).into()),
        (ExprType::Uint64, Kind::Int) | (ExprType::MysqlEnum, Kind::Enum) => {
            ty.int(u64::from_be_bytes(eight()?).into())
        }
        (ExprType::MysqlBit, Kind::Int) if bytes.len() <= 8 => {
            ty.int(bytes.iter().fold(0, |number, byte| number << 8 | i128::from(*byte)))
        }
        (ExprType::Float32 | ExprType::Float64, Kind::Real) => datum::ordered_real(eight()?).into(),
        (ExprType::MysqlDecimal, Kind::Decimal) => Value::Decimal(Decimal::decode(bytes)?),
        (ExprType::String | ExprType::Bytes, Kind::String) => Value::String(bytes.clone()),
        (ExprType::MysqlTime, Kind::Time) => Value::Time(Time::from_stored(
            u64::from_be_bytes(eight()?),
            ty.time_type(),
            ty.precision(),
            &session.zone,
        )?),
        (ExprType::MysqlDuration, Kind::Duration) => {
            Value::Duration(Duration::new(datum::ordered_int(eight()?), 6)?)
        }
        (ExprType::MysqlJson, Kind::Json) => Json::decode(bytes)?.into(),
        _ => return None,
    })
}

fn column(position: &Bytes, input: &[FieldType]) -> Result<(Step, FieldType)> {
    let position =
        position.first_chunk().and_then(|it| usize::try_from(datum::ordered_int(*it)).ok());
    let found = position.and_then(|it| Some((Step::Column(it), input.get(it)?.clone())));
    found.ok_or_else(|| {
        Error::invalid(format!("a column is out of range; the input has {} columns", input.len()))
    })
}

impl Expr {
    /// Decodes one node, and counts it towards the size of the plan.
    pub(crate) fn decode_node(
        encoded: Bytes,
        session: &mut Session,
    ) -> Result<(tipb::Expr, ExprType, FieldType)> {
        let mut node = tipb::Expr::decode(encoded)?;
        let of = ExprType::try_from(node.tp)
            .map_err(|_| Error::unsupported(format!("the expression {}", node.tp)))?;
        let ty = FieldType::new(node.field_type.take().unwrap_or_default())?;
        session.count_plan_items(node.children.len() + ty.members())?;
        Ok((node, of, ty))
    }

    /// Compiles an expression on rows of the types `input`.
    pub(crate) fn compile(
        mut next: Bytes,
        input: &[FieldType],
        session: &mut Session,
    ) -> Result<Self> {
        let (mut steps, mut open) = (Vec::new(), Vec::new());
        session.count_plan_items(1)?;
        loop {
            let (node, of, ty) = Self::decode_node(next, session)?;
            let mut finished = if of == ExprType::ScalarFunc {
                open.push(OpenCall::new(node, ty)?);
                None
            } else {
                let (step, ty) = match of {
                    ExprType::ColumnRef => column(&node.val, input)?,
                    _ => match constant(of, &node.val, &ty, session) {
                        Some(value) => (Step::Constant(value), ty),
                        None => {
                            return Err(Error::unsupported(format!(
                                "a {} constant of the type {:?}",
                                of.as_str_name(),
                                ty.kind
                            )));
                        }
                    },
                };
                steps.push(step);
                Some(ty)
            };
            next = loop {
                let Some(mut call) = open.pop() else {
                    let ty = finished.expect("invariant: the root has been compiled");
                    return Ok(Self { ty, steps, stack: Vec::new() });
                };
                finished.take().map(|ty| call.accept(ty, &mut steps)).transpose()?;
                match call.remaining.next() {
                    Some(argument) => {
                        open.push(call);
                        break argument;
                    }
                    None => finished = Some(call.close(&mut steps)?),
                }
            };
        }
    }

    pub(crate) fn compile_all(
        all: Vec<Bytes>,
        input: &[FieldType],
        session: &mut Session,
    ) -> Result<Vec<Self>> {
        all.into_iter().map(|it| Self::compile(it, input, session)).collect()
    }

    /// Converts the result to `ty`, unless it already is of that kind.
    pub(crate) fn convert(&mut self, ty: FieldType) {
        if self.ty.kind != ty.kind {
            push_cast(std::mem::replace(&mut self.ty, ty.clone()), ty, false, &mut self.steps);
        }
    }
}
