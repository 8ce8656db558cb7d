//! Parses the options common to all requests: query parameters, deadline, consistency and tracing.
//!
//! Each `Kv-…` header has an equivalent query parameter for browsers, which takes precedence.
use crate::error::Problem;
use crate::gate::answer::{PART_BYTES, offload};
use crate::gate::body::Body;
use crate::gate::{RequestContext, audit, auth};
use crate::json::bytes::{ENCODINGS, Enc, KEY_ENCODINGS, KeyEnc};
use crate::json::strict::{Query, from_json_within, hex64, not_one_of, shortened, unknown};
use crate::limits::connection::Connection;
use crate::operation::{
    BodyKind, IDEMPOTENCY_KEY, KEYSPACE, MAX_KEYSPACE, Operation, Param, ParamType, Place,
    ResourceOps,
};
use crate::state::HttpState;
use actix_web::dev::Payload;
use actix_web::http::header::{self, HeaderMap, HeaderName};
use actix_web::{FromRequest, HttpMessage, HttpRequest, web};
use futures::future::{Either, LocalBoxFuture, Ready, ready};
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use troupe_actors::client::access::{Caller, Credential};
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError, Staleness};
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::runtime::trace::{self, OpenSpan, SpanKind};
use troupe_config::units::duration;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::request::Consistency;
use troupe_types::{Code, Key, Moment, Timestamp, TraceTags};

/// Names of [`Consistency`].
pub const CONSISTENCIES: &[&str] = &["leader", "linearizable", "follower", "stale"];
/// The `Kv-…` headers allowed in a request.
const HEADERS: &[&str] = &["kv-consistency", "kv-timeout", "kv-trace"];
/// Parameters that every operation takes.
const COMMON: &[&str] = &["timeout", "trace"];
/// An additional parameter accepted by data operations.
const CONSISTENCY: &str = "consistency";

/// The parameter of the operations that allow `consistency=stale`.
pub const MAX_STALENESS: &str = "max_staleness";

/// Returns the state shared by all handlers.
pub(crate) fn state_of(request: &HttpRequest) -> web::Data<HttpState> {
    let state = request.app_data::<web::Data<HttpState>>().cloned();
    state.expect("invariant: the app has its state")
}

/// Returns the context that the gate attached to `request`.
pub(crate) fn context_of(request: &HttpRequest) -> Rc<RequestContext> {
    let context = request.extensions().get::<Rc<RequestContext>>().cloned();
    context.expect("invariant: the gate wraps every handler")
}

/// An admitted request whose common options have been validated.
pub struct Call {
    pub state: web::Data<HttpState>,
    pub context: Rc<RequestContext>,
    pub query: Query,
    /// Whether the request may change something, in which case its response must not be dropped.
    pub writes: bool,
    /// The keyspace of the keys in the request.
    pub keyspace: u32,
    pub(crate) connection: Weak<Connection>,
    timeout: Duration,
    /// `None` stands for `stale`.
    consistency: Option<Consistency>,
}

impl Call {
    fn read(request: &HttpRequest) -> Result<Self, Problem> {
        let (state, context) = (state_of(request), context_of(request));
        let route = request.app_data::<ResourceOps>().and_then(|ops| ops.find(request.method()));
        let route = route.ok_or_else(|| Problem::internal("the handler has no operation"))?;
        auth::authorize(&state, &context.credential, route.operation)?;
        context.audit.replace(audit::Pending::begin(&state, request, &context, route.operation));
        let query = read_query(request.query_string(), route.operation)?;
        check_param_types(&query, route.operation)?;
        let keyspace = read_keyspace(&query)?;
        check_headers(request.headers())?;
        check_idempotency_key(request.headers(), route.operation)?;
        check_conditions(request.headers(), route.operation)?;
        let given = OptionSources { query: &query, headers: request.headers() };
        let timeout = given.timeout(&state)?;
        let consistency = given.consistency(route.operation)?;
        let trace = given.trace(&state, &context, route.operation)?;
        context.trace.replace(trace.and_then(|trace| {
            let (env, name) = (&state.parts.env, route.operation.name);
            let causes = TraceTags::start(trace.id());
            let mut open = OpenSpan::begin(env, &causes, SpanKind::Request, name, "http")?;
            (open.span.sent, open.span.began) = (context.started, context.started);
            Some((trace, open))
        }));
        context.admitted.set(state.parts.env.now());
        let connection = Connection::of(request).as_ref().map_or_else(Weak::new, Arc::downgrade);
        Ok(Self {
            state,
            context,
            query,
            keyspace,
            connection,
            writes: route.operation.writes,
            timeout,
            consistency,
        })
    }

