//! The link's state machine: outbox limits, framing, reconnection and unreachable reports. Pure.
use crate::options::LinkOptions;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::RegionRequest;
use troupe_types::{Moment, StoreId, TraceTags};

/// Identifies a connection attempt and the resulting connection. Events from older ones are ignored.
pub type Attempt = u64;

/// A request waiting to be sent to the remote node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedCall {
    /// Key in the in-flight table.
    pub id: u64,
    pub deadline: Moment,
    /// Approximate size.
    pub bytes: usize,
    pub request: RegionRequest,
    pub tags: TraceTags,
}

/// An input to [`LinkCore`].
#[derive(Debug)]
pub enum Input {
    /// `GrpcTransport` → link: send Raft messages to a Store, in order. Raft re-sends any that are
    /// lost.
    Raft { to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags },
    /// `GrpcTransport` → link: forward a request. The response is delivered through the in-flight
    /// table.
    Call(QueuedCall),
    /// `GrpcTransport` → link: the caller has stopped waiting for a request that was already sent.
    /// If this is lost, the deadline still applies.
    Abandon(u64),
    /// The mailbox batch ended, or a stream consumed a frame.
    Flush {
        /// Free capacity of the Raft stream, in frames.
        raft_room: usize,
        /// Free capacity of the Regions stream, in frames.
        call_room: usize,
    },
    /// The connection is established.
    Connected(Attempt),
    /// The connection attempt failed, or the connection broke.
    Lost {
        attempt: Attempt,
        /// A random number used to vary the backoff.
        jitter: u64,
    },
    /// The reconnection backoff has elapsed.
    Woken(Attempt),
    /// The path to the remote node has changed, and the connection takes no more frames.
    Rerouted,
}

