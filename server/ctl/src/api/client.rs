//! An HTTP client that fails over to the next node when one does not respond.
use super::Problem;
use super::request::{ApiRequest, Body};
use bytes::Bytes;
use futures::future::select_ok;
use futures::{Stream, StreamExt, TryStreamExt};
use reqwest::Url;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use serde_json::Value;
use std::error::Error;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use troupe_config::validate::is_loopback;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::clock::now;
use troupe_terminal::exit::Exit;
use troupe_transport::tls;

/// How long to wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The connect timeout when there are other nodes to try.
const FAILOVER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How much sooner than the first node another must answer to be preferred. With TLS, an answer takes three
/// round trips, and nodes count as far from 10 ms on.
const HEAD_START: Duration = Duration::from_millis(30);
/// How long to wait for a response. The server gives up after at most a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(70);
/// Extra time beyond the request timeout, so that the server can report the timeout itself.
const GRACE: Duration = Duration::from_secs(5);
/// Chunk size for streamed request bodies, in bytes.
const CHUNK: usize = 256 << 10;

/// A client that can send requests to any of a cluster's nodes.
pub struct Client {
    nodes: Vec<String>,
    /// Index of the node to try first: the one that last responded.
    current: AtomicUsize,
    timeout: Option<Duration>,
    http: reqwest::Client,
}

/// A successful response, read in full.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status, below 400.
    pub status: u16,
    pub body: Bytes,
}

impl Reply {
    /// Parses the body as JSON.
    pub fn json(&self) -> Result<Value, CliError> {
        serde_json::from_slice(&self.body).map_err(|error| CliError::BadResponse(error.to_string()))
    }
}

impl Client {
    /// Creates a client for the nodes given on the command line.
    pub fn new(args: &ClientArgs) -> Result<Self, CliError> {
        let connect = if args.urls.len() > 1 { FAILOVER_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        args.urls.iter().try_for_each(|url| check_encrypted(url, args))?;
        let mut http =
            http_client(args.certs.as_deref())?.connect_timeout(connect).redirect(redirects(args));
        if let Some(token) = &args.token {
            let value = HeaderValue::try_from(format!("Bearer {}", token.trim()));
            let mut value = value
                .map_err(|_| CliError::Usage("the token contains invalid characters".to_owned()))?;
            value.set_sensitive(true);
            http = http.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
        }
        let http = http.build().map_err(|error| CliError::Failed(error.to_string()))?;
        let (nodes, timeout) = (args.urls.clone(), args.timeout);
        Ok(Self { nodes, current: AtomicUsize::new(0), timeout, http })
    }

    /// Like [`Self::new`], for requests that any node answers alike. Of several nodes, it starts with the one
    /// that answers first, and keeps that connection.
    pub async fn nearest(args: &ClientArgs) -> Result<Self, CliError> {
        let client = Self::new(args)?;
        if client.nodes.len() > 1 {
            let probes = (0..client.nodes.len()).map(|index| Box::pin(client.probe(index)));
            // If none answers, the request itself reports why.
            let nearest = select_ok(probes).await.map_or(0, |(index, _)| index);
            client.current.store(nearest, Ordering::Relaxed);
        }
        Ok(client)
    }

    /// Returns `index` once that node has answered.
    async fn probe(&self, index: usize) -> reqwest::Result<usize> {
        if index > 0 {
            tokio::time::sleep(HEAD_START).await;
        }
        let limit = self.timeout.unwrap_or(Duration::MAX).min(FAILOVER_CONNECT_TIMEOUT);
        // A node that is only live would refuse the request, and piped input cannot be sent twice.
        let request = self.http.get(ApiRequest::get("/readyz").url(&self.nodes[index]));
        request.timeout(limit).send().await?.error_for_status()?.bytes().await.map(|_| index)
    }

    /// Makes the next request try another node first.
    pub fn skip_node(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// Fails if the connection fails or the server returns a problem.
    pub async fn send(&self, request: &ApiRequest) -> Result<Reply, CliError> {
        let limit = self.timeout.map_or(RESPONSE_TIMEOUT, |timeout| timeout + GRACE);
        let pipe = open_pipe(&request.body).await?;
        self.ask(request, async |node| {
            let sent = self.start(node, request, pipe.as_ref(), Some(limit)).await?;
            let status = sent.status().as_u16();
            let body =
                sent.bytes().await.map_err(|error| self.transport_error(node, request, &error))?;
            Ok(Reply { status, body })
        })
        .await
    }

    /// Sends a request and streams the response body.
    ///
    /// # Errors
    /// Fails as [`Client::send`] does. The stream yields an error if the connection breaks.
    pub async fn stream<'a>(
        &'a self,
        request: &'a ApiRequest,
    ) -> Result<impl Stream<Item = Result<Bytes, CliError>> + 'a, CliError> {
        let pipe = open_pipe(&request.body).await?;
        let ask =
            async |node: &'a str| Ok((node, self.start(node, request, pipe.as_ref(), None).await?));
        let (node, sent) = self.ask(request, ask).await?;
        Ok(sent.bytes_stream().map_err(move |error| self.transport_error(node, request, &error)))
    }