    /// Creates a call to a read-only `operation` that the node makes on behalf of a stream.
    pub(crate) fn internal(
        state: &web::Data<HttpState>,
        credential: Credential,
        (operation, query): (&Operation, &str),
        timeout: Duration,
    ) -> Result<Self, Problem> {
        let query = read_query(query, operation)?;
        check_param_types(&query, operation)?;
        let context =
            RequestContext::new(0, state.parts.env.now(), state.admission.admit()?, credential);
        let consistency = Some(Consistency::Leader);
        Ok(Self {
            state: state.clone(),
            context,
            keyspace: read_keyspace(&query)?,
            query,
            connection: Weak::new(),
            writes: false,
            timeout,
            consistency,
        })
    }

    /// Returns how far timestamps are ahead of the dates that clients see.
    #[must_use]
    pub fn shift(&self) -> TimestampShift {
        self.state.parts.env.clock.shift()
    }

    /// Returns the service that executes data requests.
    #[must_use]
    pub fn service(&self) -> &KvService {
        &self.state.parts.service
    }

    /// Returns the deadline, measured from now so that time spent reading the body is excluded.
    #[must_use]
    pub fn deadline(&self) -> Moment {
        self.state.parts.env.now().after(self.timeout)
    }

    /// Returns this request's options for the service layer.
    #[must_use]
    pub fn options(&self) -> CallOptions {
        let trace = self.context.trace.borrow();
        let tags = trace::tags_of(trace.as_ref().map(|(_, span)| span));
        CallOptions {
            deadline: self.deadline(),
            consistency: self.consistency.unwrap_or_default(),
            tags,
            memory: self.context.memory.clone(),
            caller: self.caller(),
        }
    }

    /// Returns the client with its current permissions, which may change during a long request.
    #[must_use]
    pub fn caller(&self) -> Caller {
        auth::caller(&self.state, &self.context.credential).unwrap_or(Caller::Anonymous)
    }

    /// Returns how long the client must pause to stay within its limits on bytes.
    pub(crate) fn pause(&self) -> Duration {
        let account = auth::follow(&self.state, &self.context.credential, &self.connection);
        account.map_or(Duration::ZERO, |account| account.pause(self.state.parts.env.now()))
    }

    /// Waits until the client is within its limits on bytes. They may be raised meanwhile.
    pub(crate) async fn pace(&self) -> Result<(), Problem> {
        let Caller::User(account) = self.caller() else { return Ok(()) };
        let mut place = None;
        while let Some(pause) = Some(self.pause()).filter(|pause| !pause.is_zero()) {
            if place.is_none() {
                place = Some(account.start_pause()?);
            }
            self.state.parts.env.spawner.sleep(pause.min(Duration::from_secs(1))).await;
        }
        Ok(())
    }

    /// Says in the audit log what exactly the request changes. The text must hold no keys or secrets.
    pub(crate) fn note_for_audit(&self, detail: &str) {
        self.context.audit.borrow_mut().iter_mut().for_each(|pending| pending.describe(detail));
    }

    /// Keeps a routine request from crowding other events out of the audit log.
    pub(crate) fn omit_from_audit(&self) {
        self.context.audit.take().into_iter().for_each(audit::Pending::discard);
    }

