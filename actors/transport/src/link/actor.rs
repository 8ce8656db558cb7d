//! The link actor: connects [`super::core`] to the streams. See `mod.rs` for an overview.
use super::calls::Calls;
use super::core::{Attempt, Input, LinkCore, Output, QueuedBytes, QueuedCall};
use super::messages::{LinkEvent, LinkMessage};
use super::stream::{Connection, Plan};
use crate::compression::wants_compression;
use crate::counters::{NetCounters, add, count};
use crate::node::{RaftInbox, SharedDirectory};
use crate::options::TransportOptions;
use crate::runtime::{Identity, NetRuntime};
use crate::tls::Tls;
use crate::wire::{self, MAX_CALL_BYTES, proto};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox};
use troupe_runtime::env::{Env, Rng};
use troupe_runtime::shard::Shard;
use troupe_runtime::supervision::{ChildSpec, Policy, StartFailure, Verdict};
use troupe_runtime::trace::{self, TraceHeader};
use troupe_types::pd::NodeInfo;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::{Generation, Moment, NodeId, RegionError, StoreId, TraceTags};

/// The token of the timer that makes a quiet link give up a relay that is no longer needed.
const PATH_CHECK: u64 = u64::MAX;
const PATH_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Dependencies shared by all links.
#[derive(Clone)]
pub struct LinkParts {
    pub env: Env,
    /// Runs the streams.
    pub runtime: NetRuntime,
    pub identity: Identity,
    /// Without it, connections are neither encrypted nor authenticated.
    pub tls: Option<Tls>,
    pub directory: SharedDirectory,
    /// Receives reports of unreachable Stores.
    pub inbox: Arc<dyn RaftInbox>,
    pub options: TransportOptions,
    pub counters: Arc<NetCounters>,
}

/// When any of the links to a node last reported each of its Stores as unreachable.
pub(crate) type Reported = Arc<Mutex<BTreeMap<StoreId, Moment>>>;

/// The actor that sends Raft messages and forwarded requests to one remote node.
pub struct PeerLink {
    core: LinkCore,
    node: NodeId,
    parts: LinkParts,
    calls: Arc<Calls>,
    reported: Reported,
    jitter: Box<dyn Rng>,
    connection: Option<Connection>,
    /// The relay that `connection` uses, or the next one will.
    via: Option<NodeId>,
    /// Connections on earlier paths, which still wait for responses.
    retired: Vec<Connection>,
    /// The latest attempt to connect, and the remote node's presence when it began.
    latest: (Attempt, Weak<NodeInfo>),
}

impl PeerLink {
    fn step(&mut self, input: Input, cx: &mut Cx<'_, Self>) {
        let mut outputs = Vec::new();
        self.core.step(cx.now(), input, &mut outputs);
        for output in outputs {
            self.perform(output, cx);
        }
    }

    /// Performs one of the core's outputs.
    fn perform(&mut self, output: Output, cx: &mut Cx<'_, Self>) {
        match output {
            Output::Connect(attempt) => self.connect(attempt, cx),
            Output::SendRaft { to, messages, tags } => self.send_raft(to, messages, tags),
            Output::SendCalls { calls, abandoned } => self.send_calls(calls, abandoned, cx.now()),
            Output::FailCall { id, why } => self.calls.fail_unsent(id, why),
            Output::ForgetConnection(attempt) => {
                self.connection = None;
                count(&self.parts.counters.connections_lost);
                self.calls.break_sent(attempt, "the connection was lost");
            }
            Output::Dropped { messages } => {
                add(&self.parts.counters.raft_messages_dropped, messages);
            }
            Output::ReportUnreachable(store) => self.report_unreachable(store, cx.now()),
            Output::WakeAfter(wait, attempt) => cx.wake_after(wait, attempt),
            Output::NotifyOnCapacity { raft, calls } => {
                if let Some(connection) = &self.connection {
                    connection.notify_on_capacity(raft, calls);
                }
            }
        }
    }

    /// A report visits every awake replica, whichever link it uses, so one serves for all links.
    fn report_unreachable(&self, store: StoreId, now: Moment) {
        let interval = self.parts.options.link.unreachable_interval;
        let mut reported = self.reported.lock();
        if reported.get(&store).is_none_or(|at| now.since(*at) >= interval) {
            reported.insert(store, now);
            drop(reported);
            self.parts.inbox.report_unreachable(store);
        }
    }

