//! Tests the delivery of Raft messages.
use super::*;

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

/// Gives `net` three links, and connects them. Returns a Region for each.
async fn with_three_links(net: Net) -> (Net, [u64; 3]) {
    let spawner = Arc::new(troupe_runtime::real_env::ThreadSpawner::new(3));
    let env = net.env.clone().with(|it| it.spawner = spawner);
    let net = Net {
        transport: GrpcTransport::start(LinkParts { env, ..net.parts.clone() }, ActorId(0)),
        ..net
    };
    let regions = [2, 8, 9];
    for region in regions {
        assert!(net.call(region, 5000).await.is_ok());
    }
    (net, regions)
}

#[actix::test]
async fn a_store_is_reported_once_however_many_links_lose_it() {
    let hour = Duration::from_secs(3600);
    let net = Net::with(CLUSTER, CLUSTER, |client, _| client.link.unreachable_interval = hour);
    let (mut net, regions) = with_three_links(net).await;
    let messages = regions.map(|region| envelope(CLUSTER, REMOTE, region));
    net.transport.send_raft(REMOTE, messages.into(), TraceTags::NONE);
    until("three messages", || net.there.raft.lock().unwrap().len() == 3).await;
    net.server = None;
    let lost = &net.transport.counters().connections_lost;
    until("three lost connections", || lost.load(Ordering::SeqCst) >= 3).await;
    // A link that has refused a call has finished with its loss.
    for region in regions {
        assert!(net.call(region, 5000).await.is_err());
    }
    assert_eq!(*net.here.unreachable.lock().unwrap(), [REMOTE]);
}

#[actix::test]
async fn a_quiet_link_sends_its_first_call_to_a_node_that_has_come_back() {
    let hour = Duration::from_secs(3600);
    let net = Net::with(CLUSTER, CLUSTER, |client, _| {
        (client.link.backoff_min, client.link.backoff_max) = (hour, hour);
    });
    net.directory.update(&[(node(2, ""), vec![REMOTE])]);
    assert!(net.call(2, 20_000).await.is_err());
    let _connected = net.directory.meet(node(2, &net.address), vec![REMOTE]);
    net.connect().await;
}

#[actix::test]
async fn with_several_actor_threads_each_region_keeps_one_of_several_links() {
    let (net, regions) = with_three_links(Net::start()).await;
    assert_eq!(net.transport.counters().connections_made.load(Ordering::SeqCst), 3);
    let message = |n: u64| RaftEnvelope {
        region: RegionId(regions[n as usize % 3]),
        ..envelope(CLUSTER, REMOTE, n)
    };
    for batch in 0..100 {
        let messages = (batch * 10..(batch + 1) * 10).map(message).collect();
        net.transport.send_raft(REMOTE, messages, TraceTags::NONE);
    }
    until("1000 messages", || net.there.raft.lock().unwrap().len() == 1000).await;
    let arrived = net.there.raft.lock().unwrap().clone();
    for region in regions.map(RegionId) {
        let sent = (0..1000).map(message).filter(|it| it.region == region);
        assert!(sent.eq(arrived.iter().map(|it| it.1.clone()).filter(|it| it.region == region)));
    }
}