    /// Returns whether the request asks for `consistency=stale`.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.consistency.is_none()
    }

    /// Runs `read` as of `at`, at the requested consistency. Also returns the time that it was given,
    /// which for a stale read is the one that was chosen.
    ///
    /// # Errors
    /// `BAD_CONSISTENCY` if a stale read has no bound, or an error from the service layer.
    pub async fn read_at<T>(
        &self,
        at: Option<Timestamp>,
        read: impl AsyncFn(Option<Timestamp>, CallOptions) -> Result<T, ServiceError>,
    ) -> Result<(T, Option<Timestamp>), Problem> {
        if !self.is_stale() {
            return Ok((read(at, self.options()).await?, at));
        }
        let bound = self
            .query
            .get(MAX_STALENESS)
            .map(|text| read_duration(MAX_STALENESS, text))
            .transpose()?;
        let Some(staleness) = at.map(Staleness::Exactly).or(bound.map(Staleness::AtMost)) else {
            return Err(Problem::new(
                Code::BadConsistency,
                "`consistency=stale` needs `max_staleness`, or `at` in /v1/kv or /v1/query",
            ));
        };
        let read = async |at, options| read(Some(at), options).await;
        // Boxed, so that other reads do not carry its state.
        let (value, at) =
            Box::pin(self.service().read_stale(staleness, &self.options(), read)).await?;
        self.context.staleness.set(Some(self.service().age_of(at)));
        Ok((value, Some(at)))
    }

    /// Decodes a JSON body, enforcing the limits on keys and steps. A large body is decoded on
    /// another thread. Afterwards, the request is charged only for the decoded value.
    ///
    /// # Errors
    /// `BAD_JSON`, `UNKNOWN_FIELD` or `TOO_LARGE`.
    pub async fn json<T: DeserializeOwned + Send + 'static>(
        &self,
        body: Body,
    ) -> Result<T, Problem> {
        let limits = &self.state.parts.config.limits;
        // Each key of a `lock` counts as a step, and the step itself is an element as well.
        let max_elements = limits.batch_keys.max(limits.txn_ops.saturating_mul(2));
        let is_large = body.0.len() > PART_BYTES;
        let decode = move || from_json_within(&body.0, max_elements);
        let (read, bytes) = if is_large { offload(self, decode).await? } else { decode()? };
        self.context.memory.hold(bytes);
        Ok(read)
    }

    /// Returns the encoding requested for bytes in the response.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn enc(&self) -> Result<Enc, Problem> {
        Ok(self.query.choice("enc", ENCODINGS, Enc::from_name)?.unwrap_or_default())
    }

    /// Returns the encoding of keys in the URL.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn key_enc(&self) -> Result<KeyEnc, Problem> {
        Ok(self.query.choice("kenc", KEY_ENCODINGS, KeyEnc::from_name)?.unwrap_or_default())
    }

    /// Decodes the query parameter `name` as a key.
    ///
    /// # Errors
    /// `BAD_ENCODING`, `TOO_LARGE`.
    pub fn query_key(&self, name: &str) -> Result<Option<Key>, Problem> {
        let Some(text) = self.query.get(name) else { return Ok(None) };
        let key = self.key_enc()?.decode(Cow::Borrowed(text))?;
        self.check_key_size(&key)?;
        Ok(Some(key))
    }

    /// Validates the user key of a row.
    ///
    /// # Errors
    /// `BAD_PARAMETER` if it is empty, `TOO_LARGE`.
    pub fn check_key(&self, key: &Key) -> Result<(), Problem> {
        if key.is_empty() {
            return Err(Problem::bad_parameter(
                "key",
                "the key is empty; keys must be at least one byte long",
            ));
        }
        self.check_key_size(key)
    }

    /// Checks the size of a user key or range bound.
    ///
    /// # Errors
    /// `TOO_LARGE`.
    pub fn check_key_size(&self, key: &Key) -> Result<(), Problem> {
        let (limit, actual) = (self.state.parts.config.limits.key.bytes(), key.len() as u64);
        if actual > limit { Err(Problem::too_large("key_bytes", limit, actual)) } else { Ok(()) }
    }
}

impl FromRequest for Call {
    type Error = Problem;
    type Future =
        Either<Ready<Result<Self, Problem>>, LocalBoxFuture<'static, Result<Self, Problem>>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        match Self::read(request) {
            Ok(call) if call.writes && has_unexpected_body(request) => {
                let body = Body::from_request(request, payload);
                Either::Right(Box::pin(async move { check_empty(&body.await?).map(|()| call) }))
            }
            read => Either::Left(ready(read)),
        }
    }
}

