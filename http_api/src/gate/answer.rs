//! Sends large responses in chunks, enforcing a minimum client speed and counting the bytes as in
//! flight. A stream holds only one page at a time, so its client may pause for longer.
use super::body::Pace;
use super::call::Call;
use super::{RequestContext, effect_of, is_probe};
use crate::error::{Effect, Problem};
use crate::json::reply::Hex64;
use crate::limits::connection::{Phase, RequestGuard};
use crate::limits::waiting::{EVICTION_GRACE, Wait};
use crate::state::HttpState;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::http::Method;
use actix_web::web;
use bytes::Bytes;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::Semaphore;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::{Footprint, Moment};

/// Larger responses are sent in chunks of this size. It is also the most that an HTTP worker
/// encodes or decodes on its own thread.
pub const PART_BYTES: usize = 64 << 10;

/// A response body that is sent in chunks.
struct Parts {
    body: BoxBody,
    /// The unsent remainder of the last piece that `body` yielded.
    piece: Bytes,
    pace: Pace,
    turn: RequestGuard,
    state: web::Data<HttpState>,
    /// Accounts for the response, or a stream's current piece, until the client has read it.
    memory: Arc<MemoryShare>,
    /// Set while the client has yet to read the last chunk.
    wait: Option<Wait>,
}

impl Parts {
    /// Returns the phase with the client's deadlines for reading the next chunk.
    fn sending(&mut self, now: Moment) -> Phase {
        let limits = &self.state.parts.config.limits;
        if matches!(self.body.size(), BodySize::Stream) {
            let until = now.after(limits.body_base.max(limits.export_pause));
            return Phase::Sending { late: now.after(EVICTION_GRACE), until };
        }
        let until = now.after(self.pace.left(limits, now));
        Phase::Sending { late: self.pace.late(limits), until }
    }
}

impl MessageBody for Parts {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let this = self.get_mut();
        let now = this.state.parts.env.now();
        // Being polled again means that the client has accepted the last chunk.
        this.pace.pause(now);
        let was_taken = this.wait.take().is_some();
        if this.piece.is_empty() {
            this.turn.enter(Phase::Working);
            let is_stream = matches!(this.body.size(), BodySize::Stream);
            if was_taken && is_stream {
                this.memory.hold(0);
            }
            match ready!(Pin::new(&mut this.body).poll_next(cx)) {
                Some(Ok(piece)) => this.piece = piece,
                end => return Poll::Ready(end),
            }
            if is_stream {
                this.memory.hold(this.piece.len() as u64);
            }
        }
        let part = this.piece.split_to(this.piece.len().min(PART_BYTES));
        this.pace.add(part.len() as u64);
        let phase = this.sending(now);
        this.turn.enter(phase);
        let connection = this.turn.connection();
        let since = this.pace.waits_since().unwrap_or(now);
        let waiting = &this.state.admission.waiting;
        this.wait = Wait::begin(waiting, &this.memory, since, Some(connection));
        Poll::Ready(Some(Ok(part)))
    }
}

/// Sends `response`, in chunks if it is large. Rejects a read if the memory budget is exhausted.
pub(super) fn send(
    response: ServiceResponse<BoxBody>,
    turn: Option<RequestGuard>,
    state: &web::Data<HttpState>,
    context: &RequestContext,
) -> ServiceResponse<BoxBody> {
    let size = response.response().body().size();
    if size == BodySize::Stream && response.request().method() == Method::HEAD {
        // actix would run the whole export, only to discard it.
        return response.map_body(|_, _| BoxBody::new(actix_web::body::None::new()));
    }
    let is_small = matches!(size, BodySize::None)
        || matches!(size, BodySize::Sized(bytes) if bytes <= PART_BYTES as u64);
    let Some(turn) = turn.filter(|_| !is_small) else { return response };
    let memory = context.memory.clone();
    if let BodySize::Sized(bytes) = size
        && memory.resize(bytes).is_err()
    {
        let request = response.request();
        if effect_of(request, state) == Effect::ReadOnly && !is_probe(request.path()) {
            let problem = state.admission.refuse_bytes();
            let refusal = problem.response(&Hex64(context.id).to_string(), Effect::ReadOnly);
            return response.into_response(refusal);
        }
        // The request has been executed, so the client must get its response.
        memory.hold(bytes);
    }
    let (pace, state) = (Pace::default(), state.clone());
    response.map_body(|_, body| {
        let (piece, wait) = (Bytes::new(), None);
        BoxBody::new(Parts { body, piece, pace, turn, state, memory, wait })
    })
}

/// Waits until memory is available for the next part of a stream.
///
/// # Errors
/// `SERVER_BUSY` if the deadline passes first.
pub async fn wait_for_memory(call: &Call, bytes: u64) -> Result<(), Problem> {
    let memory = &call.context.memory;
    let room = memory.wait_for(bytes, &call.state.parts.env, call.deadline()).await;
    room.map_err(|_| call.state.admission.refuse_bytes())
}

/// Charges `rows` to the request and builds all or part of a response from them. Large results are
/// encoded on another thread, because a worker serves many connections.
///
/// # Errors
/// Any error from `work`, or `SERVER_BUSY` if there is no memory for `rows`. A request that may
/// have changed something is never rejected for lack of memory.
pub async fn make<R, T>(
    call: &Call,
    rows: R,
    work: impl FnOnce(R) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem>
where
    R: Footprint + Send + 'static,
    T: Send + 'static,
{
    let (admission, memory) = (&call.state.admission, &call.context.memory);
    let bytes = rows.footprint();
    if memory.grow(bytes).is_err() {
        if !call.writes {
            return Err(admission.refuse_bytes());
        }
        // The request has been executed, so the client must get its response.
        memory.hold(bytes);
    }
    if bytes <= PART_BYTES as u64 {
        return work(rows);
    }
    offload(call, move || work(rows)).await
}

/// Runs `work` on the blocking pool, with limited concurrency, so that it does not stall the
/// worker's other connections.
pub async fn offload<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    offload_with(&call.state.admission.offload_permits, call, work).await
}

/// Like [`offload`], but limited by the given `permits`.
pub async fn offload_with<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    call: &Call,
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let turn = permits.clone().acquire_owned().await;
    let memory = call.context.memory.clone();
    let done = web::block(move || {
        // The work continues if the client disconnects, so hold both until it finishes.
        let _held = (turn, memory);
        work()
    });
    done.await.map_err(|_| Problem::internal("the thread processing the request crashed"))?
}
