//! The harness for tests over loopback, with a transport on one side and a server backed by probes on the other.
use super::dial;
use super::wire::{self, MAX_MESSAGE_BYTES, proto};
use super::{
    GrpcTransport, Identity, LinkParts, NetCounters, NetRuntime, OutgoingSnapshot, ServerHandle,
    ServerOptions, ServerParts, Tls, Transport, TransportError, TransportOptions, serve,
};
use crate::node::SupportReply;
use crate::node::{AccessInbox, LocalPd, RaftInbox, RegionService, SharedDirectory};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::{CellOptions, Env};
use troupe_runtime::real_env::real_env;
use troupe_runtime::registry::ActorId;
use troupe_storage::encryption::Encryption;
use troupe_types::command::{RawChange, RawExpectation, RawRow, ReadCommand, SMALL_READ};
use troupe_types::pd::{NodeInfo, PdError, PdReply, PdRequest, PdResult};
use troupe_types::raft_message::{DiskRoom, RaftEnvelope};
use troupe_types::request::{
    Consistency, RegionBody, RegionReply, RegionRequest, RegionResult, RegionTarget,
};
use troupe_types::support::{PledgeNote, SupportAnswer, SupportEpoch, SupportRequest};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{SessionReply, SessionRequest, TxnId, TxnOpResult};
use troupe_types::{
    ClusterId, KeyRange, LogIndex, Moment, NodeId, Peer, PeerId, ReadReply, Region, RegionEpoch,
    RegionError, RegionId, StoreId, Timestamp, TraceTags, UnixMillis, WriteCommand,
};

mod abandoned;
mod certificates;
mod compression;
mod connections;
mod fuzz;
mod greetings;
mod non_members;
mod raft;
mod relays;
mod requests;
mod snapshots;
mod support;

const CLUSTER: ClusterId = ClusterId(77);
const REMOTE: StoreId = StoreId(2);
const LARGE_ANSWERS: u64 = 5;

/// A fake for all of a node's request handlers.
#[derive(Default)]
struct Probe {
    raft: Mutex<Vec<(StoreId, RaftEnvelope)>>,
    snapshots: Mutex<Vec<OutgoingSnapshot>>,
    unreachable: Mutex<Vec<StoreId>>,
    unread: Mutex<Vec<(tonic::body::Body, Arc<super::clients::Remote>)>>,
    served: AtomicU64,
    serving: Arc<()>,
    folder: Option<PathBuf>,
    encryption: Mutex<Encryption>,
}

impl RaftInbox for Probe {
    fn deliver(&self, to: StoreId, messages: Vec<RaftEnvelope>, _: TraceTags) {
        self.raft.lock().unwrap().extend(messages.into_iter().map(|message| (to, message)));
    }

    fn deliver_snapshot(&self, _: StoreId, snapshot: OutgoingSnapshot) {
        self.snapshots.lock().unwrap().push(snapshot);
    }

    fn snapshot_folder(&self, _: StoreId) -> Option<PathBuf> {
        self.folder.clone()
    }

    fn encryption(&self, _: StoreId) -> Encryption {
        self.encryption.lock().unwrap().clone()
    }

    fn answer_support(&self, _: StoreId, request: SupportRequest) -> SupportReply {
        let (reply, answer) = ReplyTo::channel();
        let (epoch, room) = (SupportEpoch(request.from.get()), DiskRoom::PLENTY);
        reply.send(Some(SupportAnswer {
            is_granted: true,
            epoch,
            misses: request.misses,
            room,
            is_stalled: false,
        }));
        answer
    }

    fn report_unreachable(&self, to: StoreId) {
        self.unreachable.lock().unwrap().push(to);
    }
}

/// This Region returns the largest allowed response.
const LARGE: u64 = 1000;
/// This Region returns a response the size of a small read.
const MEDIUM: u64 = 1002;
/// This Region returns a response that exceeds the message limit.
const HUGE: u64 = 1001;

/// Region 1 never responds; Region n responds with index n after n milliseconds.
impl RegionService for Probe {
    fn has_store(&self, store: StoreId) -> bool {
        store == REMOTE
    }

    fn serve(&self, request: RegionRequest, _: Moment) -> BoxFuture<'static, RegionResult> {
        self.served.fetch_add(1, Ordering::SeqCst);
        let region = request.target.region.get();
        let serving = self.serving.clone();
        async move {
            let _serving = serving;
            if region == 1 {
                std::future::pending::<()>().await;
            }
            if region == LARGE {
                return Ok(large_answer());
            }
            if region == MEDIUM {
                let value = Bytes::from(vec![b'x'; SMALL_READ as usize]);
                let row = RawRow { key: Bytes::new(), value, expires_at: None };
                return Ok(RegionReply::Read(ReadReply::Values(vec![Some(row)])));
            }
            if region == HUGE {
                let value = Bytes::from(vec![b'x'; MAX_MESSAGE_BYTES]);
                let row = RawRow { key: Bytes::new(), value, expires_at: None };
                return Ok(RegionReply::Read(ReadReply::Values(vec![Some(row)])));
            }
            tokio::time::sleep(Duration::from_millis(region)).await;
            Ok(RegionReply::ReadIndex(LogIndex(region)))
        }
        .boxed()
    }
}

