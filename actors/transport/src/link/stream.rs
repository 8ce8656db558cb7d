//! A connection to a remote node, carrying the Raft stream and the Regions stream.
use super::actor::LinkParts;
use super::calls::Calls;
use super::core::Attempt;
use super::messages::LinkEvent;
use crate::compression::{compress, expand, wants_compression};
use crate::counters::count;
use crate::dial::{Dialed, Expect, dial, dial_through};
use crate::runtime::NetRuntime;
use crate::wire::{self, proto};
use futures::{FutureExt, Stream, StreamExt};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use troupe_types::command::ReadCommand;
use troupe_types::request::{RegionBody, RegionRequest};
use troupe_types::{KeyRange, NodeId};

/// Where to connect and where to deliver responses.
pub(super) struct Plan {
    pub(super) address: String,
    pub(super) node: NodeId,
    pub(super) via: Option<NodeId>,
    pub(super) parts: LinkParts,
    pub(super) calls: Arc<Calls>,
}

/// Counts the frames queued for a stream but not yet consumed.
struct Window {
    limit: usize,
    ahead: AtomicUsize,
    is_room_wanted: AtomicBool,
    on_room: Arc<dyn Fn() + Send + Sync>,
}

impl Window {
    fn room(&self) -> usize {
        self.limit.saturating_sub(self.ahead.load(Ordering::SeqCst))
    }

    fn taken(&self) {
        self.ahead.fetch_sub(1, Ordering::SeqCst);
        if self.is_room_wanted.swap(false, Ordering::SeqCst) {
            (self.on_room)();
        }
    }

    /// Requests an event when the next frame is consumed.
    fn notify_on_capacity(&self) {
        self.is_room_wanted.store(true, Ordering::SeqCst);
        // If the queue has just drained, no later frame would trigger the event.
        let is_empty = self.ahead.load(Ordering::SeqCst) == 0;
        if is_empty && self.is_room_wanted.swap(false, Ordering::SeqCst) {
            (self.on_room)();
        }
    }
}

/// The stream of outgoing frames that tonic polls.
struct Frames<T> {
    queue: mpsc::UnboundedReceiver<T>,
    window: Arc<Window>,
}

impl<T> Stream for Frames<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let next = self.queue.poll_recv(cx);
        if let Poll::Ready(Some(_)) = &next {
            self.window.taken();
        }
        next
    }
}

struct Lane<T> {
    queue: mpsc::UnboundedSender<T>,
    window: Arc<Window>,
}

impl<T> Lane<T> {
    fn send(&self, frame: T) -> Result<(), T> {
        self.window.ahead.fetch_add(1, Ordering::SeqCst);
        self.queue.send(frame).map_err(|failed| {
            self.window.ahead.fetch_sub(1, Ordering::SeqCst);
            failed.0
        })
    }
}

/// A connection and its streams; dropping it closes them.
pub(super) struct Connection {
    pub(super) attempt: Attempt,
    pub(super) address: String,
    raft: Lane<proto::RaftFrame>,
    calls: Lane<proto::RegionCalls>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Starts connecting and reports progress to `events`.
    pub(super) fn open(
        runtime: &NetRuntime,
        plan: Plan,
        attempt: Attempt,
        events: impl Fn(LinkEvent) + Send + Sync + 'static,
    ) -> Self {
        let events = Arc::new(events);
        let on_room: Arc<dyn Fn() + Send + Sync> = {
            let events = events.clone();
            Arc::new(move || events(LinkEvent::Room))
        };
        let (address, limit) = (plan.address.clone(), plan.parts.options.link.frames_ahead);
        let (raft, raft_frames) = lane(limit, &on_room);
        let (calls, call_frames) = lane(limit, &on_room);
        let task = runtime.handle().spawn(async move {
            let why = run(plan, raft_frames, call_frames, events.as_ref()).await;
            events(LinkEvent::Lost { why });
        });
        Self { attempt, address, raft, calls, task }
    }

