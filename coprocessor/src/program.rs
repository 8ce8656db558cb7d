//! A compiled plan, which turns a batch of rows into a partial result.
use crate::aggregate::Function;
use crate::error::{Fault, QueryError, shortened};
use crate::expr::{Column, Columns, Compiler, Expr, Fuel, Input, Inputs, Patterns, Scope};
use crate::notice::{Marks, Observations, Watch};
use crate::partial::{Groups, Partial, new_states};
use crate::plan::{Layout, Plan};
use crate::profile::{Executor, Stopwatch};
use crate::user_code::{ModulesByName, Step};
use crate::value::{Row, Value};
use indexmap::Equivalent;
use troupe_storage::mvcc::batch::RowRef;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) struct Program {
    pub(crate) layout: Layout,
    pub(crate) inputs: Inputs,
    pub(crate) watches: Vec<Watch>,
    patterns: Patterns,
    /// A row is in the sample if the hash of its key is at most this value.
    max_hash: Option<u64>,
    filter: Option<Expr>,
    /// See [`Layout::expressions`].
    columns: Vec<Expr>,
    /// The argument of each aggregate function.
    arguments: Vec<Expr>,
}

/// A batch that is ready for evaluation.
pub(crate) struct Decoded<'a> {
    /// The number of rows before sampling.
    pub(crate) scanned_rows: usize,
    pub(crate) rows: Vec<RowRef<'a>>,
    pub(crate) inputs: Columns,
}

impl Program {
    pub(crate) fn compile(plan: &Plan, modules: ModulesByName) -> Result<Self, QueryError> {
        let mut layout = plan.layout()?;
        let mut compiler = Compiler::default();
        compiler.modules = modules;
        let filter = plan.filter.as_ref().map(|text| compiler.compile(text)).transpose()?;
        let columns = layout.expressions.iter().map(|text| compiler.compile(text));
        let columns: Vec<Expr> = columns.collect::<Result<_, _>>()?;
        // In SQL, a number here means a column. Sorting by that number would silently do nothing.
        for (text, column) in layout.expressions.iter().zip(&columns) {
            let is_key =
                plan.group_by.contains(text) || plan.order_by.iter().any(|it| it.by == *text);
            if is_key && matches!(column, Expr::Constant(_)) {
                return Err(QueryError::invalid(format!(
                    "cannot sort or group by the constant `{}`; name a column, such as `json.total`",
                    shortened(text)
                )));
            }
        }
        let mut arguments = Vec::new();
        for (position, aggregate) in plan.aggregates.iter().enumerate() {
            // A function without an argument sees every row.
            let text = aggregate.argument.as_deref().unwrap_or("true");
            if aggregate.function == Function::Wasm {
                let (aggregate, argument) = compiler.user_aggregate(text)?;
                layout.user_aggregates.push((position, aggregate));
                arguments.push(argument);
            } else {
                arguments.push(compiler.compile(text)?);
            }
        }
        let max_hash = plan.sample.map(|fraction| (fraction * u64::MAX as f64) as u64);
        let Compiler { inputs, patterns, watches, .. } = compiler;
        let watches = watches.into_iter().collect();
        Ok(Self { layout, inputs, watches, patterns, max_hash, filter, columns, arguments })
    }

    pub(crate) fn needs_values(&self) -> bool {
        self.inputs.iter().any(|input| *input != Input::Key) || self.has_checksum()
    }

    /// Returns whether the program reads fields of every row, and no whole values.
    pub(crate) fn reads_only_fields(&self) -> bool {
        self.inputs.iter().all(|input| matches!(input, Input::Key | Input::Field(_)))
            && self.needs_values()
            && !self.has_checksum()
            && self.max_hash.is_none()
    }

    fn has_checksum(&self) -> bool {
        self.layout.functions.iter().flatten().any(|it| *it == Function::Checksum)
    }

