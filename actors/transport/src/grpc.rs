//! The production [`Transport`], built on gRPC.
use super::channels::{Channels, Way};
use super::dial::{Expect, dial};
use super::greeting::Greeted;
use super::link::actor::{LinkParts, LinkSpec, PeerLink, Reported};
use super::link::bulk::{BULK_BYTES, BulkRegions};
use super::link::calls::{Calls, PendingCall};
use super::link::core::{Input, QueuedBytes, QueuedCall};
use super::link::messages::LinkMessage;
use super::link::stream::request_bytes;
use super::port::{OutgoingSnapshot, Transport, TransportError};
use super::send_snapshot::{self, SnapshotSender};
use super::wire::{self, proto};
use bytes::Bytes;
use dashmap::DashMap;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::env::spread;
use troupe_runtime::observe::{Query, Report};
use troupe_runtime::registry::ActorId;
use troupe_runtime::shard::Shard;
use troupe_runtime::supervision::{ChildHandle, supervise_at};
use troupe_runtime::trace;
use troupe_types::codec;
use troupe_types::pd::{NodeInfo, PdRequest, PdResult};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{RegionRequest, RegionResult};
use troupe_types::support::{SupportAnswer, SupportRequest};
use troupe_types::{Moment, NodeId, StoreId, TraceTags};

/// Maximum number of links to one node. More would cost a large cluster too many connections.
const MAX_LINKS: usize = 8;
/// How often idle connections are looked for.
const CLOSE_INTERVAL: Duration = Duration::from_secs(2);

/// The transport's handle to a link actor.
struct LinkHandle {
    calls: Arc<Calls>,
    slot: MailboxSlot<PeerLink>,
}

/// The links to one node.
struct Links {
    node: NodeId,
    /// A Region's id selects one.
    usual: Vec<LinkHandle>,
    /// Started once the node is far. It connects when it is first used.
    bulk: OnceLock<LinkHandle>,
    bulk_regions: Mutex<BulkRegions>,
    reported: Reported,
    queued: QueuedBytes,
}

/// A forwarded request. Notifies the remote node if the caller drops it while it is in flight.
struct Forwarded<'a> {
    link: &'a LinkHandle,
    call: PendingCall,
}

impl Drop for Forwarded<'_> {
    fn drop(&mut self) {
        if self.call.abandon()
            && let Some(mailbox) = self.link.slot.get()
        {
            // Best effort: the request has a deadline.
            let _ = mailbox.tell(LinkMessage::Core(Input::Abandon(self.call.id)));
        }
    }
}

/// Sends messages, requests and snapshots to other nodes. Created by [`GrpcTransport::start`].
pub struct GrpcTransport {
    parts: LinkParts,
    links: DashMap<NodeId, Arc<Links>>,
    /// Queue of the task that starts links from the main thread.
    opener: mpsc::UnboundedSender<LinkSpec>,
    channels: Arc<Channels>,
    /// Connections that carry only small requests.
    support: Arc<Channels>,
    ungreeted: Arc<Channels>,
    snapshots: SnapshotSender,
}

impl GrpcTransport {
    /// Starts the transport. Must be called on the main thread. The links to a remote node are
    /// actors, created on demand as children of `parent`.
    #[must_use]
    pub fn start(parts: LinkParts, parent: ActorId) -> Arc<Self> {
        let (opener, mut wanted) = mpsc::unbounded_channel::<LinkSpec>();
        let env = parts.env.clone();
        parts.env.spawner.spawn_local(Box::pin(async move {
            let mut links: Vec<ChildHandle> = Vec::new();
            while let Some(spec) = wanted.recv().await {
                // With a link for each thread, this is the thread of the link's Regions.
                let Shard { index, count } = spec.shard;
                let threads = env.spawner.actor_threads();
                let thread = (spread(spec.node.get(), threads) * count + index) % threads;
                links.push(supervise_at(&env, (parent, thread), spec));
            }
            links.iter().for_each(ChildHandle::stop);
        }));
        let env = parts.env.clone();
        let transport = Arc::new(Self {
            // Snapshots use separate connections: a receiver waiting for its disk stops reading,
            // which blocks the whole connection.
            snapshots: SnapshotSender::new(&parts, Arc::new(Channels::new(&parts))),
            channels: Arc::new(Channels::new(&parts)),
            support: Arc::new(Channels::new(&parts)),
            ungreeted: Arc::new(Channels::without_greeting(&parts)),
            links: DashMap::new(),
            opener,
            parts,
        });
        let weak = Arc::downgrade(&transport);
        env.spawner.clone().spawn_local(Box::pin(async move {
            loop {
                env.spawner.sleep(CLOSE_INTERVAL).await;
                let Some(transport) = weak.upgrade() else { return };
                transport.close_unused_connections();
            }
        }));
        transport
    }

