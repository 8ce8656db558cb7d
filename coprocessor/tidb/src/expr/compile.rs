//! Turns the tree of an expression into steps. It walks the tree without recursion.
use super::control::Guard;
use super::kernel::Shape;
use super::signature::{Form, Signature};
use super::{CallSite, Expr, Step, constant};
use crate::codec::{datum, request};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::{self, ExprType};
use crate::types::{Collation, FieldType, Kind, Value, code, flag};
use bytes::Bytes;

/// A call whose arguments are being compiled.
struct OpenCall {
    site: CallSite,
    shape: Shape,
    remaining: std::vec::IntoIter<Bytes>,
    /// The number of its `Narrow` steps that are in force.
    guards: usize,
}

impl OpenCall {
    fn new(node: tipb::Expr, mut ty: FieldType, session: &mut Session) -> Result<Self> {
        let (signature, arity) = (Signature::with_number(node.sig)?, node.children.len());
        let (name, shape) = (signature.name, (signature.kernel.shape)());
        match signature.form {
            Form::In => session.count_plan_bytes(arity * size_of::<Value>())?,
            _ => session.count_plan_items(arity)?,
        }
        let count = shape.parameters.len();
        if if shape.is_variadic { arity + 1 < count } else { arity != count } {
            return Err(Error::invalid(format!("{name} cannot take {arity} arguments")));
        }
        match shape.result.filter(|kind| *kind != ty.kind.stored()) {
            Some(kind) if ty.is_hybrid() => ty = ty.with_kind(kind),
            Some(_) => return Err(Error::invalid(format!("{name} cannot return {:?}", ty.kind))),
            None => {}
        }
        let site = CallSite::new(signature, ty, node.val);
        Ok(Self { site, shape, remaining: node.children.into_iter(), guards: 0 })
    }

    /// Returns the kind that the current argument, of the type `ty`, must have.
    fn expected(&self, ty: &FieldType) -> Kind {
        let (position, parameters) = (self.site.argument_types.len(), self.shape.parameters);
        match (self.site.signature.form, parameters[position.min(parameters.len() - 1)]) {
            (Form::Case, _) if position.is_multiple_of(2) && self.remaining.len() > 0 => Kind::Int,
            (_, Some(kind)) => kind,
            (Form::Case | Form::Coalesce, None) => self.site.ty.kind.stored(),
            (Form::Plain, None) if ty.has_members() && !ty.has(flag::MEMBERS_AS_INT) => {
                Kind::String
            }
            (_, None) => ty.kind.stored(),
        }
    }

    /// Checks the argument that `steps` end with.
    fn accept(
        &mut self,
        mut ty: FieldType,
        steps: &mut Vec<Step>,
        session: &mut Session,
    ) -> Result<()> {
        let (expected, Signature { name, form, .. }) = (self.expected(&ty), self.site.signature);
        if expected != ty.kind.stored() {
            // TiDB sends a cast for everything else.
            if !ty.is_hybrid() && !matches!(steps.last(), Some(Step::Constant(_))) {
                return Err(Error::invalid(format!(
                    "{name} takes {expected:?}, not {:?}",
                    ty.kind
                )));
            }
            ty = push_cast(ty.with_kind(expected), ty, steps, session)?;
        }
        if form == Form::In {
            if let Some(Step::Constant(constant)) = steps.last()
                && !self.site.argument_types.is_empty()
            {
                self.add_to_list(constant.value(0), session)?;
                steps.pop();
                return Ok(());
            }
            session.count_plan_items(1)?;
        }
        self.site.argument_types.push(ty);
        if self.remaining.len() > 0 {
            self.guard_next_argument(steps);
        }
        Ok(())
    }

    fn add_to_list(&mut self, constant: Value, session: &mut Session) -> Result<()> {
        let mut collation = Collation::Binary;
        if let Value::String(text) = &constant {
            collation = self.site.ty.function_collation()?;
            session.spend(text.len() * collation.work_per_byte())?;
        }
        let key = constant.into_sort_key(collation);
        session.count_plan_bytes(key.bytes() - size_of::<Value>())?;
        self.site.list.push(key);
        Ok(())
    }

