//! Translates CEL's syntax tree.
use super::functions::{self, Binary, Unary};
use super::inputs::{Input, Inputs};
use super::names::{name_of, quote_fields};
use super::parse::{MAX_DEPTH, decimal, parse};
use super::{Expr, Patterns};
use crate::aggregate::Function;
use crate::error::{QueryError, shortened};
use crate::notice::Watch;
use crate::number::Number;
use crate::user_code::{ModulesByName, UserAggregate, UserFunction};
use crate::value::Value;
use crate::wasm::Module;
use cel::common::ast::{
    CallExpr, ComprehensionExpr, Expr as Syntax, IdedExpr, LiteralValue, SelectExpr, operators,
};
use indexmap::IndexSet;
use std::sync::Arc;
use troupe_types::plain_json::member_access;

/// Maximum number of columns that a plan decodes. They cost memory before any fuel is burnt.
const MAX_INPUTS: usize = 256;

/// Compiles the expressions of one plan.
#[derive(Default)]
pub(crate) struct Compiler {
    pub(crate) inputs: Inputs,
    pub(crate) patterns: Patterns,
    pub(crate) modules: ModulesByName,
    pub(crate) watches: IndexSet<Watch>,
    /// The expression that is being compiled, as notices quote it.
    quoted: String,
    /// The variables of the enclosing quantifiers, outermost first.
    variables: Vec<String>,
    depth: u16,
}

/// An expression, or a message that says why the text is not one.
type Compiled<T = Expr> = Result<T, String>;

impl Compiler {
    pub(crate) fn compile(&mut self, text: &str) -> Result<Expr, QueryError> {
        self.quoted = shortened(text);
        let compiled = parse(text).and_then(|tree| self.translate(&tree));
        compiled.map_err(|why| invalid(text, &self.suggest_quotes(text).unwrap_or(why)))
    }

    /// Returns advice if `text` is invalid only because it has fields such as `json.first-name`.
    fn suggest_quotes(&mut self, text: &str) -> Option<String> {
        let (quoted, fields) = quote_fields(text);
        if fields.is_empty() || parse(&quoted).and_then(|tree| self.translate(&tree)).is_err() {
            return None;
        }
        Some(format!(
            "a field needs quotes unless its name has only ASCII letters, digits and `_`; write `{}`",
            shortened(&fields.join("` and `"))
        ))
    }

    /// Compiles `wasm.MODULE.NAME(argument)` as an aggregate.
    pub(crate) fn user_aggregate(
        &mut self,
        text: &str,
    ) -> Result<(UserAggregate, Expr), QueryError> {
        self.quoted = shortened(text);
        let compiled = parse(text).and_then(|tree| {
            if let Syntax::Call(call) = &tree.expr
                && let (Some(module), [argument]) = (self.module_of(call), &call.args[..])
            {
                return Ok((
                    UserAggregate::new(module, &call.func_name)?,
                    self.translate(argument)?,
                ));
            }
            Err("a module's aggregate takes one argument, as in {\"wasm.MODULE.NAME\":EXPRESSION}"
                .to_owned())
        });
        compiled.map_err(|why| invalid(text, &why))
    }

    fn module_of(&self, call: &CallExpr) -> Option<&Arc<Module>> {
        let Syntax::Select(select) = &call.target.as_ref()?.expr else { return None };
        let is_wasm = matches!(&select.operand.expr, Syntax::Ident(root) if root == "wasm");
        self.modules.get(&select.field).filter(|_| is_wasm)
    }

    fn translate(&mut self, tree: &IdedExpr) -> Compiled {
        if self.depth == MAX_DEPTH {
            return Err(format!("the expression is nested more than {MAX_DEPTH} levels deep"));
        }
        self.depth += 1;
        let expr = match &tree.expr {
            Syntax::Literal(literal) => Ok(Expr::Constant(constant(literal))),
            Syntax::Ident(name) => self.name(name),
            Syntax::Select(select) => self.select(select),
            Syntax::Call(call) => self.call(call),
            Syntax::Comprehension(comprehension) => self.quantifier(comprehension),
            Syntax::List(_) => Err("a list is allowed only after `in`".to_owned()),
            Syntax::Map(_) | Syntax::Struct(_) | Syntax::Unspecified => {
                Err("maps and messages cannot be constructed".to_owned())
            }
        };
        self.depth -= 1;
        expr
    }