    /// Tries each node in turn until one responds or a retry would be unsafe.
    async fn ask<'a, T>(
        &'a self,
        request: &ApiRequest,
        ask: impl AsyncFn(&'a str) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let (began, count) = (now(), self.nodes.len());
        let first = self.current.load(Ordering::Relaxed);
        // The error from an earlier attempt that may have taken effect.
        let mut unknown = None;
        for turn in first..first + count {
            let node = &self.nodes[turn % count];
            let error = match ask(node).await {
                Ok(answer) => {
                    self.current.store(turn % count, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) => self.at(node, error),
            };
            let is_late = self.timeout.is_some_and(|timeout| began.elapsed() >= timeout);
            if is_late || turn + 1 == first + count || !can_fail_over(request, &error) {
                return Err(match unknown {
                    Some(earlier) if !settles_outcome(&error) => {
                        CliError::Undecided(format!("{earlier}\n{error}"))
                    }
                    Some(_) | None => error,
                });
            }
            eprintln!(
                "troupe: {node}: {}; trying {}",
                brief(&error),
                self.nodes[(turn + 1) % count]
            );
            if error.exit() == Exit::OutcomeUnknown {
                unknown = Some(error.to_string());
            }
        }
        Err(CliError::Usage("--url must name at least one node".to_owned()))
    }

    /// Records which node returned a problem, if there are several nodes.
    fn at(&self, node: &str, mut error: CliError) -> CliError {
        if let CliError::Problem(problem) = &mut error
            && self.nodes.len() > 1
        {
            problem.node = Some(node.to_owned());
        }
        error
    }

    /// Sends the request to `node` and waits for the response headers.
    async fn start(
        &self,
        node: &str,
        request: &ApiRequest,
        pipe: Option<&File>,
        limit: Option<Duration>,
    ) -> Result<reqwest::Response, CliError> {
        let mut builder = self.http.request(request.method.clone(), request.url(node));
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }
        if let Some(limit) = limit {
            builder = builder.timeout(limit);
        }
        let builder = match &request.body {
            Body::Empty => builder,
            Body::Bytes(bytes) => builder.body(bytes.clone()),
            Body::Json(json) => builder.json(json),
            Body::File(_) | Body::Stdin => {
                let file = match pipe {
                    Some(pipe) => pipe.try_clone().await,
                    None => Ok(open(&request.body).await?),
                };
                let file = file.map_err(|source| CliError::io("cannot read the pipe", source))?;
                builder.body(file_body(file))
            }
        };
        let sent =
            builder.send().await.map_err(|error| self.transport_error(node, request, &error))?;
        // The node also traces a sample of the requests that did not ask for it.
        if request.headers.iter().any(|(name, _)| *name == "Kv-Trace")
            && let Some(Ok(path)) = sent.headers().get("Kv-Trace-Url").map(|it| it.to_str())
        {
            eprintln!("trace: {node}{path}");
        }
        let status = sent.status().as_u16();
        if status < 400 {
            return Ok(sent);
        }
        let body =
            sent.bytes().await.map_err(|error| self.transport_error(node, request, &error))?;
        let mut problem = Problem::from_reply(status, &body);
        // This probably came from a proxy, which may have lost the node's response.
        if problem.outcome.is_none() && status >= 500 && request.is_write() {
            problem.outcome = Some("unknown".to_owned());
        }
        Err(CliError::Problem(Box::new(problem)))
    }

    /// Builds the error for a request that got no response from `node`.
    fn transport_error(
        &self,
        node: &str,
        request: &ApiRequest,
        error: &reqwest::Error,
    ) -> CliError {
        let connected = !error.is_connect() && !error.is_builder() && !tls::is_rejection(error);
        let tls_failure = tls::explain(error);
        let what = if connected {
            format!("{} {}", request.method, request.url(node))
        } else if tls_failure.is_some() {
            format!("cannot connect securely to {node} (see --certs)")
        } else {
            let hint = match self.nodes.len() {
                1 if node.to_string().starts_with("https:") => " (see --url)",
                1 => " (see --url, or start one with `troupe demo`)",
                _ => "",
            };
            format!("cannot reach a node at {node}{hint}")
        };
        let outcome_unknown = connected && request.is_write();
        CliError::Transport {
            what,
            reason: tls_failure.unwrap_or_else(|| root_cause(error)),
            outcome_unknown,
        }
    }
}

