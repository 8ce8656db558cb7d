//! The gate: a single middleware that wraps all handlers.
//!
//! In order: request id → credentials and limits → Host and Origin → admission → handler (panics caught) → problem rendered
//! → headers and metrics. They are combined because each middleware boxes a future per request.
//!
//! | file | subject |
//! |---|---|
//! | `auth` | who sends a request, and whether they may |
//! | `audit` | the events of the audit log |
//! | `listener` | closing the port without losing a request |
//! | `socket` | serving pipelined requests one at a time |
//! | `http2` | serving the requests of an HTTP/2 connection concurrently |
//! | [`body`] | reading bodies within size and time limits |
//! | `answer` | sending large responses within the same limits |
//! | [`call`] | common request options: parameters, deadline, consistency, tracing |
//! | `record` | latencies, the slow log, and traces to keep or export |
pub(crate) mod answer;
pub(crate) mod audit;
pub(crate) mod auth;
pub mod body;
pub mod call;
pub(crate) mod http2;
pub(crate) mod listener;
pub(crate) mod record;
pub(crate) mod socket;

use crate::error::{Effect, Problem, problem_of_status, status_of};
use crate::json::reply::Hex64;
use crate::limits::connection::{Connection, RequestGuard};
use crate::operation::{
    self, BodyKind, IDEMPOTENCY_KEY, IndexedOp, Operation, ResourceOps, TXNS_COMMIT, TXNS_OPS,
};
use crate::state::HttpState;
use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::http::{ConnectionType, StatusCode};
use actix_web::middleware::Next;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, ResponseError, web};
use bytes::Bytes;
use futures::FutureExt;
use record::Finished;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::Write as _;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::access::Credential;
use troupe_actors::client::memory::MemoryShare;
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::runtime::trace::{OpenSpan, micros};
use troupe_types::{Code, Moment, to_millis};

// Earlier paths of items that have moved.
pub use crate::limits::{admission, connection, host};
pub use troupe_actors::runtime::trace::traceparent;

/// Set on every response.
static REQUEST_ID: HeaderName = HeaderName::from_static("kv-request-id");
/// Set on the response to a traced request.
static TRACE_URL: HeaderName = HeaderName::from_static("kv-trace-url");
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// A breakdown of the request's latency.
static SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");

/// How long a client has to close its end of a connection that the server is closing.
pub(crate) const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Per-request state, created by the gate and passed to handlers in the request's extensions.
pub struct RequestContext {
    pub id: u64,
    /// When the headers arrived.
    pub started: Moment,
    /// When the handler started. Set by [`call::Call`].
    pub admitted: Cell<Moment>,
    /// The trace and the request's span, if it is traced. Set by [`call::Call`].
    pub trace: RefCell<Option<(TraceParent, OpenSpan)>>,
    /// The age of the data that a stale read has returned.
    pub staleness: Cell<Option<Duration>>,
    /// How long it has waited at its client's wish, which does not count as latency.
    pub(crate) waited: Cell<Duration>,
    /// The memory charged to the request.
    pub memory: Arc<MemoryShare>,
    pub credential: Credential,
    /// Set by [`call::Call`] if the request is administration.
    audit: RefCell<Option<audit::Pending>>,
}

impl RequestContext {
    fn new(id: u64, started: Moment, memory: Arc<MemoryShare>, credential: Credential) -> Rc<Self> {
        let (admitted, trace, staleness) =
            (Cell::new(started), RefCell::default(), Cell::default());
        Rc::new(Self {
            id,
            started,
            admitted,
            trace,
            staleness,
            waited: Cell::default(),
            memory,
            credential,
            audit: RefCell::default(),
        })
    }
}

