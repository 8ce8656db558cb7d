//! Makes attempts at a request, on one node after another.
use super::address::{check_encrypted, http_client, redirects};
use super::body;
use super::failure::{Cause, Failure, GaveUp, Problem};
use super::nodes::Nodes;
use super::request::ApiRequest;
use super::retry::{Attempts, Patience, Safety};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use reqwest::Response;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::fs::File;
use tokio::time::Instant;

/// How long to wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The connect timeout when there are other nodes to try.
const FAILOVER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a response if there is no timeout. The server gives up after at most a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(70);
/// Extra time beyond a request's timeout, so that the server can report the timeout itself.
const GRACE: Duration = Duration::from_secs(5);
/// The same for an attempt that can be followed by others.
const ATTEMPT_GRACE: Duration = Duration::from_secs(2);
/// A shorter attempt would do little but leave its outcome unknown.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(100);
/// By default, a node refuses a longer timeout.
const LONGEST_WORK: Duration = Duration::from_secs(60);
/// A response that arrives more slowly may never end.
const MIN_BYTES_PER_MS: u64 = 10;
/// Nodes close idle connections after 15 s. A write that races with that has an unknown outcome.
const MAX_IDLE: Duration = Duration::from_secs(5);

/// How to reach a cluster.
#[derive(Clone)]
pub struct Settings {
    /// The nodes' addresses, each with its scheme.
    pub urls: Vec<String>,
    pub token: Option<String>,
    /// A directory with `ca.crt`, and optionally `client.crt` and `client.key`.
    pub certs: Option<PathBuf>,
    /// What the user calls `certs`, for error messages.
    pub certs_option: &'static str,
    pub patience: Patience,
    pub on_notice: Arc<dyn Fn(Notice<'_>) + Send + Sync>,
}

/// Something that is no error, but that a program may want to log.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// An attempt has failed, and the request is sent again to the node at `next`.
    Retrying { failure: &'a Failure, next: &'a str },
    /// An interactive transaction will never commit, and its work is called again.
    StartingOver { failure: &'a Failure },
    /// A watch has broken off, and resumes.
    Reconnecting { failure: &'a Failure },
    /// A request has asked for a trace, which is at `url`.
    Traced { url: &'a str },
    /// A query's result may not be what was meant, e.g. because no document has a field that it names.
    Query { message: &'a str },
}

/// A successful response, read in full.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status, below 400.
    pub status: u16,
    pub body: Bytes,
}

/// Sends requests to any of a cluster's nodes.
pub struct Connection {
    pub(super) nodes: Nodes,
    pub(super) patience: Patience,
    on_notice: Arc<dyn Fn(Notice<'_>) + Send + Sync>,
    http: reqwest::Client,
}

impl Connection {
    /// Checks the settings, but does not connect yet.
    ///
    /// # Errors
    /// Returns a message for the user if the settings are invalid or unsafe.
    pub fn new(settings: Settings) -> Result<Self, String> {
        let connect = match settings.urls.len() {
            0 => return Err("give the address of at least one node".to_owned()),
            1 => CONNECT_TIMEOUT,
            _ => FAILOVER_CONNECT_TIMEOUT,
        };
        settings.urls.iter().try_for_each(|url| check_encrypted(url, &settings))?;
        let mut http = http_client(settings.certs.as_deref())
            .map_err(|error| error.to_string())?
            .connect_timeout(connect)
            .pool_idle_timeout(MAX_IDLE)
            .redirect(redirects(&settings));
        // By default, the kernel gives up after 30 s in which the node reads nothing. A node that sorts an
        // import, or waits for compactions, may do so for minutes.
        #[cfg(target_os = "linux")]
        {
            http = http.tcp_user_timeout(None);
        }
        if let Some(token) = &settings.token {
            let value = HeaderValue::try_from(format!("Bearer {}", token.trim()));
            let mut value = value.map_err(|_| "the token contains invalid characters")?;
            value.set_sensitive(true);
            http = http.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
        }
        let http = http.build().map_err(|error| error.to_string())?;
        let Settings { urls, patience, on_notice, .. } = settings;
        Ok(Self { nodes: Nodes::new(urls), patience, on_notice, http })
    }

    /// Asks all nodes whether they are ready, and goes on with the first to answer. If none does, the next
    /// request reports why.
    pub async fn choose_nearest(&self) {
        let limit = match self.patience {
            Patience::OneRound { timeout } => timeout.unwrap_or(Duration::MAX),
            Patience::Until { attempt_timeout, .. } => attempt_timeout,
        };
        self.nodes.choose_nearest(&self.http, limit.min(FAILOVER_CONNECT_TIMEOUT)).await;
    }

    /// Makes the next request try another node first.
    pub fn skip_node(&self) {
        self.nodes.leave(self.nodes.current());
    }

    pub(crate) fn notify(&self, notice: Notice<'_>) {
        (self.on_notice)(notice);
    }

    /// Sends a request and reads the whole response. A write is sent again only if it cannot take effect twice.
    pub async fn send(&self, request: &ApiRequest) -> Result<Reply, GaveUp> {
        self.send_as(request, Safety::of(request)).await
    }

    pub(crate) async fn send_as(
        &self,
        request: &ApiRequest,
        safety: Safety,
    ) -> Result<Reply, GaveUp> {
        let (mut attempts, mut pipe) = (self.attempts(request, safety), None);
        loop {
            let index = self.nodes.current();
            let time_left = Some(attempts.time_left());
            // A slow link may need long for a large response, so the attempt as a whole has no limit.
            let silence = self.time_to_work(time_left).map_or(Duration::MAX, with_grace);
            let started = self.start(index, request, &mut pipe, time_left);
            let reply = match unless_silent(silence, started).await {
                Ok(response) => read(response, silence).await,
                Err(cause) => Err(cause),
            };
            match reply {
                Ok(reply) => return Ok(reply),
                Err(cause) => self.prepare_retry(&mut attempts, index, cause).await?,
            }
        }
    }

    /// Sends a request and streams the response body, without a time limit. The stream yields an error if the
    /// connection breaks.
    pub async fn stream(
        &self,
        request: &ApiRequest,
    ) -> Result<impl Stream<Item = Result<Bytes, Failure>> + use<>, GaveUp> {
        let (index, response) = self.open(request, Duration::MAX).await?;
        let node = self.nodes.urls[index].clone();
        let broken =
            move |error| Failure { node: node.clone(), cause: Cause::of_transport(&error) };
        Ok(response.bytes_stream().map_err(broken))
    }

    /// Returns the first response whose headers arrive within `limit`, and its node.
    pub(super) async fn open(
        &self,
        request: &ApiRequest,
        limit: Duration,
    ) -> Result<(usize, Response), GaveUp> {
        let (mut attempts, mut pipe) = (self.attempts(request, Safety::of(request)), None);
        loop {
            let index = self.nodes.current();
            match unless_silent(limit, self.start(index, request, &mut pipe, None)).await {
                Ok(response) => return Ok((index, response)),
                Err(cause) => self.prepare_retry(&mut attempts, index, cause).await?,
            }
        }
    }

    fn attempts<'a>(&self, request: &'a ApiRequest, safety: Safety) -> Attempts<'a> {
        Attempts::new(request, safety, self.patience, self.nodes.urls.len())
    }

    async fn prepare_retry(
        &self,
        attempts: &mut Attempts<'_>,
        index: usize,
        cause: Cause,
    ) -> Result<(), GaveUp> {
        let failure = Failure { node: self.nodes.urls[index].clone(), cause };
        let pause = attempts.failed(&failure);
        // A command asks its further questions of the node that has answered the first.
        let stays = pause.is_err() && matches!(self.patience, Patience::OneRound { .. });
        if failure.cause.blames_node() && !stays {
            self.nodes.leave(index);
        }
        let pause = pause?;
        let next = &self.nodes.urls[self.nodes.current()];
        self.notify(Notice::Retrying { failure: &failure, next });
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Returns how long a node may work on an attempt that can be followed by others.
    fn time_to_work(&self, time_left: Option<Duration>) -> Option<Duration> {
        let Patience::Until { attempt_timeout, .. } = self.patience else { return None };
        Some(time_left?.max(SHORTEST_ATTEMPT).min(attempt_timeout))
    }

    /// Sends the request to one node, and waits for the response headers. `time_left` is `None` for a stream.
    async fn start(
        &self,
        index: usize,
        request: &ApiRequest,
        pipe: &mut Option<File>,
        time_left: Option<Duration>,
    ) -> Result<Response, Cause> {
        let node = &self.nodes.urls[index];
        let has_header =
            |name| request.headers.iter().any(|header| header.0.eq_ignore_ascii_case(name));
        let mut attempt = self.http.request(request.method.clone(), request.url(node));
        for (name, value) in &request.headers {
            attempt = attempt.header(name, value);
        }
        if let (Some(_), Patience::OneRound { timeout }) = (time_left, self.patience) {
            attempt = attempt.timeout(timeout.map_or(RESPONSE_TIMEOUT, |it| it + GRACE));
        }
        if let Some(limit) = self.time_to_work(time_left).filter(|_| !has_header("Kv-Timeout")) {
            let limit_ms = limit.min(LONGEST_WORK).as_millis().max(1);
            attempt = attempt.header("Kv-Timeout", format!("{limit_ms}ms"));
        }
        let attempt = body::attach(attempt, &request.body, pipe).await?;
        let response = attempt.send().await.map_err(|error| Cause::of_transport(&error))?;
        // The node also traces a sample of the requests that did not ask for it.
        if has_header("Kv-Trace")
            && let Some(Ok(path)) = response.headers().get("Kv-Trace-Url").map(HeaderValue::to_str)
        {
            self.notify(Notice::Traced { url: &format!("{node}{path}") });
        }
        if response.status().as_u16() < 400 {
            return Ok(response);
        }
        let Reply { status, body } = read(response, Duration::MAX).await?;
        let mut problem = Problem::from_reply(status, &body);
        // This probably came from a proxy, which may have lost the node's response.
        if problem.outcome.is_none() && status >= 500 && request.is_write() {
            problem.outcome = Some("unknown".to_owned());
        }
        Err(Cause::Refused(Box::new(problem)))
    }
}

async fn read(mut response: Response, silence: Duration) -> Result<Reply, Cause> {
    let (began, mut body) = (Instant::now(), Vec::new());
    while let Some(chunk) = next_chunk(&mut response, silence).await? {
        body.extend_from_slice(&chunk);
        let earned = Duration::from_millis(body.len() as u64 / MIN_BYTES_PER_MS);
        if began.elapsed() > silence.saturating_add(earned) {
            return Err(Cause::NoReply("the response arrives too slowly".to_owned()));
        }
    }
    Ok(Reply { status: response.status().as_u16(), body: body.into() })
}

pub(super) async fn next_chunk(
    response: &mut Response,
    silence: Duration,
) -> Result<Option<Bytes>, Cause> {
    let chunk = async { response.chunk().await.map_err(|error| Cause::of_transport(&error)) };
    unless_silent(silence, chunk).await
}

pub(super) fn with_grace(time_to_work: Duration) -> Duration {
    time_to_work.saturating_add(ATTEMPT_GRACE)
}

async fn unless_silent<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    let silent = |_| Cause::NoReply("the node has stopped responding".to_owned());
    tokio::time::timeout(limit, work).await.map_err(silent)?
}