/// Returns the largest scan result that `limits.txn-bytes` can allow.
fn large_answer() -> RegionReply {
    let row = TxnRow {
        key: KeyRange::txn_space().start,
        value: vec![b'x'; 8 << 20].into(),
        commit_ts: Timestamp::MAX,
        expires_at: None,
    };
    let results = vec![TxnOpResult::Rows { rows: vec![row; 8], rest: None }];
    RegionReply::Session(Box::new(Ok(SessionReply::Results(results))))
}

impl LocalPd for Probe {
    fn call(&self, request: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        let answer = match request {
            PdRequest::Timestamps { count } => {
                let before = self.served.fetch_add(u64::from(count), Ordering::SeqCst);
                let last = Timestamp(before + u64::from(count));
                Ok(PdReply::Timestamps { last, count })
            }
            PdRequest::Join { .. } => Ok(PdReply::Done),
            _ => Err(PdError::NotLeader { leader: None }),
        };
        std::future::ready(answer).boxed()
    }
}

struct NoUsers;

impl AccessInbox for NoUsers {
    fn deliver(&self, _: Arc<troupe_types::access::Access>) {}
}

/// A client and a server.
struct Net {
    env: Env,
    transport: Arc<GrpcTransport>,
    parts: LinkParts,
    identity_there: Identity,
    here: Arc<Probe>,
    there: Arc<Probe>,
    counters_there: Arc<NetCounters>,
    server: Option<ServerHandle>,
    address: String,
    /// The client's directory.
    directory: SharedDirectory,
    directory_there: SharedDirectory,
    _folder: tempfile::TempDir,
}

impl Net {
    fn start() -> Self {
        Self::with(CLUSTER, CLUSTER, |_, _| {})
    }

    /// `edit` changes the options of both sides.
    fn with(
        ours: ClusterId,
        theirs: ClusterId,
        edit: impl FnOnce(&mut TransportOptions, &mut ServerOptions),
    ) -> Self {
        Self::between(identity(ours, node(1, ""), 1), theirs, [None, None], edit)
    }

    fn between(
        ours: Identity,
        theirs: ClusterId,
        [tls_here, tls_there]: [Option<Tls>; 2],
        edit: impl FnOnce(&mut TransportOptions, &mut ServerOptions),
    ) -> Self {
        // The mailbox limit must not mask the network's limits.
        let cells = CellOptions { mailbox_bytes: 1 << 30, ..CellOptions::default() };
        let env = real_env(cells, 100);
        let runtime = NetRuntime::start(2).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let there = Arc::new(Probe { folder: Some(folder.path().to_owned()), ..Probe::default() });
        let counters_there = Arc::new(NetCounters::default());
        let (mut client, mut options) = (TransportOptions::default(), ServerOptions::default());
        options.unverified_connections = 64;
        edit(&mut client, &mut options);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let info = NodeInfo { http_address: address.clone(), ..node(2, &address) };
        let identity_there = identity(theirs, info, 2);
        let directory_there = SharedDirectory::default();
        let parts = ServerParts {
            env: env.clone(),
            identity: identity_there.clone(),
            tls: tls_there,
            directory: directory_there.clone(),
            access: NoUsers,
            inbox: there.clone(),
            regions: there.clone(),
            pd: there.clone(),
            clients: Some(there.clone()),
            counters: counters_there.clone(),
            options,
        };
        let server = serve(&runtime, listener, parts).unwrap();
        let directory = SharedDirectory::default();
        directory.update(&[(node(2, &address), vec![REMOTE, StoreId(3)])]);
        let here = Arc::new(Probe::default());
        let parts = LinkParts {
            env: env.clone(),
            runtime,
            identity: ours,
            tls: tls_here,
            directory: directory.clone(),
            inbox: here.clone(),
            options: client,
            counters: Arc::default(),
        };
        let transport = GrpcTransport::start(parts.clone(), ActorId(0));
        let server = Some(server);
        Self {
            env,
            transport,
            parts,
            identity_there,
            here,
            there,
            counters_there,
            server,
            address,
            directory,
            directory_there,
            _folder: folder,
        }
    }

