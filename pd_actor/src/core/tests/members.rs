//! Tests joining, registering, draining, removal and the cluster view.
use super::*;
use troupe_actors::node::Directory;
use troupe_types::pd::Orphan;
use troupe_types::pd::{Expulsion, StoreState};

fn join(grpc: &str, http: &str, identities: &[u64]) -> PdRequest {
    let node = NodeInfo {
        id: NodeId(0),
        grpc_address: grpc.to_owned(),
        http_address: http.to_owned(),
        version: "test".to_owned(),
    };
    PdRequest::Join { node, identities: identities.to_vec() }
}

fn report_system(pd: &mut Bench, stores: &[u64]) {
    let reports = vec![report(&region(1, KeyRange::system(), stores), 1)];
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
}

#[test]
fn a_copy_from_before_a_node_joined_cannot_take_its_place() {
    let mut pd = Bench::first(3, 4);
    let copy = |pd: &mut Bench| pd.ask(join("b:1", "b:2", &[5])).unwrap_err().to_string();
    report_system(&mut pd, &[1]);
    assert_eq!(pd.code(join("a:1", "a:2", &[5])), "ok");
    pd.heartbeat(2, false);
    assert!(copy(&mut pd).contains("a copy from node 2 at a:1"));

    // The next leader never hears from node 2.
    let mut pd = Bench::new(1, &pd.rows, None);
    pd.lead();
    assert!(copy(&mut pd).contains("not all Regions have reported"));
    report_system(&mut pd, &[1, 2]);
    assert!(copy(&mut pd).contains("a copy from node 2 at a:1"));
}

#[test]
fn joining_again_gives_the_same_ids() {
    let mut pd = Bench::first(3, 4);
    report_system(&mut pd, &[1]);
    let first = pd.ask(join("a:1", "a:2", &[5, 6]));
    let Ok(PdReply::Joined { cluster, node, stores, directory }) = &first else { panic!("joined") };
    assert_eq!((*cluster, *node), (ClusterId(7), NodeId(2)));
    assert_eq!(stores, &[StoreId(2), StoreId(3)]);
    assert_eq!(directory.len(), 2);
    assert_eq!(pd.ask(join("a:1", "a:2", &[5, 6])), first);
    let Ok(PdReply::Joined { node, stores, .. }) = pd.ask(join("b:1", "b:2", &[6, 9])) else {
        panic!("joined")
    };
    assert_eq!((node, stores), (NodeId(2), vec![StoreId(3), StoreId(4)]), "moved, one more disk");
}

#[test]
fn invalid_joins_are_rejected() {
    let mut pd = Bench::first(3, 4);
    assert_eq!(pd.code(join("a:1", "a:2", &[5, 6])), "ok");
    for (what, request) in [
        ("address of another node", join("a:1", "b:2", &[7])),
        ("its other address", join("b:1", "a:2", &[7])),
        ("a loopback address", join("127.0.0.1:1", "b:2", &[7])),
        ("no Store", join("b:1", "b:2", &[])),
        ("no identity", join("b:1", "b:2", &[0])),
        ("thousands of Stores", join("b:1", "b:2", &(10_000..13_000).collect::<Vec<_>>())),
        (
            "65 Stores in two steps",
            join("a:1", "a:2", &[5].into_iter().chain(200..263).collect::<Vec<_>>()),
        ),
        ("an endless address", join(&"b".repeat(2000), "b:2", &[7])),
        ("one disk twice", join("b:1", "b:2", &[7, 7])),
        ("disks of two nodes", join("b:1", "b:2", &[5, 1001])),
    ] {
        assert_eq!(pd.code(request), "BAD_PARAMETER", "{what}");
    }
}

