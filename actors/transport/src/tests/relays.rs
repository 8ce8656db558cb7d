//! Tests of tunnels: node 1 reaches node 2 through node 3.
use super::*;
use crate::relay::tunnel::{self, MAX_TUNNELS_PER_PAIR};
use crate::testing::Authority;
use troupe_runtime::observe::Query;

const RELAY: NodeId = NodeId(3);

struct Triangle {
    net: Net,
    relay: Option<ServerHandle>,
    relays_directory: SharedDirectory,
}

impl Triangle {
    /// With TLS, node 1 claims `host`, and its certificate names 10.0.0.1.
    fn start(has_tls: bool, cluster: ClusterId, host: &str) -> Self {
        let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
        let tls = |host| has_tls.then(|| authority.node(folder.path(), &[host]));
        let own = NodeInfo { http_address: format!("{host}:2"), ..node(1, &format!("{host}:1")) };
        let both = [tls("10.0.0.1"), tls("127.0.0.1")];
        let net = Net::between(identity(cluster, own, 1), CLUSTER, both, |_, _| {});
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let info = NodeInfo { http_address: address.clone(), ..node(RELAY.get(), &address) };
        net.directory.introduce(info.clone(), vec![StoreId(4)]);
        let (relays_directory, probe) = (SharedDirectory::default(), Arc::new(Probe::default()));
        relays_directory.update(&net.directory.load().to_list());
        let parts = ServerParts {
            env: net.env.clone(),
            identity: identity(CLUSTER, info, 4),
            tls: tls("127.0.0.1"),
            directory: relays_directory.clone(),
            access: NoUsers,
            inbox: probe.clone(),
            regions: probe.clone(),
            pd: probe,
            clients: None,
            counters: Arc::default(),
            options: ServerOptions::default(),
        };
        let relay = Some(serve(&net.parts.runtime, listener, parts).unwrap());
        net.directory.set_relay(NodeId(2), Some(RELAY));
        Self { net, relay, relays_directory }
    }

    fn of_members(has_tls: bool) -> Self {
        Self::start(has_tls, CLUSTER, "10.0.0.1")
    }

    /// Returns whether each kind of call succeeds.
    async fn calls(&self) -> [bool; 8] {
        let Net { transport, address, directory, .. } = &self.net;
        let (source, deadline) = (tempfile::tempdir().unwrap(), self.net.deadline(30_000));
        let snapshot = snapshots::snapshot(source.path(), &[&vec![7; 5 << 20]]);
        let support = SupportRequest { from: StoreId(1), ..support::request() };
        [
            self.net.call(MEDIUM, 30_000).await.is_ok(),
            transport.call_pd(address, PdRequest::Timestamps { count: 1 }, deadline).await.is_ok(),
            transport.call_pd(address, PdRequest::Cluster, deadline).await.is_ok(),
            transport.ask_support(REMOTE, support, deadline).await.is_ok(),
            transport.inspect(NodeId(2), Query::Trace(1), deadline).await.is_ok(),
            transport.inspect(NodeId(2), Query::Health, deadline).await.is_ok(),
            transport.probe(NodeId(2), directory.relay_to(NodeId(2)), deadline).await.is_ok(),
            transport.send_snapshot(REMOTE, snapshot).await.is_ok(),
        ]
    }

    /// Asks the relay for a tunnel, without the checks that this node would make first.
    async fn tunnel(&self, to: u64) -> std::io::Result<tokio::io::DuplexStream> {
        let address = self.net.directory.address_of(RELAY).unwrap();
        let relay = dial::dial(&self.net.parts, &address, dial::Expect::Anyone).await.unwrap();
        tunnel::open(&self.net.parts, relay.client, NodeId(to)).await
    }
}

#[actix::test]
async fn every_kind_of_traffic_takes_the_relay() {
    for has_tls in [false, true] {
        let mut triangle = Triangle::of_members(has_tls);
        assert_eq!(triangle.calls().await, [true; 8]);
        let net = &triangle.net;
        net.transport.send_raft(REMOTE, vec![envelope(CLUSTER, REMOTE, 1)], TraceTags::NONE);
        until("a message arrives", || !net.there.raft.lock().unwrap().is_empty()).await;

        triangle.relay.take().unwrap().stop(&triangle.net.env, Duration::from_secs(5)).await;
        assert_eq!(triangle.calls().await, [false; 8]);
        triangle.net.directory.set_relay(NodeId(2), None);
        assert_eq!(triangle.calls().await, [true; 8]);
    }
}