/// An action requested by [`LinkCore`].
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a connection. Completes with [`Input::Connected`] or [`Input::Lost`].
    Connect(Attempt),
    /// Send a frame on the Raft stream.
    SendRaft {
        to: StoreId,
        messages: Vec<RaftEnvelope>,
        /// Shared by all messages in the frame.
        tags: TraceTags,
    },
    /// Send a frame on the Regions stream.
    SendCalls {
        calls: Vec<QueuedCall>,
        /// Earlier requests whose callers have stopped waiting.
        abandoned: Vec<u64>,
    },
    /// Fail a request that was never sent.
    FailCall { id: u64, why: &'static str },
    /// Discard the connection and fail the requests in flight on it.
    ForgetConnection(Attempt),
    /// Raft messages were dropped.
    Dropped { messages: usize },
    /// Notify local replicas that this Store is unreachable.
    ReportUnreachable(StoreId),
    /// Deliver [`Input::Woken`] after this delay.
    WakeAfter(Duration, Attempt),
    /// Frames are waiting: deliver [`Input::Flush`] when one of these streams has capacity.
    NotifyOnCapacity { raft: bool, calls: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No connection is open or needed.
    Idle,
    /// New messages are queued until the connection is up.
    Connecting,
    /// Connected since this time.
    Up(Moment),
    /// The connection was lost. New messages are rejected until the backoff has elapsed.
    BackingOff,
}

#[derive(Debug, Default)]
struct StoreOutbox {
    messages: VecDeque<(RaftEnvelope, TraceTags)>,
    reported: Option<Moment>,
}

/// The size of the Raft messages that all links to one node have queued.
pub type QueuedBytes = Arc<AtomicUsize>;

/// The queues and connection state of a link.
#[derive(Debug)]
pub struct LinkCore {
    options: LinkOptions,
    state: State,
    attempt: Attempt,
    failures: u32,
    stores: BTreeMap<StoreId, StoreOutbox>,
    /// Invariant: the total message count and size across `stores`.
    held: (usize, usize),
    /// Includes the size in `held`.
    of_all_links: QueuedBytes,
    calls: VecDeque<QueuedCall>,
    /// Sent requests whose callers have stopped waiting.
    abandoned: Vec<u64>,
    /// Whether there has been traffic since the last loss. If so, reconnect right after the backoff.
    is_wanted: bool,
}

/// A connection that lasts this long resets the backoff.
const STABLE_CONNECTION_AGE: Duration = Duration::from_secs(5);
/// Size of an envelope, excluding its message.
const ENVELOPE_BYTES: usize = 96;

fn weight(envelope: &RaftEnvelope) -> usize {
    envelope.message.len() + ENVELOPE_BYTES
}

impl LinkCore {
    /// Creates an idle link.
    #[must_use]
    pub fn new(options: LinkOptions, of_all_links: QueuedBytes) -> Self {
        Self {
            options,
            state: State::Idle,
            attempt: 0,
            failures: 0,
            stores: BTreeMap::new(),
            held: (0, 0),
            of_all_links,
            calls: VecDeque::new(),
            abandoned: Vec::new(),
            is_wanted: false,
        }
    }

    /// Handles one input.
    pub fn step(&mut self, now: Moment, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Raft { to, messages, tags } => self.on_raft(now, to, messages, &tags, out),
            Input::Call(call) => self.on_call(now, call, out),
            Input::Abandon(id) => {
                let is_full = self.abandoned.len() >= self.options.waiting_calls;
                if matches!(self.state, State::Up(_)) && !is_full {
                    self.abandoned.push(id);
                }
            }
            Input::Flush { raft_room, call_room } => self.on_flush(raft_room, call_room, out),
            Input::Connected(attempt) => {
                if attempt == self.attempt && self.state == State::Connecting {
                    self.state = State::Up(now);
                }
            }
            Input::Lost { attempt, jitter } => self.on_lost(now, attempt, jitter, out),
            Input::Rerouted => self.on_rerouted(now, out),
            Input::Woken(attempt) => {
                if attempt == self.attempt && self.state == State::BackingOff {
                    self.state = State::Idle;
                    if std::mem::take(&mut self.is_wanted) {
                        self.connect(out);
                    }
                }
            }
        }
    }

    fn on_rerouted(&mut self, now: Moment, out: &mut Vec<Output>) {
        self.failures = 0;
        self.abandoned.clear();
        if std::mem::replace(&mut self.state, State::Idle) != State::Idle {
            self.connect(out);
        }
        // Raft messages on the old path may never arrive.
        let known: Vec<StoreId> = self.stores.keys().copied().collect();
        known.into_iter().for_each(|to| self.report(now, to, out));
    }

    fn connect(&mut self, out: &mut Vec<Output>) {
        assert_eq!(self.state, State::Idle, "one connection at a time");
        self.state = State::Connecting;
        self.attempt += 1;
        out.push(Output::Connect(self.attempt));
    }

    /// Connects if idle, and returns whether a new message may be queued.
    fn may_wait(&mut self, out: &mut Vec<Output>) -> bool {
        self.is_wanted = true;
        match self.state {
            State::Idle => {
                self.connect(out);
                true
            }
            State::Connecting | State::Up(_) => true,
            State::BackingOff => false,
        }
    }

    fn on_raft(
        &mut self,
        now: Moment,
        to: StoreId,
        messages: Vec<RaftEnvelope>,
        tags: &TraceTags,
        out: &mut Vec<Output>,
    ) {
        let may_wait = self.may_wait(out);
        let mut dropped = 0;
        for message in messages {
            let bytes = weight(&message);
            if may_wait && self.has_room_for(bytes) {
                self.held = (self.held.0 + 1, self.held.1 + bytes);
                self.of_all_links.fetch_add(bytes, Relaxed);
                self.stores.entry(to).or_default().messages.push_back((message, tags.clone()));
            } else {
                dropped += 1;
            }
        }
        if dropped > 0 {
            out.push(Output::Dropped { messages: dropped });
            self.report(now, to, out);
        }
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        let LinkOptions { outbox_messages, outbox_bytes, frame_bytes, .. } = self.options;
        // One frame always fits, or a stuck link would block the others. So does one oversized
        // message, which could otherwise never be sent.
        let is_first_frame =
            self.held.1 == 0 || self.held.1 + bytes <= frame_bytes.min(outbox_bytes);
        self.held.0 < outbox_messages
            && (is_first_frame || self.of_all_links.load(Relaxed) + bytes <= outbox_bytes)
    }

    /// Accounts for messages that have left the outbox.
    fn release(&mut self, (messages, bytes): (usize, usize)) {
        self.held = (self.held.0 - messages, self.held.1 - bytes);
        self.of_all_links.fetch_sub(bytes, Relaxed);
    }

    /// Reports `to` as unreachable, unless it was reported recently.
    fn report(&mut self, now: Moment, to: StoreId, out: &mut Vec<Output>) {
        let store = self.stores.entry(to).or_default();
        let is_due =
            store.reported.is_none_or(|at| now.since(at) >= self.options.unreachable_interval);
        if is_due {
            store.reported = Some(now);
            out.push(Output::ReportUnreachable(to));
        }
    }

    fn on_call(&mut self, now: Moment, call: QueuedCall, out: &mut Vec<Output>) {
        // An expired request no longer counts against the node's memory limit. Small ones are
        // bounded by their number; large ones must not pile up.
        if call.bytes.saturating_mul(self.options.waiting_calls) > self.options.outbox_bytes {
            self.calls.retain(|queued| queued.deadline > now);
        }
        if !self.may_wait(out) {
            out.push(Output::FailCall { id: call.id, why: "waiting to reconnect" });
        } else if self.calls.len() >= self.options.waiting_calls {
            out.push(Output::FailCall { id: call.id, why: "too many queued requests" });
        } else {
            self.calls.push_back(call);
        }
    }

    fn on_flush(&mut self, mut raft_room: usize, mut call_room: usize, out: &mut Vec<Output>) {
        if !matches!(self.state, State::Up(_)) {
            return;
        }
        let waiting: Vec<StoreId> = self.stores.keys().copied().collect();
        for to in waiting {
            while raft_room > 0
                && let Some(frame) = self.take_raft_frame(to)
            {
                out.push(frame);
                raft_room -= 1;
            }
        }
        while call_room > 0 && self.has_calls() {
            let abandoned = std::mem::take(&mut self.abandoned);
            out.push(Output::SendCalls { calls: self.take_calls(), abandoned });
            call_room -= 1;
        }
        let (raft, calls) = (self.held.0 > 0, self.has_calls());
        if raft || calls {
            out.push(Output::NotifyOnCapacity { raft, calls });
        }
    }

    /// Takes the next run of messages that fit in a frame and share the same trace tags.
    fn take_raft_frame(&mut self, to: StoreId) -> Option<Output> {
        let store = self.stores.get_mut(&to)?;
        let tags = store.messages.front()?.1.clone();
        let (mut messages, mut bytes) = (Vec::new(), 0);
        while let Some((next, of_next)) = store.messages.front() {
            let more = weight(next);
            let is_full = messages.len() >= self.options.frame_items
                || (bytes > 0 && bytes + more > self.options.frame_bytes);
            if is_full || *of_next != tags {
                break;
            }
            bytes += more;
            messages.extend(store.messages.pop_front().map(|(message, _)| message));
        }
        self.release((messages.len(), bytes));
        Some(Output::SendRaft { to, messages, tags })
    }

    /// Returns whether there is anything to send on the Regions stream.
    fn has_calls(&self) -> bool {
        !self.calls.is_empty() || !self.abandoned.is_empty()
    }

    fn take_calls(&mut self) -> Vec<QueuedCall> {
        let (mut frame, mut bytes) = (Vec::new(), 0);
        while let Some(next) = self.calls.front() {
            let more = next.bytes;
            let is_full = frame.len() >= self.options.frame_items
                || (!frame.is_empty() && bytes + more > self.options.frame_bytes);
            if is_full {
                break;
            }
            bytes += more;
            frame.extend(self.calls.pop_front());
        }
        frame
    }

    fn on_lost(&mut self, now: Moment, attempt: Attempt, jitter: u64, out: &mut Vec<Output>) {
        if attempt != self.attempt {
            return;
        }
        match self.state {
            State::Up(since) if now.since(since) >= STABLE_CONNECTION_AGE => self.failures = 0,
            State::Up(_) | State::Connecting => {}
            State::Idle | State::BackingOff => return,
        }
        self.failures += 1;
        self.state = State::BackingOff;
        self.is_wanted = false;
        self.abandoned.clear();
        out.push(Output::ForgetConnection(attempt));
        for call in self.calls.drain(..) {
            out.push(Output::FailCall { id: call.id, why: "the connection was lost" });
        }
        // Queued Raft messages are now stale; Raft re-sends whatever is still needed.
        if self.held.0 > 0 {
            out.push(Output::Dropped { messages: self.held.0 });
        }
        self.release(self.held);
        let known: Vec<StoreId> = self.stores.keys().copied().collect();
        for to in known {
            if let Some(store) = self.stores.get_mut(&to) {
                store.messages.clear();
            }
            self.report(now, to, out);
        }
        out.push(Output::WakeAfter(self.wait(jitter), attempt));
    }

    /// Returns the backoff, which doubles with each failure up to a limit, plus up to 25% jitter.
    fn wait(&self, jitter: u64) -> Duration {
        let doubled = self.options.backoff_min.saturating_mul(1 << (self.failures - 1).min(16));
        let wait = doubled.min(self.options.backoff_max);
        let spread = u64::try_from(wait.as_nanos() / 4).unwrap_or(u64::MAX).max(1);
        wait + Duration::from_nanos(jitter % spread)
    }
}

impl Drop for LinkCore {
    fn drop(&mut self) {
        self.release(self.held);
    }
}