/// Regression: the remote node became a voter, although it could not reach the others.
#[test]
fn a_remote_node_cannot_join_a_cluster_on_loopback() {
    let mut pd = Bench::first(3, 4);
    let moved = NodeInfo { grpc_address: "127.0.0.1:1".to_owned(), ..node(1) };
    let stores = vec![(StoreId(1), 1001, Vec::new())];
    assert_eq!(pd.code(PdRequest::Register { node: moved, stores }), "ok");
    assert_eq!(pd.code(join("b:1", "b:2", &[7])), "BAD_PARAMETER");
    assert_eq!(pd.code(join("127.0.0.1:2", "b:2", &[7])), "ok");
}

#[test]
fn register_checks_identity_and_writes_only_changes() {
    let mut pd = Bench::first(3, 4);
    pd.join(2);
    let before = pd.rows.0.borrow().clone();
    pd.register(2, StoreId(2));
    assert_eq!(*pd.rows.0.borrow(), before);
    let stores = vec![(StoreId(2), 77, Vec::new())];
    assert_eq!(pd.code(PdRequest::Register { node: node(2), stores }), "BAD_PARAMETER");
    let stores = vec![(StoreId(1), 1001, Vec::new())];
    assert_eq!(pd.code(PdRequest::Register { node: node(2), stores }), "BAD_PARAMETER");
    let request = PdRequest::Register { node: node(9), stores: Vec::new() };
    assert_eq!(pd.code(request), "NOT_FOUND");
}

#[test]
fn the_cluster_view_shows_time_since_last_contact() {
    let mut pd = Bench::first(3, 4);
    pd.join(2);
    pd.heartbeat(2, false);
    for _ in 0..10 {
        pd.tick(true);
    }
    let Ok(PdReply::Cluster(view)) = pd.ask(PdRequest::Cluster) else { panic!("cluster") };
    assert_eq!((view.name.as_str(), view.pd_leader, view.replicas), ("test", NodeId(1), 3));
    let silent: Vec<Option<u64>> = view.stores.iter().map(|store| store.silent_ms).collect();
    assert_eq!(silent, [None, Some(1000)]);
}

#[test]
fn a_store_is_removed_only_when_all_regions_say_it_is_empty() {
    let mut pd = Bench::first(9, 4);
    for id in 2..=4 {
        pd.join(id);
    }
    let store = StoreId(4);
    assert_eq!(pd.ask(PdRequest::DrainStore { store }), Ok(PdReply::Done));
    let remove = PdRequest::RemoveStore { store };
    assert_eq!(pd.code(remove.clone()), "unavailable", "no Region has reported");
    let system = region(1, KeyRange::system(), &[1, 2, 3]);
    let data = region(2, KeyRange::raw_space(), &[1, 2, 4]);
    let txn = region(3, KeyRange::txn_space(), &[1, 2, 3]);
    let reports = vec![report(&system, 1), report(&data, 1), report(&txn, 1)];
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    assert_eq!(pd.code(remove.clone()), "STORE_NOT_EMPTY");
    let mut data = region(2, KeyRange::raw_space(), &[1, 2, 3]);
    data.epoch.conf_ver = 4;
    let reports = vec![report(&data, 1)];
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    assert_eq!(pd.code(remove.clone()), "ok");
    assert_eq!(pd.code(remove), "ok", "a removal can be repeated");
    assert_eq!(pd.code(PdRequest::RemoveStore { store: StoreId(9) }), "STORE_NOT_FOUND");
    let heartbeat = PdRequest::StoreHeartbeat {
        store,
        stats: StoreStats::default(),
        bootstrapped: true,
        orphans: Vec::new(),
        directory: 0,
    };
    assert_eq!(pd.code(heartbeat), "STORE_NOT_FOUND");
    assert_eq!(pd.code(join("n4:1", "n4:2", &[1004])), "STORE_NOT_FOUND");
    let Ok(PdReply::Joined { stores, .. }) = pd.ask(join("n4:1", "n4:2", &[2004])) else {
        panic!("a new disk at the old address")
    };
    assert_eq!(stores, [StoreId(5)], "ids are never reused");
    let Ok(PdReply::Cluster(view)) = pd.ask(PdRequest::Cluster) else { panic!("cluster") };
    assert!(view.stores.iter().all(|store| store.info.state != StoreState::Removed));
}

