//! Tests how nodes that connect change the directory.
use super::*;

fn entry(id: u64, address: &str, stores: &[u64]) -> (NodeInfo, Vec<StoreId>) {
    let (grpc_address, http_address, version) = (address.to_owned(), String::new(), String::new());
    let node = NodeInfo { id: NodeId(id), grpc_address, http_address, version };
    (node, stores.iter().copied().map(StoreId).collect())
}

#[test]
fn an_introduction_changes_only_its_own_entry_until_pd_sends_its_list() {
    let (one, two) = (entry(1, "a:1", &[1]), entry(2, "b:1", &[2]));
    let (moved, grown) = (entry(2, "c:1", &[2]), entry(2, "b:1", &[2, 3]));
    let new = entry(3, "d:1", &[3]);
    let from_pd = vec![two.clone(), one.clone()];
    let directory = SharedDirectory::default();
    for ((node, stores), expected) in [
        (two.clone(), from_pd.clone()),
        (moved.clone(), vec![moved, one.clone()]),
        (grown.clone(), vec![grown, one.clone()]),
        (new.clone(), vec![two, one, new]),
    ] {
        directory.update(&from_pd);
        let version = directory.load().version;
        directory.introduce(node, stores);
        assert_eq!(directory.load().to_list(), expected);
        assert_eq!(directory.load().version == version, expected == from_pd);
    }
}

#[test]
fn a_node_keeps_its_latest_address_for_as_long_as_it_is_connected() {
    let directory = SharedDirectory::default();
    let meet = |address| directory.meet(entry(2, address, &[]).0, vec![StoreId(2)]);
    let after_update = || {
        directory.update(&[entry(2, "a:1", &[2])]);
        directory.load().nodes[&NodeId(2)].grpc_address.clone()
    };
    assert!(!directory.has_hung_up(NodeId(2)));
    let [_earlier_run, first, second] = ["b:1", "c:1", "c:1"].map(meet);
    drop(second);
    assert_eq!(after_update(), "c:1");
    assert!(!directory.has_hung_up(NodeId(2)));
    drop(first);
    assert!(directory.has_hung_up(NodeId(2)));
    assert_eq!(after_update(), "a:1");

    let _removed = meet("c:1");
    directory.update(&[entry(1, "d:1", &[1])]);
    assert!(!directory.load().nodes.contains_key(&NodeId(2)));
}
