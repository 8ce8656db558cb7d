//! What a user asks for, and the layout of the result.
use crate::aggregate::Function;
use crate::error::{QueryError, shortened};
use crate::expr::module_names;
use crate::user_code::UserAggregate;
use crate::value::{Row, Value};
use crate::wasm::Digest;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum total length of a plan's expressions. Each task parses them.
const MAX_TEXT_BYTES: usize = 16 << 10;
/// Maximum number of columns besides `key`, and of columns to sort by.
pub(crate) const MAX_COLUMNS: usize = 64;
/// Maximum number of modules in a plan. A task may have to carry the code of them all.
const MAX_MODULES: usize = 4;

/// A query, apart from its range and snapshot. Expressions are CEL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The fraction of rows to look at, chosen by a hash of the key.
    pub sample: Option<f64>,
    pub filter: Option<String>,
    /// The columns of a query that neither groups nor aggregates. The default is `key` and `value`.
    pub select: Vec<String>,
    pub group_by: Vec<String>,
    pub aggregates: Vec<Aggregate>,
    /// Ties are in key order, or in the order of their groups.
    pub order_by: Vec<Order>,
    /// Maximum number of result rows; at least 1.
    pub limit: Option<u64>,
    pub index: IndexChoice,
    /// Neither use nor fill the Stores' result caches.
    pub skips_cache: bool,
    /// The digest for each of [`Plan::module_names`]. The gateway fills this in.
    pub modules: BTreeMap<String, Digest>,
}

/// Which secondary index a query uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexChoice {
    #[default]
    Automatic,
    None,
    Named(String),
}

/// A call of an aggregate function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aggregate {
    pub function: Function,
    /// Optional for `count`, and absent for `checksum`.
    pub argument: Option<String>,
}

/// One criterion for sorting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The name of a column or, in a query without groups, any expression.
    pub by: String,
    pub descending: bool,
}

/// How partial results are laid out and combined.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// The expressions of a row, or of a group's key. Those that only serve for sorting come last.
    pub(crate) expressions: Vec<String>,
    /// `None` if rows are not grouped.
    pub(crate) functions: Option<Vec<Function>>,
    /// The aggregates of modules, and their positions in `functions`. Set by the compiler.
    pub(crate) user_aggregates: Vec<(usize, UserAggregate)>,
    /// The number of columns that the user sees.
    pub(crate) width: usize,
    /// Columns to sort by, and whether in descending order. Unless this is empty, no two rows tie.
    order: Vec<(usize, bool)>,
    pub(crate) limit: usize,
    /// Only rows that sort after these values of `order` count. Empty if all do.
    pub(crate) after: Row,
}

impl Aggregate {
    fn column(&self) -> String {
        match &self.argument {
            Some(call) if self.function == Function::Wasm => call.clone(),
            Some(argument) => format!("{}({argument})", self.function.name()),
            None => self.function.name().to_owned(),
        }
    }

    fn check(&self) -> Result<(), QueryError> {
        let name = self.function.name();
        match (self.function, &self.argument) {
            (Function::Checksum, Some(_)) => {
                Err(QueryError::invalid("`checksum` takes no expression"))
            }
            (Function::Count | Function::Checksum, _) | (_, Some(_)) => Ok(()),
            (_, None) => Err(QueryError::invalid(format!(
                "`{name}` needs an expression, such as `json.total`"
            ))),
        }
    }
}

impl Plan {
    /// Returns the names of the result's columns.
    #[must_use]
    pub fn columns(&self) -> Vec<String> {
        if self.is_grouped() {
            self.group_by
                .iter()
                .cloned()
                .chain(self.aggregates.iter().map(Aggregate::column))
                .collect()
        } else if self.select.is_empty() {
            vec!["key".to_owned(), "value".to_owned()]
        } else {
            self.select.clone()
        }
    }

    /// Returns the names of the modules that the plan calls.
    ///
    /// # Errors
    /// `PLAN_INVALID`.
    pub fn module_names(&self) -> Result<BTreeSet<&str>, QueryError> {
        self.check()?;
        let names: BTreeSet<_> = self.expressions().flat_map(|text| module_names(text)).collect();
        if names.len() > MAX_MODULES {
            return Err(QueryError::invalid(format!(
                "a query may call at most {MAX_MODULES} modules"
            )));
        }
        Ok(names)
    }

    fn expressions(&self) -> impl Iterator<Item = &String> {
        let arguments = self.aggregates.iter().flat_map(|it| &it.argument);
        let texts = self.filter.iter().chain(&self.select).chain(&self.group_by).chain(arguments);
        texts.chain(self.order_by.iter().map(|it| &it.by))
    }

