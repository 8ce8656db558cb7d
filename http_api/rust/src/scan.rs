//! Scans, as streams that fetch one page at a time.
use crate::client::{Client, lacks, post};
use crate::error::{Error, Result};
use crate::row::{Row, RowReply, bound, rows};
use crate::step::{Step, StepResult};
use crate::transaction::Transaction;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use serde::Deserialize;
use troupe_json::bytes::BytesIn;
use troupe_json::txn::request::{KvScanBody, ScanStep, StepIn};

pub(crate) const PAGE_ROWS: u64 = 1000;

/// The results of a scan or a query. The stream ends after an error.
pub type Items<T> = BoxStream<'static, Result<T>>;

/// The rows to read, in the order of their keys.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Scan {
    prefix: Option<BytesIn>,
    start: Option<BytesIn>,
    end: Option<BytesIn>,
    reverse: bool,
    keys_only: bool,
    limit: Option<u64>,
    at: Option<u64>,
}

impl Scan {
    /// Selects the keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self { prefix: bound(prefix.as_ref()), ..Self::default() }
    }

    /// Selects the keys from `start` up to but excluding `end`. An empty `end` leaves the range open.
    pub fn between(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        Self { start: bound(start.as_ref()), end: bound(end.as_ref()), ..Self::default() }
    }

    /// Begins with the last key.
    pub fn reverse(self) -> Self {
        Self { reverse: true, ..self }
    }

    /// Leaves the values empty.
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }

    /// Stops after this many rows.
    pub fn limit(self, rows: u64) -> Self {
        Self { limit: Some(rows), ..self }
    }

    /// Reads the rows as they were at a version.
    pub fn at(self, version: u64) -> Self {
        Self { at: Some(version), ..self }
    }

    fn page_rows(&self) -> Option<u64> {
        Some(self.limit.unwrap_or(PAGE_ROWS).clamp(1, PAGE_ROWS))
    }

    fn limited(&self, rows: Items<Row>) -> Items<Row> {
        let limit = self.limit.and_then(|limit| limit.try_into().ok());
        rows.take(limit.unwrap_or(usize::MAX)).boxed()
    }
}

impl Client {
    /// Streams rows from one snapshot. If a node fails, the scan continues on another.
    pub fn scan(&self, scan: Scan) -> Items<Row> {
        #[derive(Deserialize)]
        struct Page {
            items: Vec<RowReply>,
            next_cursor: Option<String>,
        }
        let (client, wanted) = (self.clone(), scan.clone());
        scan.limited(paged(move |cursor| {
            let (client, limit) = (client.clone(), wanted.page_rows());
            let Scan { prefix, start, end, reverse, keys_only, at, .. } = wanted.clone();
            let at = at.map(|at| at.to_string());
            let range = KvScanBody { prefix, start, end, ..KvScanBody::default() };
            let body = KvScanBody { limit, reverse, keys_only, cursor, at, ..range };
            async move {
                let page: Page = client.request(&post("/v1/kv/scan", &body)?).await?;
                Ok((rows(page.items), page.next_cursor))
            }
        }))
    }
}

impl Transaction {
    /// Streams rows from the transaction's snapshot, with its own writes.
    pub fn scan(&self, scan: Scan) -> Items<Row> {
        let (txn, wanted) = (self.clone(), scan.clone());
        scan.limited(paged(move |cursor| {
            let (txn, limit) = (txn.clone(), wanted.page_rows());
            let Scan { prefix, start, end, reverse, keys_only, at, .. } = wanted.clone();
            let step = ScanStep { prefix, start, end, limit, reverse, keys_only, cursor };
            async move {
                if at.is_some() {
                    return Err(Error::Invalid("a transaction reads only its own snapshot".into()));
                }
                match txn.step(Step(StepIn::Scan(step))).await? {
                    StepResult::Rows { rows, next_cursor, .. } => Ok((rows, next_cursor)),
                    _ => Err(lacks("rows")),
                }
            }
        }))
    }
}

/// Streams the items of all pages. `fetch` takes a page's cursor, and returns its items and the next cursor.
pub(crate) fn paged<T, F>(mut fetch: impl FnMut(Option<String>) -> F + Send + 'static) -> Items<T>
where
    T: Send + 'static,
    F: Future<Output = Result<(Vec<T>, Option<String>)>> + Send + 'static,
{
    let pages = stream::try_unfold(Some(None), move |cursor| {
        let page = cursor.map(&mut fetch);
        async move {
            let Some(page) = page else { return Ok(None) };
            let (items, next) = page.await?;
            Ok::<_, Error>(Some((stream::iter(items).map(Ok), next.map(Some))))
        }
    });
    pages.try_flatten().boxed()
}
