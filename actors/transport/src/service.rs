//! The gRPC service: checks each frame's recipient and dispatches it.
use super::compression::{Frame, compress, expand};
use super::counters::{add, count};
use super::greeting;
use super::reads::Reads;
use super::receive_snapshot::{self, Slots};
use super::relay::tunnel::Tunnels;
use super::sender::Sender;
use super::server::{Phase, ServerParts, reached};
use super::wire::{self, proto};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tonic::{Request, Response, Status, Streaming};
use troupe_runtime::observe::{self, Report};
use troupe_runtime::trace::{self, OpenSpan, TraceHeader};
use troupe_types::codec;
use troupe_types::command::{ReadCommand, SMALL_READ};
use troupe_types::error::{BusyReason, RegionError};
use troupe_types::pd::access::AccessRequest;
use troupe_types::pd::{PdError, PdReply, PdRequest, PdResult};
use troupe_types::request::{RegionBody, RegionRequest, RegionResult};
use troupe_types::support::SupportRequest;
use troupe_types::txn::session::SessionRequest;
use troupe_types::{Code, Moment, StoreId, TraceTags};

/// The request handlers, shared by all connections.
#[derive(Clone)]
pub(super) struct NodeService {
    pub(super) parts: Arc<ServerParts>,
    /// Limits the number of snapshots received concurrently.
    pub(super) slots: Arc<Slots>,
    pub(super) tunnels: Arc<Tunnels>,
    pub(super) phases: watch::Receiver<Phase>,
}

/// A response that the client has not read yet, and the permit for its bytes.
type Unread = (proto::RegionAnswer, OwnedSemaphorePermit);
type Answers = mpsc::UnboundedReceiver<Unread>;

/// A byte-limited queue of responses in one size class.
#[derive(Clone)]
struct Lane {
    room: Arc<Semaphore>,
    answers: mpsc::UnboundedSender<Unread>,
}

/// A stream's response queues. Small responses overtake large ones.
#[derive(Clone)]
struct Lanes {
    small: Lane,
    large: Lane,
}

/// State shared by the requests on one stream.
#[derive(Clone)]
struct Shared {
    lanes: Lanes,
    /// Limits the number of concurrent interactive transaction steps.
    sessions: Arc<Semaphore>,
    reads: Reads,
}

type AnswerStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Interactive transaction steps may use the in-flight limit divided by this. They can block on
/// locks, so the remainder is reserved for other requests.
const SESSIONS_SHARE: usize = 2;
/// A stream is closed once it has carried more requests for another cluster than this.
const MAX_FOREIGN_CALLS: usize = 64;
/// Suggested backoff for a rejected step.
const BUSY_MS: u64 = 100;
/// Maximum bytes of unread large responses per stream. Beyond this, requests that may produce a large
/// response are held back.
const MAX_UNREAD_LARGE: usize = 60 << 20;
/// Maximum bytes of unread small responses per stream. Beyond this, all requests are held back.
const MAX_UNREAD_SMALL: usize = 4 << 20;
/// Maximum size of a small response: the data of a small read plus its metadata.
const SMALL_RESPONSE_BYTES: usize = 2 * SMALL_READ as usize;
/// Size of a response in bytes, excluding its payload.
const RESPONSE_OVERHEAD: usize = 256;
/// Limits on the number and total size of responses in one frame.
const MAX_RESPONSES_PER_FRAME: usize = 512;
const MAX_RESPONSE_FRAME_BYTES: usize = 2 << 20;

#[tonic::async_trait]
impl proto::node_server::Node for NodeService {
    type RegionsStream = AnswerStream<proto::RegionAnswers>;
    type TimestampsStream = AnswerStream<proto::PdAnswer>;
    type ProbesStream = AnswerStream<proto::InspectAnswer>;
    type RelayStream = AnswerStream<proto::RelayChunk>;

    async fn greet(
        &self,
        request: Request<proto::GreetCall>,
    ) -> Result<Response<proto::Greeting>, Status> {
        self.check_cluster(request.get_ref().cluster)?;
        Ok(Response::new(greeting::own(&self.parts)))
    }

    async fn question(
        &self,
        request: Request<proto::DoorkeeperNote>,
    ) -> Result<Response<proto::DoorkeeperNote>, Status> {
        let doorkeeper =
            self.parts.identity.doorkeeper().ok_or_else(|| Status::unimplemented(""))?;
        let content = doorkeeper.answer(&request.get_ref().content);
        Ok(Response::new(proto::DoorkeeperNote { content }))
    }

