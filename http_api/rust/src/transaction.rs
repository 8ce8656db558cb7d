//! Interactive transactions, and the loop that runs one until it has committed exactly once.
//!
//! Steps are never sent again after a lost response, because they could run twice: the work starts over in
//! a new transaction. A commit whose response is lost is followed by a rollback, which either reports the
//! commit or rules it out for good. Only then may the work start over.
use crate::client::{Client, lacks, millis, parse, post, to_json};
use crate::error::{Error, Result};
use crate::http::{ApiRequest, Backoff, Failure, Method, Notice, Safety, path_segment};
use crate::row::Row;
use crate::step::{Step, StepResult};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard};
use troupe_json::txn::request::{BeginBody, OpsBody};
use troupe_types::Code;

/// The transaction has ended without committing.
const ENDED_CODES: [Code; 3] = [Code::TxnExpired, Code::TxnNotFound, Code::TxnRolledBack];

/// The options of an interactive transaction. By default it is optimistic, with snapshot isolation.
#[derive(Debug, Default)]
#[must_use]
pub struct TxnOptions(pub BeginBody);

impl TxnOptions {
    /// Locks keys as they are written or read for update, which suits hot keys and expensive work.
    pub fn pessimistic(self) -> Self {
        Self(BeginBody { mode: Some("pessimistic".to_owned()), ..self.0 })
    }

    /// Also fails the commit if anything that the transaction has read has changed.
    pub fn serializable(self) -> Self {
        Self(BeginBody { isolation: Some("serializable".to_owned()), ..self.0 })
    }

    /// Sets how long the work may go without a step before it is rolled back. Default: 30 seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(BeginBody { ttl: Some(millis(ttl)), ..self.0 })
    }
}

/// One attempt at the work of [`Client::transact`]. Its reads see its own writes.
#[derive(Clone, Debug)]
pub struct Transaction {
    client: Client,
    path: Arc<str>,
    /// Held during a request, because the node runs them one at a time.
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
enum State {
    Open,
    /// A request was begun. If anyone else sees this, it was cancelled, and may or may not have run.
    Asking,
    /// Remembered, because the work may ignore the error.
    Aborted(Failure),
    Ended,
}

impl Transaction {
    /// Reads a key.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Row>> {
        Ok(self.step(Step::get(key)).await?.into_row())
    }

    /// Reads a key. The transaction commits only if nobody else changes it.
    pub async fn get_for_update(&self, key: impl AsRef<[u8]>) -> Result<Option<Row>> {
        Ok(self.step(Step::get_for_update(key)).await?.into_row())
    }

    /// Writes a key.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.step(Step::put(key, value)).await.map(drop)
    }

    /// Writes a key as a JSON document.
    pub async fn put_json(&self, key: impl AsRef<[u8]>, document: &impl Serialize) -> Result<()> {
        self.put(key, to_json(document)?).await
    }

    /// Deletes a key, if it exists.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.step(Step::delete(key)).await.map(drop)
    }

    /// Adds to a decimal integer, and returns the sum. A missing key counts as 0.
    pub async fn add(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64> {
        self.step(Step::add(key, by)).await?.row().ok_or_else(|| lacks("the sum"))?.parse()
    }

    /// Runs any step. After [`Error::Refused`], the transaction continues without it.
    pub async fn step(&self, step: Step) -> Result<StepResult> {
        self.steps([step]).await?.pop().ok_or_else(|| lacks("a result"))
    }

    /// Runs several steps in one request: all of them, or none.
    pub async fn steps(&self, steps: impl IntoIterator<Item = Step>) -> Result<Vec<StepResult>> {
        #[derive(Deserialize)]
        struct Reply {
            results: Vec<StepResult>,
        }
        let body = OpsBody { ops: steps.into_iter().map(|step| step.0).collect() };
        if body.ops.is_empty() {
            return Ok(Vec::new());
        }
        let request = post(format!("{}/ops", self.path), &body)?;
        let mut state = self.state.lock().await;
        state.check_open()?;
        *state = State::Asking;
        let sent = self.client.send(&request, Safety::Once).await;
        *state = State::Open;
        match sent {
            Ok(reply) => Ok(parse::<Reply>(&reply)?.results),
            Err(gave_up) if gave_up.is_in_doubt || may_start_over(&gave_up.last) => {
                *state = State::Aborted(gave_up.last.clone());
                Err(Error::Aborted(Box::new(gave_up.last)))
            }
            Err(gave_up) => Err(gave_up.into()),
        }
    }
}

impl State {
    fn check_open(&self) -> Result<()> {
        let invalid = |text: &str| Err(Error::Invalid(text.to_owned()));
        match self {
            Self::Open => Ok(()),
            Self::Asking => {
                invalid("a step was not awaited to its end, so the transaction cannot commit")
            }
            Self::Aborted(failure) => Err(Error::Aborted(Box::new(failure.clone()))),
            Self::Ended => invalid("the transaction has ended"),
        }
    }
}

fn has_ended(failure: &Failure) -> bool {
    failure.cause.code().is_some_and(|code| ENDED_CODES.contains(&code))
}

fn may_start_over(failure: &Failure) -> bool {
    failure.cause.is_transient() || has_ended(failure)
}