    /// Returns the free capacity of the Raft and Regions streams, in frames.
    pub(super) fn room(&self) -> (usize, usize) {
        (self.raft.window.room(), self.calls.window.room())
    }

    /// Requests an event when a selected stream consumes a frame.
    pub(super) fn notify_on_capacity(&self, raft: bool, calls: bool) {
        if raft {
            self.raft.window.notify_on_capacity();
        }
        if calls {
            self.calls.window.notify_on_capacity();
        }
    }

    /// Queues a frame on the Raft stream. Returns `false` if the stream is closed.
    pub(super) fn send_raft(&self, frame: proto::RaftFrame) -> bool {
        self.raft.send(frame).is_ok()
    }

    /// Ends the Regions stream after the frames that are queued. Responses still arrive.
    pub(super) fn close_calls(&mut self) {
        self.calls.queue = mpsc::unbounded_channel().0;
    }

    /// Queues a frame on the Regions stream. Returns the frame if the stream is closed.
    pub(super) fn send_calls(&self, frame: proto::RegionCalls) -> Result<(), proto::RegionCalls> {
        self.calls.send(frame)
    }
}

fn lane<T>(limit: usize, on_room: &Arc<dyn Fn() + Send + Sync>) -> (Lane<T>, Frames<T>) {
    let (sender, queue) = mpsc::unbounded_channel();
    let window = Arc::new(Window {
        limit,
        ahead: AtomicUsize::new(0),
        is_room_wanted: AtomicBool::new(false),
        on_room: on_room.clone(),
    });
    (Lane { queue: sender, window: window.clone() }, Frames { queue, window })
}

/// Runs the connection until it closes and returns the reason.
async fn run(
    plan: Plan,
    raft: Frames<proto::RaftFrame>,
    calls: Frames<proto::RegionCalls>,
    events: &(dyn Fn(LinkEvent) + Send + Sync),
) -> String {
    let parts = &plan.parts;
    let direct = |address: String| async move { dial(parts, &address, Expect::Advertiser).await };
    let dialed = match plan.via {
        Some(relay) => dial_through(parts, &plan.address, relay, direct).await,
        None => direct(plan.address.clone()).await,
    };
    let Dialed { mut client, greeted, .. } = match dialed {
        Ok(dialed) => dialed,
        Err(error) => return error.to_string(),
    };
    if let Some(other) = greeted.map(|it| it.node.id).filter(|id| *id != plan.node) {
        return format!("node {other} runs at {} now", plan.address);
    }
    let (directory, node) = (parts.directory.clone(), plan.node);
    let is_far = move || wants_compression(&directory, node);
    let calls = compress(calls, parts.counters.clone(), is_far.clone());
    let raft = compress(raft, parts.counters.clone(), is_far);
    let mut raft_client = client.clone();
    let answers = match client.regions(plan.parts.identity.request(calls)).await {
        Ok(answers) => answers.into_inner(),
        Err(status) => return describe(&status),
    };
    events(LinkEvent::Connected);
    let request = plan.parts.identity.request(raft);
    let raft = async move {
        match raft_client.raft(request).await {
            Ok(_) => "the remote node closed the Raft stream".to_owned(),
            Err(status) => describe(&status),
        }
    };
    let mut answers = pin!(take_answers(answers, &plan));
    let why = tokio::select! {
        why = raft => why,
        why = &mut answers => return why,
    };
    // The node is stopping, and still answers every request that is on its way.
    events(LinkEvent::Closing);
    let _ = tokio::time::timeout(plan.parts.options.keepalive, answers).await;
    why
}