/// Issue 11, 1.8: every Store could be drained, and a drain could not be undone.
#[test]
fn draining_needs_enough_remaining_nodes_and_can_be_undone() {
    let mut pd = Bench::first(9, 4);
    for id in 2..=4 {
        pd.join(id);
    }
    let drain = |store| PdRequest::DrainStore { store: StoreId(store) };
    let undrain = |store| PdRequest::UndrainStore { store: StoreId(store) };
    assert_eq!(pd.code(drain(4)), "ok");
    assert_eq!(pd.code(drain(4)), "ok", "draining is idempotent");
    assert_eq!(pd.code(drain(3)), "OPERATOR_CONFLICT");
    assert_eq!(pd.code(undrain(4)), "ok");
    assert_eq!(pd.code(drain(3)), "ok", "Store 4 takes replicas again");
    assert_eq!(pd.code(drain(4)), "OPERATOR_CONFLICT");
    assert_eq!(pd.code(undrain(9)), "STORE_NOT_FOUND");
}

#[test]
fn an_empty_disk_takes_the_place_of_a_store_only_once_that_is_down_and_drained() {
    for (identities, node) in [(&[7][..], 4), (&[1003, 7], 3)] {
        let mut pd = Bench::first(9, 4);
        pd.join(2);
        pd.ask(join("n3:1", "n3:2", &[1003, 6])).unwrap();
        report_system(&mut pd, &[1, 2, 4]);
        let drain = |store| PdRequest::DrainStore { store: StoreId(store) };
        let replacement = join("n3:1", "n3:2", identities);
        assert!(pd.ask(replacement.clone()).unwrap_err().to_string().contains("mount its disk"));
        assert_eq!(pd.code(drain(4)), "ok");
        if node == 4 {
            assert_eq!(pd.code(drain(3)), "OPERATOR_CONFLICT");
            assert_eq!(pd.code(replacement.clone()), "unavailable");
            pd.pass(Duration::from_secs(31));
            pd.heartbeat(1, false);
            assert_eq!(pd.code(replacement.clone()), "BAD_PARAMETER");
            assert_eq!(pd.code(drain(3)), "ok");
        }
        let joined = pd.ask(replacement);
        let Ok(PdReply::Joined { node: given, stores, .. }) = joined else { panic!("{joined:?}") };
        assert_eq!((given, stores.last()), (NodeId(node), Some(&StoreId(5))));
        // The old disk may yet turn up.
        pd.register(3, StoreId(3));
    }
}

#[test]
fn an_orphan_is_destroyed_only_after_a_newer_report_without_it() {
    let mut pd = Bench::first(9, 4);
    for id in 2..=4 {
        pd.join(id);
    }
    let data = region(2, KeyRange::raw_space(), &[1, 2, 3]);
    let orphan = (RegionId(2), Peer::voter(PeerId(77), StoreId(4)));
    let mut destroyed = Vec::new();
    for _ in 0..3 {
        let request = PdRequest::StoreHeartbeat {
            store: StoreId(4),
            stats: StoreStats::default(),
            bootstrapped: true,
            orphans: [orphan, (RegionId(2), data.peers[1])]
                .map(|(region, peer)| Orphan {
                    region,
                    peer,
                    start: data.range.start.clone(),
                    version: 1,
                })
                .to_vec(),
            directory: 0,
        };
        let Ok(PdReply::StoreHeartbeat(told)) = pd.ask(request) else { panic!("heartbeat") };
        destroyed.push(told.destroy);
        pd.tick(true);
        let reports = vec![report(&data, 1)];
        pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    }
    let (region, peer) = orphan;
    let expulsion = Expulsion { region, peer, epoch: data.epoch };
    assert_eq!(destroyed, [vec![], vec![expulsion.clone()], vec![expulsion]]);
}

