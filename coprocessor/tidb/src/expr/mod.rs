//! Expressions. Each is compiled to steps on a stack of columns, so its depth needs no limit.
//! A step works on all rows of a batch. `IF(b, a / b, 0)` becomes:
//!
//! ```text
//! Column b   Narrow to b true   Column a   Column b   Call Divide   Widen   …   Call If
//! ```
//! Between `Narrow` and `Widen`, calls skip the other rows. So, as in TiDB, a branch that a row does
//! not take raises no error or warning.
//!
//! | file | subject |
//! |---|---|
//! | `compile`, `constant` | from the request's tree to steps, with a check of all types |
//! | `signature` | the table from signature to kernel |
//! | `kernel` | how a function is written |
//! | all others | one family of functions each |
mod arithmetic;
mod cast;
mod compare;
mod compile;
mod constant;
mod control;
mod date_add;
mod date_format;
mod interval;
mod json;
mod json_edit;
mod json_path;
mod kernel;
mod like;
mod logic;
mod math;
mod misc;
mod regexp;
mod signature;
mod string;
mod time;
mod vector;

pub(crate) use arithmetic::{add_decimals, fit_int};

use crate::batch::Batch;
use crate::error::Result;
use crate::session::Session;
use crate::types::{Column, FieldType, Kind, Value, Values};
use bytes::Bytes;
use control::Guard;
use kernel::{Call, Prepared};
use signature::Signature;

pub(crate) struct Expr {
    pub(crate) ty: FieldType,
    steps: Vec<Step>,
}

enum Step {
    Constant(Column),
    Column(usize),
    /// Replaces its arguments on the stack with its result.
    Call(Box<CallSite>),
    /// Limits the following calls to the rows that pass the guard.
    Narrow(Guard),
    /// Undoes the last `Narrow`.
    Widen,
}

/// The parts of a [`Call`] that outlast a batch.
struct CallSite {
    signature: Signature,
    ty: FieldType,
    argument_types: Vec<FieldType>,
    metadata: Bytes,
    list: Vec<Value>,
    state: Prepared,
}

impl CallSite {
    fn new(signature: Signature, ty: FieldType, metadata: Bytes) -> Self {
        let (argument_types, list, state) = Default::default();
        Self { signature, ty, argument_types, metadata, list, state }
    }

    fn run(
        &mut self,
        stack: &mut Vec<Column>,
        wanted: &[bool],
        session: &mut Session,
    ) -> Result<Column> {
        let (start, work_before) = (stack.len() - self.argument_types.len(), session.work);
        let mut results = Values::with_capacity(&self.ty, wanted.len());
        let mut call = Call {
            session,
            name: self.signature.name,
            ty: &self.ty,
            argument_types: &self.argument_types,
            metadata: &self.metadata,
            list: &self.list,
            arguments: &stack[start..],
            wanted,
            state: &mut self.state,
        };
        (self.signature.kernel.run)(&mut call, &mut results)?;
        let freed: usize = stack.drain(start..).map(|it| it.bytes(wanted.len())).sum();
        session.release(freed + session.work - work_before);
        Ok(results.into())
    }
}

impl Expr {
    pub(crate) fn eval(&mut self, batch: &mut Batch<'_>, session: &mut Session) -> Result<Column> {
        let rows = batch.rows();
        let (mut stack, mut wanted, mut wider) = (Vec::new(), vec![true; rows], Vec::new());
        for step in &mut self.steps {
            match step {
                Step::Constant(constant) => {
                    session.spend(constant.bytes(rows))?;
                    stack.push(constant.clone());
                }
                Step::Column(position) => stack.push(batch.column(*position, session)?),
                Step::Call(site) => {
                    let result = site.run(&mut stack, &wanted, session)?;
                    session.spend(result.bytes(rows))?;
                    stack.push(result);
                }
                Step::Narrow(guard) => {
                    wider.push(wanted.clone());
                    guard.narrow(&stack, &mut wanted);
                }
                Step::Widen => wanted = wider.pop().expect("invariant: a Narrow came before"),
            }
        }
        Ok(stack.pop().expect("invariant: an expression leaves one column"))
    }

    pub(crate) fn eval_all(
        all: &mut [Self],
        batch: &mut Batch<'_>,
        session: &mut Session,
    ) -> Result<Vec<Column>> {
        all.iter_mut().map(|it| it.eval(batch, session)).collect()
    }

    /// Removes the rows for which the expression is false or NULL.
    pub(crate) fn filter(&mut self, batch: &mut Batch<'_>, session: &mut Session) -> Result<()> {
        let (results, mut kept) = (self.eval(batch, session)?, Vec::with_capacity(batch.rows()));
        for row in 0..batch.rows() {
            let is_true = match self.ty.kind {
                Kind::Int => results.int(row).is_some_and(|it| it != 0),
                _ => logic::is_true(&results.value(row), session)?,
            };
            if is_true {
                kept.push(row);
            }
        }
        batch.keep(&kept, session)
    }
}