/// Prepares an HTTP client, with TLS if there is a directory of `certs`.
pub fn http_client(certs: Option<&Path>) -> Result<reqwest::ClientBuilder, CliError> {
    // Ignore proxy variables: they are meant for the Internet and break loopback addresses.
    let builder = reqwest::Client::builder().no_proxy();
    let Some(folder) = certs else { return Ok(builder) };
    let config = tls::client_config(folder).map_err(|error| CliError::Usage(error.to_string()))?;
    Ok(builder.use_preconfigured_tls(config))
}

/// Refuses to send data, or a token, in the clear when the user expects otherwise.
fn check_encrypted(url: &str, args: &ClientArgs) -> Result<(), CliError> {
    // Only the parser that connects can say what the host is: `localhost:1@example.com` is not local.
    let parsed = Url::parse(url).ok();
    let host = parsed.as_ref().and_then(Url::host_str).unwrap_or_default();
    let is_local = || is_loopback(&format!("{host}:0"));
    let advice = match (&args.certs, &args.token) {
        _ if url.starts_with("https://") => return Ok(()),
        (Some(_), _) => "use https://, or remove --certs and TROUPE_CERTS",
        (None, Some(_)) if !is_local() => {
            "to send a token, pass --certs with a directory that holds ca.crt"
        }
        (None, _) => return Ok(()),
    };
    Err(CliError::Usage(format!("{url} is not encrypted; {advice}")))
}

/// Follows a proxy's redirects only to addresses that `--url` could name too.
fn redirects(args: &ClientArgs) -> Policy {
    let args = args.clone();
    Policy::custom(move |attempt| {
        match check_encrypted(&attempt.url().origin().ascii_serialization(), &args) {
            Ok(()) => Policy::default().redirect(attempt),
            Err(error) => attempt.error(format!("it was redirected, but {error}")),
        }
    })
}

/// Returns whether another node can be tried after `error` without applying the request twice.
fn can_fail_over(request: &ApiRequest, error: &CliError) -> bool {
    match error {
        CliError::Transport { outcome_unknown, .. } => !outcome_unknown || request.is_repeatable(),
        CliError::Problem(problem) if problem.status == 503 => {
            let is_untouched = matches!(problem.outcome.as_deref(), Some("not_applied" | "none"));
            request.is_repeatable() || (is_untouched && !request.body.is_read_once())
        }
        _ => false,
    }
}

/// Returns whether the error from a retry settles the outcome of all attempts, on any node.
fn settles_outcome(error: &CliError) -> bool {
    let CliError::Problem(problem) = error else { return false };
    // A 503 covers only the attempt on that node.
    problem.status != 503 && matches!(problem.outcome.as_deref(), Some("not_applied" | "applied"))
}

/// Summarises an error in one line, without the node's name.
fn brief(error: &CliError) -> String {
    match error {
        CliError::Transport { reason, .. } => reason.clone(),
        other => other.to_string().lines().next().unwrap_or_default().to_owned(),
    }
}

/// Returns the root cause of `error`; the outer errors only repeat the URL.
fn root_cause(error: &reqwest::Error) -> String {
    let mut last = if error.is_timeout() { "timed out".to_owned() } else { String::new() };
    let mut cause = error.source();
    while let Some(inner) = cause {
        last = inner.to_string();
        cause = inner.source();
    }
    if last.is_empty() { error.to_string() } else { last }
}

/// Opens a body that can be read only once, so that all attempts share one handle.
async fn open_pipe(body: &Body) -> Result<Option<File>, CliError> {
    Ok(if body.is_read_once() { Some(open(body).await?) } else { None })
}

async fn open(body: &Body) -> Result<File, CliError> {
    if let Body::File(path) = body {
        let what = |source| CliError::io(format!("cannot read {}", path.display()), source);
        return File::open(path).await.map_err(what);
    }
    let stdin = io::stdin().as_fd().try_clone_to_owned();
    let stdin = stdin.map_err(|source| CliError::io("cannot read stdin", source))?;
    Ok(File::from_std(stdin.into()))
}

fn file_body(file: File) -> reqwest::Body {
    let chunks = futures::stream::try_unfold(file, |mut file| async move {
        let mut chunk = Vec::with_capacity(CHUNK);
        let read = (&mut file).take(CHUNK as u64).read_to_end(&mut chunk).await?;
        Ok::<_, io::Error>((read > 0).then(|| (Bytes::from(chunk), file)))
    });
    reqwest::Body::wrap_stream(chunks.boxed())
}

#[cfg(test)]
mod tests;