    fn name(&mut self, name: &str) -> Compiled {
        if let Some(position) = self.variables.iter().rposition(|it| it == name) {
            return Ok(Expr::Column { level: position + 1, index: 0 });
        }
        match name {
            "key" => self.input(Input::Key),
            "value" => self.input(Input::Value),
            "json" => self.input(Input::Document),
            "wasm" => Err("call a module as `wasm.MODULE.FUNCTION(…)`".to_owned()),
            "NULL" | "TRUE" | "FALSE" => Err(format!("write `{}`", name.to_lowercase())),
            _ => Err(format!(
                "unknown name `{0}`; write `json.{0}` for a field, or `'{0}'` for a string",
                shortened(name)
            )),
        }
    }

    fn input(&mut self, input: Input) -> Compiled {
        match self.inputs.index_of(input) {
            index @ ..MAX_INPUTS => Ok(Expr::Column { level: 0, index }),
            _ => Err(format!("a query may read at most {MAX_INPUTS} fields")),
        }
    }

    fn select(&mut self, SelectExpr { operand, field, test }: &SelectExpr) -> Compiled {
        let field = self.field(operand, field)?;
        Ok(if *test { unary(functions::is_not_null, field) } else { field })
    }

    fn field(&mut self, object: &IdedExpr, name: &str) -> Compiled {
        if let Syntax::Ident(root) = &object.expr
            && !self.variables.contains(root)
        {
            match root.as_str() {
                "json" => {
                    let input = Input::Field(name.to_owned());
                    let index = self.inputs.index_of(input.clone());
                    self.watch_field(object, name, Some(index));
                    return self.input(input);
                }
                "key" | "value" => {
                    return Err(format!(
                        "`{root}` is a string and has no fields; write `json.{}`",
                        shortened(name)
                    ));
                }
                _ => {}
            }
        }
        let translated = Box::new(self.translate(object)?);
        Ok(Expr::Member(translated, name.to_owned(), self.watch_field(object, name, None)))
    }

    /// Returns the position of the watch. A member of a computed object has no name, and gets none.
    fn watch_field(
        &mut self,
        object: &IdedExpr,
        name: &str,
        input: Option<usize>,
    ) -> Option<usize> {
        let name = shortened(&(name_of(object)? + &member_access(name)));
        Some(self.watches.insert_full(Watch::Field { name, input }).0)
    }

    fn watch_comparison(&mut self, operands: [Option<&IdedExpr>; 2]) -> usize {
        let operands = operands.map(|operand| Some(shortened(&name_of(operand?)?)));
        self.watches.insert_full(Watch::Comparison { expression: self.quoted.clone(), operands }).0
    }

    fn call(&mut self, call: &CallExpr) -> Compiled {
        if let Some(module) = self.module_of(call) {
            let function = UserFunction::new(module, call.func_name.clone())?;
            let arguments = call.args.iter().map(|argument| self.translate(argument));
            return Ok(Expr::Wasm(function, arguments.collect::<Compiled<_>>()?));
        }
        let operands: Vec<&IdedExpr> =
            call.target.as_deref().into_iter().chain(&call.args).collect();
        match (call.func_name.as_str(), operands.as_slice()) {
            (name @ (operators::LOGICAL_OR | operators::LOGICAL_AND), [a, b]) => {
                let operands = Box::new([self.translate(a)?, self.translate(b)?]);
                Ok(Expr::Logic { decisive: name == operators::LOGICAL_OR, operands })
            }
            (operators::CONDITIONAL, [a, b, c]) => Ok(Expr::Conditional(Box::new([
                self.translate(a)?,
                self.translate(b)?,
                self.translate(c)?,
            ]))),
            (name @ (operators::EQUALS | operators::NOT_EQUALS), [a, b])
                if is_null(a) || is_null(b) =>
            {
                let test = if name == operators::EQUALS {
                    functions::is_null
                } else {
                    functions::is_not_null
                };
                Ok(unary(test, self.translate(if is_null(a) { b } else { a })?))
            }
            (operators::INDEX, [object, at]) => match string(at) {
                Some(name) => self.field(object, name),
                None => self.function(operators::INDEX, &operands),
            },
            (operators::IN, [wanted, IdedExpr { expr: Syntax::List(list), .. }]) => {
                let constants = list.elements.iter().map(|element| match &element.expr {
                    Syntax::Literal(literal) => Ok(constant(literal)),
                    _ => Err("the list after `in` may contain only literals".to_owned()),
                });
                Ok(Expr::InList(
                    constants.collect::<Compiled<_>>()?,
                    Box::new(self.translate(wanted)?),
                    self.watch_comparison([Some(*wanted), None]),
                ))
            }
            (operators::IN, [wanted, container]) => {
                Ok(Expr::In(Box::new([self.translate(wanted)?, self.translate(container)?])))
            }
            ("matches", [text, pattern]) => {
                let pattern =
                    string(pattern).ok_or("the pattern of `matches` must be a string literal")?;
                Ok(Expr::Matches(self.patterns.add(pattern)?, Box::new(self.translate(text)?)))
            }
            ("substring", [text, start, end]) => {
                let prefix = binary(functions::prefix, self.translate(text)?, self.translate(end)?);
                Ok(binary(functions::suffix, prefix, self.translate(start)?))
            }
            (name, operands) => self.function(name, operands),
        }
    }

