//! Reads request bodies within size and time limits.
//!
//! A client gets a grace period of `limits.body-base`, after which it must sustain
//! `limits.body-min-rate` bytes per second. Only time spent waiting for the client counts, so it is
//! not penalised when a slow cluster stalls a streamed body. The same rules apply to responses.
use crate::error::Problem;
use crate::gate::call::{context_of, state_of};
use crate::limits::billing::MAX_VERSION_LINES;
use crate::limits::connection::{BodyWait, Connection};
use crate::limits::waiting::{EVICTION_GRACE, Wait};
use crate::operation::ResourceOps;
use crate::state::HttpState;
use actix_web::dev::Payload;
use actix_web::error::PayloadError;
use actix_web::http::header;
use actix_web::{FromRequest, HttpRequest, web};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::memory::{MemoryShare, SMALL};
use troupe_config::LimitsConfig;
use troupe_types::{Code, Moment};

// The earlier path of an item that has moved.
pub use crate::operation::BodyKind;

/// Tracks how long a client has kept the node waiting while transferring a body.
#[derive(Default)]
pub(super) struct Pace {
    /// Bytes transferred so far.
    bytes: u64,
    waited: Duration,
    /// How far this client lags behind a typical one.
    behind: Duration,
    waiting_since: Option<Moment>,
}

impl Pace {
    /// Returns the time allowed for the bytes transferred so far.
    fn by_size(&self, limits: &LimitsConfig) -> Duration {
        let rate = limits.body_min_rate.bytes().max(1);
        Duration::from_secs_f64(self.bytes as f64 / rate as f64)
    }

    /// Starts or continues a wait, and returns how long the client has left for the next chunk.
    pub(super) fn left(&mut self, limits: &LimitsConfig, now: Moment) -> Duration {
        let since = *self.waiting_since.get_or_insert(now);
        (limits.body_base + self.by_size(limits)).saturating_sub(self.waited + now.since(since))
    }

    /// Returns the time after which this client's connection may be evicted in favour of another.
    pub(super) fn late(&self, limits: &LimitsConfig) -> Moment {
        let grace = EVICTION_GRACE + self.by_size(limits);
        self.since(self.waited).map_or(Moment::NEVER, |since| since.after(grace))
    }

    /// Returns the start of the current wait, backdated by earlier waits. The time that a typical
    /// client would need is excluded; otherwise a long import would look slow.
    pub(super) fn waits_since(&self) -> Option<Moment> {
        self.since(self.behind)
    }

    /// Returns the start of the current wait, backdated by `before`.
    fn since(&self, before: Duration) -> Option<Moment> {
        let before = u64::try_from(before.as_nanos()).unwrap_or(u64::MAX);
        self.waiting_since.map(|since| Moment(since.0.saturating_sub(before)))
    }

    /// Records a chunk. A typical client needs less than a microsecond per byte.
    pub(super) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.behind = self.behind.saturating_sub(Duration::from_micros(bytes));
    }

    /// Ends the current wait.
    pub(super) fn pause(&mut self, now: Moment) {
        if let Some(since) = self.waiting_since.take() {
            self.waited += now.since(since);
            self.behind += now.since(since);
        }
    }
}

/// A request body that must arrive at a minimum rate.
pub struct PacedBody {
    payload: Payload,
    state: web::Data<HttpState>,
    pace: Pace,
    /// Accounts for the bytes received.
    memory: Arc<MemoryShare>,
    /// `None` without a socket, as in tests.
    connection: Option<Arc<Connection>>,
    /// When the client was first paused while the body held much memory.
    first_pause: Option<Moment>,
}

impl PacedBody {
    /// Wraps the body of `request` and charges it to `memory`.
    fn new(request: &HttpRequest, payload: &mut Payload, memory: Arc<MemoryShare>) -> Self {
        let state = state_of(request);
        let connection = Connection::of(request);
        let (payload, pace) = (payload.take(), Pace::default());
        Self { payload, state, pace, memory, connection, first_pause: None }
    }

    /// Sets the memory charged for this body to `kept` bytes.
    pub fn keep(&self, kept: usize) {
        self.memory.hold(kept as u64);
    }

    /// Waits until the memory charged is at least `kept` bytes, as a body that expands needs. Cancel safe.
    ///
    /// # Errors
    /// `SERVER_BUSY`.
    pub async fn grow(&self, kept: usize) -> Result<(), Problem> {
        if kept as u64 > self.memory.bytes() { self.reserve(kept as u64).await } else { Ok(()) }
    }