/// Admits a request, runs its handler and finalises the response.
///
/// # Errors
/// [`Crashed`] if the handler panicked. actix renders it as a problem.
pub async fn gate<B: MessageBody + 'static>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<BoxBody>, actix_web::Error> {
    let state = request.app_data::<web::Data<HttpState>>().cloned();
    let state = state.expect("invariant: the app has its state");
    let (id, started) = (state.next_request(), state.parts.env.now());
    let turn = RequestGuard::begin(&request);
    let is_last = turn.as_ref().is_some_and(RequestGuard::is_last);
    let credential = auth::credential(request.request(), &state);
    let memory = match pass(&request, &state, (id, &credential), is_last) {
        Ok(memory) => memory,
        Err(problem) => {
            audit::refusal(&state, request.request(), (id, &credential), &problem);
            let mut reply = refuse(request.request(), &state, id, &problem);
            let is_throttled = problem.code == Code::RateLimited;
            if is_throttled {
                Box::pin(auth::hold(&state, id, turn.as_ref())).await;
            }
            let is_dismissed =
                is_throttled && !turn.as_ref().is_some_and(|it| it.billing().survives_throttling());
            if is_last || is_dismissed || may_abandon_body(request.request()) {
                reply.head_mut().set_connection_type(ConnectionType::Close);
            }
            state.hosts.share(request.head(), reply.headers_mut());
            return Ok(request.into_response(reply));
        }
    };
    let context = RequestContext::new(id, started, memory, credential);
    request.extensions_mut().insert(context.clone());
    let outcome = AssertUnwindSafe(next.call(request)).catch_unwind().await;
    let Ok(response) = outcome else {
        state.metrics.refused(StatusCode::INTERNAL_SERVER_ERROR);
        state.parts.env.observer.failures.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        return Err(Crashed { id }.into());
    };
    let mut response =
        answer::send(render_problem(response?, &state, &context), turn, &state, &context);
    finish(&state, &context, &mut response);
    let (request, mut reply) = response.into_parts();
    state.hosts.share(request.head(), reply.headers_mut());
    let mut response = ServiceResponse::new(request, reply);
    if is_last
        || state.connections.are_draining()
        || (may_abandon_body(response.request()) && !has_read_body(&response, &state))
    {
        response.response_mut().head_mut().set_connection_type(ConnectionType::Close);
    }
    Ok(response)
}

/// Runs the checks that precede the handler, and returns the request's memory share.
fn pass(
    request: &ServiceRequest,
    state: &HttpState,
    client: (u64, &Credential),
    lacks_slot: bool,
) -> Result<Arc<MemoryShare>, Problem> {
    let account = auth::throttle(request.request(), state, client)?;
    auth::check_protocol(request.request(), state, client.1)?;
    state.hosts.check(request.head())?;
    if is_probe(request.path()) {
        return Ok(state.admission.memory.share());
    }
    if lacks_slot {
        return Err(state.admission.refuse("connections", state.connections.max as u64));
    }
    let memory = state.admission.admit()?;
    account.inspect(|account| account.charge_memory(&memory));
    Ok(memory)
}

/// Returns whether the handler is known to have read the whole body.
fn has_read_body(response: &ServiceResponse, state: &HttpState) -> bool {
    response.status().is_success()
        && matched(response.request(), state).is_some_and(|it| it.body != BodyKind::None)
}

/// Returns whether the node may stop reading a body that this request has left unread. actix itself closes
/// the connection after an unread body, unless that is chunked.
fn may_abandon_body(request: &HttpRequest) -> bool {
    request.chunked().unwrap_or(false)
        && Connection::of(request).is_some_and(|it| it.billing.is_limited())
}

/// Counts a request that does not reach its handler, and returns the response.
fn refuse(request: &HttpRequest, state: &HttpState, id: u64, problem: &Problem) -> HttpResponse {
    let mut reply = problem.response(&Hex64(id).to_string(), effect_of(request, state));
    set_hex(reply.headers_mut(), &REQUEST_ID, id);
    let status = reply.status();
    state.metrics.refused(status);
    if let Some(operation) = matched(request, state).filter(|_| status.is_server_error()) {
        let (took, at) = (Duration::ZERO, state.parts.env.now());
        Finished { id, operation, status, took, at, trace: None }.record(state);
    }
    reply
}

/// Returns whether `path` is a probe, which must stay reachable on an overloaded node.
fn is_probe(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz" | "/metrics")
}

/// Renders the error of a failed request as a problem that includes the request id.
fn render_problem<B: MessageBody + 'static>(
    response: ServiceResponse<B>,
    state: &HttpState,
    &RequestContext { id, ref credential, .. }: &RequestContext,
) -> ServiceResponse<BoxBody> {
    let Some(error) = response.response().error() else { return response.map_into_boxed_body() };
    let problem = error.as_error::<Problem>().cloned();
    let problem = problem.unwrap_or_else(|| {
        problem_of_status(error.as_response_error().status_code(), error.to_string())
    });
    audit::refusal(state, response.request(), (id, credential), &problem);
    let allow = response.headers().get(actix_web::http::header::ALLOW).cloned();
    let effect = effect_of(response.request(), state);
    let mut reply = problem.response(&Hex64(id).to_string(), effect);
    if let Some(allow) = allow {
        reply.headers_mut().insert(actix_web::http::header::ALLOW, allow);
    }
    response.into_response(reply)
}

