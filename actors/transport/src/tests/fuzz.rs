//! Sends damaged handshakes, HTTP/2 frames and messages to the node port. `make fuzz` runs many more.
use super::*;
use crate::testing::{Authority, Edit, damaged};
use proptest::prelude::*;
use prost::Message;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::AtomicBool;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Returns all that a member sends to make one call on a new connection.
fn call(method: &str, message: &[u8]) -> Vec<u8> {
    let (path, cluster) = (format!("/troupe.node.v1.Node/{method}"), CLUSTER.to_string());
    let headers = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", &path),
        ("content-type", "application/grpc"),
        (wire::CLUSTER_HEADER, &cluster),
    ];
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let headers = headers.map(|(name, value)| [vec![0], text(name), text(value)].concat()).concat();
    let data = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat();
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        frame(1, 4, 1, &headers),
        frame(0, 1, 1, &data),
    ]
    .concat()
}

fn messages() -> Vec<(&'static str, Vec<u8>)> {
    let (cluster, to_store) = (CLUSTER.get(), REMOTE.get());
    let join = wire::to_bytes(&PdRequest::Join { node: node(0, "a:1"), identities: vec![1] });
    let pd = wire::proto::PdCall { cluster, timeout_us: 1000, request: join }.encode_to_vec();
    let support = wire::proto::SupportCall {
        cluster,
        to_store,
        request: wire::to_bytes(&support::request()),
    };
    let items = vec![wire::pack(envelope(CLUSTER, REMOTE, 1))];
    let raft = wire::proto::RaftFrame { cluster, to_store, items, ..Default::default() };
    let inspect = wire::proto::InspectCall {
        cluster,
        request: wire::to_bytes(&troupe_runtime::observe::Query::Trace(1)),
    };
    let others = ["Timestamps", "Regions", "Snapshot"].map(|method| (method, pd.clone()));
    let own = [
        ("Pd", pd),
        ("Support", support.encode_to_vec()),
        ("Raft", raft.encode_to_vec()),
        ("Inspect", inspect.encode_to_vec()),
        ("Probes", wire::proto::ProbeCall { cluster, wants_health: true }.encode_to_vec()),
    ];
    own.into_iter().chain(others).collect()
}

/// Sends `bytes`, and reads until the server closes the connection or has been silent for `patience`.
fn send(address: &str, bytes: &[u8], patience: Duration) {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(patience)).unwrap();
    let _ = socket.write_all(bytes).and_then(|()| socket.read_to_end(&mut Vec::new()));
    let _ = socket.shutdown(Shutdown::Both);
}

/// Notes any panic on a network thread, which would otherwise end only its own connection. Other
/// tests do not panic on those threads.
fn watch_for_panics() -> Arc<AtomicBool> {
    let (has_panicked, report) = (Arc::new(AtomicBool::new(false)), std::panic::take_hook());
    let flag = has_panicked.clone();
    std::panic::set_hook(Box::new(move |panic| {
        flag.fetch_or(std::thread::current().name() == Some("net"), Ordering::SeqCst);
        report(panic);
    }));
    has_panicked
}

#[test]
fn fuzz_the_node_listener() {
    let (system, has_panicked) = (actix::System::new(), watch_for_panics());
    let net = system.block_on(async { Net::start() });
    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let tls = authority.node(folder.path(), &["127.0.0.1"]);
    let mut hello = Vec::new();
    let client =
        rustls::ClientConnection::new(Arc::new(tls.client_config()), "a".try_into().unwrap());
    client.unwrap().write_tls(&mut hello).unwrap();
    let listener = system.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let edits = prop::collection::vec(any::<Edit>(), 1..4);
    proptest!(|((method, message) in prop::sample::select(messages()), edits in edits)| {
        for bytes in [call(method, &damaged(&message, &edits)), damaged(&call(method, &message), &edits)] {
            send(&net.address, &bytes, Duration::from_millis(2));
        }
        let mut stranger = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stranger.write_all(&damaged(&hello, &edits)).and_then(|()| stranger.shutdown(Shutdown::Write)).unwrap();
        system.block_on(async {
            assert!(tls.accept(listener.accept().await.unwrap().0, crate::tls::Port::Nodes).await.is_err());
            assert!(net.transport.call_pd(&net.address, PdRequest::Cluster, net.deadline(20_000)).await.is_ok());
        });
        prop_assert!(!has_panicked.load(Ordering::SeqCst));
    });
    // Otherwise, `call` could be so wrong that nothing above reached a handler.
    let (_, message) = messages().into_iter().find(|(method, _)| *method == "Raft").unwrap();
    let arrives = |_| {
        send(&net.address, &call("Raft", &message), Duration::from_millis(100));
        !net.there.raft.lock().unwrap().is_empty()
    };
    assert!((0..200).any(arrives), "an undamaged message gets through");
}