    /// Returns the network counters, which may be shared with the server.
    #[must_use]
    pub fn counters(&self) -> &Arc<super::NetCounters> {
        &self.parts.counters
    }

    /// Greets whichever member is at `address`, so that each has the other in its directory. Returns
    /// `None` if that is an older build, or has not proved who it is.
    pub fn greet(
        &self,
        address: &str,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Option<Greeted>, TransportError>> {
        let (parts, address) = (self.parts.clone(), address.to_owned());
        self.run(deadline, async move { Ok(dial(&parts, &address, Expect::Member).await?.greeted) })
    }

    /// Asks the doorkeeper of whichever node is at `address`. An older build refuses.
    pub fn question(
        &self,
        address: &str,
        question: Bytes,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        // Only a greeted connection is sure not to have followed a stale record of a name.
        let (channels, way) = match self.way_to(address) {
            way if self.support.is_connected(&way) => (self.support.clone(), way),
            way => (self.ungreeted.clone(), Way { via: None, ..way }),
        };
        let call = self.parts.identity.request(proto::DoorkeeperNote { content: question });
        self.run(deadline, async move {
            let mut client = channels.client(&way).await?;
            let answer =
                client.question(call).await.map_err(|status| channels.failed(&way, &status))?;
            Ok(answer.into_inner().content)
        })
    }

    fn way_to(&self, address: &str) -> Way {
        Way { via: self.parts.directory.relay_to_address(address), address: address.to_owned() }
    }

    fn way_to_node(&self, node: &NodeInfo) -> Way {
        Way { via: self.parts.directory.relay_to(node.id), address: node.grpc_address.clone() }
    }

    fn close_unused_connections(&self) {
        // A probe that had to connect first would misjudge the distance.
        self.support.close_idle_tunnels();
        for channels in [&self.channels, &self.snapshots.channels, &self.ungreeted] {
            channels.close_idle();
        }
    }

    fn links_to(&self, store: StoreId) -> Option<Arc<Links>> {
        let node = *self.parts.directory.load().stores.get(&store)?;
        if let Some(links) = self.links.get(&node) {
            return Some(links.clone());
        }
        let open = || {
            let (bulk, bulk_regions, reported, queued) = Default::default();
            let links = Links { node, usual: Vec::new(), bulk, bulk_regions, reported, queued };
            let count = self.parts.env.spawner.actor_threads().min(MAX_LINKS);
            let usual = Shard::all(count).map(|shard| self.open_link(&links, shard)).collect();
            Arc::new(Links { usual, ..links })
        };
        Some(self.links.entry(node).or_insert_with(open).clone())
    }

    fn open_link(&self, links: &Links, shard: Shard) -> LinkHandle {
        let link = LinkHandle { calls: Arc::default(), slot: MailboxSlot::empty() };
        let spec = LinkSpec {
            node: links.node,
            shard,
            parts: self.parts.clone(),
            calls: link.calls.clone(),
            reported: links.reported.clone(),
            queued: links.queued.clone(),
            slot: link.slot.clone(),
        };
        // Fails only if the arbiter, and therefore the node, has stopped.
        let _ = self.opener.send(spec);
        link
    }

    /// Returns the link for bulk if the node is far and that link has started. Until then, the others serve.
    fn bulk_link<'a>(&self, links: &'a Links) -> Option<&'a LinkHandle> {
        self.parts.directory.distance_to(links.node)?;
        let shard = Shard { index: links.usual.len(), count: links.usual.len() + 1 };
        Some(links.bulk.get_or_init(|| self.open_link(links, shard)))
            .filter(|it| it.slot.get().is_some())
    }

    fn send_on(
        &self,
        link: &LinkHandle,
        to: StoreId,
        messages: Vec<RaftEnvelope>,
        tags: TraceTags,
    ) {
        let count = messages.len();
        let raft = LinkMessage::Core(Input::Raft { to, messages, tags: TraceTags::NONE });
        if trace::with_tags(tags, || link.slot.tell_by(raft, Moment::NEVER).is_err()) {
            super::counters::add(&self.parts.counters.raft_messages_dropped, count);
        }
    }

    fn left(&self, deadline: Moment) -> Duration {
        deadline.since(self.parts.env.now())
    }

    /// Runs `work` on the network runtime, cancelling it at `deadline`.
    fn run<T: Send + 'static>(
        &self,
        deadline: Moment,
        work: impl Future<Output = Result<T, TransportError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, TransportError>> {
        let left = self.left(deadline);
        let task = self.parts.runtime.handle().spawn(async move {
            tokio::time::timeout(left, work).await.unwrap_or_else(|_| {
                Err(TransportError::Broken { why: "the request timed out".to_owned() })
            })
        });
        async move {
            task.await.unwrap_or_else(|failed| {
                Err(TransportError::Broken { why: format!("the network task failed: {failed}") })
            })
        }
        .boxed()
    }
}