#[test]
fn an_audit_finds_a_removed_replica_without_a_new_report() {
    let mut pd = Bench::first(9, 4);
    for id in 2..=4 {
        pd.join(id);
    }
    let data = region(2, KeyRange::raw_space(), &[1, 2, 3]);
    pd.ask(PdRequest::RegionHeartbeat { reports: vec![report(&data, 1)] }).unwrap();
    let (region, peer) = (data.id, Peer::voter(PeerId(77), StoreId(4)));
    let orphan = |peer| Orphan { region, peer, start: data.range.start.clone(), version: 1 };
    let request = PdRequest::AuditReplicas { replicas: [peer, data.peers[1]].map(orphan).into() };
    let Ok(PdReply::StoreHeartbeat(told)) = pd.ask(request) else { panic!("audit") };
    assert_eq!(told.destroy, [Expulsion { region, peer, epoch: data.epoch }]);
}

/// Returns the directory sent to Store 1 when it already has version `directory`.
fn told(pd: &mut Bench, directory: u64) -> Vec<(NodeInfo, Vec<StoreId>)> {
    let (store, stats, orphans) = (StoreId(1), StoreStats::default(), Vec::new());
    let bootstrapped = true;
    let heartbeat = PdRequest::StoreHeartbeat { store, stats, bootstrapped, orphans, directory };
    let Ok(PdReply::StoreHeartbeat(told)) = pd.ask(heartbeat) else { panic!("heartbeat") };
    told.directory
}

/// Regression: clients looked for PD on every node that had ever joined, in id order. Once some of
/// the first nodes had been replaced, the search timed out.
#[test]
fn the_directory_lists_pd_nodes_first_and_omits_nodes_without_stores() {
    let mut pd = Bench::first(9, 4);
    for id in 2..=5 {
        pd.join(id);
    }
    let mut system = region(1, KeyRange::system(), &[1, 2, 4]);
    let spaces = [KeyRange::raw_space(), KeyRange::txn_space()];
    let data = (2..).zip(spaces).map(|(id, range)| report(&region(id, range, &[1, 2, 4]), 1));
    let mut reports = vec![report(&system, 1)];
    reports.extend(data);
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    let nodes = |pd: &mut Bench| -> Vec<u64> {
        told(pd, 0).iter().map(|(node, _)| node.id.get()).collect()
    };
    assert_eq!(nodes(&mut pd), [1, 2, 4, 3, 5]);
    pd.ask(PdRequest::RemoveStore { store: StoreId(3) }).unwrap();
    assert_eq!(nodes(&mut pd), [1, 2, 4, 5]);
    system.peers[1].store = StoreId(5);
    system.epoch.conf_ver += 2;
    let reports = vec![report(&system, 1)];
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    assert_eq!(nodes(&mut pd), [1, 4, 5, 2]);
    let Ok(PdReply::Cluster(view)) = pd.ask(PdRequest::Cluster) else { panic!("cluster") };
    assert_eq!(view.nodes.iter().map(|node| node.id.get()).collect::<Vec<_>>(), [1, 2, 4, 5]);
}

#[test]
fn a_store_gets_the_directory_only_when_its_copy_is_stale() {
    let mut pd = Bench::first(9, 4);
    assert_eq!(told(&mut pd, 0), vec![], "PD does not yet know which nodes host it");
    let reports = vec![report(&region(1, KeyRange::system(), &[1]), 1)];
    pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
    let first = told(&mut pd, 0);
    let version = Directory::from_list(&first).version;
    assert_eq!((first.len(), told(&mut pd, version)), (1, vec![]));
    pd.join(2);
    let second = told(&mut pd, version);
    assert_eq!(second.len(), 2);
    assert_eq!(told(&mut pd, Directory::from_list(&second).version), vec![]);
}
