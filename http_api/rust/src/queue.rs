//! Queues: taking the first rows of a prefix.
use crate::client::{Client, millis, parse, post};
use crate::error::{Error, Result};
use crate::http::{ApiRequest, Backoff, Safety};
use crate::row::{Decoded, Row, RowReply, encoded, rows};
use crate::transaction::{Attempt, Transaction};
use serde::Deserialize;
use std::time::Duration;
use tokio::time::Instant;
use troupe_json::bytes::BytesIn;
use troupe_json::take::TakeBody;

/// The rows to take: the first with a prefix that no other worker holds.
#[derive(Clone, Debug)]
#[must_use]
pub struct Take {
    prefix: BytesIn,
    limit: u64,
    wait: Duration,
    hold: Duration,
}

impl Take {
    /// Takes one row, if there is one.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let hold = Duration::from_secs(30);
        Self { prefix: encoded(prefix), limit: 1, wait: Duration::ZERO, hold }
    }

    /// Takes up to this many rows.
    pub fn limit(self, limit: u64) -> Self {
        Self { limit, ..self }
    }

    /// Waits this long for a row, if there is none.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Sets how long the work of [`Client::process`] may go without a step before its rows return to the queue.
    /// Default: 30 seconds.
    pub fn hold(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }
}

#[derive(Deserialize)]
struct Taken {
    items: Vec<RowReply>,
    next_start: Option<Decoded>,
    txn: Option<String>,
}

impl Client {
    /// Deletes and returns rows. A lost response loses none, but a crash of this process does:
    /// [`Client::process`] prevents that.
    ///
    /// With your own idempotency key, the call waits for at most half of `attempt_timeout`.
    pub async fn take(&self, take: &Take) -> Result<Vec<Row>> {
        Ok(rows(self.wait_for_rows(take, None, Instant::now()).await?.items))
    }

    /// Takes rows in a transaction, and calls `work` with both. The commit deletes the rows together with the
    /// writes of `work`. After an error or a crash, they return to the queue.
    ///
    /// Returns `None` if there were no rows. As with [`Client::transact`], `work` may be called again.
    pub async fn process<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        take: &Take,
        mut work: impl FnMut(Transaction, Vec<Row>) -> F,
    ) -> Result<Option<T>, E> {
        self.refuse_idempotency_key()?;
        let (began, mut backoff) = (Instant::now(), None);
        loop {
            let taken = self.wait_for_rows(take, Some(take.hold), began).await?;
            let Some(id) = taken.txn else { return Ok(None) };
            let backoff = backoff.get_or_insert_with(|| Backoff::new(self.timeout));
            let attempt = Attempt::new(self, id);
            let result = work(attempt.txn.clone(), rows(taken.items)).await;
            if let Some(done) = attempt.finish(result, backoff).await? {
                return Ok(Some(done));
            }
        }
    }

    async fn wait_for_rows(
        &self,
        take: &Take,
        hold: Option<Duration>,
        began: Instant,
    ) -> Result<Taken> {
        // A long wait is split up, so that a silent node is still noticed.
        let longest = self.timeout.min(self.attempt_timeout) / 2;
        let (prefix, limit) = (Some(take.prefix.clone()), Some(take.limit));
        let mut body = TakeBody { prefix, start: None, end: None, limit, hold: hold.map(millis) };
        loop {
            let wait = take.wait.saturating_sub(began.elapsed()).min(longest);
            let request = post("/v1/kv/take", &body)?.with_query("wait", millis(wait));
            let taken = self.send_take(request, hold.is_some()).await?;
            body.start = taken.next_start.as_ref().map(|start| encoded(&start.0));
            let may_go_on = body.start.is_some() || began.elapsed() < take.wait;
            if !taken.items.is_empty() || !may_go_on || self.idempotency_key.is_some() {
                return Ok(taken);
            }
        }
    }

    async fn send_take(&self, request: ApiRequest, is_held: bool) -> Result<Taken> {
        if is_held {
            // If a response is lost, its rows return when the hold ends.
            parse(&self.send(&request, Safety::Read).await?)
        } else {
            self.send_keyed(request).await
        }
    }
}
