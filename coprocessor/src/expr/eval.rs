//! Evaluates an expression one column at a time. An operand that a row does not need, such as the
//! right side of `false && …`, is not evaluated for that row, so it cannot fail there.
use super::{Expr, functions};
use crate::document;
use crate::error::Fault;
use crate::notice::Marks;
use crate::value::Value;
use crate::wasm::Sandbox;
use std::cell::{Cell, RefCell};
use troupe_types::Footprint;

/// The fuel for a single row. Each value costs its size, so this bounds both time and memory.
const ROW_FUEL_BYTES: u64 = 64 << 20;
/// A batch of several rows gets less, because its work is wasted if it has to be retried in parts.
const BATCH_FUEL_BYTES: u64 = 16 << 20;
/// The instructions that modules may execute for a batch, and for one pass over all groups.
const BATCH_INSTRUCTIONS: u64 = 30_000_000;
const GROUPS_INSTRUCTIONS: u64 = 300_000_000;

/// The work that a batch may still do.
pub(crate) struct Fuel {
    bytes: Cell<u64>,
    pub(crate) sandbox: RefCell<Sandbox>,
}

impl Fuel {
    fn new(bytes: u64, instructions: u64) -> Self {
        Self { bytes: Cell::new(bytes), sandbox: RefCell::new(Sandbox::new(instructions)) }
    }

    pub(crate) fn for_rows(rows: usize) -> Self {
        Self::new(if rows == 1 { ROW_FUEL_BYTES } else { BATCH_FUEL_BYTES }, BATCH_INSTRUCTIONS)
    }

    pub(crate) fn for_groups() -> Self {
        Self::new(ROW_FUEL_BYTES, GROUPS_INSTRUCTIONS)
    }

    pub(crate) fn burn(&self, bytes: u64) -> Result<(), Fault> {
        self.bytes.get().checked_sub(bytes).map(|left| self.bytes.set(left)).ok_or(Fault::OutOfFuel)
    }
}

/// The rows that an expression is evaluated for.
pub(crate) struct Scope<'a> {
    /// Invariant: not empty, and all levels have the same number of rows.
    levels: Vec<Level<'a>>,
    fuel: &'a Fuel,
    /// One for each watch of the plan.
    marks: &'a [Marks],
}

struct Level<'a> {
    columns: &'a [Vec<Value>],
    /// For each row of the scope, its position in `columns`.
    rows: Vec<usize>,
}

/// An expression's value for each row of a scope.
pub(crate) enum Column<'a> {
    Constant(&'a Value),
    Picked { values: &'a [Value], rows: &'a [usize] },
    Computed(Vec<Value>),
}

impl Column<'_> {
    pub(crate) fn get(&self, row: usize) -> &Value {
        match self {
            Self::Constant(value) => value,
            Self::Picked { values, rows } => &values[rows[row]],
            Self::Computed(values) => &values[row],
        }
    }
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        inputs: &'a [Vec<Value>],
        rows: usize,
        fuel: &'a Fuel,
        marks: &'a [Marks],
    ) -> Self {
        Self { levels: vec![Level { columns: inputs, rows: (0..rows).collect() }], fuel, marks }
    }

    fn len(&self) -> usize {
        self.levels[0].rows.len()
    }

    /// Returns a scope with the given rows of this one. Rows may repeat.
    pub(crate) fn select(&self, rows: &[usize]) -> Self {
        let select = |level: &Level<'a>| Level {
            columns: level.columns,
            rows: rows.iter().map(|row| level.rows[*row]).collect(),
        };
        Self {
            levels: self.levels.iter().map(select).collect(),
            fuel: self.fuel,
            marks: self.marks,
        }
    }

    fn rows_where(&self, holds: impl Fn(usize) -> bool) -> Vec<usize> {
        (0..self.len()).filter(|row| holds(*row)).collect()
    }

    fn map(&self, value: impl Fn(usize) -> Result<Value, Fault>) -> Result<Vec<Value>, Fault> {
        let mut values = Vec::with_capacity(self.len());
        for row in 0..self.len() {
            values.push(value(row)?);
        }
        Ok(values)
    }
}

impl Expr {
    /// Returns the rows for which the expression is true.
    pub(crate) fn filter(&self, scope: &Scope<'_>) -> Result<Vec<usize>, Fault> {
        let truths = self.eval(scope)?;
        Ok(scope.rows_where(|row| truths.get(row).as_bool() == Some(true)))
    }