#[actix::test]
async fn requests_in_flight_survive_changes_of_path_and_run_once() {
    let Triangle { net, relay: _relay, .. } = Triangle::of_members(false);
    let switching = async {
        for via in [None, Some(RELAY)].into_iter().cycle().take(6) {
            let served = net.there.served.load(Ordering::SeqCst);
            until("a request arrives", || net.there.served.load(Ordering::SeqCst) > served).await;
            net.directory.set_relay(NodeId(2), via);
        }
    };
    let (switching, mut calls) = (switching.shared(), Vec::new());
    let calling = async {
        while switching.peek().is_none() {
            let target = RegionTarget { region: RegionId(200), epoch: RegionEpoch::INITIAL };
            let request = RegionRequest { store: REMOTE, target, body: RegionBody::ReadIndex };
            calls.push(actix::spawn(net.transport.call_region(request, net.deadline(30_000))));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::join!(switching.clone(), calling);
    let sent = calls.len() as u64;
    for call in calls {
        assert_eq!(call.await.unwrap(), Ok(Ok(RegionReply::ReadIndex(LogIndex(200)))));
    }
    assert_eq!(net.there.served.load(Ordering::SeqCst), sent);
}

#[actix::test]
async fn a_request_whose_relay_dies_has_an_unknown_outcome() {
    let Triangle { net, relay, .. } = Triangle::of_members(false);
    let (result, ()) = tokio::join!(net.call(1, 30_000), async {
        until("the request arrives", || net.serving() == 1).await;
        net.directory.set_relay(NodeId(2), None);
        net.connect().await;
        drop(relay);
    });
    assert!(matches!(result, Err(TransportError::Broken { .. })), "{result:?}");
    assert_eq!(net.there.served.load(Ordering::SeqCst), 2);
}

#[actix::test]
async fn a_relay_serves_only_members() {
    for (has_tls, cluster, host) in
        [(false, 78, "10.0.0.1"), (true, 78, "10.0.0.1"), (true, 77, "10.0.0.4")]
    {
        let error = Triangle::start(has_tls, ClusterId(cluster), host).tunnel(2).await.unwrap_err();
        assert!(error.to_string().contains("PermissionDenied"), "{error}");
    }
}

#[actix::test]
async fn the_receiver_checks_the_sender_and_not_the_relay() {
    let triangle = Triangle::of_members(true);
    triangle.net.directory_there.update(&[(node(1, "10.0.0.4:1"), vec![StoreId(1)])]);
    assert!(triangle.tunnel(2).await.is_ok());
    assert_eq!(triangle.calls().await, [false; 8]);
}

#[actix::test]
async fn a_tunnel_leads_only_to_another_node_of_the_cluster() {
    let (triangle, stranger) =
        (Triangle::of_members(false), Net::with(CLUSTER, ClusterId(78), |_, _| {}));
    triangle.relays_directory.introduce(node(8, &stranger.address), Vec::new());
    triangle.relays_directory.introduce(node(9, &triangle.net.address), Vec::new());
    for to in [1, 3, 7, 8, 9] {
        assert!(triangle.tunnel(to).await.is_err(), "node {to}");
    }
}

#[actix::test]
async fn a_relay_limits_its_tunnels_and_frees_those_that_end() {
    let (triangle, mut tunnels) = (Triangle::of_members(false), Vec::new());
    for _ in 0..MAX_TUNNELS_PER_PAIR {
        tunnels.push(triangle.tunnel(2).await.unwrap());
    }
    let error = triangle.tunnel(2).await.unwrap_err();
    assert!(error.to_string().contains("too many tunnels"), "{error}");
    tunnels.pop();
    let freed = async {
        while triangle.tunnel(2).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), freed).await.unwrap();
}