    fn connect(&mut self, attempt: Attempt, cx: &mut Cx<'_, Self>) {
        self.latest = (attempt, self.presence().unwrap_or_default());
        let mailbox = cx.mailbox();
        let events = move |event| {
            // Fails only if the link has stopped, in which case the event is irrelevant.
            let _ = mailbox.tell(LinkMessage::Event(attempt, event));
        };
        let directory = self.parts.directory.load();
        let Some(info) = directory.nodes.get(&self.node) else {
            return events(LinkEvent::Lost { why: "no address is known".to_owned() });
        };
        let plan = Plan {
            address: info.grpc_address.clone(),
            node: self.node,
            via: self.via,
            parts: self.parts.clone(),
            calls: self.calls.clone(),
        };
        self.connection = Some(Connection::open(&self.parts.runtime, plan, attempt, events));
    }

    /// Moves to the path that the directory names.
    fn follow_path(&mut self, cx: &mut Cx<'_, Self>) {
        let via = self.parts.directory.relay_to(self.node);
        if std::mem::replace(&mut self.via, via) != via {
            if let Some(mut old) = self.connection.take() {
                old.close_calls();
                self.retired.push(old);
            }
            self.step(Input::Rerouted, cx);
        }
        if via.is_some() {
            cx.wake_after(PATH_CHECK_INTERVAL, PATH_CHECK);
        }
    }

    /// Another node may have taken over the old address, in which case the connection never fails.
    fn disconnect_if_moved(&mut self, cx: &mut Cx<'_, Self>) {
        let directory = self.parts.directory.load();
        if let Some((connection, node)) =
            self.connection.as_ref().zip(directory.nodes.get(&self.node))
            && connection.address != node.grpc_address
        {
            let why = "the node has a new address".to_owned();
            self.on_event(connection.attempt, LinkEvent::Lost { why }, cx);
        }
    }

    /// Ends the backoff if the node has come back. In a rolling restart, it is needed at once.
    fn reconnect_if_back(&mut self, cx: &mut Cx<'_, Self>) {
        if self.presence().is_some_and(|presence| !presence.ptr_eq(&self.latest.1)) {
            self.step(Input::Woken(self.latest.0), cx);
        }
    }

    fn presence(&self) -> Option<Weak<NodeInfo>> {
        self.parts.directory.presence(self.node).as_ref().map(Arc::downgrade)
    }

    fn trace_header(&self, tags: TraceTags) -> TraceHeader {
        TraceHeader::new(&self.parts.env, self.parts.identity.node(), tags)
    }

    fn send_raft(&mut self, to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags) {
        let count_sent = messages.len();
        let cluster = self.parts.identity.cluster();
        let frame = wire::raft_frame(cluster, to, messages, &self.trace_header(tags));
        let was_taken = self.connection.as_ref().is_some_and(|c| c.send_raft(frame));
        let counters = &self.parts.counters;
        if was_taken {
            add(&counters.raft_messages_sent, count_sent);
            count(&counters.raft_frames_sent);
        } else {
            add(&counters.raft_messages_dropped, count_sent);
        }
    }

    fn send_calls(&mut self, calls: Vec<QueuedCall>, abandoned: Vec<u64>, now: Moment) {
        let Some(connection) = &self.connection else {
            for call in calls {
                self.calls.fail_unsent(call.id, "the connection was lost");
            }
            return;
        };
        let attempt = connection.attempt;
        let mut frame = Vec::with_capacity(calls.len());
        let wanted = calls.into_iter().filter(|call| self.calls.mark_sent(call.id, attempt));
        for call in wanted {
            let request = wire::to_bytes(&call.request);
            if request.len() > MAX_CALL_BYTES {
                // Sending it would close the connection.
                let (actual, limit) = (request.len() as u64, MAX_CALL_BYTES as u64);
                self.calls.complete(call.id, Err(RegionError::EntryTooLarge { actual, limit }));
                continue;
            }
            let timeout_us = troupe_runtime::trace::micros(call.deadline.since(now));
            let trace = wire::trace_header_to_wire(&self.trace_header(call.tags));
            frame.push(proto::RegionCall { id: call.id, timeout_us, request, trace });
        }
        if frame.is_empty() && abandoned.is_empty() {
            return;
        }
        add(&self.parts.counters.calls_sent, frame.len());
        count(&self.parts.counters.call_frames_sent);
        let frame = proto::RegionCalls {
            cluster: self.parts.identity.cluster().get(),
            from_node: self.parts.identity.node().get(),
            calls: frame,
            abandoned,
            compressed: Default::default(),
            is_far: wants_compression(&self.parts.directory, self.node),
        };
        if let Err(frame) = connection.send_calls(frame) {
            // The stream closed before accepting the frame, so nothing was sent.
            for call in frame.calls {
                self.calls.fail_unsent(call.id, "the connection was lost");
            }
        }
    }