    /// Waits for `pause`, which keeps the client within its limits. A body that holds much memory
    /// can be evicted meanwhile, like one that arrives slowly.
    pub(crate) async fn pause(
        &mut self,
        pause: impl Future<Output = Result<(), Problem>>,
    ) -> Result<(), Problem> {
        /// More than the rest of a chunk, which any paused body may hold.
        const MUCH_BYTES: u64 = 1 << 20;
        if self.memory.bytes() <= MUCH_BYTES {
            return pause.await;
        }
        // Each pause may be too short to be evicted, so the wait counts from the first.
        let now = self.state.parts.env.now();
        let since = *self.first_pause.get_or_insert(now);
        let _wait = Wait::begin(&self.state.admission.waiting, &self.memory, since, None);
        tokio::select! {
            biased;
            () = self.memory.revoked() => Err(self.cut_off()),
            paused = pause => paused,
        }
    }

    async fn reserve(&self, bytes: u64) -> Result<(), Problem> {
        let (env, limits) = (&self.state.parts.env, &self.state.parts.config.limits);
        let deadline = env.now().after(limits.deadline_default);
        let room = self.memory.wait_for(bytes, env, deadline).await;
        room.map_err(|_| self.state.admission.refuse_bytes())
    }

    /// Waits for memory, then returns the next chunk, or `None` at the end. `kept` is the number of
    /// bytes the caller still holds. Cancel safe: no data is lost and the timeout keeps running.
    ///
    /// # Errors
    /// `REQUEST_TIMEOUT`, `SERVER_BUSY`, `TOO_LARGE`, or `BAD_PARAMETER` for a truncated or malformed body.
    pub async fn reserve_and_read(&mut self, kept: usize) -> Result<Option<Bytes>, Problem> {
        self.keep(kept);
        self.reserve(kept as u64 + SMALL).await?;
        let part = self.next().await?;
        // The chunk is already in memory, so charge it even if it is larger than expected.
        self.keep(kept + part.as_ref().map_or(0, Bytes::len));
        Ok(part)
    }

    /// Returns the next chunk, or `None` at the end. Cancel safe: no data is lost and the timeout
    /// keeps running.
    ///
    /// # Errors
    /// `REQUEST_TIMEOUT`, `SERVER_BUSY`, `TOO_LARGE`, or `BAD_PARAMETER` for a truncated or malformed body.
    async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        let limits = &self.state.parts.config.limits;
        let left = self.pace.left(limits, self.state.parts.env.now());
        let late = self.pace.late(limits);
        let _wait = self.connection.as_deref().map(|it| BodyWait::begin(it, late));
        let part = tokio::time::timeout(left, self.payload.next());
        let part = {
            let begin =
                |since| Wait::begin(&self.state.admission.waiting, &self.memory, since, None);
            let _wait = self.pace.waits_since().and_then(begin);
            tokio::select! {
                biased;
                () = self.memory.revoked() => return Err(self.cut_off()),
                part = part => part,
            }
        };
        self.pace.pause(self.state.parts.env.now());
        match part {
            Err(_) => Err(self.too_slow()),
            Ok(None) => Ok(None),
            Ok(Some(Ok(part))) => {
                self.pace.add(part.len() as u64);
                self.check_version_lines()?;
                Ok(Some(part))
            }
            Ok(Some(Err(error))) => Err(self.broken(&error)),
        }
    }

    fn cut_off(&self) -> Problem {
        let detail = "the node ran out of memory for requests, and this body had kept it waiting the longest";
        Problem { detail: detail.into(), ..self.state.admission.refuse_bytes() }
    }

    fn broken(&self, error: &PayloadError) -> Problem {
        if !self.connection.as_ref().is_some_and(|connection| connection.is_evicted()) {
            return Problem::new(Code::BadParameter, format!("the body cannot be read: {error}"));
        }
        let detail = "another client needed the connection while the node waited for this body";
        let busy = self.state.admission.refuse("connections", self.state.connections.max as u64);
        Problem { detail: detail.into(), ..busy }
    }

    fn too_slow(&self) -> Problem {
        let (rate, received) = (self.state.parts.config.limits.body_min_rate, self.pace.bytes);
        let detail =
            format!("the body arrived too slowly: less than {rate}/s, after {received} bytes");
        Problem::new(Code::RequestTimeout, detail)
            .with("received", received)
            .with("min_rate", rate.bytes())
    }

    /// Returns the next chunk, charging it on top of `before` bytes. Fails if memory runs out.
    async fn next_counted(&mut self, before: usize) -> Result<Option<Bytes>, Problem> {
        let part = self.next().await?;
        let bytes = before + part.as_ref().map_or(0, Bytes::len);
        let counted = self.memory.resize(bytes as u64);
        counted.map_err(|_| self.state.admission.refuse_bytes())?;
        Ok(part)
    }

    fn check_version_lines(&self) -> Result<(), Problem> {
        if !self.connection.as_deref().is_some_and(|it| it.billing.has_too_many_version_lines()) {
            return Ok(());
        }
        let detail = format!(
            "the body has more than {MAX_VERSION_LINES} short lines that end in `HTTP/1.x`, which is a fixed limit; send such a value inside JSON"
        );
        let problem = Problem::new(Code::TooLarge, detail).with("what", "version_lines");
        Err(problem.with("limit", MAX_VERSION_LINES))
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// As [`PacedBody::next`]; `TOO_LARGE`; `SERVER_BUSY`.
    async fn read(mut self, limit: &Limit) -> Result<Bytes, Problem> {
        if let Some(length) = limit.announced {
            limit.check(length)?;
        }
        let Some(first) = self.next_counted(0).await? else { return Ok(Bytes::new()) };
        if limit.announced == Some(first.len() as u64) {
            return Ok(first);
        }
        let mut whole = BytesMut::with_capacity(usize::try_from(limit.size_hint()).unwrap_or(0));
        let mut part = Some(first);
        while let Some(bytes) = part {
            limit.check(whole.len() as u64 + bytes.len() as u64)?;
            whole.extend_from_slice(&bytes);
            part = self.next_counted(whole.len()).await?;
        }
        Ok(whole.freeze())
    }
}