    fn function(&mut self, name: &str, operands: &[&IdedExpr]) -> Compiled {
        match (functions::unary(name), functions::binary(name), operands) {
            (Some(function), _, [a]) => Ok(unary(function, self.translate(a)?)),
            (_, Some(function), [a, b]) if functions::is_comparison(name) => {
                let operands = Box::new([self.translate(a)?, self.translate(b)?]);
                Ok(Expr::Compare(function, operands, self.watch_comparison([Some(*a), Some(*b)])))
            }
            (_, Some(function), [a, b]) => {
                Ok(binary(function, self.translate(a)?, self.translate(b)?))
            }
            _ if Function::ALL.iter().any(|it| it.name().eq_ignore_ascii_case(name)) => {
                Err(format!("`{name}` is an aggregate; use it in `agg`"))
            }
            _ if functions::NAMES.contains(&name) => {
                Err(format!("wrong number of arguments for `{name}`"))
            }
            _ => Err(format!(
                "unknown function `{}`; use one of {}",
                shortened(name),
                functions::NAMES.join(", ")
            )),
        }
    }

    /// The parser expands `a.exists(x, test)` into a loop whose step is `result || test`, and `all` likewise with `&&`.
    fn quantifier(&mut self, expansion: &ComprehensionExpr) -> Compiled {
        let unsupported =
            || "of the macros, only `has`, `exists` and `all` are supported".to_owned();
        let Syntax::Call(step) = &expansion.loop_step.expr else { return Err(unsupported()) };
        let (decisive, test) = match (step.func_name.as_str(), step.args.as_slice()) {
            (operators::LOGICAL_OR, [_, test]) => (true, test),
            (operators::LOGICAL_AND, [_, test]) => (false, test),
            _ => return Err(unsupported()),
        };
        let array = Box::new(self.translate(&expansion.iter_range)?);
        self.variables.push(expansion.iter_var.clone());
        let test = self.translate(test);
        self.variables.pop();
        Ok(Expr::Quantifier { decisive, array, test: Box::new(test?) })
    }
}

fn invalid(text: &str, why: &str) -> QueryError {
    QueryError::invalid(format!("in `{}`: {why}", shortened(text)))
}

pub(crate) fn constant(literal: &LiteralValue) -> Value {
    let number = |number: Option<Number>| number.map_or(Value::Null, Value::Number);
    match literal {
        LiteralValue::Null => Value::Null,
        LiteralValue::Boolean(truth) => Value::Bool(**truth),
        LiteralValue::Int(int) => Value::int(**int),
        LiteralValue::UInt(int) => number(Number::parse(&int.inner().to_string())),
        LiteralValue::Double(float) => number(decimal(**float)),
        LiteralValue::String(text) => Value::Text(text.inner().into()),
        LiteralValue::Bytes(bytes) => Value::Text(bytes.inner().into()),
    }
}

pub(crate) fn string(tree: &IdedExpr) -> Option<&str> {
    if let Syntax::Literal(LiteralValue::String(text)) = &tree.expr {
        Some(text.inner())
    } else {
        None
    }
}

fn is_null(tree: &IdedExpr) -> bool {
    matches!(tree.expr, Syntax::Literal(LiteralValue::Null))
}

fn unary(function: Unary, operand: Expr) -> Expr {
    Expr::Unary(function, Box::new(operand))
}

fn binary(function: Binary, left: Expr, right: Expr) -> Expr {
    Expr::Binary(function, Box::new([left, right]))
}
