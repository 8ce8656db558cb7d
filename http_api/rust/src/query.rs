//! Queries over JSON documents.
use crate::client::{Client, post};
use crate::error::{Error, Result};
use crate::http::Notice;
use crate::row::bound;
use crate::scan::{Items, PAGE_ROWS, paged};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use troupe_json::query::{Argument, Expressions, QueryBody, QueryRange, SortBy, SortOrder};
use troupe_types::Code;

/// Each page of a sorted or grouped query reads the whole range again, so there should be few.
const SORTED_PAGE_ROWS: u64 = 50_000;

/// A query. Its expressions are CEL over `key`, `value` and `json`; see `docs/using/queries.md`.
#[derive(Debug)]
#[must_use]
pub struct Query(pub QueryBody);

impl Query {
    /// Reads the keys that begin with `prefix`. Without [`Query::select`], each row is the key and the value.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let from = QueryRange { prefix: bound(prefix.as_ref()), ..QueryRange::default() };
        Self(QueryBody { from, ..QueryBody::default() })
    }

    /// Keeps the rows for which an expression such as `json.price < 10` is true. Several filters must all hold.
    pub fn filter(self, expression: &str) -> Self {
        let both = |earlier| format!("({earlier}) && ({expression})");
        let filter = Some(self.0.filter.as_ref().map_or_else(|| expression.to_owned(), both));
        Self(QueryBody { filter, ..self.0 })
    }

    /// Chooses the columns.
    pub fn select(self, expressions: impl IntoIterator<Item: Into<String>>) -> Self {
        Self(QueryBody { select: Some(many(expressions)), ..self.0 })
    }

    /// Returns one row for each combination of these values, followed by the aggregates.
    pub fn group_by(self, expressions: impl IntoIterator<Item: Into<String>>) -> Self {
        Self(QueryBody { group_by: Some(many(expressions)), ..self.0 })
    }

    /// Adds a column with the number of rows.
    pub fn count(mut self) -> Self {
        self.0.agg.push([("count".to_owned(), Argument::None {})].into());
        self
    }

    /// Adds a column with an aggregate, such as `sum` of `json.total`.
    pub fn aggregate(mut self, function: &str, expression: &str) -> Self {
        let argument = Argument::Expression(expression.to_owned());
        self.0.agg.push([(function.to_owned(), argument)].into());
        self
    }

    /// Sorts by a column, after those that were given before.
    pub fn ascending(self, column: &str) -> Self {
        self.sort(SortBy::Ascending(column.to_owned()))
    }

    /// Like [`Query::ascending`], with the largest value first.
    pub fn descending(self, column: &str) -> Self {
        self.sort(SortBy::Descending { desc: column.to_owned() })
    }

    fn sort(self, by: SortBy) -> Self {
        let mut order = match self.0.order_by {
            Some(SortOrder::Many(earlier)) => earlier,
            Some(SortOrder::One(earlier)) => vec![earlier],
            None => Vec::new(),
        };
        order.push(by);
        Self(QueryBody { order_by: Some(SortOrder::Many(order)), ..self.0 })
    }

    /// Stops after this many rows.
    pub fn limit(self, rows: u64) -> Self {
        Self(QueryBody { limit: Some(rows), ..self.0 })
    }
}

fn many(expressions: impl IntoIterator<Item: Into<String>>) -> Expressions {
    Expressions::Many(expressions.into_iter().map(Into::into).collect())
}

#[derive(Deserialize)]
struct Page {
    rows: Vec<Box<RawValue>>,
    #[serde(default)]
    notices: Vec<Warning>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Warning {
    message: String,
}

impl Client {
    /// Streams the result of a query, from one snapshot. `T` is a tuple with one element for each column, such as
    /// `(u64,)` for a count, or a `Vec<serde_json::Value>`. A struct is filled by position too, not by name.
    pub fn query<T: DeserializeOwned + Send + 'static>(&self, mut query: Query) -> Items<T> {
        let (client, first, own_size) = (self.clone(), query.0.cursor.take(), query.0.page_size);
        let is_sorted = query.0.order_by.is_some() || query.0.group_by.is_some();
        let tries_large_pages = Arc::new(AtomicBool::new(is_sorted && own_size.is_none()));
        paged(move |cursor| {
            query.0.cursor = cursor.or_else(|| first.clone());
            let [large, usual] = [SORTED_PAGE_ROWS, own_size.unwrap_or(PAGE_ROWS)].map(|rows| {
                query.0.page_size = Some(rows);
                post("/v1/query", &query.0)
            });
            let (client, tries_large_pages) = (client.clone(), tries_large_pages.clone());
            async move {
                let mut page = None;
                if tries_large_pages.load(Relaxed) {
                    match client.request::<Page>(&large?).await {
                        // So many rows of this size do not fit into the node's memory.
                        Err(error) if error.code() == Some(Code::PlanTooCostly) => {
                            tries_large_pages.store(false, Relaxed);
                        }
                        other => page = Some(other?),
                    }
                }
                let page =
                    if let Some(page) = page { page } else { client.request(&usual?).await? };
                for Warning { message } in &page.notices {
                    client.connection.notify(Notice::Query { message });
                }
                let rows = page.rows.iter().map(|row| columns(row)).collect::<Result<_>>()?;
                Ok((rows, page.next_cursor))
            }
        })
    }
}

fn columns<T: DeserializeOwned>(row: &RawValue) -> Result<T> {
    serde_json::from_str(row.get())
        .map_err(|error| Error::Decode(format!("cannot parse a row of the query: {error}")))
}
