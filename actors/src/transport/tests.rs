//! Tests over loopback, with a transport on one side and a server backed by probes on the other.
use super::link::stream;
use super::wire::{self, MAX_MESSAGE_BYTES, proto};
use super::{
    GrpcTransport, Identity, LinkParts, NetCounters, NetRuntime, OutgoingSnapshot, ServerHandle,
    ServerOptions, ServerParts, Transport, TransportError, TransportOptions, serve,
};
use crate::node::SupportReply;
use crate::node::{LocalPd, RaftInbox, RegionService, SharedDirectory};
use crate::runtime::cell::ReplyTo;
use crate::runtime::env::{CellOptions, Env};
use crate::runtime::real_env::real_env;
use crate::runtime::registry::ActorId;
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
mod non_members;
mod snapshots;
mod support;

const CLUSTER: ClusterId = ClusterId(77);
const REMOTE: StoreId = StoreId(2);

/// A fake for all of a node's request handlers.
#[derive(Default)]
struct Probe {
    raft: Mutex<Vec<(StoreId, RaftEnvelope)>>,
    snapshots: Mutex<Vec<OutgoingSnapshot>>,
    unreachable: Mutex<Vec<StoreId>>,
    served: AtomicU64,
    serving: Arc<()>,
    folder: Option<PathBuf>,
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

/// A client and a server.
struct Net {
    env: Env,
    transport: Arc<GrpcTransport>,
    here: Arc<Probe>,
    there: Arc<Probe>,
    counters_there: Arc<NetCounters>,
    server: Option<ServerHandle>,
    address: String,
    /// The client's directory.
    directory: SharedDirectory,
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
        // The mailbox limit must not mask the network's limits.
        let cells = CellOptions { mailbox_bytes: 1 << 30, ..CellOptions::default() };
        let env = real_env(cells, 100);
        let runtime = NetRuntime::start(2).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let there = Arc::new(Probe { folder: Some(folder.path().to_owned()), ..Probe::default() });
        let counters_there = Arc::new(NetCounters::default());
        let (mut client, mut options) = (TransportOptions::default(), ServerOptions::default());
        edit(&mut client, &mut options);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let parts = ServerParts {
            env: env.clone(),
            identity: Identity::of(theirs, NodeId(2)),
            directory: SharedDirectory::default(),
            inbox: there.clone(),
            regions: there.clone(),
            pd: there.clone(),
            counters: counters_there.clone(),
            options,
        };
        let server = serve(&runtime, listener, parts).unwrap();
        let address = server.address.to_string();
        let directory = SharedDirectory::default();
        let info = NodeInfo {
            id: NodeId(2),
            grpc_address: address.clone(),
            http_address: String::new(),
            version: String::new(),
        };
        directory.update(&[(info, vec![REMOTE, StoreId(3)])]);
        let here = Arc::new(Probe::default());
        let parts = LinkParts {
            env: env.clone(),
            runtime,
            identity: Identity::of(ours, NodeId(1)),
            directory: directory.clone(),
            inbox: here.clone(),
            options: client,
            counters: Arc::default(),
        };
        let transport = GrpcTransport::start(parts, ActorId(0));
        let server = Some(server);
        Self {
            env,
            transport,
            here,
            there,
            counters_there,
            server,
            address,
            directory,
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

    /// Returns the number of requests being served.
    fn serving(&self) -> usize {
        Arc::strong_count(&self.there.serving) - 1
    }

    fn counter(&self, name: &str) -> u64 {
        self.counters_there.list().into_iter().find(|(n, _)| *n == name).unwrap().1
    }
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

#[actix::test]
async fn raft_messages_arrive_intact_and_in_order() {
    let net = Net::start();
    net.connect().await;
    for batch in 0..50 {
        let numbers = batch * 100..(batch + 1) * 100;
        let messages = numbers.map(|n| envelope(CLUSTER, REMOTE, n)).collect();
        net.transport.send_raft(REMOTE, messages, TraceTags::NONE);
    }
    until("5000 messages", || net.there.raft.lock().unwrap().len() == 5000).await;
    let expected = (0..5000).map(|n| (REMOTE, envelope(CLUSTER, REMOTE, n)));
    assert!(expected.eq(net.there.raft.lock().unwrap().iter().cloned()));
    let frames = net.counter("raft_frames_received");
    assert!(frames < 200, "messages were not batched: {frames} frames");
}

/// Regression test: a link stayed with whichever node had taken over its peer's old address.
#[actix::test]
async fn a_link_follows_its_node_to_a_new_address() {
    let (net, moved) = (Net::start(), Net::start());
    net.connect().await;
    net.directory.update(&moved.directory.load().to_list());
    until("a message at the new address", || {
        net.transport.send_raft(REMOTE, vec![envelope(CLUSTER, REMOTE, 1)], TraceTags::NONE);
        !moved.there.raft.lock().unwrap().is_empty()
    })
    .await;
}

#[actix::test]
async fn misdirected_raft_messages_are_dropped_and_counted() {
    let net = Net::start();
    net.connect().await;
    let odd = vec![
        envelope(ClusterId(78), REMOTE, 1),
        envelope(CLUSTER, StoreId(9), 2),
        envelope(CLUSTER, REMOTE, 3),
    ];
    net.transport.send_raft(REMOTE, odd, TraceTags::NONE);
    net.transport.send_raft(StoreId(3), vec![envelope(CLUSTER, StoreId(3), 4)], TraceTags::NONE);
    until("two misdirected messages", || net.counter("wrong_store") == 2).await;
    assert_eq!(net.counter("wrong_cluster"), 1);
    let taken = net.there.raft.lock().unwrap().clone();
    assert_eq!(taken, [(REMOTE, envelope(CLUSTER, REMOTE, 3))]);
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
        let options = TransportOptions::default();
        let mut client = stream::client(stream::connect(&net.address, &options).await.unwrap());
        let (calls, queue) = unbounded_channel();
        let queue = wire::request(CLUSTER.get(), UnboundedReceiverStream::new(queue));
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

const LARGE_ANSWERS: u64 = 5;

/// Regression test: responses piled up without limit for a client that never read them.
#[actix::test]
async fn a_client_that_does_not_read_responses_gets_backpressure() {
    let net = Net::start();
    let mut client = Lazy::of(&net).await;
    client.ask_for_too_much().await;
    let id = TxnId { store: REMOTE, start_ts: Timestamp(1), nonce: 1 };
    let steps = || {
        let steps = SessionRequest::OpsWithin { id, ops: Vec::new(), max_bytes: 8 << 20 };
        RegionBody::Session(Box::new(steps))
    };
    until("large transaction steps to block", || client.ask(2, steps()) > 100).await;
    let swap = || {
        RegionBody::Write(WriteCommand::RawCompareAndSwap {
            key: Bytes::new(),
            expect: RawExpectation::Absent,
            change: RawChange::Delete,
            now: UnixMillis(0),
            max_copied: 8 << 20,
        })
    };
    until("large swaps to block", || client.ask(2, swap()) > 150).await;
    until("all requests to block", || client.ask(MEDIUM, RegionBody::ReadIndex) > 200).await;
    let mut taken = 0;
    while taken < client.asked {
        taken += client.take().await.len() as u64;
    }
}

/// Regression test: small requests waited until all earlier large responses had been read.
#[actix::test]
async fn small_responses_overtake_large_ones() {
    let command = ReadCommand::RawGet { keys: vec![Bytes::new()], max_bytes: SMALL_READ };
    let read = RegionBody::Read { command, consistency: Consistency::Leader };
    for body in [RegionBody::ReadIndex, read] {
        let net = Net::start();
        let mut client = Lazy::of(&net).await;
        client.ask_for_too_much().await;
        client.ask(2, body);
        let (small, mut large) = (client.asked, 0);
        loop {
            let taken = client.take().await;
            if taken.contains(&small) {
                break;
            }
            large += taken.iter().filter(|id| **id <= LARGE_ANSWERS).count() as u64;
        }
        assert!(large < LARGE_ANSWERS, "all large responses arrived first");
    }
}

/// Regression test: encoding and decoding large responses blocked keepalives and Raft messages. On a
/// busy machine this took seconds, and the connection timed out.
#[actix::test]
async fn large_responses_do_not_block_the_network_thread() {
    let small: RegionResult = Ok(RegionReply::ReadIndex(LogIndex(1)));
    let bytes = wire::encode_answer(small.clone()).now_or_never().expect("inline").unwrap();
    assert_eq!(wire::decode_answer(bytes).now_or_never().expect("inline").unwrap(), small);
    let large: RegionResult = Ok(large_answer());
    let mut encoding = Box::pin(wire::encode_answer(large.clone()));
    assert!(encoding.as_mut().now_or_never().is_none(), "encoded on this thread");
    let mut decoding = Box::pin(wire::decode_answer(encoding.await.unwrap()));
    assert!(decoding.as_mut().now_or_never().is_none(), "decoded on this thread");
    assert!(decoding.await.unwrap() == large);
}

/// Regression test: steps blocked on locks used every in-flight slot, cutting off the calling node
/// for a minute.
#[actix::test]
async fn steps_blocked_on_locks_do_not_starve_other_requests() {
    let net = Net::with(CLUSTER, CLUSTER, |_, server| server.calls_in_flight = 4);
    net.connect().await;
    let id = TxnId { store: REMOTE, start_ts: Timestamp(1), nonce: 1 };
    // Region 1 never responds.
    let steps = || {
        let ops = SessionRequest::Ops { id, ops: Vec::new() };
        net.ask(REMOTE, 1, RegionBody::Session(Box::new(ops)), 60_000)
    };
    let mut waiting = futures::future::join_all((0..2).map(|_| steps()));
    let others = async {
        until("both steps to block", || net.there.served.load(Ordering::SeqCst) == 3).await;
        let busy = steps().await;
        assert!(matches!(busy, Ok(Err(RegionError::ServerIsBusy { .. }))), "{busy:?}");
        for _ in 0..4 {
            assert!(net.call(2, 20_000).await.is_ok());
        }
    };
    tokio::select! {
        ended = &mut waiting => panic!("{ended:?}"),
        () = others => {}
    }
}

#[actix::test]
async fn a_node_without_a_cluster_may_only_join() {
    let net = Net::with(ClusterId(0), CLUSTER, |_, _| {});
    let node = NodeInfo {
        id: NodeId(0),
        grpc_address: String::new(),
        http_address: String::new(),
        version: String::new(),
    };
    let join = PdRequest::Join { node, identities: Vec::new() };
    let joined = net.transport.call_pd(&net.address, join, net.deadline(5000)).await;
    assert_eq!(joined, Ok(Ok(PdReply::Done)));
    let other = net.transport.call_pd(&net.address, PdRequest::Cluster, net.deadline(5000)).await;
    assert!(matches!(other, Err(TransportError::Refused { .. })), "{other:?}");
}

#[actix::test]
async fn forwarded_requests_overtake_each_other() {
    let net = Net::start();
    net.connect().await;
    let began = net.env.now();
    let slow = net.call(400, 5000).map(|answer| (answer, net.env.now()));
    let quick = net.call(3, 5000).map(|answer| (answer, net.env.now()));
    let ((slow, slow_at), (quick, quick_at)) = futures::join!(slow, quick);
    assert_eq!(slow, Ok(Ok(RegionReply::ReadIndex(LogIndex(400)))));
    assert_eq!(quick, Ok(Ok(RegionReply::ReadIndex(LogIndex(3)))));
    assert!(quick_at.since(began) < slow_at.since(began));
    let many = futures::future::join_all((2..300).map(|region| net.call(region, 5000))).await;
    assert!(
        many.into_iter()
            .zip(2..)
            .all(|(answer, region)| { answer == Ok(Ok(RegionReply::ReadIndex(LogIndex(region)))) })
    );
}

/// Regression test: an oversized response closed the connection, failing all other requests and the
/// Raft stream.
#[actix::test]
async fn the_largest_response_arrives_without_breaking_the_connection() {
    let net = Net::start();
    net.connect().await;
    let (large, small) = futures::join!(net.call(LARGE, 60_000), net.call(200, 60_000));
    assert!(large == Ok(Ok(large_answer())), "{:?}", large.map(|_| "wrong response"));
    assert_eq!(small, Ok(Ok(RegionReply::ReadIndex(LogIndex(200)))));
}

/// Regression test: an oversized message closed a connection that carried other clients' writes.
#[actix::test]
async fn oversized_messages_are_rejected_without_breaking_the_connection() {
    let net = Net::start();
    net.connect().await;
    let (huge, small) = futures::join!(net.call(HUGE, 60_000), net.call(200, 60_000));
    assert!(matches!(huge, Ok(Err(RegionError::ReplyTooLarge { .. }))), "not rejected");
    assert_eq!(small, Ok(Ok(RegionReply::ReadIndex(LogIndex(200)))));
    let value = Bytes::from(vec![b'x'; MAX_MESSAGE_BYTES]);
    let changes = vec![(Bytes::new(), RawChange::Put { value, expires_at: None })];
    let write = net.ask(REMOTE, 2, RegionBody::Write(WriteCommand::RawWrite { changes }), 60_000);
    let (huge, small) = futures::join!(write, net.call(200, 60_000));
    assert!(matches!(huge, Ok(Err(RegionError::EntryTooLarge { .. }))), "not rejected");
    assert_eq!(small, Ok(Ok(RegionReply::ReadIndex(LogIndex(200)))));
}

#[actix::test]
async fn shutdown_fails_in_flight_requests_as_broken_and_later_ones_as_unreachable() {
    let mut net = Net::start();
    net.connect().await;
    let before = net.there.served.load(Ordering::SeqCst);
    let server = net.server.take().unwrap();
    let waiting = net.call(1, 20_000);
    let stop = async {
        until("the request to arrive", || net.there.served.load(Ordering::SeqCst) > before).await;
        server.stop(&net.env, Duration::ZERO).await;
    };
    let (broken, ()) = futures::join!(waiting, stop);
    assert!(matches!(broken, Err(TransportError::Broken { .. })), "{broken:?}");
    let refused = net.call(2, 2000).await;
    assert!(matches!(refused, Err(TransportError::Unreachable { .. })), "{refused:?}");
    net.transport.send_raft(REMOTE, vec![envelope(CLUSTER, REMOTE, 1)], TraceTags::NONE);
    until("a report", || net.here.unreachable.lock().unwrap().contains(&REMOTE)).await;
}

#[actix::test]
async fn an_unanswered_request_fails_as_broken_at_its_deadline() {
    let net = Net::start();
    net.connect().await;
    let late = net.call(1, 100).await;
    assert!(matches!(late, Err(TransportError::Broken { .. })), "{late:?}");
}

#[actix::test]
async fn an_unknown_store_has_no_address() {
    let net = Net::start();
    let nowhere = net.call_store(StoreId(42), 2, 1000).await;
    assert_eq!(nowhere, Err(TransportError::UnknownAddress));
    assert_eq!(net.call_store(StoreId(3), 2, 5000).await, Ok(Err(RegionError::WrongRecipient)));
}

#[actix::test]
async fn timestamp_requests_share_one_stream() {
    let net = Net::start();
    let asks = (0..50).map(|_| {
        let request = PdRequest::Timestamps { count: 10 };
        net.transport.call_pd(&net.address, request, net.deadline(5000))
    });
    for answer in futures::future::join_all(asks).await {
        assert!(matches!(answer, Ok(Ok(PdReply::Timestamps { count: 10, .. }))), "{answer:?}");
    }
    assert_eq!(net.there.served.load(Ordering::SeqCst), 500);
}