impl Transport for GrpcTransport {
    fn send_raft(&self, to: StoreId, mut messages: Vec<RaftEnvelope>, tags: TraceTags) {
        let Some(links) = self.links_to(to) else {
            super::counters::add(&self.parts.counters.raft_messages_dropped, messages.len());
            return;
        };
        if let Some(link) = self.bulk_link(&links) {
            let (mut regions, now) = (links.bulk_regions.lock(), self.parts.env.now());
            let is_bulk = |it: &mut RaftEnvelope| regions.is_bulk(it.region, it.message.len(), now);
            let bulk: Vec<_> = messages.extract_if(.., is_bulk).collect();
            drop(regions);
            if !bulk.is_empty() {
                self.send_on(link, to, bulk, tags.clone());
            }
        }
        let links = &links.usual;
        let link_of = |message: &RaftEnvelope| spread(message.region.get(), links.len());
        // A replica's messages all take the same link. Only a Store sends those of several Regions.
        while let Some(link) = messages.first().map(link_of) {
            if messages.iter().all(|message| link_of(message) == link) {
                return self.send_on(&links[link], to, messages, tags);
            }
            let own = messages.extract_if(.., |message| link_of(&*message) == link).collect();
            self.send_on(&links[link], to, own, tags.clone());
        }
    }