    fn deadline(&self, ms: u64) -> Moment {
        self.env.now().after(Duration::from_millis(ms))
    }

    async fn call(&self, region: u64, ms: u64) -> Result<RegionResult, TransportError> {
        self.call_store(REMOTE, region, ms).await
    }

    async fn call_store(
        &self,
        store: StoreId,
        region: u64,
        ms: u64,
    ) -> Result<RegionResult, TransportError> {
        self.ask(store, region, RegionBody::ReadIndex, ms).await
    }

    async fn ask(
        &self,
        store: StoreId,
        region: u64,
        body: RegionBody,
        ms: u64,
    ) -> Result<RegionResult, TransportError> {
        let target = RegionTarget { region: RegionId(region), epoch: RegionEpoch::INITIAL };
        let request = RegionRequest { store, target, body };
        self.transport.call_region(request, self.deadline(ms)).await
    }

    /// Opens the link. It is created on demand, and Raft messages sent before then are dropped.
    async fn connect(&self) {
        assert!(self.call(2, 5000).await.is_ok());
    }

    /// Connects without a greeting, as an older build does.
    async fn ungreeted(&self) -> dial::Dialed {
        dial::dial(&self.parts, &self.address, dial::Expect::Anyone).await.unwrap()
    }

    /// Returns the number of requests being served.
    fn serving(&self) -> usize {
        Arc::strong_count(&self.there.serving) - 1
    }

    fn counter(&self, name: &str) -> u64 {
        self.counters_there.list().into_iter().find(|(n, _)| *n == name).unwrap().1
    }
}

fn node(id: u64, address: &str) -> NodeInfo {
    let (grpc_address, http_address) = (address.to_owned(), String::new());
    NodeInfo { id: NodeId(id), grpc_address, http_address, version: String::new() }
}

fn identity(cluster: ClusterId, node: NodeInfo, store: u64) -> Identity {
    let identity = Identity::unknown();
    identity.set(cluster, &node, &[StoreId(store)]);
    identity
}

/// Waits a few seconds at most for `condition` to return true.
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..1000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting for: {what}");
}

fn envelope(cluster: ClusterId, store: StoreId, number: u64) -> RaftEnvelope {
    RaftEnvelope {
        cluster,
        region: RegionId(number),
        from: Peer::voter(PeerId(1), StoreId(1)),
        to: Peer::voter(PeerId(2), store),
        epoch: RegionEpoch::INITIAL,
        message: Bytes::from(number.to_string()),
        is_halted: false,
        room: DiskRoom::PLENTY,
        is_tombstone: false,
        start: None,
        note: PledgeNote::None,
    }
}

/// A client that reads responses only on demand.
struct Lazy {
    calls: UnboundedSender<proto::RegionCalls>,
    answers: tonic::Streaming<proto::RegionAnswers>,
    asked: u64,
    there: Arc<Probe>,
}

impl Lazy {
    async fn of(net: &Net) -> Self {
        let mut client = net.ungreeted().await.client;
        let (calls, queue) = unbounded_channel();
        let queue = identity(CLUSTER, node(1, ""), 1).request(UnboundedReceiverStream::new(queue));
        let answers = client.regions(queue).await.unwrap().into_inner();
        Self { calls, answers, asked: 0, there: net.there.clone() }
    }

    /// Sends a request and returns the number of requests waiting to be served.
    fn ask(&mut self, region: u64, body: RegionBody) -> u64 {
        self.asked += 1;
        let target = RegionTarget { region: RegionId(region), epoch: RegionEpoch::INITIAL };
        let request = wire::to_bytes(&RegionRequest { store: REMOTE, target, body });
        let (id, timeout_us) = (self.asked, 60_000_000);
        let call = proto::RegionCall { id, timeout_us, request, ..Default::default() };
        let (cluster, calls) = (CLUSTER.get(), vec![call]);
        let frame = proto::RegionCalls { cluster, calls, ..Default::default() };
        self.calls.send(frame).unwrap();
        self.asked - self.there.served.load(Ordering::SeqCst)
    }

    /// Fills the large lane, so that requests that may produce a large response are held back.
    async fn ask_for_too_much(&mut self) {
        let read = || {
            let command = ReadCommand::RawGet { keys: vec![Bytes::new()], max_bytes: 8 << 20 };
            RegionBody::Read { command, consistency: Consistency::Leader }
        };
        for _ in 0..LARGE_ANSWERS {
            self.ask(LARGE, read());
        }
        until("large reads to block", || self.ask(2, read()) > 50).await;
    }

    async fn take(&mut self) -> Vec<u64> {
        let frame = self.answers.message().await.unwrap().unwrap();
        frame.answers.into_iter().map(|answer| answer.id).collect()
    }
}