async fn take_answers(mut answers: tonic::Streaming<proto::RegionAnswers>, plan: &Plan) -> String {
    let mut decoding = JoinSet::new();
    let why = loop {
        let frame = match answers.next().await {
            Some(Ok(frame)) => Some(expand(frame).await),
            other => other,
        };
        match frame {
            Some(Ok(frame)) => {
                for answer in frame.answers {
                    let trace_header = wire::trace_header_from_wire(&answer.trace);
                    drop(trace_header.arrive(&plan.parts.env, "Answer", answer.answer.len()));
                    take_answer(answer, plan, &mut decoding);
                }
            }
            Some(Err(status)) => break describe(&status),
            None => break "the remote node closed the response stream".to_owned(),
        }
    };
    while decoding.join_next().await.is_some() {}
    why
}

/// Completes a call. A large response is decoded in a separate task so it does not delay others.
fn take_answer(answer: proto::RegionAnswer, plan: &Plan, decoding: &mut JoinSet<()>) {
    let (calls, counters) = (plan.calls.clone(), plan.parts.counters.clone());
    let mut taken = Box::pin(async move {
        match wire::decode_answer(answer.answer).await {
            Ok(result) => calls.complete(answer.id, result),
            Err(error) => {
                count(&counters.malformed);
                calls.break_one(answer.id, &format!("malformed response: {error}"));
            }
        }
    });
    if taken.as_mut().now_or_never().is_none() {
        while decoding.try_join_next().is_some() {}
        decoding.spawn(taken);
    }
}

/// Formats a gRPC status as its code and message.
pub(crate) fn describe(status: &tonic::Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

/// Returns the approximate size of a request.
pub(crate) fn request_bytes(request: &RegionRequest) -> usize {
    const BASE: usize = 96;
    let body = match &request.body {
        RegionBody::Write(command) => command.approximate_bytes(),
        RegionBody::Read { command, .. } | RegionBody::ReadAt { command, .. } => match command {
            ReadCommand::RawGet { keys, .. }
            | ReadCommand::TxnGet { keys, .. }
            | ReadCommand::TxnBufferGet { keys, .. } => keys.iter().map(|key| key.len() + 8).sum(),
            ReadCommand::RawScan { range, .. }
            | ReadCommand::RawChecksum { range, .. }
            | ReadCommand::SystemScan { range }
            | ReadCommand::TxnScan { range, .. }
            | ReadCommand::ScanLocks { range, .. }
            | ReadCommand::MvccByStart { range, .. }
            | ReadCommand::ScanExpired { range, .. } => range_bytes(range),
            ReadCommand::MvccByKey { key, .. } | ReadCommand::History { key, .. } => key.len(),
            ReadCommand::Query(task) => {
                let parts = task.keys.iter().flatten().chain(&task.code).chain([&task.plan]);
                range_bytes(&task.range) + parts.map(|part| part.len() + 4).sum::<usize>()
            }
        },
        RegionBody::Txn(command) | RegionBody::HintedTxn(command, _) => command.approximate_bytes(),
        RegionBody::Session(request) => request.approximate_bytes(),
        RegionBody::Check(request) => troupe_types::codec::encoded_bytes(request),
        RegionBody::History(read) => troupe_types::codec::encoded_bytes(read),
        RegionBody::Bulk(query) => troupe_types::codec::encoded_bytes(query),
        RegionBody::WaitTag { key, .. } => key.len(),
        RegionBody::PollChanges(poll) => troupe_types::codec::encoded_bytes(poll),
        RegionBody::LastLocks { range, .. } => range_bytes(range),
        RegionBody::SnapshotReadIndex { ranges, .. } => {
            ranges.iter().map(|range| range_bytes(range) + 8).sum()
        }
        RegionBody::Admin(_)
        | RegionBody::Status
        | RegionBody::ReadIndex
        | RegionBody::Release { .. }
        | RegionBody::Detect(_)
        | RegionBody::MiddleKey
        | RegionBody::ReportAll
        | RegionBody::Resolved(_)
        | RegionBody::StoreLocks { .. }
        | RegionBody::OldLocks { .. }
        | RegionBody::Census { .. }
        | RegionBody::LockWaits => 0,
    };
    BASE + body
}

fn range_bytes(range: &KeyRange) -> usize {
    range.start.len() + range.end.len()
}