/// A body's size limit and its declared length.
struct Limit {
    what: &'static str,
    max: u64,
    announced: Option<u64>,
}

impl Limit {
    fn check(&self, length: u64) -> Result<(), Problem> {
        if length > self.max {
            Err(Problem::too_large(self.what, self.max, length))
        } else {
            Ok(())
        }
    }

    /// Returns how much to preallocate. Capped, because the declared bytes may never arrive.
    fn size_hint(&self) -> u64 {
        const MAX_PREALLOCATION: u64 = 1 << 20;
        self.announced.unwrap_or(0).min(self.max).min(MAX_PREALLOCATION)
    }
}

const SMALL_JSON_BYTES: u64 = 64 << 10;

/// The whole request body, read within the operation's limits.
pub struct Body(pub Bytes);

impl FromRequest for Body {
    type Error = Problem;
    type Future = LocalBoxFuture<'static, Result<Self, Problem>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let memory = context_of(request).memory.clone();
        let body = PacedBody::new(request, payload, memory);
        let limit = limit_of(request, &body.state);
        let (state, context) = (body.state.clone(), context_of(request));
        let route = request.app_data::<ResourceOps>().and_then(|ops| ops.find(request.method()));
        Box::pin(async move {
            let bytes = body.read(&limit).await?;
            // Checked again, because a client can hold back its body until it has lost its rights.
            if let Some(route) = route {
                super::auth::authorize(&state, &context.credential, route.operation)?;
            }
            Ok(Self(bytes))
        })
    }
}

fn limit_of(request: &HttpRequest, state: &HttpState) -> Limit {
    let route = request.app_data::<ResourceOps>().and_then(|ops| ops.find(request.method()));
    let limits = &state.parts.config.limits;
    let (what, max) = match route.map(|route| route.operation.body) {
        Some(BodyKind::Value) => ("value_bytes", limits.value.bytes()),
        Some(BodyKind::SmallJson) => ("body_bytes", limits.body.bytes().min(SMALL_JSON_BYTES)),
        Some(BodyKind::None | BodyKind::Json | BodyKind::Lines) | None => {
            ("body_bytes", limits.body.bytes())
        }
    };
    let length = request.headers().get(header::CONTENT_LENGTH);
    let announced = length.and_then(|length| length.to_str().ok()?.parse().ok());
    Limit { what, max, announced }
}

/// The body as a stream, for operations that take lines.
pub struct BodyStream(pub PacedBody);

impl FromRequest for BodyStream {
    type Error = Problem;
    type Future = std::future::Ready<Result<Self, Problem>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        // The body is read while the response is sent, so it needs its own share, as does each
        // batch being written.
        let memory = context_of(request).memory.sibling();
        std::future::ready(Ok(Self(PacedBody::new(request, payload, memory))))
    }
}
