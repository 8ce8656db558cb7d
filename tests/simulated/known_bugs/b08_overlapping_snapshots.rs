//! B8: two snapshots with overlapping ranges in one batch (tikv#6366).
//!
//! Each snapshot fits the Store when it arrives, because the other one is not installed yet.
//! Installing both gives some keys two holders, and the later one overwrites the other's data.
//!
//! The test blocks the install thread of a Store that has neither Region, and lets a snapshot of the
//! whole range and one of a part of it arrive. The rows are checked after every engine write.
use crate::cluster::{Cluster, SECOND, in_cluster, plan};
use crate::ranges::{LEFT, RIGHT, boundary};
use troupe_actors::node::RaftInbox;
use troupe_actors::replica::snapshot::core::RECEIVED;
use troupe_actors::replica::snapshot::folders;
use troupe_tests::sim::node::Plan;
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::request::{AdminCommand, Consistency, PeerChange, RegionBody};
use troupe_types::{NodeId, Peer, PeerId, RegionId, StoreId};

/// Counts the snapshots that have arrived at `node` and are not installed or discarded yet.
fn waiting(cluster: &Cluster, node: NodeId) -> usize {
    let folder = cluster.world.with_life(node, |life| {
        life.stores.snapshot_folder(StoreId(node.get())).expect("the node has its Store")
    });
    let names = folders::list(&folder.unwrap()).unwrap();
    names.iter().filter(|name| name.starts_with(RECEIVED)).count()
}

async fn add_learner(cluster: &Cluster, region: RegionId, store: StoreId) {
    let leader = cluster.wait_for_leader(region).await;
    let ids = cluster.world.ask_pd(leader, PdRequest::AllocateIds { count: 1 }).await;
    let Some(PdReply::Ids { first, .. }) = ids else { panic!("no ids: {ids:?}") };
    let changes = vec![PeerChange::AddLearner(Peer::learner(PeerId(first), store))];
    let body = RegionBody::Admin(AdminCommand::ChangePeers { changes });
    cluster.serve(leader, (region, body), SECOND).await.unwrap();
}

#[test]
pub fn overlapping_snapshots_in_one_batch_are_not_both_installed() {
    in_cluster(Plan { nodes: 4, ..plan(1_309) }, |cluster| async move {
        let whole = cluster.shape(&boundary());
        let is_free = |id: &NodeId| whole.peer_on(StoreId(id.get())).is_none();
        let new = cluster.world.ids().into_iter().find(is_free).unwrap();
        let (store, leader) = (StoreId(new.get()), cluster.wait_for_leader(whole.id).await);
        cluster.put(leader, LEFT, 1).await;
        cluster.put(leader, RIGHT, 1).await;
        add_learner(&cluster, whole.id, store).await;
        let split = cluster.split_command(&boundary()).await;
        assert!(!cluster.holds(new, whole.id), "the first snapshot must still be on its way");
        cluster.world.with_node(new, |node| node.holds.hold("install"));
        cluster.until("a snapshot of the whole", 5 * SECOND, || waiting(&cluster, new) == 1).await;

        cluster.world.order(&cluster.shape(&boundary()), split);
        let (parent, child) = cluster.split(&boundary()).await;
        cluster.put(leader, RIGHT, 2).await;
        cluster.until("a snapshot of the child", 5 * SECOND, || waiting(&cluster, new) == 2).await;
        cluster.world.with_node(new, |node| node.holds.release("install"));

        for region in [parent, child] {
            let request = OperatorRequest::AddPeer { store };
            cluster.world.ask_pd(leader, PdRequest::AddOperator { region, request }).await;
        }
        cluster.converge().await;
        assert!(cluster.holds(new, parent) && cluster.holds(new, child));
        assert_eq!(cluster.get(new, RIGHT, (Consistency::Follower, SECOND)).await.unwrap(), 2);
    });
}