    async fn raft(
        &self,
        request: Request<Streaming<proto::RaftFrame>>,
    ) -> Result<Response<proto::Ack>, Status> {
        let (sender, frames) = open(request);
        let mut frames = frames.take_until(self.reached(Phase::Draining));
        while let Some(frame) = frames.next().await {
            let frame = frame?;
            self.on_raft(&sender, self.expand(frame.cluster, frame).await?);
        }
        Ok(Response::new(proto::Ack {}))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::Ack>, Status> {
        let (sender, chunks) = open(request);
        let receiving = receive_snapshot::receive(&self.parts, &self.slots, &sender, chunks);
        let received = tokio::select! {
            biased;
            received = receiving => received,
            () = self.reached(Phase::Ended) => Err(Status::unavailable("this node is stopping")),
        };
        let counters = &self.parts.counters;
        match &received {
            Ok(()) => count(&counters.snapshots_received),
            Err(status) => {
                tracing::warn!(why = status.message(), "rejected an incoming snapshot");
                count(&counters.snapshots_refused);
            }
        }
        received.map(|()| Response::new(proto::Ack {}))
    }

    async fn regions(
        &self,
        request: Request<Streaming<proto::RegionCalls>>,
    ) -> Result<Response<Self::RegionsStream>, Status> {
        let (small, small_answers) = lane(MAX_UNREAD_SMALL);
        let (large, large_answers) = lane(MAX_UNREAD_LARGE);
        let (lanes, is_far) = (Lanes { small, large }, Arc::new(AtomicBool::new(false)));
        tokio::spawn(self.clone().take_calls(request.into_inner(), lanes, is_far.clone()));
        let queues = (small_answers, large_answers);
        let frames = futures::stream::unfold(queues, |mut queues| async move {
            let frame = next_answers(&mut queues).await?;
            Some((frame, queues))
        });
        let counters = self.parts.counters.clone();
        let frames = compress(frames, counters, move || is_far.load(Ordering::Relaxed)).map(Ok);
        Ok(Response::new(Box::pin(frames.take_until(self.reached(Phase::Ended)))))
    }

    async fn pd(
        &self,
        request: Request<proto::PdCall>,
    ) -> Result<Response<proto::PdAnswer>, Status> {
        let (sender, call) = open(request);
        self.on_pd(&sender, call).await.map(Response::new)
    }

    async fn timestamps(
        &self,
        request: Request<Streaming<proto::PdCall>>,
    ) -> Result<Response<Self::TimestampsStream>, Status> {
        let (sender, calls) = open(request);
        let shared = Arc::new((self.clone(), sender));
        let answers = calls.then(move |call| {
            let shared = shared.clone();
            async move {
                let (service, sender) = &*shared;
                service.on_pd(sender, call?).await
            }
        });
        Ok(Response::new(Box::pin(answers.take_until(self.reached(Phase::Draining)))))
    }

    async fn support(
        &self,
        request: Request<proto::SupportCall>,
    ) -> Result<Response<proto::SupportAnswer>, Status> {
        let (sender, call) = open(request);
        self.check_cluster(call.cluster)?;
        // A slow request would cost the Store its leases. This leaves room for thousands of Stores.
        if call.request.len() > 16 << 10 {
            return Err(Status::invalid_argument("the request for support is too large"));
        }
        let request: SupportRequest = codec::decode(&call.request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        sender.check_runs(request.from)?;
        let answer = self.parts.inbox.answer_support(StoreId(call.to_store), request).await;
        let answer = answer.map_err(|_| Status::not_found("the Store is not ready"))?;
        Ok(Response::new(proto::SupportAnswer { answer: wire::to_bytes(&answer) }))
    }

    async fn inspect(
        &self,
        request: Request<proto::InspectCall>,
    ) -> Result<Response<proto::InspectAnswer>, Status> {
        let call = request.into_inner();
        self.check_cluster(call.cluster)?;
        let query = codec::decode(&call.request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (env, node) = (self.parts.env.clone(), self.parts.identity.node());
        let report = observe::ask(&env, node, query).await;
        let report = report.ok_or_else(|| Status::internal("the query crashed"))?;
        Ok(Response::new(proto::InspectAnswer { answer: wire::to_bytes(&report) }))
    }

    async fn probes(
        &self,
        request: Request<Streaming<proto::ProbeCall>>,
    ) -> Result<Response<Self::ProbesStream>, Status> {
        let service = self.clone();
        let answers = request.into_inner().map(move |call| {
            let proto::ProbeCall { cluster, wants_health } = call?;
            service.check_cluster(cluster)?;
            let notes = || Report::Health(service.parts.env.observer.health.notes());
            let answer = if wants_health { wire::to_bytes(&notes()) } else { Bytes::new() };
            Ok(proto::InspectAnswer { answer })
        });
        Ok(Response::new(Box::pin(answers.take_until(self.reached(Phase::Draining)))))
    }

    async fn relay(
        &self,
        request: Request<Streaming<proto::RelayChunk>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let (sender, chunks) = open(request);
        let chunks = self.tunnels.carry(&sender, chunks).await?;
        Ok(Response::new(Box::pin(chunks.map(Ok).take_until(self.reached(Phase::Draining)))))
    }
}

impl NodeService {
    fn reached(&self, phase: Phase) -> BoxFuture<'static, ()> {
        Box::pin(reached(self.phases.clone(), phase))
    }

    fn check_cluster(&self, cluster: u64) -> Result<(), Status> {
        if self.parts.identity.is_ours(cluster) {
            return Ok(());
        }
        count(&self.parts.counters.wrong_cluster);
        Err(Status::failed_precondition(
            "this node belongs to another cluster or has not joined one",
        ))
    }

    /// A small frame can expand to a large one, so only a member's frames are expanded.
    async fn expand<F: Frame>(&self, cluster: u64, frame: F) -> Result<F, Status> {
        if !self.parts.identity.is_ours(cluster) {
            return Ok(frame);
        }
        expand(frame).await.inspect_err(|_| count(&self.parts.counters.malformed))
    }

    fn deadline(&self, timeout_us: u64) -> Moment {
        let left = Duration::from_micros(timeout_us).min(self.parts.options.max_call_timeout);
        self.parts.env.now().after(left)
    }

    fn on_raft(&self, sender: &Sender, frame: proto::RaftFrame) {
        let ServerParts { counters, identity, regions, inbox, .. } = &*self.parts;
        count(&counters.raft_frames_received);
        add(&counters.raft_messages_received, frame.items.len());
        let to = StoreId(frame.to_store);
        if !identity.is_ours(frame.cluster) {
            return add(&counters.wrong_cluster, frame.items.len().max(1));
        }
        if !regions.has_store(to) {
            return add(&counters.wrong_store, frame.items.len().max(1));
        }
        let cluster = identity.cluster();
        let bytes = frame.items.iter().map(|item| item.message.len()).sum();
        let mut messages = Vec::with_capacity(frame.items.len());
        for item in frame.items {
            match wire::unpack(item) {
                Ok(envelope) if envelope.cluster != cluster => count(&counters.wrong_cluster),
                Ok(envelope) if envelope.to.store != to => count(&counters.wrong_store),
                Ok(envelope) if !sender.runs(envelope.from.store) => count(&counters.wrong_sender),
                Ok(envelope) => messages.push(envelope),
                Err(_) => count(&counters.malformed),
            }
        }
        if !messages.is_empty() {
            let trace_header = wire::trace_header_from_wire(&frame.trace);
            let arrival = trace_header.arrive(&self.parts.env, "Raft", bytes);
            inbox.deliver(to, messages, trace::tags_of(arrival.as_ref()));
        }
    }

    /// Serves one stream's requests concurrently.
    async fn take_calls(
        self,
        frames: Streaming<proto::RegionCalls>,
        lanes: Lanes,
        is_far: Arc<AtomicBool>,
    ) {
        let max_in_flight = self.parts.options.calls_in_flight;
        let in_flight = Arc::new(Semaphore::new(max_in_flight));
        let sessions = Arc::new(Semaphore::new(max_in_flight / SESSIONS_SHARE));
        let shared = Shared { lanes, sessions, reads: Reads::default() };
        // A request that is left unread would have an unknown outcome, so the caller ends this stream.
        let mut frames = frames.take_until(self.reached(Phase::Ended));
        let mut foreign_calls = 0;
        while let Some(Ok(frame)) = frames.next().await {
            let Ok(frame) = self.expand(frame.cluster, frame).await else { return };
            is_far.store(frame.is_far, Ordering::Relaxed);
            add(&self.parts.counters.calls_received, frame.calls.len());
            let is_ours = self.parts.identity.is_ours(frame.cluster);
            if !is_ours {
                count(&self.parts.counters.wrong_cluster);
                // Their rejections would stay in memory for as long as the sender does not read them.
                foreign_calls += frame.calls.len();
                if foreign_calls > MAX_FOREIGN_CALLS {
                    return;
                }
            }
            shared.reads.abandon(&frame.abandoned);
            for call in frame.calls {
                let Ok(permit) = in_flight.clone().acquire_owned().await else { return };
                shared.lanes.small.wait_for_room().await;
                let arrival = self.arrival(is_ours, &call);
                let tags = trace::tags_of(arrival.as_ref());
                let served = self.begin(is_ours, &call, &shared, tags);
                let (lanes, service) = (shared.lanes.clone(), self.clone());
                tokio::spawn(async move {
                    let _permit = permit;
                    let Some(result) = served.await else { return };
                    let Some(answer) = wire::encode_answer(result).await else { return };
                    let trace = service.trace_header(arrival);
                    let lane =
                        if answer.len() > SMALL_RESPONSE_BYTES { lanes.large } else { lanes.small };
                    lane.send(proto::RegionAnswer { id: call.id, answer, trace }).await;
                });
            }
        }
    }

    /// Opens a span for a request, if it is traced.
    fn arrival(&self, is_ours: bool, call: &proto::RegionCall) -> Option<OpenSpan> {
        let trace_header = if is_ours {
            wire::trace_header_from_wire(&call.trace)
        } else {
            TraceHeader::default()
        };
        trace_header.arrive(&self.parts.env, "Request", call.request.len())
    }

    /// Finishes the request's span and returns the trace header for its response.
    fn trace_header(&self, arrival: Option<OpenSpan>) -> Bytes {
        let ServerParts { env, identity, .. } = &*self.parts;
        let tags = trace::tags_of(arrival.as_ref());
        wire::trace_header_to_wire(&TraceHeader::new(env, identity.node(), tags))
    }

    /// Validates and dispatches a request. The future yields `None` if the caller abandons it.
    fn begin(
        &self,
        is_ours: bool,
        call: &proto::RegionCall,
        shared: &Shared,
        tags: TraceTags,
    ) -> BoxFuture<'static, Option<RegionResult>> {
        let refuse = |error| -> BoxFuture<'static, Option<RegionResult>> {
            Box::pin(std::future::ready(Some(Err(error))))
        };
        if !is_ours {
            return refuse(RegionError::WrongRecipient);
        }
        let request: RegionRequest = match codec::decode(&call.request) {
            Ok(request) => request,
            Err(error) => {
                count(&self.parts.counters.malformed);
                return refuse(RegionError::Malformed { what: format!("a request: {error}") });
            }
        };
        if !self.parts.regions.has_store(request.store) {
            count(&self.parts.counters.wrong_store);
            return refuse(RegionError::WrongRecipient);
        }
        let deadline = self.deadline(call.timeout_us);
        let mut permit = None;
        if may_wait_for_locks(&request) {
            let Ok(one) = shared.sessions.clone().try_acquire_owned() else {
                let what = BusyReason::Forwarding;
                return refuse(RegionError::ServerIsBusy { what, backoff_ms: BUSY_MS });
            };
            permit = Some(one);
        }
        let large = may_have_large_answer(&request).then(|| shared.lanes.large.clone());
        let is_read = matches!(
            request.body,
            RegionBody::Read { .. } | RegionBody::ReadAt { .. } | RegionBody::History(_)
        );
        let parts = self.parts.clone();
        let serve = move || trace::with_tags(tags, || parts.regions.serve(request, deadline));
        let served = match large {
            None => serve(),
            Some(large) => Box::pin(async move {
                large.wait_for_room().await;
                serve().await
            }),
        };
        if is_read {
            return Box::pin(shared.reads.run(call.id, served));
        }
        Box::pin(async move {
            let _permit = permit;
            Some(served.await)
        })
    }

