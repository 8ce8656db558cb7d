//! A simulated node's interface to the network.
use super::disk::Disk;
use super::gate::Gate;
use super::net::{CallVerdict, Net, Route, millis};
use super::space::space_of;
use futures::FutureExt;
use futures::future::BoxFuture;
use protobuf::Message as _;
use raft::eraftpb::{self, MessageType};
use serde::Serialize;
use std::fmt;
use std::future::Future;
use std::io::{Cursor, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_actors::node::{LocalPd, RaftInbox, RegionService, SharedDirectory};
use troupe_actors::replica::snapshot::core::RECEIVED;
use troupe_actors::replica::snapshot::folders::Folder;
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::observe::{self, Query, Report};
use troupe_actors::runtime::trace::{self, TraceHeader};
use troupe_actors::transport::{OutgoingSnapshot, Transport, TransportError};
use troupe_types::pd::{NodeInfo, PdRequest, PdResult, snapshot_fits};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{RegionBody, RegionRequest, RegionResult};
use troupe_types::support::{SupportAnswer, SupportRequest};
use troupe_types::{Moment, NodeId, PeerId, StoreId, Term, TraceTags, codec};

/// The parts of a running node that handle incoming traffic.
#[derive(Clone)]
pub struct Endpoint {
    /// The current incarnation's environment.
    pub env: Env,
    pub gate: Arc<Gate>,
    pub stores: LocalStores,
    pub pd: Arc<dyn LocalPd>,
    pub directory: SharedDirectory,
    pub disk: Arc<Disk>,
}

/// Returns a node's address in the cluster directory.
#[must_use]
pub fn address(node: NodeId) -> String {
    format!("node-{node}:1")
}

/// Returns a node's entry in the cluster directory.
pub(super) fn info(node: NodeId) -> NodeInfo {
    NodeInfo {
        id: node,
        grpc_address: address(node),
        http_address: format!("node-{node}:2"),
        version: troupe_types::version::build(),
    }
}

fn node_at(address: &str) -> Option<NodeId> {
    let number = address.strip_prefix("node-")?.strip_suffix(":1")?;
    number.parse().ok().map(NodeId)
}

/// The transport for one incarnation of a node.
#[derive(Clone)]
pub struct SimTransport {
    pub node: NodeId,
    pub env: Env,
    pub net: Net,
    /// Like a real node, this one can reach only the Stores that it knows.
    pub directory: SharedDirectory,
    /// Maximum duration of a snapshot transfer.
    pub snapshot_transfer: Duration,
}

/// Range of delays before a caller sees a refused connection.
const REFUSED_MS: (u64, u64) = (1, 20);
/// Range of delays before a caller sees a broken connection.
const BROKEN_MS: (u64, u64) = (50, 1_000);

/// Number of reply characters to log. The logged checksum covers the whole reply.
const ANSWER_CHARS: usize = 120;

/// Formats only the start of `reply`. Formatting large values in full is slow.
fn preview(reply: &impl fmt::Debug) -> String {
    let mut buffer = Cursor::new([0; ANSWER_CHARS]);
    let _is_truncated = write!(buffer, "{reply:?}");
    String::from_utf8_lossy(&buffer.get_ref()[..buffer.position() as usize]).into_owned()
}

fn broken(why: &str) -> TransportError {
    TransportError::Broken { why: why.to_owned() }
}

impl SimTransport {
    fn home(&self, store: StoreId) -> Option<NodeId> {
        self.directory.load().stores.get(&store).copied()
    }

    async fn wait(&self, (low, high): (u64, u64)) {
        let ms = self.net.between(low, high);
        tokio::time::sleep(millis(ms)).await;
    }

    /// Returns the path that traffic to `node` takes now.
    fn path_to(&self, node: NodeId) -> Route {
        Route { link: (self.node, node), via: self.directory.relay_to(node) }
    }

    fn path_to_store(&self, store: StoreId) -> Option<Route> {
        self.home(store).map(|node| self.path_to(node))
    }

    /// Performs one RPC round trip. As on a real remote node, it continues if the caller gives up.
    fn call<T, F>(
        &self,
        to: Option<Route>,
        what: String,
        patience: Duration,
        serve: impl FnOnce(Endpoint) -> F + Send + 'static,
    ) -> BoxFuture<'static, Result<T, TransportError>>
    where
        T: fmt::Debug + Serialize + Send + 'static,
        F: Future<Output = Result<T, TransportError>> + 'static,
    {
        let Some(to) = to else {
            return std::future::ready(Err(TransportError::UnknownAddress)).boxed();
        };
        let (told, answer) = oneshot::channel();
        let transport = self.clone();
        actix_rt::spawn(async move {
            let result = transport.exchange(to, what, serve).await;
            if result.is_err() {
                // A real node would have to connect again.
                transport.directory.doubt_link(to.link.1);
            }
            let _ = told.send(result);
        });
        async move {
            tokio::select! {
                biased;
                answer = answer => answer.unwrap_or_else(|_| Err(broken("the caller crashed"))),
                () = tokio::time::sleep(patience) => Err(broken("request timed out")),
            }
        }
        .boxed()
    }

    async fn exchange<T, F>(
        &self,
        route: Route,
        what: String,
        serve: impl FnOnce(Endpoint) -> F,
    ) -> Result<T, TransportError>
    where
        T: fmt::Debug + Serialize,
        F: Future<Output = Result<T, TransportError>>,
    {
        let link = route.link;
        if !route.hops().all(|hop| self.net.is_up(hop)) || !self.env.power.is_on() {
            self.wait(REFUSED_MS).await;
            return Err(TransportError::Unreachable { why: "connection refused".to_owned() });
        }
        let end = if self.carry(route, &what, false).await {
            self.net.end(link.1).filter(|_| self.net.admits(link))
        } else {
            None
        };
        let Some(end) = end else {
            self.wait(BROKEN_MS).await;
            return Err(broken("the request was lost"));
        };
        let (cut, gate) = (end.env.power.until_cut(), end.gate.clone());
        let result = tokio::select! {
            biased;
            () = cut => Err(broken("the other node crashed")),
            result = gate.gated(serve(end)) => result,
        }?;
        let (crc, start) = (crc32c::crc32c(&codec::encode(&result)), preview(&result));
        let back = format!("reply ({crc:08x}) to {what}: {start}");
        if self.carry(route.reversed(), &back, true).await {
            return Ok(result);
        }
        self.wait(BROKEN_MS).await;
        Err(broken("the reply was lost"))
    }

    /// Sends one leg of an RPC. Returns whether it arrived.
    async fn carry(&self, route: Route, what: &str, is_answer: bool) -> bool {
        for hop in route.hops() {
            if !self.net.carry(hop, what.to_owned(), is_answer && hop.1 == route.link.1).await {
                return false;
            }
        }
        true
    }

    /// Delivers a duplicate of `request` without the sender's knowledge.
    fn repeat(&self, request: &RegionRequest, (wait, patience): (Duration, Duration)) {
        let Some(to) = self.path_to_store(request.store) else { return };
        let (transport, request) = (self.clone(), request.clone());
        let what = format!("copy of {}", request_line(&request));
        actix_rt::spawn(async move {
            tokio::time::sleep(wait).await;
            let serve = move |end: Endpoint| async move {
                let deadline = end.env.now().after(patience);
                Ok(end.stores.serve(request, deadline).await)
            };
            let _ = transport.exchange(to, what, serve).await;
        });
    }

    fn patience(&self, deadline: Moment) -> Duration {
        deadline.since(self.env.now())
    }
}

impl Transport for SimTransport {
    fn send_raft(&self, to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags) {
        let Some(route) = self.path_to_store(to) else { return };
        if !self.env.power.is_on() {
            return;
        }
        for envelope in messages {
            let trace_header = TraceHeader::new(&self.env, self.node, tags.clone());
            self.net.send_raft(route, to, envelope, trace_header);
        }
    }

    fn ask_support(
        &self,
        to: StoreId,
        request: SupportRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Option<SupportAnswer>, TransportError>> {
        let what = "request for support".to_owned();
        self.call(self.path_to_store(to), what, self.patience(deadline), move |end| async move {
            end.stores.answer_support(to, request).await.map_err(|_| broken("the Store is busy"))
        })
    }

    fn send_snapshot(
        &self,
        to: StoreId,
        snapshot: OutgoingSnapshot,
    ) -> BoxFuture<'static, Result<(), TransportError>> {
        let manifest = &snapshot.manifest;
        let what = format!("snapshot of region {} at {}", manifest.region.id, manifest.index);
        let longest = u64::try_from(self.snapshot_transfer.as_millis()).unwrap();
        // Take at least half the maximum, so that premature log truncation is always exposed.
        let time = millis(self.net.between(longest / 2, longest + 1));
        self.call(self.path_to_store(to), what, Duration::from_secs(60), move |end| async move {
            receive(&end, to, &snapshot, time).await
        })
    }

    fn call_region(
        &self,
        request: RegionRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<RegionResult, TransportError>> {
        let patience = self.patience(deadline);
        let what = request_line(&request);
        let is_txn = match &request.body {
            RegionBody::HintedTxn(_, hints) => hints.is_background || hints.ticket().is_some(),
            body => matches!(body, RegionBody::Txn(_)),
        };
        let echo = is_txn.then(|| self.net.echo()).flatten();
        if let Some(wait) = echo {
            self.repeat(&request, (wait, patience));
        }
        match self.net.judge_call(&request) {
            CallVerdict::Deliver => {}
            CallVerdict::Repeat(waits) => {
                for ms in waits {
                    self.repeat(&request, (millis(ms), patience));
                }
            }
            CallVerdict::LoseAnswer => {
                self.repeat(&request, (Duration::ZERO, patience));
                let transport = self.clone();
                return async move {
                    transport.wait(BROKEN_MS).await;
                    Err(broken("the reply was lost"))
                }
                .boxed();
            }
        }
        let there = TraceHeader::new(&self.env, self.node, trace::current().tags);
        let (answered, back) = oneshot::channel();
        let (env, home) = (self.env.clone(), self.home(request.store));
        let answer =
            self.call(home.map(|node| self.path_to(node)), what, patience, move |end| async move {
                let deadline = end.env.now().after(patience);
                let arrival = there.arrive(&end.env, "Request", 0);
                let tags = trace::tags_of(arrival.as_ref());
                let answer = trace::with_tags(tags.clone(), || end.stores.serve(request, deadline));
                let answer = answer.await;
                drop(arrival);
                let _ = answered.send(TraceHeader::new(&end.env, home.unwrap_or_default(), tags));
                Ok(answer)
            });
        async move {
            let answer = answer.await;
            // These errors promise that the request has no effect, but the copy may still arrive.
            if echo.is_some()
                && matches!(answer, Err(TransportError::Unreachable { .. }) | Ok(Err(_)))
            {
                return Err(broken("the request is delayed"));
            }
            if answer.is_ok()
                && let Ok(back) = back.await
            {
                drop(back.arrive(&env, "Answer", 0));
            }
            answer
        }
        .boxed()
    }

    fn call_pd(
        &self,
        address: &str,
        request: PdRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<PdResult, TransportError>> {
        let patience = self.patience(deadline);
        let crc = crc32c::crc32c(&codec::encode(&request));
        let what = format!("PD request {} ({crc:08x})", pd_name(&request));
        self.call(
            node_at(address).map(|node| self.path_to(node)),
            what,
            patience,
            move |end| async move {
                let deadline = end.env.now().after(patience);
                Ok(end.pd.call(request, deadline).await)
            },
        )
    }

    fn probe(
        &self,
        node: NodeId,
        via: Option<NodeId>,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<(), TransportError>> {
        let route = Some(Route { link: (self.node, node), via });
        let route = route.filter(|_| via.is_none() || self.net.allows_relays());
        self.call(route, "probe".to_owned(), self.patience(deadline), |_| async { Ok(()) })
    }

    fn inspect(
        &self,
        node: NodeId,
        query: Query,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Report, TransportError>> {
        let patience = self.patience(deadline);
        self.call(
            Some(self.path_to(node)),
            format!("query {query:?}"),
            patience,
            move |end| async move { Ok(observe::answer(&end.env, node, &query)) },
        )
    }
}

/// Copies the files to the receiver's directory over `time`, then notifies its replica.
async fn receive(
    end: &Endpoint,
    to: StoreId,
    snapshot: &OutgoingSnapshot,
    time: Duration,
) -> Result<(), TransportError> {
    let refused = |why: &str| TransportError::Refused { why: why.to_owned() };
    let parent = end.stores.snapshot_folder(to).ok_or_else(|| refused("no such store"))?;
    let bytes = snapshot.manifest.bytes();
    if !space_of(&parent).is_none_or(|space| snapshot_fits(bytes, space)) {
        return Err(refused("not enough disk space"));
    }
    let copied = copy(&parent, snapshot, time).await;
    let folder = copied.map_err(|error| refused(&error.to_string()))?;
    end.disk.spoil_if_planned(&folder);
    let OutgoingSnapshot { envelope, manifest, .. } = snapshot.clone();
    end.stores.deliver_snapshot(to, OutgoingSnapshot { envelope, manifest, folder });
    Ok(())
}

async fn copy(
    parent: &Path,
    snapshot: &OutgoingSnapshot,
    time: Duration,
) -> std::io::Result<PathBuf> {
    let manifest = &snapshot.manifest;
    let folder = Folder::create(parent, RECEIVED, manifest.region.id, manifest.index)?;
    let steps = u32::try_from(manifest.files.len()).unwrap() + 1;
    tokio::time::sleep(time / steps).await;
    for number in 0..manifest.files.len() {
        tokio::time::sleep(time / steps).await;
        let name = number.to_string();
        std::fs::copy(snapshot.folder.join(&name), folder.path().join(&name))?;
    }
    Ok(folder.keep())
}

pub(super) fn parse(envelope: &RaftEnvelope) -> eraftpb::Message {
    let mut message = eraftpb::Message::default();
    let parsed = message.merge_from_bytes(&envelope.message);
    assert!(parsed.is_ok(), "Raft messages are never corrupted in transit");
    message
}

/// Returns the message's term if only a leader could have sent it.
pub(super) fn leads_in(envelope: &RaftEnvelope) -> Option<Term> {
    let message = parse(envelope);
    let is_leaders = matches!(
        message.get_msg_type(),
        MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
    );
    (is_leaders && !envelope.is_tombstone).then_some(Term(message.term))
}

/// Returns the term and candidate if the message shows that its sender cast a vote.
pub(super) fn vote_in(envelope: &RaftEnvelope) -> Option<(Term, PeerId)> {
    let message = parse(envelope);
    let candidate = match message.get_msg_type() {
        MessageType::MsgRequestVote => envelope.from.id,
        MessageType::MsgRequestVoteResponse if !message.reject => envelope.to.id,
        _ => return None,
    };
    (!envelope.is_tombstone).then_some((Term(message.term), candidate))
}

/// Formats a Raft message for the event log.
pub(super) struct RaftLine<'a>(pub &'a RaftEnvelope);

impl fmt::Display for RaftLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (envelope, message) = (self.0, parse(self.0));
        let (from, to) = (envelope.from.id, envelope.to.id);
        write!(f, "region {}: replica {from} to {to}, ", envelope.region)?;
        if envelope.is_tombstone {
            return f.write_str("\"you were removed\"");
        }
        let verdict = if message.reject { " no" } else { " yes" };
        match message.get_msg_type() {
            MessageType::MsgAppend => {
                let (count, index, term) = (message.entries.len(), message.index, message.log_term);
                write!(f, "append {count} after {index} of term {term}")?;
                write!(f, ", committed {}", message.commit)?;
            }
            MessageType::MsgAppendResponse if message.reject => {
                let (index, hint) = (message.index, message.reject_hint);
                write!(f, "append after {index} rejected, hint {hint}")?;
            }
            MessageType::MsgAppendResponse => write!(f, "appended up to {}", message.index)?,
            MessageType::MsgHeartbeat => write!(f, "heartbeat, committed {}", message.commit)?,
            MessageType::MsgHeartbeatResponse => f.write_str("heartbeat response")?,
            MessageType::MsgRequestVote => write!(f, "request vote, last index {}", message.index)?,
            MessageType::MsgRequestPreVote => {
                write!(f, "request pre-vote, last index {}", message.index)?;
            }
            MessageType::MsgRequestVoteResponse => write!(f, "vote:{verdict}")?,
            MessageType::MsgRequestPreVoteResponse => write!(f, "pre-vote:{verdict}")?,
            MessageType::MsgTimeoutNow => f.write_str("stand for election now")?,
            other => write!(f, "{other:?}")?,
        }
        write!(f, " (term {}, {:08x})", message.term, crc32c::crc32c(&envelope.message))
    }
}

fn request_line(request: &RegionRequest) -> String {
    let kind = match &request.body {
        RegionBody::Read { .. } => "read",
        RegionBody::Write(_) => "write",
        RegionBody::Admin(_) => "admin",
        RegionBody::Status => "status",
        RegionBody::ReadIndex => "read-index",
        RegionBody::ReadAt { .. } => "read-at",
        RegionBody::Release { .. } => "release",
        RegionBody::Check(_) => "check",
        RegionBody::Txn(command) | RegionBody::HintedTxn(command, _) => command.name(),
        RegionBody::SnapshotReadIndex { .. } => "snapshot-read-index",
        RegionBody::Detect(_) => "detect",
        RegionBody::Session(_) => "session",
        RegionBody::LastLocks { .. } => "last-locks",
        RegionBody::LockWaits => "lock-waits",
        RegionBody::WaitTag { .. } => "wait-tag",
        RegionBody::ReportAll => "report-all",
        RegionBody::MiddleKey => "middle-key",
        RegionBody::StoreLocks { .. } => "store-locks",
        RegionBody::OldLocks { .. } => "old-locks",
        RegionBody::Census { .. } => "census",
        RegionBody::Bulk(_) => "bulk",
        RegionBody::History(_) => "history",
        RegionBody::PollChanges(_) => "poll-changes",
        RegionBody::Resolved(_) => "resolved",
    };
    let crc = crc32c::crc32c(&codec::encode(request));
    let (region, store) = (request.target.region, request.store);
    format!("{kind} region {region} at store {store} ({crc:08x})")
}

fn pd_name(request: &PdRequest) -> String {
    let text = format!("{request:?}");
    text.split([' ', '{', '(']).next().unwrap_or_default().to_owned()
}
