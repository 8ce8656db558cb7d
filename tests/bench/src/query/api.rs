//! The benchmark's requests to Troupe. They go to one node, over keep-alive connections.
use super::Answer;
use super::orders::{self, Order};
use super::results::Explanation;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;
use std::ops::Range;
use std::time::Duration;
use troupe_ctl::api::http_client;
use troupe_terminal::CliError;

/// The largest page that the default limits allow.
const PAGE_ROWS: u32 = 10_000;
const PUT_RETRIES: u32 = 5;
const PUT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct Groups {
    rows: Vec<(String, u64, f64)>,
}

#[derive(Deserialize)]
struct Explained {
    explain: Explanation,
}

#[derive(Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    items: Vec<Item<'a>>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Item<'a> {
    #[serde(borrow)]
    value: Document<'a>,
}

#[derive(Deserialize)]
struct Document<'a> {
    #[serde(borrow)]
    json: Order<'a>,
}

/// A client of one node.
pub struct Api {
    client: reqwest::Client,
    address: String,
}

impl Api {
    /// Creates a client for `address`, such as `127.0.0.1:20180`.
    pub fn new(address: &str) -> Result<Self, CliError> {
        // A request on a connection that has been idle for long could arrive just as the node closes it.
        let client = http_client(None)?.pool_idle_timeout(Duration::from_secs(2));
        Ok(Self { client: client.build().map_err(failed)?, address: address.into() })
    }

    /// Writes orders in one batch. Retries, because a bulk load can overload the cluster.
    pub async fn put(&self, ids: Range<u32>) -> Result<(), CliError> {
        let item = |id| json!({ "key": orders::key(id), "value": orders::document(id) });
        let body = json!({ "items": ids.map(item).collect::<Vec<_>>() });
        for _ in 0..PUT_RETRIES {
            if self.post("/v1/kv/put", &body).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(PUT_PAUSE).await;
        }
        self.post("/v1/kv/put", &body).await.map(drop)
    }

    /// Computes the aggregate in the cluster.
    pub async fn query(&self, plan: serde_json::Value) -> Result<Answer, CliError> {
        let body = self.post("/v1/query", &plan).await?;
        let rows = parse::<Groups>(&body)?.rows.into_iter();
        let totals = rows.map(|(country, count, sum)| (country, (count, orders::cents(sum))));
        Ok(Answer { totals: totals.collect(), bytes: body.len() })
    }

    /// Runs the query without the cache, and returns what it cost.
    pub async fn explain(&self) -> Result<Explanation, CliError> {
        let mut plan = orders::plan(false);
        plan["explain"] = true.into();
        Ok(parse::<Explained>(&self.post("/v1/query", &plan).await?)?.explain)
    }

    /// Fetches all rows and computes the aggregate here. Parses each page once, without copies.
    pub async fn scan(&self) -> Result<Answer, CliError> {
        let mut request = json!({ "prefix": orders::PREFIX, "limit": PAGE_ROWS, "enc": "json" });
        let mut answer = Answer::default();
        loop {
            let body = self.post("/v1/kv/scan", &request).await?;
            let page: Page = parse(&body)?;
            answer.bytes += body.len();
            page.items.iter().for_each(|item| item.value.json.add_to(&mut answer.totals));
            let Some(cursor) = page.next_cursor else { return Ok(answer) };
            request["cursor"] = cursor.into();
        }
    }

    async fn post(&self, path: &str, body: &serde_json::Value) -> Result<Bytes, CliError> {
        let url = format!("http://{}{path}?timeout=25s", self.address);
        let response = self.client.post(url).json(body).send().await.map_err(failed)?;
        let (status, body) = (response.status(), response.bytes().await.map_err(failed)?);
        if !status.is_success() {
            let problem = String::from_utf8_lossy(&body);
            return Err(CliError::Failed(format!("{path} returned {status}: {problem}")));
        }
        Ok(body)
    }
}

fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, CliError> {
    serde_json::from_slice(body).map_err(|error| CliError::BadResponse(error.to_string()))
}

fn failed(error: reqwest::Error) -> CliError {
    CliError::Failed(format!("a request failed: {error}"))
}