    fn on_event(&mut self, attempt: Attempt, event: LinkEvent, cx: &mut Cx<'_, Self>) {
        if self.retired.iter().any(|old| old.attempt == attempt) {
            if matches!(event, LinkEvent::Lost { .. }) {
                self.retired.retain(|old| old.attempt != attempt);
                self.calls.break_sent(attempt, "the connection was lost");
            }
            return;
        }
        match event {
            LinkEvent::Connected => {
                count(&self.parts.counters.connections_made);
                tracing::info!(node = %self.node, "connected");
                self.step(Input::Connected(attempt), cx);
            }
            LinkEvent::Closing => {
                if let Some(connection) =
                    self.connection.as_mut().filter(|it| it.attempt == attempt)
                {
                    connection.close_calls();
                }
            }
            LinkEvent::Lost { why } => {
                tracing::info!(node = %self.node, why, "no connection");
                let jitter = self.jitter.next_u64();
                self.step(Input::Lost { attempt, jitter }, cx);
            }
            // The flush that follows this message does the work.
            LinkEvent::Room => {}
        }
    }
}

impl ActorBehavior for PeerLink {
    const KIND: &'static str = "peer_link";
    const GATHERS: bool = true;
    type Message = LinkMessage;

    fn on(&mut self, message: LinkMessage, cx: &mut Cx<'_, Self>) {
        match message {
            LinkMessage::Core(mut input) => {
                if let Input::Raft { tags, .. } | Input::Call(QueuedCall { tags, .. }) = &mut input
                {
                    *tags = trace::current().tags;
                    // On a quiet link, this may be the first input since the node came back.
                    if self.connection.is_none() {
                        self.follow_path(cx);
                        self.reconnect_if_back(cx);
                    }
                }
                self.step(input, cx);
            }
            LinkMessage::Event(attempt, event) => self.on_event(attempt, event, cx),
        }
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.follow_path(cx);
        match self.connection {
            Some(_) => self.disconnect_if_moved(cx),
            None => self.reconnect_if_back(cx),
        }
        let (raft_room, call_room) = self.connection.as_ref().map_or((0, 0), Connection::room);
        self.step(Input::Flush { raft_room, call_room }, cx);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        match token {
            PATH_CHECK => self.follow_path(cx),
            attempt => self.step(Input::Woken(attempt), cx),
        }
    }
}

/// Supervision spec for a link. After a crash, the link restarts with no state.
pub(crate) struct LinkSpec {
    pub(crate) node: NodeId,
    pub(crate) shard: Shard,
    pub(crate) parts: LinkParts,
    pub(crate) calls: Arc<Calls>,
    pub(crate) reported: Reported,
    pub(crate) queued: QueuedBytes,
    pub(crate) slot: MailboxSlot<PeerLink>,
}

impl ChildSpec for LinkSpec {
    type Actor = PeerLink;

    fn name(&self) -> String {
        self.shard.name(&format!("link-{}", self.node))
    }

    fn policy(&self) -> Policy {
        // A link has no state to lose, and the remote node is unreachable without it.
        Policy { restarts: u32::MAX - 1, ..Policy::default() }
    }

    fn build(&mut self, _generation: Generation) -> Result<PeerLink, StartFailure> {
        Ok(PeerLink {
            core: LinkCore::new(self.parts.options.link, self.queued.clone()),
            node: self.node,
            parts: self.parts.clone(),
            calls: self.calls.clone(),
            reported: self.reported.clone(),
            jitter: self.parts.env.rngs.rng(&self.name()),
            connection: None,
            via: None,
            retired: Vec::new(),
            latest: Default::default(),
        })
    }

    fn install(&mut self, mailbox: &Mailbox<PeerLink>) {
        self.slot.install(mailbox);
    }

    fn fence(&mut self) {
        self.slot.clear();
        self.calls.break_all("the link to the node crashed");
    }

    fn ended(&mut self, _verdict: &Verdict) {
        self.slot.clear();
    }
}
