//! The client itself: single keys, and the ways to send a request. Other files add the other calls.
use crate::builder::Builder;
use crate::error::{Error, Result};
use crate::http::{ApiRequest, Body, Connection, GaveUp, Method, Reply, Safety};
use crate::queue::LostHolds;
use crate::row::{Row, encoded};
use crate::step::{Change, Step, StepResult};
use crate::txn::{Txn, TxnResult};
use ring::rand::{SystemRandom, generate};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use troupe_json::txn::numbers::DecimalIn;
use troupe_json::txn::request::KvGetBody;

/// How often a client that is in use looks for a nearer node.
const CHOICE_INTERVAL: Duration = Duration::from_secs(60);

/// A client for a cluster. Clones share their connections, so give one to each task.
#[derive(Clone)]
pub struct Client {
    pub(crate) connection: Arc<Connection>,
    pub(crate) timeout: Duration,
    pub(crate) attempt_timeout: Duration,
    pub(crate) idempotency_key: Option<String>,
    pub(crate) lost_holds: Arc<LostHolds>,
    chosen_at: Arc<Mutex<Option<Instant>>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client for the nodes at `urls`, which are separated by commas. [`Builder`] has more settings.
    pub fn new(urls: impl Into<String>) -> Result<Self> {
        Builder::new(urls).build()
    }

    pub(crate) fn on(connection: Connection, timeout: Duration, attempt_timeout: Duration) -> Self {
        let (connection, lost_holds, chosen_at) =
            (Arc::new(connection), Arc::default(), Arc::default());
        Self { connection, timeout, attempt_timeout, idempotency_key: None, lost_holds, chosen_at }
    }

    /// Returns a client for one write, which takes effect once even if other calls or processes repeat it with
    /// the same `key` within 24 hours. The repetition must send exactly the same bytes. Interactive
    /// transactions refuse such a key.
    #[must_use]
    pub fn with_idempotency_key(&self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self.clone() }
    }

    /// Reads a key.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Row>> {
        Ok(self.get_all([key], None).await?.pop().flatten())
    }

    /// Reads several keys from one snapshot: the present one, or that of the version `at`.
    pub async fn get_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
        at: Option<u64>,
    ) -> Result<Vec<Option<Row>>> {
        #[derive(Deserialize)]
        struct Found {
            items: Vec<StepResult>,
        }
        let keys: Vec<_> = keys.into_iter().map(encoded).collect();
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let body = KvGetBody { keys, at: at.map(|at| at.to_string()) };
        let found: Found = self.request(&post("/v1/kv/get", &body)?).await?;
        Ok(found.items.into_iter().map(StepResult::into_row).collect())
    }

    /// Writes a key, and returns its new version. [`Step::put_for`] gives it a time to live.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<u64> {
        self.write(Step::put(key, value)).await?.version.ok_or_else(|| lacks("a version"))
    }

    /// Writes a key as a JSON document, and returns its new version. [`Row::json`] reads it back.
    pub async fn put_json(&self, key: impl AsRef<[u8]>, document: &impl Serialize) -> Result<u64> {
        self.put(key, to_json(document)?).await
    }

    /// Deletes a key, if it exists.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.write(Step::delete(key)).await.map(drop)
    }

    /// Changes fields of a JSON document, and returns the new row.
    pub async fn patch(
        &self,
        key: impl AsRef<[u8]>,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<Row> {
        let mut done = self.write(Step::patch(key, changes)).await?;
        let row =
            done.results.pop().and_then(StepResult::into_row).ok_or_else(|| lacks("a row"))?;
        Ok(Row { version: done.version.or(row.version), ..row })
    }

    async fn write(&self, step: Step) -> Result<TxnResult> {
        self.txn(&Txn::new().then(step)).await
    }

    /// Returns a timestamp that is later than every commit so far. Reads can use it as a version.
    pub async fn timestamp(&self) -> Result<u64> {
        #[derive(Deserialize)]
        struct Now {
            ts: DecimalIn,
        }
        Ok(self.request::<Now>(&ApiRequest::get("/v1/ts")).await?.ts.0)
    }

    /// Calls any endpoint that responds with JSON. After a lost response, a write is sent again only if it has
    /// your own idempotency key. An endpoint that cannot honour one refuses it.
    pub async fn request<T: DeserializeOwned>(&self, request: &ApiRequest) -> Result<T> {
        let key = request.headers.iter().find(|it| it.0.eq_ignore_ascii_case(IDEMPOTENCY_KEY));
        if !request.path.starts_with('/') || (key.is_some() && self.idempotency_key.is_some()) {
            let rule =
                "a request needs a path that begins with `/`, and at most one idempotency key";
            return Err(Error::Invalid(rule.to_owned()));
        }
        if self.idempotency_key.is_some() && request.is_write() {
            return self.send_keyed(request.clone()).await;
        }
        let safety = if key.is_some() { Safety::UsersKey } else { Safety::of(request) };
        let sent = self.send(request, safety).await;
        parse(&sent.map_err(|gave_up| Error::of_write(gave_up, key.map(|it| it.1.clone())))?)
    }

    /// Sends the same bytes under one `Idempotency-Key` until a node reports the outcome.
    pub(crate) async fn send_keyed<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T> {
        let (key, safety) = match &self.idempotency_key {
            Some(key) => (checked(key)?, Safety::UsersKey),
            None => (random_key()?, Safety::FreshKey),
        };
        let request = request.with_header(IDEMPOTENCY_KEY, format!("\"{key}\""));
        let sent = self.send(&request, safety).await;
        parse(&sent.map_err(|gave_up| Error::of_write(gave_up, Some(key)))?)
    }

    pub(crate) async fn send(&self, request: &ApiRequest, safety: Safety) -> Result<Reply, GaveUp> {
        self.choose_node().await;
        self.connection.send_as(request, safety).await
    }

    /// Only the first choice is waited for.
    pub(crate) async fn choose_node(&self) {
        let mut chosen_at = self.chosen_at.lock().await;
        match *chosen_at {
            None => self.connection.choose_nearest().await,
            Some(at) if at.elapsed() < CHOICE_INTERVAL => return,
            Some(_) => {
                let connection = self.connection.clone();
                tokio::spawn(async move { connection.choose_nearest().await });
            }
        }
        *chosen_at = Some(Instant::now());
    }
}