/// Returns the operation of `request`. Uses the path, as `ResourceOps` is only set after routing.
fn matched(request: &HttpRequest, state: &HttpState) -> Option<&'static Operation> {
    operation::find(&state.api.operations, &request.match_pattern()?, request.method())
}

/// Returns what `request` may change.
fn effect_of(request: &HttpRequest, state: &HttpState) -> Effect {
    let operation = matched(request, state).filter(|operation| operation.writes);
    let Some(operation) = operation else { return Effect::ReadOnly };
    if operation.name == TXNS_COMMIT {
        Effect::Commit
    } else if operation.name == TXNS_OPS {
        Effect::Steps
    } else if request.headers().contains_key(IDEMPOTENCY_KEY)
        && !operation.rejects_idempotency_key()
    {
        Effect::KeyedWrite
    } else {
        Effect::Write
    }
}

fn operation_of<B>(response: &ServiceResponse<B>) -> Option<IndexedOp> {
    let request = response.request();
    request.app_data::<ResourceOps>()?.find(request.method())
}

/// Sets the response headers, records metrics and closes the request's span.
fn finish(state: &HttpState, context: &RequestContext, response: &mut ServiceResponse<BoxBody>) {
    let now = state.parts.env.now();
    let route = operation_of(response);
    let total = now.since(context.started).saturating_sub(context.waited.get());
    let status = response.status();
    if let Some(pending) = context.audit.take() {
        pending.end(status);
    }
    match route {
        Some(route) => state.metrics.served(route.index, status, total),
        None => state.metrics.refused(status),
    }
    let admit = context.admitted.get().since(context.started);
    let headers = response.headers_mut();
    set_hex(headers, &REQUEST_ID, context.id);
    if let Ok(timing) = HeaderValue::from_maybe_shared(server_timing(admit, total)) {
        headers.insert(SERVER_TIMING.clone(), timing);
    }
    if let Some(age) = context.staleness.get() {
        headers.insert(HeaderName::from_static("kv-staleness-ms"), to_millis(age).into());
    }
    // Dropping the span ends it.
    let trace = context.trace.take().map(|(trace, open)| (trace, open.span.id));
    if let Some((trace, _)) = trace {
        let url = format!("/v1/traces/{:016x}", trace.id());
        for (name, value) in [(&TRACE_URL, url), (&TRACEPARENT, trace.header())] {
            headers.insert(name.clone(), value.try_into().expect("invariant: it is ASCII"));
        }
    }
    if let Some(IndexedOp { operation, .. }) = route {
        Finished { id: context.id, operation, status, took: total, at: now, trace }.record(state);
    }
}

/// Formats `Server-Timing` in milliseconds with three decimals. Uses integers, because formatting
/// floats would cost more than all the other headers together.
fn server_timing(admit: Duration, total: Duration) -> Bytes {
    let mut text = Vec::with_capacity(64);
    let serve = total.saturating_sub(admit);
    for (name, part) in [("admit", admit), (", serve", serve), (", total", total)] {
        let us = micros(part);
        // Writing to a `Vec` cannot fail.
        let _ = write!(text, "{name};dur={}.{:03}", us / 1000, us % 1000);
    }
    text.into()
}

fn set_hex(headers: &mut HeaderMap, name: &HeaderName, number: u64) {
    let mut digits = [0; 16];
    let written = hex::encode_to_slice(number.to_be_bytes(), &mut digits);
    written.expect("invariant: 8 bytes encode to 16 digits");
    if let Ok(value) = HeaderValue::from_bytes(&digits) {
        headers.insert(name.clone(), value);
    }
}

/// A handler panic. The request is lost in the unwind, so actix builds the response from this error.
#[derive(Debug)]
pub struct Crashed {
    id: u64,
}

impl Crashed {
    fn problem() -> Problem {
        Problem::internal("an HTTP handler panicked; see the node's log for the message")
    }
}

impl fmt::Display for Crashed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the handler of request {:016x} panicked", self.id)
    }
}

impl ResponseError for Crashed {
    fn status_code(&self) -> StatusCode {
        status_of(Code::Internal)
    }

    fn error_response(&self) -> HttpResponse {
        let mut reply = Self::problem().response(&Hex64(self.id).to_string(), Effect::Write);
        set_hex(reply.headers_mut(), &REQUEST_ID, self.id);
        reply
    }
}