    async fn on_pd(&self, sender: &Sender, call: proto::PdCall) -> Result<proto::PdAnswer, Status> {
        let request: PdRequest = codec::decode(&call.request).map_err(|error| {
            count(&self.parts.counters.malformed);
            Status::invalid_argument(format!("cannot decode the request: {error}"))
        })?;
        if !sender.may_ask(&request) {
            return Err(Status::permission_denied("a node may speak only for itself"));
        }
        let is_joining = call.cluster == 0 && matches!(request, PdRequest::Join { .. });
        if !is_joining {
            self.check_cluster(call.cluster)?;
        } else if self.parts.identity.cluster().get() == 0 {
            // Two new nodes may know only each other, and neither can admit the other.
            let why = "this node has not joined a cluster yet".to_owned();
            let answer: PdResult = Err(PdError::Unavailable { why });
            return Ok(proto::PdAnswer { answer: wire::to_bytes(&answer) });
        }
        let answer = match self.answer_here(&request) {
            Some(answer) => answer,
            None => self.parts.pd.call(request, self.deadline(call.timeout_us)).await,
        };
        Ok(proto::PdAnswer { answer: wire::to_bytes(&answer) })
    }

    /// Answers the requests that must not reach PD.
    fn answer_here(&self, request: &PdRequest) -> Option<PdResult> {
        let PdRequest::Access(request) = request else { return None };
        match &**request {
            AccessRequest::Publish(access) => {
                self.parts.access.deliver(access.clone());
                Some(Ok(PdReply::Done))
            }
            // A planted authority would outlast a switch to TLS, or the replacement of a stolen key.
            AccessRequest::SetAuthority(authority)
                if !self.parts.tls.as_ref().is_some_and(|tls| tls.trusts(authority)) =>
            {
                let detail = "the authority is not in ca.crt on PD's leader".to_owned();
                Some(Err(PdError::Refused { code: Code::Forbidden, detail }))
            }
            _ => None,
        }
    }
}

