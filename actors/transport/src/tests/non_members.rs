//! Tests of what a sender from outside the cluster can do.
use super::*;
use std::io::Write;

#[actix::test]
async fn traffic_from_another_cluster_is_rejected() {
    let net = Net::with(ClusterId(78), CLUSTER, |_, _| {});
    let call = net.call(2, 5000).await;
    assert!(matches!(call, Err(TransportError::Unreachable { .. })), "{call:?}");
    let asked = net.transport.call_pd(&net.address, PdRequest::Cluster, net.deadline(5000)).await;
    assert!(matches!(asked, Err(TransportError::Refused { .. })), "{asked:?}");
    let span = net
        .transport
        .inspect(NodeId(2), troupe_runtime::observe::Query::Trace(1), net.deadline(5000))
        .await;
    assert!(matches!(span, Err(TransportError::Refused { .. })), "{span:?}");
    assert_eq!(net.there.served.load(Ordering::SeqCst), 0);
}

#[actix::test]
async fn another_cluster_gains_nothing_by_skipping_the_greeting() {
    let (net, cluster) = (Net::with(CLUSTER, ClusterId(78), |_, _| {}), CLUSTER.get());
    let mut lazy = Lazy::of(&net).await;
    lazy.ask(2, RegionBody::ReadIndex);
    let answer = lazy.answers.message().await.unwrap().unwrap().answers.remove(0).answer;
    assert_eq!(wire::decode_answer(answer).await, Ok(Err(RegionError::WrongRecipient)));

    let mut client = net.ungreeted().await.client;
    let messages = vec![envelope(ClusterId(78), REMOTE, 1)];
    let frame = wire::raft_frame(CLUSTER, REMOTE, messages, &Default::default());
    client.raft(futures::stream::iter([frame])).await.unwrap();
    let request = wire::to_bytes(&PdRequest::Cluster);
    assert!(client.pd(proto::PdCall { cluster, request, timeout_us: 1 }).await.is_err());
    assert!(client.inspect(proto::InspectCall { cluster, ..Default::default() }).await.is_err());
    assert!(client.support(proto::SupportCall { cluster, ..Default::default() }).await.is_err());
    assert_eq!(net.counter("wrong_cluster"), 5);
    assert!(net.there.raft.lock().unwrap().is_empty());
    assert_eq!(net.there.served.load(Ordering::SeqCst), 0);
}

/// Regression test: memory was allocated for a message before its sender was checked.
#[actix::test]
async fn a_non_member_may_send_only_small_messages() {
    let net = Net::with(ClusterId(0), CLUSTER, |_, _| {});
    let write = |bytes: usize| {
        let change = RawChange::Put { value: vec![b'x'; bytes].into(), expires_at: None };
        let command = WriteCommand::RawWrite { changes: vec![(Bytes::new(), change)] };
        net.ask(REMOTE, 2, RegionBody::Write(command), 20_000)
    };
    assert_eq!(write(1000).await, Ok(Err(RegionError::WrongRecipient)));
    let refused = write(1 << 20).await;
    assert!(matches!(refused, Err(TransportError::Broken { .. })), "{refused:?}");
}

#[actix::test]
async fn non_members_cannot_crowd_out_members() {
    let net = Net::start();
    let non_members: Vec<_> = (0..100).map(|_| TcpStream::connect(&net.address).unwrap()).collect();
    net.connect().await;
    let mut first = &non_members[0];
    first.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    first.read_to_end(&mut Vec::new()).expect("the oldest connection is closed");
}

/// Regression test: a few bytes from a non-member pinned megabytes of rejections on each stream.
#[actix::test]
async fn a_non_member_cannot_pile_up_rejections() {
    let net = Net::with(CLUSTER, ClusterId(78), |_, _| {});
    let mut lazy = Lazy::of(&net).await;
    let calls = vec![proto::RegionCall::default(); 10_000];
    let frame = proto::RegionCalls { cluster: CLUSTER.get(), calls, ..Default::default() };
    lazy.calls.send(frame).unwrap();
    let answers = lazy.answers.message().await.ok().flatten();
    assert_eq!(answers.map(|frame| frame.answers.len()), None, "the stream is closed");
}

/// A web page can send HTTP/1 to a local port.
#[actix::test]
async fn http_1_does_not_reach_the_node_service() {
    let net = Net::start();
    let mut socket = TcpStream::connect(&net.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let head = "POST /troupe.node.v1.Node/Pd HTTP/1.1\r\nhost: localhost\r\nconnection: close";
    write!(socket, "{head}\r\ncontent-length: 0\r\n\r\n").unwrap();
    let response = std::io::read_to_string(socket).unwrap();
    let unimplemented = format!("grpc-status: {}\r\n", tonic::Code::Unimplemented as i32);
    assert!(response.contains(&unimplemented), "{response}");
}