    pub(crate) fn eval<'a>(&'a self, scope: &'a Scope<'a>) -> Result<Column<'a>, Fault> {
        let column = self.eval_unmetered(scope)?;
        scope.fuel.burn((0..scope.len()).map(|row| column.get(row).footprint()).sum())?;
        Ok(column)
    }

    pub(crate) fn eval_all<'a>(
        all: &'a [Self],
        scope: &'a Scope<'a>,
    ) -> Result<Vec<Column<'a>>, Fault> {
        all.iter().map(|expression| expression.eval(scope)).collect()
    }

    fn eval_unmetered<'a>(&'a self, scope: &'a Scope<'a>) -> Result<Column<'a>, Fault> {
        let computed = match self {
            Self::Constant(value) => return Ok(Column::Constant(value)),
            Self::Column { level, index } => {
                let Level { columns, rows } = &scope.levels[*level];
                return Ok(Column::Picked { values: &columns[*index], rows });
            }
            Self::Unary(function, operand) => {
                let operand = operand.eval(scope)?;
                scope.map(|row| function(operand.get(row)))
            }
            Self::Binary(function, operands) => {
                let (left, right) = (operands[0].eval(scope)?, operands[1].eval(scope)?);
                scope.map(|row| function(left.get(row), right.get(row)))
            }
            Self::Compare(function, operands, watch) => {
                let (left, right) = (operands[0].eval(scope)?, operands[1].eval(scope)?);
                scope.map(|row| {
                    let result = function(left.get(row), right.get(row))?;
                    if result.is_null() {
                        scope.marks[*watch].note_comparison(left.get(row), right.get(row));
                    }
                    Ok(result)
                })
            }
            Self::Member(object, name, watch) => {
                let (object, marks) = (object.eval(scope)?, watch.map(|it| &scope.marks[it]));
                scope.map(|row| Ok(member(object.get(row), name, marks)))
            }
            Self::Wasm(function, arguments) => {
                let arguments = Self::eval_all(arguments, scope)?;
                scope.map(|row| function.call(arguments.iter().map(|it| it.get(row)), scope.fuel))
            }
            Self::Matches(pattern, operand) => {
                let operand = operand.eval(scope)?;
                scope.map(|row| match operand.get(row).as_text() {
                    Some(text) => pattern.is_match(text, scope.fuel).map(Value::Bool),
                    None => Ok(Value::Null),
                })
            }
            Self::InList(constants, operand, watch) => {
                let operand = operand.eval(scope)?;
                scope.map(|row| {
                    let result = functions::is_among(operand.get(row), constants);
                    if result.is_null()
                        && let Some(constant) = constants.last()
                    {
                        scope.marks[*watch].note_comparison(operand.get(row), constant);
                    }
                    Ok(result)
                })
            }
            Self::In(operands) => {
                let (wanted, container) = (operands[0].eval(scope)?, operands[1].eval(scope)?);
                scope.map(|row| functions::is_in(wanted.get(row), container.get(row), scope.fuel))
            }
            Self::Logic { decisive, operands } => logic(*decisive, operands, scope),
            Self::Quantifier { decisive, array, test } => quantify(*decisive, array, test, scope),
            Self::Conditional(operands) => choose(operands, scope),
        };
        computed.map(Column::Computed)
    }
}

fn member(object: &Value, name: &str, marks: Option<&Marks>) -> Value {
    let found = match object {
        // The object's own field gets the notice.
        Value::Null => return Value::Null,
        Value::Json(json) => document::member(json, name.as_bytes()),
        Value::Bool(_) | Value::Number(_) | Value::Text(_) => None,
    };
    if let Some(marks) = marks {
        marks.note_field(found.is_some());
    }
    found.map_or(Value::Null, document::value_of)
}

/// SQL's three-valued `OR` if `decisive` is true, otherwise its `AND`.
fn and_or(decisive: bool, a: &Value, b: &Value) -> Value {
    match (a.as_bool(), b.as_bool()) {
        (a, b) if a == Some(decisive) || b == Some(decisive) => Value::Bool(decisive),
        (Some(_), Some(_)) => Value::Bool(!decisive),
        _ => Value::Null,
    }
}

fn logic(
    decisive: bool,
    [left, right]: &[Expr; 2],
    scope: &Scope<'_>,
) -> Result<Vec<Value>, Fault> {
    let left = left.eval(scope)?;
    let undecided = scope.rows_where(|row| left.get(row).as_bool() != Some(decisive));
    let inner = scope.select(&undecided);
    let right = right.eval(&inner)?;
    let mut results = vec![Value::Bool(decisive); scope.len()];
    for (i, row) in undecided.into_iter().enumerate() {
        results[row] = and_or(decisive, left.get(row), right.get(i));
    }
    Ok(results)
}

fn choose(
    [condition, then, otherwise]: &[Expr; 3],
    scope: &Scope<'_>,
) -> Result<Vec<Value>, Fault> {
    let condition = condition.eval(scope)?;
    let mut results = vec![Value::Null; scope.len()];
    for (branch, is_then) in [(then, true), (otherwise, false)] {
        let rows = scope.rows_where(|row| (condition.get(row).as_bool() == Some(true)) == is_then);
        let inner = scope.select(&rows);
        let values = branch.eval(&inner)?;
        for (i, row) in rows.into_iter().enumerate() {
            results[row] = values.get(i).clone();
        }
    }
    Ok(results)
}

/// Evaluates `test` once, in a scope with one row for each element of each array.
fn quantify(
    decisive: bool,
    array: &Expr,
    test: &Expr,
    scope: &Scope<'_>,
) -> Result<Vec<Value>, Fault> {
    let arrays = array.eval(scope)?;
    let mut results = vec![Value::Null; scope.len()];
    let (mut owners, mut variable) = (Vec::new(), Vec::new());
    for (row, result) in results.iter_mut().enumerate() {
        let Value::Json(json) = arrays.get(row) else { continue };
        let Some(elements) = document::elements(json) else { continue };
        *result = Value::Bool(!decisive);
        for element in elements.into_iter().map(document::value_of) {
            // Each level of the scope also stores a position for the element.
            scope
                .fuel
                .burn(element.footprint() + (scope.levels.len() * size_of::<usize>()) as u64)?;
            owners.push(row);
            variable.push(element);
        }
    }
    let (mut inner, columns) = (scope.select(&owners), [variable]);
    inner.levels.push(Level { columns: &columns, rows: (0..owners.len()).collect() });
    let truths = test.eval(&inner)?;
    for (i, row) in owners.into_iter().enumerate() {
        results[row] = and_or(decisive, &results[row], truths.get(i));
    }
    Ok(results)
}