/// Splits a request into its sender and its content.
fn open<T>(mut request: Request<T>) -> (Sender, T) {
    let sender = request.extensions_mut().remove();
    (sender.expect("invariant: admission adds the sender"), request.into_inner())
}

/// Returns whether this is a transaction's request that may block on a lock.
fn may_wait_for_locks(request: &RegionRequest) -> bool {
    let RegionBody::Session(session) = &request.body else { return false };
    matches!(
        **session,
        SessionRequest::Ops { .. }
            | SessionRequest::OpsWithin { .. }
            | SessionRequest::Commit { .. }
            | SessionRequest::Whole { .. }
    )
}

/// Returns whether the response may be too large for the small lane.
fn may_have_large_answer(request: &RegionRequest) -> bool {
    let command = match &request.body {
        RegionBody::Read { command, .. } | RegionBody::ReadAt { command, .. } => command,
        RegionBody::History(read) => return read.max_bytes > SMALL_READ,
        RegionBody::Write(command) => return command.copies_large_value(),
        RegionBody::Session(session) => {
            return match &**session {
                SessionRequest::OpsWithin { max_bytes, .. } => *max_bytes > SMALL_READ,
                SessionRequest::Ops { .. } => true,
                _ => false,
            };
        }
        _ => return false,
    };
    match command {
        ReadCommand::RawChecksum { .. } => false,
        _ => command.max_bytes().is_none_or(|bytes| bytes > SMALL_READ),
    }
}