/// Returns whether the request announces a body although its operation takes none.
fn has_unexpected_body(request: &HttpRequest) -> bool {
    let route = request.app_data::<ResourceOps>().and_then(|ops| ops.find(request.method()));
    let headers = request.headers();
    route.is_some_and(|route| route.operation.body == BodyKind::None)
        && (headers.contains_key(header::TRANSFER_ENCODING)
            || headers.get(header::CONTENT_LENGTH).is_some_and(|length| length != "0"))
}

/// Rejects a body that would be ignored. Many HTTP libraries send `{}` when there is nothing to send.
fn check_empty(body: &Body) -> Result<(), Problem> {
    if matches!(body.0.trim_ascii(), b"" | b"{}") {
        return Ok(());
    }
    Err(Problem::bad_parameter(
        "body",
        "this operation takes no body; send the request without one",
    ))
}

/// Rejects conditional headers on writes that would ignore them and write unconditionally.
fn check_conditions(headers: &HeaderMap, operation: &Operation) -> Result<(), Problem> {
    const CONDITIONS: [&str; 2] = ["if-match", "if-none-match"];
    let Some(name) = CONDITIONS.into_iter().find(|name| headers.contains_key(*name)) else {
        return Ok(());
    };
    let is_condition =
        |param: &Param| CONDITIONS.iter().any(|c| param.name.eq_ignore_ascii_case(c));
    if !operation.writes || operation.params.iter().any(is_condition) {
        return Ok(());
    }
    let detail = format!(
        "this operation does not support the {name} header; write a single key, or use `if` in POST /v1/txn"
    );
    Err(Problem::bad_parameter(name, detail))
}

fn read_query(text: &str, operation: &Operation) -> Result<Query, Problem> {
    if text.is_empty() {
        return Ok(Query::default());
    }
    let own = operation.params.iter().filter(|param| param.place == Place::Query);
    let mut known: Vec<&str> = own.map(|param| param.name).collect();
    known.extend(COMMON);
    if operation.data {
        known.push(CONSISTENCY);
    }
    known.extend(operation.keyspace_param().map(|param| param.name));
    Query::parse(text, &known)
}

fn read_keyspace(query: &Query) -> Result<u32, Problem> {
    Ok(query.number(KEYSPACE.name, 0, MAX_KEYSPACE)?.unwrap_or(0) as u32)
}

/// Validates parameters even if the handler will not use them, such as `limit` when a single row is
/// requested.
fn check_param_types(query: &Query, operation: &Operation) -> Result<(), Problem> {
    for Param { name, holds, .. } in operation.params {
        match holds {
            ParamType::Number => query.number(name, 0, u64::MAX).map(drop)?,
            ParamType::Range(low, high) => query.number(name, *low, *high).map(drop)?,
            ParamType::Switch => query.switch(name).map(drop)?,
            ParamType::Choice(known) => {
                query.choice(name, known, |text| known.contains(&text).then_some(()))?;
            }
            ParamType::Text | ParamType::Like(_) | ParamType::Duration | ParamType::Time => {}
        }
    }
    Ok(())
}

/// Rejects unknown `Kv-…` headers, so that a typo is not silently ignored.
fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    let ours = headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("kv-"));
    for name in ours {
        if !HEADERS.contains(&name) {
            return Err(unknown("header", name, HEADERS));
        }
    }
    Ok(())
}

fn check_idempotency_key(headers: &HeaderMap, operation: &Operation) -> Result<(), Problem> {
    if !headers.contains_key(IDEMPOTENCY_KEY) || !operation.rejects_idempotency_key() {
        return Ok(());
    }
    let detail = "this operation does not support Idempotency-Key, so a retry would be applied again; omit \
                  the header";
    Err(Problem::new(Code::IdempotencyUnsupported, detail))
}

/// Options that can be given as a query parameter or as a header.
struct OptionSources<'a> {
    query: &'a Query,
    headers: &'a HeaderMap,
}

