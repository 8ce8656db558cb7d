//! Tests requests to Regions and PD, and their responses.
use super::*;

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