fn lane(bytes: usize) -> (Lane, Answers) {
    let (answers, queue) = mpsc::unbounded_channel();
    (Lane { room: Arc::new(Semaphore::new(bytes)), answers }, queue)
}

impl Lane {
    /// Waits until every earlier response has been given space in the lane.
    async fn wait_for_room(&self) {
        drop(self.room.acquire().await);
    }

    async fn send(self, answer: proto::RegionAnswer) {
        let bytes = (answer.answer.len() + RESPONSE_OVERHEAD).min(MAX_UNREAD_LARGE);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let Ok(room) = self.room.acquire_many_owned(bytes).await else { return };
        // If the stream is closed, the caller's own link reports the failure.
        let _ = self.answers.send((answer, room));
    }
}

/// Waits for one response and batches it with any small responses that are ready.
async fn next_answers((small, large): &mut (Answers, Answers)) -> Option<proto::RegionAnswers> {
    let (first, _) = tokio::select! {
        biased;
        Some(answer) = small.recv() => answer,
        Some(answer) = large.recv() => answer,
        else => return None,
    };
    let mut bytes = first.answer.len();
    let mut answers = vec![first];
    while answers.len() < MAX_RESPONSES_PER_FRAME && bytes < MAX_RESPONSE_FRAME_BYTES {
        let Ok((next, _)) = small.try_recv() else { break };
        bytes += next.answer.len();
        answers.push(next);
    }
    Some(proto::RegionAnswers { answers, compressed: Bytes::new() })
}
