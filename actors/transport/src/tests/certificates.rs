//! Tests of what a sender can do with each kind of certificate. The server knows node 1 at
//! [`HOME`], with Store 1.
use super::*;
use crate::testing::{Authority, Holder};
use crate::tls;
use troupe_runtime::observe::Query;
use troupe_types::Term;
use troupe_types::pd::access::AccessRequest;
use troupe_types::pd::schedule::{ScheduleRequest, StoreHealth};
use troupe_types::pd::{PdError, RegionReport, StoreStats};

const HOME: &str = "10.0.0.1";
const ELSEWHERE: &str = "10.0.0.4";

fn node_at(id: u64, host: &str) -> NodeInfo {
    NodeInfo { http_address: format!("{host}:2"), ..node(id, &format!("{host}:1")) }
}

/// Starts a client with this identity, and a certificate for `hosts`.
fn secure(ours: Identity, hosts: &[&str]) -> Net {
    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let tls = [hosts, &["127.0.0.1"]].map(|hosts| Some(authority.node(folder.path(), hosts)));
    let net = Net::between(ours, CLUSTER, tls, |_, _| {});
    net.directory_there.update(&[(node_at(1, HOME), vec![StoreId(1)])]);
    net
}

fn member(id: u64, host: &str, store: u64) -> Identity {
    identity(CLUSTER, node_at(id, host), store)
}

impl Net {
    async fn pd(&self, request: PdRequest) -> Result<PdResult, TransportError> {
        self.transport.call_pd(&self.address, request, self.deadline(5000)).await
    }

    async fn support(&self, from: u64) -> Result<Option<SupportAnswer>, TransportError> {
        let request = SupportRequest { from: StoreId(from), ..support::request() };
        self.transport.ask_support(REMOTE, request, self.deadline(5000)).await
    }

    async fn snapshot(&self, from: u64) -> Result<(), TransportError> {
        let source = tempfile::tempdir().unwrap();
        let mut snapshot = snapshots::snapshot(source.path(), &[&vec![7; 3 << 20]]);
        snapshot.envelope.from.store = StoreId(from);
        self.transport.send_snapshot(REMOTE, snapshot).await
    }

    /// Asserts that nothing reaches the server's handlers, and returns the reason given.
    async fn refuses_everything(&self) -> String {
        let call = self.call(2, 5000).await;
        assert!(matches!(call, Err(TransportError::Unreachable { .. })), "{call:?}");
        assert!(self.pd(PdRequest::Timestamps { count: 1 }).await.is_err());
        assert!(self.pd(PdRequest::Cluster).await.is_err());
        assert!(self.snapshot(1).await.is_err());
        assert!(self.support(1).await.is_err());
        assert_eq!(self.there.served.load(Ordering::SeqCst), 0);
        let inspected = self.transport.inspect(NodeId(2), Query::Trace(1), self.deadline(5000));
        inspected.await.unwrap_err().to_string()
    }
}

fn is_refused<T>(result: Result<T, TransportError>) -> bool {
    matches!(result, Err(TransportError::Refused { .. }))
}

#[actix::test]
async fn a_member_speaks_only_for_its_own_stores() {
    let net = secure(member(1, HOME, 1), &[HOME]);
    net.connect().await;
    let mut forged = envelope(CLUSTER, REMOTE, 1);
    forged.from.store = StoreId(3);
    net.transport.send_raft(REMOTE, vec![forged, envelope(CLUSTER, REMOTE, 2)], TraceTags::NONE);
    until("a message arrives", || !net.there.raft.lock().unwrap().is_empty()).await;
    assert_eq!(*net.there.raft.lock().unwrap(), [(REMOTE, envelope(CLUSTER, REMOTE, 2))]);

    assert!(net.support(1).await.is_ok() && is_refused(net.support(3).await));
    assert!(net.snapshot(1).await.is_ok() && net.snapshot(3).await.is_err());
    assert_eq!(net.there.snapshots.lock().unwrap().len(), 1);

    let reports = |id| {
        let (store, folder) = (StoreId(id), tempfile::tempdir().unwrap());
        let region = snapshots::snapshot(folder.path(), &[]).manifest.region;
        let report = RegionReport::new(region, Peer::voter(PeerId(1), store), Term(6));
        let (stats, orphans) = (StoreStats::default(), Vec::new());
        [
            PdRequest::Register { node: node_at(id, HOME), stores: Vec::new() },
            PdRequest::StoreHeartbeat { store, stats, bootstrapped: true, orphans, directory: 0 },
            PdRequest::RegionHeartbeat { reports: vec![report] },
            PdRequest::Schedule(Box::new(ScheduleRequest::ReportHealth {
                store,
                health: StoreHealth::default(),
            })),
        ]
    };
    for (own, foreign) in reports(1).into_iter().zip(reports(3)) {
        assert!(net.pd(own.clone()).await.is_ok(), "{own:?}");
        assert!(is_refused(net.pd(foreign.clone()).await), "{foreign:?}");
    }
}

#[actix::test]
async fn a_node_cannot_pass_for_another() {
    let other_cluster = identity(ClusterId(78), node_at(4, ELSEWHERE), 4);
    for (claim, reason) in [
        (member(1, HOME, 1), "does not name the addresses of node 1"),
        (member(1, ELSEWHERE, 1), "never start a copy of a data directory"),
        (member(4, ELSEWHERE, 1), "Store 1 belongs to node 1"),
        (other_cluster, "belong to different clusters"),
    ] {
        let net = secure(claim, &[ELSEWHERE]);
        let known = net.directory_there.load();
        let why = net.refuses_everything().await;
        assert!(why.contains(reason), "{why}");
        assert_eq!(net.directory_there.load(), known);
    }
}

