//! Queues: taking the first rows of a prefix.
use crate::client::{Client, millis, parse, post};
use crate::error::{Error, Result};
use crate::http::{ApiRequest, Backoff, GaveUp, Safety};
use crate::row::{Decoded, Row, RowReply, encoded, rows};
use crate::transaction::{Attempt, Transaction};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use troupe_json::take::TakeBody;

/// How long each request waits for rows that this client may have locked itself.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// How long the locks of a transaction outlast the node that owned it, with a margin.
const DEAD_OWNERS_LOCKS: Duration = Duration::from_secs(25);
/// Half of the longest request that a node accepts by default.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The rows to take: the first with a prefix that no other worker holds.
#[derive(Clone, Debug)]
#[must_use]
pub struct Take {
    prefix: Vec<u8>,
    limit: u64,
    wait: Duration,
    hold: Duration,
}

impl Take {
    /// Takes one row, if there is one.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let hold = Duration::from_secs(30);
        Self { prefix: prefix.as_ref().to_vec(), limit: 1, wait: Duration::ZERO, hold }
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
    stopped_by: String,
    next_start: Option<Decoded>,
    txn: Option<String>,
}

impl Client {
    /// Deletes and returns rows. A lost response loses none, but a crash of this process does:
    /// [`Client::process`] prevents that.
    ///
    /// With your own idempotency key, the call waits for at most half of `attempt_timeout`.
    pub async fn take(&self, take: &Take) -> Result<Vec<Row>> {
        let (began, mut start) = (Instant::now(), None);
        loop {
            let wait = take.wait.saturating_sub(began.elapsed());
            let taken: Taken = self.send_keyed(self.take_request(take, None, start, wait)?).await?;
            start = taken.next_start;
            let may_go_on = start.is_some() || began.elapsed() < take.wait;
            if !taken.items.is_empty() || !may_go_on || self.idempotency_key.is_some() {
                return Ok(rows(taken.items));
            }
        }
    }

    /// Takes rows in a transaction, and calls `work` with both. The commit deletes the rows together with the
    /// writes of `work`. After an error or a crash, they return to the queue.
    ///
    /// Returns `None` if there were no rows, or other workers hold them all. As with [`Client::transact`], `work`
    /// may be called again. If a failed attempt of this client may have left rows locked, the call waits for
    /// them to be freed.
    pub async fn process<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        take: &Take,
        mut work: impl FnMut(Transaction, Vec<Row>) -> F,
    ) -> Result<Option<T>, E> {
        self.refuse_idempotency_key()?;
        let (began, mut backoff) = (Instant::now(), None);
        while let Some((id, rows)) = self.hold_rows(take, began, backoff.is_some()).await? {
            let backoff = backoff.get_or_insert_with(|| Backoff::new(self.timeout));
            let mut attempt = Attempt::new(self, id);
            let result = work(attempt.txn.clone(), rows).await;
            let finished = attempt.finish(result, backoff).await;
            if attempt.may_leave_locks {
                self.note_lost_hold(take);
            }
            if let Some(done) = finished? {
                return Ok(Some(done));
            }
        }
        Ok(None)
    }

    /// Returns a new transaction, and the rows that it holds.
    async fn hold_rows(
        &self,
        take: &Take,
        began: Instant,
        is_retry: bool,
    ) -> Result<Option<(String, Vec<Row>)>> {
        // Even after a conflict, the last attempt frees its rows only a moment later.
        let (mut start, mut may_be_own_lock, mut outage) = (None, is_retry, None);
        loop {
            let wait = take.wait.saturating_sub(began.elapsed());
            let wait = if may_be_own_lock { wait.max(LOCK_WAIT) } else { wait };
            let request = self.take_request(take, Some(take.hold), start.take(), wait)?;
            let taken: Taken = match self.send(&request, Safety::Once).await {
                Ok(reply) => parse(&reply)?,
                Err(GaveUp { last, is_in_doubt: true, .. }) => {
                    self.note_lost_hold(take);
                    let outage = outage.get_or_insert_with(|| Backoff::new(self.timeout));
                    let pause = outage.pause(&last.cause).filter(|_| last.cause.is_transient());
                    // The rows return when the hold ends, so there is no lasting effect.
                    tokio::time::sleep(pause.ok_or_else(|| Error::without_effect(last))?).await;
                    continue;
                }
                Err(gave_up) => return Err(gave_up.into()),
            };
            if let Some(id) = taken.txn {
                return Ok(Some((id, rows(taken.items))));
            }
            may_be_own_lock =
                taken.stopped_by == "locked" && self.lost_holds.may_exist(&take.prefix);
            (start, outage) = (taken.next_start, None);
            if start.is_none() && !may_be_own_lock && began.elapsed() >= take.wait {
                return Ok(None);
            }
        }
    }

    fn note_lost_hold(&self, take: &Take) {
        // A request may be slow to take its rows.
        let length = take.hold.max(DEAD_OWNERS_LOCKS).saturating_add(self.attempt_timeout);
        self.lost_holds.add(&take.prefix, length);
    }

    fn take_request(
        &self,
        take: &Take,
        hold: Option<Duration>,
        start: Option<Decoded>,
        wait: Duration,
    ) -> Result<ApiRequest> {
        let (prefix, start) = (Some(encoded(&take.prefix)), start.map(|start| encoded(start.0)));
        let (limit, hold) = (Some(take.limit), hold.map(millis));
        // A long wait is split up, so that a silent node is still noticed.
        let wait = wait.min(self.timeout.min(self.attempt_timeout) / 2).min(LONGEST_WAIT);
        let request = post("/v1/kv/take", &TakeBody { prefix, start, end: None, limit, hold })?;
        Ok(request.with_query("wait", millis(wait)))
    }
}

/// Until when a client's own failed attempts may keep rows locked, by prefix.
#[derive(Default)]
pub(crate) struct LostHolds(Mutex<BTreeMap<Vec<u8>, Instant>>);

impl LostHolds {
    fn add(&self, prefix: &[u8], length: Duration) {
        let (now, mut all) =
            (Instant::now(), self.0.lock().unwrap_or_else(PoisonError::into_inner));
        all.retain(|_, until| *until > now);
        let until = all.entry(prefix.to_vec()).or_insert(now);
        *until = now.checked_add(length).unwrap_or(now).max(*until);
    }

    fn may_exist(&self, prefix: &[u8]) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(prefix).is_some_and(|until| *until > Instant::now())
    }
}