impl OptionSources<'_> {
    /// Parses the parameter, or else the header. An invalid header is rejected even if overridden.
    fn read<T>(
        &self,
        parameter: &str,
        header: &str,
        parse: impl Fn(&str) -> Result<T, Problem>,
    ) -> Result<Option<T>, Problem> {
        let in_header = header_text(self.headers, header)?.map(&parse).transpose()?;
        let in_query = self.query.get(parameter).map(&parse).transpose()?;
        Ok(in_query.or(in_header))
    }

    fn timeout(&self, state: &HttpState) -> Result<Duration, Problem> {
        let limits = &state.parts.config.limits;
        let parse = |text: &str| {
            let timeout = read_duration("timeout", text)?;
            if timeout > limits.deadline_max {
                let max = duration::to_text(limits.deadline_max);
                let detail = format!("`timeout` must be at most {max}");
                return Err(Problem::bad_parameter("timeout", detail).with("max", max));
            }
            Ok(timeout)
        };
        Ok(self.read("timeout", "kv-timeout", parse)?.unwrap_or(limits.deadline_default))
    }

    fn consistency(&self, operation: &Operation) -> Result<Option<Consistency>, Problem> {
        let parse = |text: &str| match text {
            "leader" => Ok(Some(Consistency::Leader)),
            "linearizable" => Ok(Some(Consistency::Linearizable)),
            "follower" => Ok(Some(Consistency::Follower)),
            "stale" if operation.params.iter().any(|param| param.name == MAX_STALENESS) => Ok(None),
            "stale" => Err(Problem::new(
                Code::BadConsistency,
                "only gets, scans and queries outside transactions can be stale",
            )),
            other => {
                let problem = not_one_of(CONSISTENCY, other, CONSISTENCIES);
                Err(Problem { code: Code::BadConsistency, ..problem })
            }
        };
        let consistency =
            self.read(CONSISTENCY, "kv-consistency", parse)?.unwrap_or(Some(Consistency::Leader));
        if consistency.is_some() && self.query.get(MAX_STALENESS).is_some() {
            return Err(Problem::new(
                Code::BadConsistency,
                "`max_staleness` needs `consistency=stale`",
            ));
        }
        Ok(consistency)
    }

    fn trace(
        &self,
        state: &HttpState,
        &RequestContext { id, started, .. }: &RequestContext,
        operation: &Operation,
    ) -> Result<Option<TraceParent>, Problem> {
        let header = header_text(self.headers, "traceparent");
        let parent = header.ok().flatten().and_then(|header| TraceParent::sampled(header, id));
        let parse = |text: &str| match text {
            "" | "1" | "true" => Ok(parent.or(Some(TraceParent::root(id)))),
            "0" | "false" => Ok(None),
            text => trace_id(text).map(|id| Some(TraceParent::root(id))).ok_or_else(|| {
                let detail = "`trace` must be 1, or an id of 16 hexadecimal digits";
                Problem::bad_parameter("trace", detail)
            }),
        };
        if let Some(asked) = self.read("trace", "kv-trace", parse)? {
            return Ok(asked);
        }
        let is_sampled = || state.is_sampled(id) || (operation.data && state.wants_trace(started));
        Ok(parent.or_else(|| is_sampled().then(|| TraceParent::root(id))))
    }
}

/// Parses a non-zero trace id of 16 hexadecimal digits.
#[must_use]
pub fn trace_id(text: &str) -> Option<u64> {
    hex64(text).filter(|id| *id != 0)
}

/// Returns the value of a header as text.
///
/// # Errors
/// `BAD_PARAMETER` if it is not visible ASCII, or given twice.
pub fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let mut all = headers.get_all(name);
    let Some(value) = all.next() else { return Ok(None) };
    let bad = |why: &str| Problem::bad_parameter(name, format!("the header `{name}` {why}"));
    if all.next().is_some() {
        return Err(bad("is given twice"));
    }
    value.to_str().map(Some).map_err(|_| bad("is not visible ASCII"))
}

/// Parses a non-zero duration, such as `250ms`.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn read_duration(name: &str, text: &str) -> Result<Duration, Problem> {
    let read = read_wait(name, text)?;
    if read.is_zero() {
        return Err(Problem::bad_parameter(name, format!("`{name}` must be longer than 0")));
    }
    Ok(read)
}

/// Parses a duration that may be zero.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn read_wait(name: &str, text: &str) -> Result<Duration, Problem> {
    duration::from_text(text).map_err(|_| {
        let text = shortened(text);
        let detail = format!("`{name}` must be a duration such as 250ms, 10s or 5m, not `{text}`");
        Problem::bad_parameter(name, detail)
    })
}