const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

fn checked(key: &str) -> Result<String> {
    let is_plain = key.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'"');
    if is_plain && (1..=255).contains(&key.len()) {
        return Ok(key.to_owned());
    }
    let rule =
        "an idempotency key must have 1 to 255 printable ASCII characters, and no quotation mark";
    Err(Error::Invalid(rule.to_owned()))
}

fn random_key() -> Result<String> {
    let random = generate::<[u8; 16]>(&SystemRandom::new());
    let random =
        random.map_err(|_| Error::Invalid("the system has no random numbers".to_owned()))?;
    Ok(hex::encode(random.expose()))
}

pub(crate) fn to_json(document: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(document).map_err(|error| Error::Invalid(format!("not JSON: {error}")))
}

/// Unlike [`ApiRequest::post`], keeps every digit of a number.
pub(crate) fn post(path: impl Into<String>, body: &impl Serialize) -> Result<ApiRequest> {
    let request = ApiRequest::new(Method::POST, path).with_body(Body::Bytes(to_json(body)?));
    Ok(request.with_header("Content-Type", "application/json"))
}

pub(crate) fn parse<T: DeserializeOwned>(reply: &Reply) -> Result<T> {
    let text: &[u8] = if reply.body.is_empty() { b"null" } else { &reply.body };
    serde_json::from_slice(text).map_err(bad_response)
}

pub(crate) fn bad_response(error: impl fmt::Display) -> Error {
    Error::Decode(format!("cannot parse the response: {error}"))
}

pub(crate) fn lacks(what: &str) -> Error {
    bad_response(format_args!("it lacks {what}"))
}

/// Formats a duration for the API, which counts in milliseconds.
pub(crate) fn millis(duration: Duration) -> String {
    format!("{}ms", duration.as_nanos().div_ceil(1_000_000))
}