    pub(crate) fn decode<'a>(
        &self,
        batch: &[RowRef<'a>],
        watch: &mut Stopwatch<'_>,
    ) -> Decoded<'a> {
        let mut rows = batch.to_vec();
        if let Some(max_hash) = self.max_hash {
            rows.retain(|row| xxh3_64(row.user_key()) <= max_hash);
            watch.lap(Executor::Sample, rows.len());
        }
        let inputs = self.inputs.decode(&rows);
        watch.lap(Executor::Decode, rows.len());
        Decoded { scanned_rows: batch.len(), rows, inputs }
    }

    pub(crate) fn run(
        &self,
        batch: &Decoded<'_>,
        watch: &mut Stopwatch<'_>,
    ) -> Result<(Partial, Observations), Fault> {
        let marks = vec![Marks::default(); self.watches.len()];
        for (watched, marks) in self.watches.iter().zip(&marks) {
            if let Watch::Field { input: Some(input), .. } = watched
                && !batch.rows.is_empty()
            {
                marks.note_field(batch.inputs.has_field[*input]);
            }
        }
        let partial = self.evaluate(batch, &marks, watch)?;
        Ok((partial, Observations::new(batch.inputs.not_json.clone(), &marks)))
    }

    fn evaluate(
        &self,
        batch: &Decoded<'_>,
        marks: &[Marks],
        watch: &mut Stopwatch<'_>,
    ) -> Result<Partial, Fault> {
        // Only a single row can fail for lack of fuel, and that must not depend on earlier rows.
        if batch.scanned_rows == 1 {
            self.patterns.reset();
        }
        let (mut rows, fuel) = (batch.rows.clone(), Fuel::for_rows(batch.scanned_rows));
        let mut scope = Scope::new(&batch.inputs.values, rows.len(), &fuel, marks);
        if let Some(filter) = &self.filter {
            let matching = filter.filter(&scope)?;
            scope = scope.select(&matching);
            rows = matching.into_iter().map(|row| rows[row]).collect();
            watch.lap(Executor::Filter, rows.len());
        }
        let columns = Expr::eval_all(&self.columns, &scope)?;
        let Some(functions) = &self.layout.functions else {
            return Ok(self.project(&columns, rows.len(), watch));
        };
        let arguments = Expr::eval_all(&self.arguments, &scope)?;
        let mut partial = Partial::of_groups(aggregate(&rows, &columns, functions, &arguments));
        partial.call_modules(Step::Fold, &self.layout, &fuel)?;
        watch.lap(Executor::Aggregate, partial.len());
        Ok(partial)
    }

    fn project(&self, columns: &[Column<'_>], rows: usize, watch: &mut Stopwatch<'_>) -> Partial {
        let projected = (0..rows).map(|row| row_at(columns, row)).collect();
        watch.lap(Executor::Project, rows);
        let partial = Partial::of_rows(projected, &self.layout);
        if !self.layout.is_streaming() {
            watch.lap(Executor::TopN, partial.len());
        }
        partial
    }
}

fn row_at(columns: &[Column<'_>], row: usize) -> Row {
    columns.iter().map(|column| column.get(row).clone()).collect()
}

/// Finds the group of each row, and then updates the states one function at a time.
fn aggregate(
    rows: &[RowRef<'_>],
    keys: &[Column<'_>],
    functions: &[Function],
    arguments: &[Column<'_>],
) -> Groups {
    let (mut groups, mut key) = (Groups::new(), BorrowedKey(Vec::new()));
    let find_group = |row| {
        key.0.clear();
        key.0.extend(keys.iter().map(|column| column.get(row)));
        let known = groups.get_index_of(&key);
        known.unwrap_or_else(|| groups.insert_full(row_at(keys, row), new_states(functions)).0)
    };
    let group_of: Vec<usize> = (0..rows.len()).map(find_group).collect();
    for (i, (function, argument)) in functions.iter().zip(arguments).enumerate() {
        for (row, group) in group_of.iter().enumerate() {
            groups[*group][i].add(*function, rows[row], argument.get(row));
        }
    }
    groups
}

/// Looks up a group without copying its key. It hashes like the [`Row`] with the same values.
#[derive(Hash)]
struct BorrowedKey<'a>(Vec<&'a Value>);

impl Equivalent<Row> for BorrowedKey<'_> {
    fn equivalent(&self, key: &Row) -> bool {
        self.0.iter().copied().eq(key)
    }
}