    fn guard_next_argument(&mut self, steps: &mut Vec<Step>) {
        let guard = match self.site.signature.form {
            Form::Plain | Form::Cast | Form::In => return,
            Form::And => Guard::NotFalse,
            Form::Or => Guard::NotTrue,
            Form::Coalesce => Guard::Null,
            Form::Case if self.site.argument_types.len().is_multiple_of(2) => {
                steps.push(Step::Widen);
                self.guards -= 1;
                Guard::NotChosen
            }
            Form::Case => Guard::True,
        };
        steps.push(Step::Narrow(guard));
        self.guards += 1;
    }

    fn close(mut self, steps: &mut Vec<Step>) -> FieldType {
        self.site.list.sort_unstable_by(|a, b| a.compare(b, Collation::Binary));
        let ty = self.site.ty.clone();
        steps.extend((0..self.guards).map(|_| Step::Widen));
        steps.push(Step::Call(self.site.into()));
        ty
    }
}

/// Converts the result of `steps`, and returns its new type.
fn push_cast(
    to: FieldType,
    from: FieldType,
    steps: &mut Vec<Step>,
    session: &mut Session,
) -> Result<FieldType> {
    session.count_plan_items(1)?;
    let mut site = CallSite::new(Signature::CAST, to.clone(), Bytes::new());
    site.argument_types = vec![from];
    steps.push(Step::Call(site.into()));
    Ok(to)
}

fn push_column(
    position: &Bytes,
    declared: &FieldType,
    input: &[FieldType],
    steps: &mut Vec<Step>,
) -> Result<FieldType> {
    let position =
        position.first_chunk().and_then(|it| usize::try_from(datum::ordered_int(*it)).ok());
    let position = position.filter(|it| *it < input.len()).ok_or_else(|| {
        Error::invalid(format!("a column is out of range; the input has {} columns", input.len()))
    })?;
    steps.push(Step::Column(position));
    Ok(input[position].referred_to_as(declared))
}

fn push_constant(
    of: ExprType,
    bytes: &Bytes,
    declared: FieldType,
    steps: &mut Vec<Step>,
    session: &mut Session,
) -> Result<FieldType> {
    let (constant, ty) = constant::decode(of, bytes, &declared, session)?;
    session.count_plan_bytes(constant.bytes(1).saturating_sub(size_of::<Value>()))?;
    steps.push(Step::Constant(constant));
    if ty.kind == declared.kind || declared.has_members() || declared.code == code::NULL {
        return Ok(ty);
    }
    push_cast(declared.without_limits(), ty, steps, session)
}

impl Expr {
    /// Decodes one node, but not its children.
    pub(crate) fn decode_node(encoded: Bytes) -> Result<(tipb::Expr, ExprType, FieldType)> {
        let mut node: tipb::Expr = request::decode(encoded, request::EXPRESSION)?;
        let of = ExprType::try_from(node.tp)
            .map_err(|_| Error::unsupported(format!("the expression {}", node.tp)))?;
        let ty = FieldType::new(node.field_type.take().unwrap_or_default())?;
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
            let (node, of, ty) = Self::decode_node(next)?;
            session.count_plan_bytes(ty.member_bytes())?;
            let mut finished = match of {
                ExprType::ScalarFunc => {
                    open.push(OpenCall::new(node, ty, session)?);
                    None
                }
                ExprType::ColumnRef => Some(push_column(&node.val, &ty, input, &mut steps)?),
                _ => Some(push_constant(of, &node.val, ty, &mut steps, session)?),
            };
            next = loop {
                let Some(mut call) = open.pop() else {
                    let ty = finished.expect("invariant: the root has been compiled");
                    return Ok(Self { ty, steps });
                };
                finished.take().map(|ty| call.accept(ty, &mut steps, session)).transpose()?;
                match call.remaining.next() {
                    Some(argument) => {
                        open.push(call);
                        break argument;
                    }
                    None => finished = Some(call.close(&mut steps)),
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
    pub(crate) fn convert(&mut self, ty: FieldType, session: &mut Session) -> Result<()> {
        if self.ty.kind != ty.kind {
            self.ty = push_cast(ty, self.ty.clone(), &mut self.steps, session)?;
        }
        Ok(())
    }
}
