//! Calls the functions and aggregates of modules. Values go in and out as JSON.
use crate::document;
use crate::error::{Fault, shortened};
use crate::expr::Fuel;
use crate::value::Value;
use crate::wasm::Module;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

/// The modules that a plan calls.
pub type ModulesByName = BTreeMap<String, Arc<Module>>;

#[derive(Clone, Debug)]
pub(crate) struct UserFunction {
    module: Arc<Module>,
    name: Arc<str>,
}

impl UserFunction {
    pub(crate) fn new(module: &Arc<Module>, name: String) -> Result<Self, String> {
        if !module.has_function(&name) {
            return Err(format!(
                "the module has no function `{}`; it has {}",
                shortened(&name),
                shortened(&module.functions().join(", "))
            ));
        }
        Ok(Self { module: module.clone(), name: name.into() })
    }

    pub(crate) fn call<'a>(
        &self,
        arguments: impl Iterator<Item = &'a Value>,
        fuel: &Fuel,
    ) -> Result<Value, Fault> {
        let mut input = vec![b'['];
        for (i, argument) in arguments.enumerate() {
            let before = input.len();
            input.extend((i > 0).then_some(b','));
            write_json(argument, &mut input).expect("invariant: writing to a Vec cannot fail");
            fuel.burn((input.len() - before) as u64)?;
        }
        input.push(b']');
        let mut sandbox = fuel.sandbox.borrow_mut();
        let output = sandbox
            .call(&self.module, &self.name, &input)
            .inspect_err(|_| self.module.penalise())
            .map_err(|trap| Fault::Trap(trap, self.name.clone()))?;
        fuel.burn(output.len() as u64)?;
        serde_json::from_slice(output)
            .map(document::value_of)
            .map_err(|_| Fault::BadOutput(self.name.clone()))
    }
}

fn write_json(value: &Value, to: &mut Vec<u8>) -> io::Result<()> {
    match value {
        Value::Null => write!(to, "null"),
        Value::Bool(truth) => write!(to, "{truth}"),
        Value::Number(number) => write!(to, "{number}"),
        Value::Text(text) => Ok(serde_json::to_writer(to, &str::from_utf8(text).ok())?),
        Value::Json(json) => write!(to, "{json}"),
    }
}

/// A step in computing a module's aggregate.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// From the values in a batch to a state, on the Store.
    Fold,
    /// From states to one state, on the gateway.
    Merge,
    /// From that state to the result.
    Finish,
}

#[derive(Clone, Debug)]
pub(crate) struct UserAggregate {
    fold: UserFunction,
    merge: UserFunction,
    finish: UserFunction,
}

impl UserAggregate {
    pub(crate) fn new(module: &Arc<Module>, name: &str) -> Result<Self, String> {
        let function = |step| UserFunction::new(module, format!("{name}_{step}"));
        Ok(Self { fold: function("fold")?, merge: function("merge")?, finish: function("finish")? })
    }

    /// Replaces `values` with the one value that `step` makes of them.
    pub(crate) fn run(
        &self,
        step: Step,
        values: &mut Vec<Value>,
        fuel: &Fuel,
    ) -> Result<(), Fault> {
        let function = match step {
            Step::Fold => &self.fold,
            Step::Merge if values.len() == 1 => return Ok(()),
            Step::Merge => &self.merge,
            Step::Finish => &self.finish,
        };
        *values = vec![function.call(values.iter(), fuel)?];
        Ok(())
    }
}
