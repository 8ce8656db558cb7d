//! Tests of a connection's windows, keepalive and end, with a bare HTTP/2 client.
use super::*;
use crate::clients::{ClientApi, Remote};
use crate::testing::{Authority, Holder};
use crate::tls;
use futures::StreamExt;
use h2::client::SendRequest;
use http_body::Body as _;
use std::io::Write;
use std::sync::atomic::AtomicU64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::body::Body;
use tonic::codegen::http;
use troupe_runtime::env::Clock;
use troupe_runtime::observe::Query;
use troupe_types::UnixMillis;

/// A client's preface and its empty settings.
const HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// `/large` gets a response that exceeds the client's window. So does `/unread`, whose body is kept.
impl ClientApi for Probe {
    fn call(
        &self,
        request: http::Request<Body>,
        remote: Arc<Remote>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        self.served.fetch_add(1, Ordering::SeqCst);
        let response = match request.uri().path() {
            "/large" | "/unread" => http::Response::new(Body::new("x".repeat(100_000))),
            _ => tonic::Status::unimplemented("").into_http(),
        };
        if request.uri().path() == "/unread" {
            self.unread.lock().unwrap().push((request.into_body(), remote));
        }
        std::future::ready(response).boxed()
    }
}

/// Starts a request, and waits for the head of its response.
async fn open(
    client: &SendRequest<Bytes>,
    path: &str,
    cluster: ClusterId,
) -> Result<(h2::SendStream<Bytes>, h2::RecvStream), h2::Error> {
    let request = http::Request::post(format!("http://node{path}"));
    let request = request.header(wire::CLUSTER_HEADER, cluster.get()).body(()).unwrap();
    let (response, stream) = client.clone().ready().await?.send_request(request, false)?;
    Ok((stream, response.await?.into_body()))
}

