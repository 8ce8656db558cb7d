//! The cluster version waits for the last old node, never falls, and keeps old builds out.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use troupe_storage::region_state::read_cluster_version;
use troupe_tests::sim::node::Plan;
use troupe_types::pd::{NodeInfo, PdReply, PdRequest};
use troupe_types::version::ClusterVersion;
use troupe_types::{NodeId, StoreId};

const OLD: ClusterVersion = ClusterVersion(0);
const NEW: ClusterVersion = ClusterVersion::LATEST;

/// Returns whether every running node uses `version`, and has it on its disk.
fn all_are_at(cluster: &Cluster, version: ClusterVersion) -> bool {
    cluster.world.up().into_iter().all(|id| {
        let recorded = cluster.world.with_node(id, |node| read_cluster_version(&*node.disk.engine));
        [recorded.unwrap(), cluster.service(id).cluster_version()] == [version; 2]
    })
}

fn restart(cluster: &Cluster, id: NodeId, is_outdated: bool) {
    cluster.world.crash(id, 0);
    cluster.world.with_node(id, |node| node.is_outdated = is_outdated);
    cluster.world.start(id);
}

async fn ask(cluster: &Cluster, request: PdRequest) -> Result<PdReply, String> {
    let service = cluster.service(NodeId(1));
    let reply = service.pd(request, service.env().now().after(20 * SECOND)).await;
    reply.map_err(|error| error.to_string())
}

fn old_node(id: NodeId) -> NodeInfo {
    let (grpc_address, http_address) = (format!("node-{id}:1"), format!("node-{id}:2"));
    NodeInfo { id, grpc_address, http_address, version: "0.2.0".to_owned() }
}

fn old_join() -> PdRequest {
    PdRequest::Join { node: old_node(NodeId(0)), identities: vec![99] }
}

async fn assert_old_builds_are_refused(cluster: &Cluster) {
    for request in
        [old_join(), PdRequest::Register { node: old_node(NodeId(2)), stores: Vec::new() }]
    {
        let refusal = ask(cluster, request).await.unwrap_err();
        assert!(refusal.contains("build is too old"), "{refusal}");
    }
}

#[test]
fn a_new_cluster_is_at_the_latest_version() {
    in_cluster(plan(7_001), |cluster| async move {
        assert!(all_are_at(&cluster, NEW));
        assert_old_builds_are_refused(&cluster).await;
    });
}

#[test]
fn the_version_waits_for_a_node_that_is_down_and_survives_a_power_loss() {
    let nodes = [NodeId(1), NodeId(2), NodeId(3)];
    for last in nodes {
        let plan = Plan { outdated: nodes.to_vec(), ..plan(7_010 + last.get()) };
        in_cluster(plan, |cluster| async move {
            for id in cluster.others(last) {
                restart(&cluster, id, false);
                cluster.put(id, KEY, id.get()).await;
            }
            cluster.world.crash(last, 0);
            sleep(10 * SECOND).await;
            assert!(all_are_at(&cluster, OLD));
            restart(&cluster, last, false);
            cluster.until("the new version", 20 * SECOND, || all_are_at(&cluster, NEW)).await;

            nodes.into_iter().for_each(|id| cluster.world.crash(id, 0));
            for id in nodes {
                cluster.world.start(id);
                sleep(SECOND).await;
                assert!(all_are_at(&cluster, NEW), "a node knows the version even without PD");
            }
            assert_old_builds_are_refused(&cluster).await;
        });
    }
}

#[test]
fn an_old_node_may_join_during_an_upgrade_and_counts_until_it_is_removed() {
    in_cluster(Plan { outdated: vec![NodeId(1)], ..plan(7_020) }, |cluster| async move {
        ask(&cluster, old_join()).await.unwrap();
        restart(&cluster, NodeId(1), false);
        sleep(15 * SECOND).await;
        assert!(all_are_at(&cluster, OLD));
        ask(&cluster, PdRequest::RemoveStore { store: StoreId(4) }).await.unwrap();
        cluster.until("the new version", 5 * SECOND, || all_are_at(&cluster, NEW)).await;
    });
}

/// Without each other's notes, two slow Stores each took the other for healthy, and traded leaders for ever.
#[test]
fn slow_stores_keep_their_leaders_while_a_node_is_old() {
    in_cluster(Plan { outdated: vec![NodeId(1)], ..plan(7_100) }, |cluster| async move {
        let world = &cluster.world;
        world.crash(NodeId(1), 0);
        for id in [NodeId(2), NodeId(3)] {
            world.with_node(id, |node| node.holds.slow("log", SECOND * 15 / 100));
        }
        let newest_term = || world.claims().iter().map(|claim| claim.term.get()).max().unwrap();
        sleep(15 * SECOND).await;
        let before = newest_term();
        sleep(20 * SECOND).await;
        assert!(newest_term() <= before + 2, "from term {before} to {}", newest_term());
    });
}