#[actix::test]
async fn a_node_may_move_with_a_certificate_for_both_hosts() {
    let net = secure(member(1, ELSEWHERE, 1), &[HOME, ELSEWHERE]);
    net.connect().await;
    let has_moved = || net.directory_there.load().nodes[&NodeId(1)] == node_at(1, ELSEWHERE);
    until("the new address is known", has_moved).await;
}

#[actix::test]
async fn a_node_that_has_missed_a_move_believes_no_greeting_but_reaches_pd() {
    let net = secure(member(1, HOME, 1), &[HOME]);
    net.directory.update(&[(node_at(2, ELSEWHERE), vec![REMOTE])]);
    let known = net.directory.load();
    assert!(net.pd(PdRequest::Cluster).await.is_ok());
    assert_eq!(net.directory.load(), known);
}

#[actix::test]
async fn a_new_node_may_only_join_and_only_at_its_own_host() {
    let net = secure(Identity::unknown(), &[ELSEWHERE]);
    let join = |host| net.pd(PdRequest::Join { node: node_at(0, host), identities: vec![1] });
    assert_eq!(join(ELSEWHERE).await, Ok(Ok(PdReply::Done)));
    assert!(is_refused(join(HOME).await));
    assert!(net.refuses_everything().await.contains("has not joined"));
}

#[actix::test]
async fn a_node_without_tls_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let tls = [None, Some(Authority::new("ours").node(folder.path(), &["127.0.0.1"]))];
    Net::between(member(1, HOME, 1), CLUSTER, tls, |_, _| {}).refuses_everything().await;
}

#[actix::test]
async fn a_node_does_not_talk_to_a_server_for_another_host() {
    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let tls = [HOME, ELSEWHERE].map(|host| Some(authority.node(folder.path(), &[host])));
    let why = Net::between(member(1, HOME, 1), CLUSTER, tls, |_, _| {}).refuses_everything().await;
    assert!(why.contains("its certificate does not name its host"), "{why}");
}

#[actix::test]
async fn a_client_cannot_pass_for_a_node() {
    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let server = authority.node(folder.path(), &["127.0.0.1"]);
    authority.issue(folder.path(), Holder::Client, &[HOME]);
    let connector =
        tokio_rustls::TlsConnector::from(Arc::new(tls::client_config(folder.path()).unwrap()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accepted = server.accept(listener.accept().await.unwrap().0, tls::Port::Nodes);
    let (accepted, _) =
        tokio::join!(accepted, connector.connect("127.0.0.1".try_into().unwrap(), socket));
    let certificate = accepted.unwrap().certificate().unwrap().clone();
    for claim in [None, Some((node_at(1, HOME), vec![StoreId(1)]))] {
        let checked = crate::sender::Sender::check(&certificate, claim, &Default::default());
        assert_eq!(checked.unwrap_err(), "the certificate is a client's, not a node's");
    }
}

#[actix::test]
async fn silent_connections_do_not_delay_a_member() {
    let net = secure(member(1, HOME, 1), &[HOME]);
    let _silent: Vec<_> = (0..100).map(|_| TcpStream::connect(&net.address).unwrap()).collect();
    net.connect().await;
}

#[actix::test]
async fn a_node_renews_only_its_own_certificate_and_not_after_its_removal() {
    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let [here, there] = [HOME, "127.0.0.1"].map(|host| authority.node(folder.path(), &[host]));
    let start = || {
        Net::between(
            member(1, HOME, 1),
            CLUSTER,
            [Some(here.clone()), Some(there.clone())],
            |_, _| {},
        )
    };
    let (net, own) = (start(), here.certificate().key.clone());
    let renew = |node, key| net.pd(AccessRequest::Renew { node: NodeId(node), key }.into());
    assert!(renew(1, own.clone()).await.is_ok());
    assert!(is_refused(renew(3, own.clone()).await));
    let new_key = there.certificate().key.clone();
    assert!(renew(1, new_key).await.is_ok(), "the connection may be older than the node's key");
    there.revoke(&[own.digest].into());
    assert!(start().refuses_everything().await.contains("was removed from the cluster"));
}

#[actix::test]
async fn no_one_can_plant_an_authority() {
    let now = troupe_types::UnixMillis(1 << 40);
    let [trusted, planted] = [(); 2].map(|()| tls::authority::create(now));
    let offer = |authority| PdRequest::from(AccessRequest::SetAuthority(authority));
    let is_ignored = |answer| matches!(answer, Ok(Err(PdError::Refused { .. })));
    assert!(is_ignored(Net::start().pd(offer(planted.clone())).await));

    let (authority, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let [here, there] = [HOME, "127.0.0.1"].map(|host| authority.node(folder.path(), &[host]));
    std::fs::write(folder.path().join("ca.crt"), authority.pem + &trusted.certificate).unwrap();
    there.reload().unwrap();
    let net = Net::between(member(1, HOME, 1), CLUSTER, [Some(here), Some(there)], |_, _| {});
    assert!(!is_ignored(net.pd(offer(trusted.clone())).await));
    let (mut newer, mut keyless) = (trusted.clone(), trusted);
    (newer.valid_from, keyless.key) = (now, planted.key.clone());
    for authority in [planted, newer, keyless] {
        assert!(is_ignored(net.pd(offer(authority)).await));
    }
}
