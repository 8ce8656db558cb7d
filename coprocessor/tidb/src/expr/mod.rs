//! Expressions. Each is compiled to steps on a stack, so its depth needs no limit. As in TiKV, all
//! arguments are evaluated, even those of `AND` and `IF` that cannot affect the result.
//!
//! | file | subject |
//! |---|---|
//! | `compile` | from the request's tree to steps, with a check of all types |
//! | `signature` | which functions exist, and what they take |
//! | `call` | applies a function |
//! | `arithmetic`, `cast`, `like`, `json_path` | the functions that need more than a few lines |
mod arithmetic;
mod call;
mod cast;
mod compile;
mod json_path;
mod like;
mod signature;

pub(crate) use arithmetic::add;

use crate::error::Result;
use crate::session::Session;
use crate::types::{FieldType, Value};
use call::Call;

pub(crate) struct Expr {
    pub(crate) ty: FieldType,
    steps: Vec<Step>,
    /// Empty between rows.
    stack: Vec<Value>,
}

enum Step {
    Constant(Value),
    Column(usize),
    /// Replaces its arguments on the stack with its result.
    Call(Box<Call>),
}

impl Expr {
    pub(crate) fn eval(&mut self, row: &[Value], session: &mut Session) -> Result<Value> {
        let stack = &mut self.stack;
        for step in &self.steps {
            let value = match step {
                Step::Constant(value) => value.clone(),
                Step::Column(position) => row[*position].clone(),
                Step::Call(call) => {
                    let start = stack.len() - call.arity;
                    let result = call.apply(&mut stack[start..], session)?;
                    stack.truncate(start);
                    result
                }
            };
            session.spend(value.bytes())?;
            stack.push(value);
        }
        Ok(stack.pop().expect("invariant: an expression leaves one value"))
    }

    pub(crate) fn is_true(&mut self, row: &[Value], session: &mut Session) -> Result<bool> {
        Ok(match self.eval(row, session)? {
            Value::String(text) => !text.is_empty() && cast::text_to_real(&text, session)? != 0.0,
            value => call::truth(&value) == Some(true),
        })
    }

    pub(crate) fn eval_all(
        all: &mut [Self],
        row: &[Value],
        session: &mut Session,
    ) -> Result<Vec<Value>> {
        all.iter_mut().map(|it| it.eval(row, session)).collect()
    }
}