    fn is_grouped(&self) -> bool {
        !self.group_by.is_empty() || !self.aggregates.is_empty()
    }

    pub(crate) fn layout(&self) -> Result<Layout, QueryError> {
        self.check()?;
        let mut columns = self.columns();
        let width = columns.len();
        let mut order = Vec::new();
        for Order { by, descending } in &self.order_by {
            order.push((self.sort_column(&mut columns, by)?, *descending));
        }
        let limit = self.limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX);
        let functions =
            self.is_grouped().then(|| self.aggregates.iter().map(|it| it.function).collect());
        if self.is_grouped() {
            order.extend((0..self.group_by.len()).map(|column| (column, false)));
            columns.truncate(self.group_by.len());
        } else if !order.is_empty() {
            order.push((self.sort_column(&mut columns, "key")?, false));
        }
        Ok(Layout {
            expressions: columns,
            functions,
            user_aggregates: Vec::new(),
            width,
            order,
            limit,
            after: Row::new(),
        })
    }

    /// Returns the position of `key` in `select`, and adds it if necessary.
    pub(crate) fn select_key(&mut self) -> usize {
        self.select.iter().position(|it| it == "key").unwrap_or_else(|| {
            self.select.push("key".to_owned());
            self.select.len() - 1
        })
    }

    /// Returns the position of the column `name`, and adds it if necessary and possible.
    fn sort_column(&self, columns: &mut Vec<String>, name: &str) -> Result<usize, QueryError> {
        if let Some(position) = columns.iter().position(|column| column == name) {
            return Ok(position);
        }
        if self.is_grouped() {
            let (name, known) = (shortened(name), shortened(&columns.join(", ")));
            return Err(QueryError::invalid(format!(
                "cannot sort by `{name}`; the columns are {known}"
            )));
        }
        columns.push(name.to_owned());
        Ok(columns.len() - 1)
    }

    fn check(&self) -> Result<(), QueryError> {
        // Paging spells out the default columns and adds `key`, which must not make a plan invalid.
        let counted = self.expressions().filter(|it| !matches!(it.as_str(), "key" | "value"));
        let bytes: usize = counted.map(String::len).sum();
        let selected = self.select.len() - usize::from(self.select.iter().any(|it| it == "key"));
        let columns = selected + self.group_by.len() + self.aggregates.len();
        let problem = if bytes > MAX_TEXT_BYTES {
            format!("the expressions have {bytes} bytes in total; the limit is {MAX_TEXT_BYTES}")
        } else if columns.max(self.order_by.len()) > MAX_COLUMNS {
            format!("a query may return or sort by at most {MAX_COLUMNS} columns")
        } else if self.is_grouped() && !self.select.is_empty() {
            "`select` cannot be combined with `group_by` or `agg`, which define the columns"
                .to_owned()
        } else if self.sample.is_some_and(|fraction| !(fraction > 0.0 && fraction <= 1.0)) {
            "`sample` must be above 0 and at most 1".to_owned()
        } else if self.limit == Some(0) {
            "`limit` must be at least 1".to_owned()
        } else {
            return self.aggregates.iter().try_for_each(Aggregate::check);
        };
        Err(QueryError::invalid(problem))
    }
}

impl Layout {
    /// Returns whether the result is in key order, so that rows are final as soon as they are found.
    pub(crate) fn is_streaming(&self) -> bool {
        self.functions.is_none() && self.order.is_empty()
    }

    /// Returns the first column to sort by and whether it is descending, unless it is an aggregate.
    pub(crate) fn first_order(&self) -> Option<(usize, bool)> {
        self.order.first().copied().filter(|(column, _)| *column < self.expressions.len())
    }

    pub(crate) fn sort_columns(&self) -> impl Iterator<Item = usize> {
        self.order.iter().map(|(column, _)| *column)
    }

    pub(crate) fn compare(&self, a: &Row, b: &Row) -> Ordering {
        self.compare_with(a, self.sort_columns().map(|column| &b[column]))
    }

    /// Returns whether `row` sorts after [`Layout::after`], which must not be empty.
    pub(crate) fn is_after(&self, row: &Row) -> bool {
        self.compare_with(row, self.after.iter()).is_gt()
    }

    /// `values` has one value for each column to sort by.
    fn compare_with<'a>(&self, row: &Row, values: impl Iterator<Item = &'a Value>) -> Ordering {
        let mut orders = self.order.iter().zip(values).map(|(&(column, descending), value)| {
            let ascending = row[column].cmp(value);
            if descending { ascending.reverse() } else { ascending }
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}