impl Client {
    /// Calls `work` in a transaction, commits, and returns its result. An error rolls the transaction back.
    ///
    /// After a conflict or a node's failure, `work` is called again, so it should have no other effects. At most
    /// one call commits. If this future is dropped, the transaction is rolled back unless it is committing.
    pub async fn transact<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        work: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        self.transact_with(&TxnOptions::default(), work).await
    }

    /// Like [`Client::transact`], with options.
    pub async fn transact_with<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        options: &TxnOptions,
        mut work: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        #[derive(Deserialize)]
        struct Begun {
            txn: String,
        }
        self.refuse_idempotency_key()?;
        let (begin, mut backoff) = (post("/v1/txns", &options.0)?, Backoff::new(self.timeout));
        loop {
            // If a response is lost, the extra transaction holds no locks, and expires.
            let begun = self.send(&begin, Safety::Read).await.map_err(Error::from)?;
            let mut attempt = Attempt::new(self, parse::<Begun>(&begun)?.txn);
            let result = work(attempt.txn.clone()).await;
            if let Some(done) = attempt.finish(result, &mut backoff).await? {
                return Ok(done);
            }
        }
    }

    /// Ignoring the key would let a caller believe that a repeated call is harmless.
    pub(crate) fn refuse_idempotency_key(&self) -> Result<()> {
        let advice = "an interactive transaction cannot have an idempotency key; insert a key of your own in it";
        self.idempotency_key.as_ref().map_or(Ok(()), |_| Err(Error::Invalid(advice.to_owned())))
    }

    /// Returns whether the transaction of an [`Error::OutcomeUnknown`] has committed. If it has not, it never will.
    ///
    /// Call it within 24 hours, and as the user who began the transaction: others cannot see its commit.
    pub async fn settle(&self, txn: &str) -> Result<bool> {
        let rollback = ApiRequest::new(Method::DELETE, path_of(txn));
        let Err(gave_up) = self.send(&rollback, Safety::Read).await else { return Ok(false) };
        match gave_up.last {
            last if last.cause.code() == Some(Code::TxnCommitted) => Ok(true),
            last if has_ended(&last) => Ok(false),
            last => {
                let (last, txn) = (Box::new(last), Some(txn.to_owned()));
                Err(Error::OutcomeUnknown { last, idempotency_key: None, txn })
            }
        }
    }
}

fn path_of(txn: &str) -> String {
    format!("/v1/txns/{}", path_segment(txn))
}

/// Owns a transaction that has begun. Dropping it frees the transaction's locks.
pub(crate) struct Attempt {
    pub(crate) txn: Transaction,
    /// `None` once nothing is left to roll back.
    id: Option<String>,
    /// Whether the node that owns the transaction may have failed, so that its locks have to expire.
    pub(crate) may_leave_locks: bool,
}

impl Attempt {
    pub(crate) fn new(client: &Client, id: String) -> Self {
        let (path, state) = (path_of(&id).into(), Arc::new(Mutex::new(State::Open)));
        let txn = Transaction { client: client.clone(), path, state };
        Self { txn, id: Some(id), may_leave_locks: false }
    }

    /// Commits or rolls back. Returns `None` if the transaction will never commit, and the work should start over.
    pub(crate) async fn finish<T, E: From<Error>>(
        &mut self,
        result: Result<T, E>,
        backoff: &mut Backoff,
    ) -> Result<Option<T>, E> {
        // A step that has outlived the work may never be polled again, so it cannot be waited for.
        let end = |mut state: MutexGuard<'_, State>| std::mem::replace(&mut *state, State::Ended);
        let state = self.txn.state.try_lock().map_or(State::Asking, end);
        let failure = match (state, result) {
            (State::Aborted(failure), _) => failure,
            (State::Open, Ok(done)) => match self.commit().await? {
                None => return Ok(Some(done)),
                Some(failure) => failure,
            },
            (state, result) => {
                self.roll_back().await;
                return result.and_then(|_| Ok(state.check_open().map(|()| None)?));
            }
        };
        self.may_leave_locks |=
            !matches!(failure.cause.code(), Some(Code::WriteConflict | Code::Deadlock));
        self.roll_back().await;
        let Some(pause) = backoff.pause(&failure.cause) else {
            return Err(Error::Unavailable(Box::new(failure)).into());
        };
        self.txn.client.connection.notify(Notice::StartingOver { failure: &failure });
        tokio::time::sleep(pause).await;
        Ok(None)
    }

    /// Returns the failure if the transaction will never commit, but a new one might.
    async fn commit(&mut self) -> Result<Option<Failure>> {
        let client = self.txn.client.clone();
        let request = ApiRequest::new(Method::POST, format!("{}/commit", self.txn.path));
        let Err(gave_up) = client.send(&request, Safety::Once).await else {
            self.id = None;
            return Ok(None);
        };
        if gave_up.is_in_doubt {
            self.may_leave_locks = true;
            let has_committed = client.settle(self.id.as_deref().unwrap_or_default()).await;
            self.id = None;
            Ok((!has_committed?).then_some(gave_up.last))
        } else if may_start_over(&gave_up.last) {
            Ok(Some(gave_up.last))
        } else {
            self.roll_back().await;
            Err(gave_up.into())
        }
    }

    async fn roll_back(&mut self) {
        if let Some(id) = self.id.clone() {
            free_locks(self.txn.client.clone(), id).await;
            self.id = None;
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id.take(), Handle::try_current()) {
            runtime.spawn(free_locks(self.txn.client.clone(), id));
        }
    }
}

/// If this fails, the transaction expires.
async fn free_locks(client: Client, id: String) {
    let limit = client.timeout.min(client.attempt_timeout);
    let _ = tokio::time::timeout(limit, client.settle(&id)).await;
}