    fn send_snapshot(
        &self,
        to: StoreId,
        snapshot: OutgoingSnapshot,
    ) -> BoxFuture<'static, Result<(), TransportError>> {
        let directory = self.parts.directory.load();
        let Some(node) = directory.node_of(to) else {
            return std::future::ready(Err(TransportError::UnknownAddress)).boxed();
        };
        let work = self.snapshots.send(self.way_to_node(node), to, snapshot);
        self.run(self.parts.env.now().after(send_snapshot::TRANSFER_TIMEOUT), work)
    }

    fn call_region(
        &self,
        request: RegionRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<RegionResult, TransportError>> {
        let Some(links) = self.links_to(request.store) else {
            return std::future::ready(Err(TransportError::UnknownAddress)).boxed();
        };
        let env = self.parts.env.clone();
        let tags = trace::current().tags;
        let bytes = request_bytes(&request);
        let is_bulk = bytes >= BULK_BYTES && self.bulk_link(&links).is_some();
        async move {
            let usual = &links.usual[spread(request.target.region.get(), links.usual.len())];
            let link = links.bulk.get().filter(|_| is_bulk).unwrap_or(usual);
            let unreachable = |why: &str| TransportError::Unreachable { why: why.to_owned() };
            let Some(mailbox) = link.slot.wait(&env).await else {
                return Err(unreachable("the link to the node is down"));
            };
            let mut forwarded = Forwarded { link, call: link.calls.open() };
            let id = forwarded.call.id;
            let call = QueuedCall { id, deadline, bytes, request, tags: TraceTags::NONE };
            let forward = LinkMessage::Core(Input::Call(call));
            let tell = || mailbox.tell_by(forward, deadline).map_err(|(refused, _)| refused);
            if let Err(refused) = trace::with_tags(tags, tell) {
                return Err(unreachable(&refused.to_string()));
            }
            drop(mailbox);
            let time_is_up = env.spawner.sleep(deadline.since(env.now()));
            tokio::select! {
                biased;
                answer = &mut forwarded.call.answer => {
                    answer.unwrap_or_else(|_| Err(forwarded.call.give_up("the link to the node stopped")))
                }
                () = time_is_up => Err(forwarded.call.give_up("the request timed out")),
            }
        }
        .boxed()
    }

    fn call_pd(
        &self,
        address: &str,
        request: PdRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<PdResult, TransportError>> {
        let call = proto::PdCall {
            cluster: self.parts.identity.cluster().get(),
            timeout_us: troupe_runtime::trace::micros(self.left(deadline)),
            request: wire::to_bytes(&request),
        };
        let (channels, way) = (self.channels.clone(), self.way_to(address));
        if matches!(request, PdRequest::Timestamps { .. }) {
            let answer = channels.call_in_order(way, call);
            return self.run(deadline, async { decode_answer(&answer.await?.answer) });
        }
        let call = self.parts.identity.request(call);
        self.run(deadline, async move {
            let mut client = channels.client(&way).await?;
            match client.pd(call).await {
                Ok(answer) => decode_answer(&answer.into_inner().answer),
                Err(status) => Err(channels.failed(&way, &status)),
            }
        })
    }

    fn ask_support(
        &self,
        to: StoreId,
        request: SupportRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Option<SupportAnswer>, TransportError>> {
        let directory = self.parts.directory.load();
        let Some(node) = directory.node_of(to) else {
            return std::future::ready(Err(TransportError::UnknownAddress)).boxed();
        };
        let (channels, way) = (self.support.clone(), self.way_to_node(node));
        let (cluster, request) = (self.parts.identity.cluster().get(), wire::to_bytes(&request));
        let call = self.parts.identity.request(proto::SupportCall {
            cluster,
            to_store: to.get(),
            request,
        });
        self.run(deadline, async move {
            let mut client = channels.client(&way).await?;
            match client.support(call).await {
                Ok(answer) => decode_answer(&answer.into_inner().answer),
                Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
                Err(status) => Err(channels.failed(&way, &status)),
            }
        })
    }

    fn probe(
        &self,
        node: NodeId,
        via: Option<NodeId>,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<(), TransportError>> {
        let Some(address) = self.parts.directory.address_of(node) else {
            return std::future::ready(Err(TransportError::UnknownAddress)).boxed();
        };
        let cluster = self.parts.identity.cluster().get();
        let call = proto::ProbeCall { cluster, wants_health: false };
        let answer = self.support.clone().call_in_order(Way { via, address }, call);
        self.run(deadline, async { answer.await.map(drop) })
    }

    fn inspect(
        &self,
        node: NodeId,
        query: Query,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<Report, TransportError>> {
        let directory = self.parts.directory.load();
        let Some(info) = directory.nodes.get(&node) else {
            return std::future::ready(Err(TransportError::UnknownAddress)).boxed();
        };
        let (way, cluster) = (self.way_to_node(info), self.parts.identity.cluster().get());
        if matches!(query, Query::Health) {
            let call = proto::ProbeCall { cluster, wants_health: true };
            let answer = self.support.clone().call_in_order(way, call);
            return self.run(deadline, async { decode_answer(&answer.await?.answer) });
        }
        let channels = self.channels.clone();
        let call = self
            .parts
            .identity
            .request(proto::InspectCall { cluster, request: wire::to_bytes(&query) });
        self.run(deadline, async move {
            let mut client = channels.client(&way).await?;
            match client.inspect(call).await {
                Ok(answer) => decode_answer(&answer.into_inner().answer),
                Err(status) => Err(channels.failed(&way, &status)),
            }
        })
    }
}

/// Decodes a response. A decoding failure is `Broken`, because the request did reach the receiver.
fn decode_answer<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, TransportError> {
    codec::decode(bytes)
        .map_err(|error| TransportError::Broken { why: format!("malformed response: {error}") })
}