async fn connect(net: &Net) -> SendRequest<Bytes> {
    let socket = tokio::net::TcpStream::connect(&net.address).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let handshake = h2::client::Builder::new().max_send_buffer_size(1 << 30).handshake(socket);
    let (client, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    client
}

/// Returns how much may be sent on 20 streams before the server reads any of it.
async fn window_of(net: &Net, cluster: ClusterId) -> usize {
    let (client, mut streams) = (connect(net).await, Vec::new());
    for _ in 0..20 {
        streams.push(open(&client, "/troupe.node.v1.Node/Regions", cluster).await.unwrap());
    }
    streams.iter_mut().for_each(|(stream, _)| stream.reserve_capacity(1 << 30));
    streams.iter().map(|(stream, _)| stream.capacity()).sum()
}

/// Regression test: without TLS, each stalled client could leave tens of megabytes in buffers.
#[actix::test]
async fn only_a_member_gets_large_windows() {
    let net = Net::start();
    assert_eq!(window_of(&net, ClusterId(78)).await, 1 << 20);
    assert_eq!(window_of(&net, CLUSTER).await, 20 * (4 << 20));
}

/// Distances are measured after the links have connected.
#[actix::test]
async fn the_window_of_an_open_connection_grows_with_the_distance_up_to_a_limit() {
    let net = Net::start();
    let client = connect(&net).await;
    let request = async |method: &str| {
        let (metadata, ..) = net.parts.identity.request(()).into_parts();
        let mut request = http::Request::post(format!("http://node/troupe.node.v1.Node/{method}"))
            .body(())
            .unwrap();
        *request.headers_mut() = metadata.into_headers();
        client.clone().ready().await.unwrap().send_request(request, false).unwrap()
    };
    let (_response, mut raft) = request("Raft").await;
    raft.reserve_capacity(1 << 30);
    for (round_trip_ms, mib) in [(1, 4), (25, 4), (40, 8), (5000, 16)] {
        net.directory_there.set_round_trips([(NodeId(1), Duration::from_millis(round_trip_ms))]);
        // The settings that one request causes arrive before the response to a later one.
        for _ in 0..3 {
            request("Regions").await.0.await.unwrap();
        }
        assert_eq!(raft.capacity(), mib << 20, "at {round_trip_ms} ms");
    }
}

#[actix::test]
async fn the_window_for_responses_fits_the_distance() {
    let net = Net::start();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    net.directory.update(&[(node(2, &address), vec![REMOTE])]);
    for (round_trip_ms, mib) in [(10, 4), (200, 16)] {
        net.directory.set_round_trips([(NodeId(2), Duration::from_millis(round_trip_ms))]);
        let mut client =
            dial::dial(&net.parts, &address, dial::Expect::Anyone).await.unwrap().client;
        tokio::spawn(async move { client.greet(proto::GreetCall::default()).await });
        let socket = listener.accept().await.unwrap().0;
        let handshake = h2::server::Builder::new().max_send_buffer_size(1 << 30).handshake(socket);
        let mut server: h2::server::Connection<_, Bytes> = handshake.await.unwrap();
        let (_request, mut reply) = server.accept().await.unwrap().unwrap();
        tokio::spawn(async move { server.accept().await.map(drop) });
        let mut body = reply.send_response(http::Response::new(()), false).unwrap();
        body.reserve_capacity(1 << 30);
        until("the window is open", || body.capacity() > 1 << 20).await;
        assert_eq!(body.capacity(), mib << 20, "at {round_trip_ms} ms");
    }
}

fn send_and_wait_for_close(net: &Net, bytes: &[u8]) -> String {
    let mut socket = TcpStream::connect(&net.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    socket.write_all(bytes).unwrap();
    if bytes.is_empty() {
        socket.shutdown(std::net::Shutdown::Write).unwrap();
    }
    let mut output = Vec::new();
    socket.read_to_end(&mut output).expect("the server closes the connection");
    String::from_utf8_lossy(&output).into_owned()
}

/// Regression test: the list of unverified connections kept the socket open.
#[actix::test]
async fn a_connection_that_ends_without_a_request_is_closed() {
    send_and_wait_for_close(&Net::start(), b"");
}

#[actix::test]
async fn an_idle_http_1_connection_is_closed() {
    let net = Net::with(CLUSTER, CLUSTER, |_, it| it.http1_idle = Duration::from_millis(50));
    send_and_wait_for_close(&net, b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n");
}

#[actix::test]
async fn only_a_connection_that_ignores_pings_is_closed() {
    let net =
        Net::with(CLUSTER, CLUSTER, |_, it| it.transport.keepalive = Duration::from_millis(500));
    net.connect().await;
    send_and_wait_for_close(&net, HELLO);
    net.connect().await;
    assert_eq!(net.transport.counters().connections_lost.load(Ordering::Relaxed), 0);
}

#[actix::test]
async fn a_stopping_server_finishes_its_requests() {
    let mut net = Net::start();
    let mut client = Lazy::of(&net).await;
    client.ask(300, RegionBody::ReadIndex);
    until("the request is served", || net.there.served.load(Ordering::SeqCst) == 1).await;
    let stopped = net.server.take().unwrap().stop(&net.env, Duration::from_secs(60));
    let stopped = net.env.timeout(Duration::from_secs(20), stopped);
    assert_eq!(tokio::join!(async move { client.take().await }, stopped), (vec![1], Some(())));
}

#[actix::test]
async fn a_stopping_server_leaves_no_forwarded_request_in_doubt() {
    let patience = Duration::from_secs(60);
    let mut net = Net::with(CLUSTER, CLUSTER, |client, _| client.keepalive = patience);
    let server = net.server.take().unwrap();
    let (net, answered) = (&net, &AtomicU64::new(0));
    let callers = futures::future::join_all((2..50).map(|region| async move {
        loop {
            match net.call(region, 60_000).await {
                Ok(_) => answered.fetch_add(1, Ordering::SeqCst),
                Err(error) => return error,
            };
        }
    }));
    let stop = async {
        until("requests flow", || answered.load(Ordering::SeqCst) > 50).await;
        server.stop(&net.env, patience).await;
    };
    for error in tokio::join!(callers, stop).0 {
        assert!(matches!(error, TransportError::Unreachable { .. }), "{error}");
    }
    assert_eq!(answered.load(Ordering::SeqCst), net.there.served.load(Ordering::SeqCst));
}

/// Regression test: a client that did not read could queue any number of resets.
#[actix::test]
async fn a_tls_client_cannot_cause_endless_stream_errors() {
    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let server = authority.node(folder.path(), &["127.0.0.1"]);
    let net = Net::between(Identity::unknown(), CLUSTER, [None, Some(server)], |_, _| {});
    authority.issue(folder.path(), Holder::Client, &["10.0.0.1"]);
    let config = Arc::new(tls::client_config(folder.path()).unwrap());
    let socket = tokio::net::TcpStream::connect(&net.address).await.unwrap();
    let mut stream = tls::Stream::connect(config, socket, &net.address).await.unwrap();
    // `GET /` on stream 4097, then an empty DATA frame on each of the streams that this skips.
    let mut input = [HELLO, b"\0\0\x03\x01\x05\0\0\x10\x01\x82\x86\x84"].concat();
    for id in (1..2100_u32).step_by(2) {
        input.extend([0; 5].into_iter().chain(id.to_be_bytes()));
    }
    stream.write_all(&input).await.unwrap();
    let mut output = Vec::new();
    let _ = stream.read_to_end(&mut output).await;
    assert!(String::from_utf8_lossy(&output).contains("too_many_internal_resets"));
}

/// Regression test: streams that were cancelled while they waited to send were never freed.
#[actix::test]
async fn cancelled_streams_cannot_pile_up() {
    let net = Net::with(CLUSTER, CLUSTER, |_, it| it.http2.retained_streams = 20);
    let client = connect(&net).await;
    let (_request, mut response) = open(&client, "/large", CLUSTER).await.unwrap();
    until("the window is full", || response.flow_control().available_capacity() == 0).await;
    for _ in 0..100 {
        let Ok((mut request, _response)) = open(&client, "/large", CLUSTER).await else { return };
        request.send_reset(h2::Reason::CANCEL);
    }
    panic!("the connection is still open");
}

/// Regression test: each unread byte could keep a buffer of 16 KiB alive.
#[actix::test]
async fn small_unread_frames_are_compacted() {
    let net = Net::start();
    let client = connect(&net).await;
    let mut small = open(&client, "/unread", CLUSTER).await.unwrap();
    let (mut body, remote) = net.there.unread.lock().unwrap().pop().unwrap();
    let mut large = open(&client, "/unread", CLUSTER).await.unwrap();
    ["a", "b", "c"].into_iter().for_each(|it| small.0.send_data(it.into(), it == "c").unwrap());
    large.0.send_data(vec![0; 400_000].into(), false).unwrap();
    until("all has arrived", || remote.traffic.read.load(Ordering::Relaxed) > 400_000).await;
    let _round_trip = open(&client, "/unread", CLUSTER).await.unwrap();
    let frames = futures::stream::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx));
    let frames: Vec<_> = frames.map(|it| it.unwrap().into_data().unwrap()).collect().await;
    assert_eq!(frames, ["abc"]);
}

/// Regression test: the 21st closed the connection, and failed all its other requests.
#[actix::test]
async fn many_cancellations_may_arrive_at_once() {
    let net =
        Net::with(CLUSTER, CLUSTER, |_, it| it.transport.keepalive = Duration::from_millis(50));
    let get = |id| [0, 0, 3, 1, 5, 0, 0, 0, id, 0x82, 0x86, 0x84];
    let cancel = |id| [0, 0, 4, 3, 0, 0, 0, 0, id, 0, 0, 0, 8];
    let mut input = HELLO.to_vec();
    input.extend((1..200).step_by(2).flat_map(|id| get(id).into_iter().chain(cancel(id))));
    assert!(!send_and_wait_for_close(&net, &input).contains("too_many_resets"));
    assert_eq!(net.there.served.load(Ordering::SeqCst), 0, "none of them is served");
}

/// The real clock, plus seconds that a test has skipped.
struct Skipping(Arc<dyn Clock>, AtomicU64);

impl Clock for Skipping {
    fn now(&self) -> Moment {
        self.0.now().after(Duration::from_secs(self.1.load(Ordering::SeqCst)))
    }

    fn unix(&self) -> UnixMillis {
        self.0.unix()
    }
}

/// Regression: a node kept two connections, which it pinged, to every node that it had ever asked or sent a snapshot.
#[actix::test]
async fn a_connection_for_rare_calls_is_closed_once_it_is_idle() {
    let net = Net::start();
    let clock = Arc::new(Skipping(net.env.clock.clone(), AtomicU64::new(0)));
    let env = net.env.clone().with(|it| it.clock = clock.clone());
    let transport = GrpcTransport::start(LinkParts { env, ..net.parts.clone() }, ActorId(0));
    transport.inspect(NodeId(2), Query::Trace(1), net.deadline(60_000)).await.unwrap();
    let timestamps = PdRequest::Timestamps { count: 1 };
    transport.call_pd(&net.address, timestamps, net.deadline(60_000)).await.unwrap().unwrap();
    assert!(net.directory_there.presence(NodeId(1)).is_some());
    clock.1.store(11, Ordering::SeqCst);
    until("the connection ends", || net.directory_there.has_hung_up(NodeId(1))).await;
}
