//! Nodes 1 and 2 are 80 ms away from nodes 3 and 4. Node 1 leads, and node 4 gets a new replica.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use troupe_tests::sim::net::{CallVerdict, LinkFault};
use troupe_tests::sim::plan::Plan;
use troupe_tests::sim::txn::TxnClients;
use troupe_types::request::{AdminCommand, PeerChange, RegionBody};
use troupe_types::{NodeId, Peer, PeerId, RegionId, StoreId};

const LEADER: NodeId = NodeId(1);
const DONOR: NodeId = NodeId(3);
const TARGET: NodeId = NodeId(4);

fn in_two_places<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Rc<Cluster>, RegionId) -> F) {
    in_cluster(Plan { snapshot_transfer: 4 * SECOND, ..plan(seed) }, |cluster| async move {
        let world = &cluster.world;
        assert_eq!(world.add_node(), TARGET);
        world.with_node(TARGET, |node| node.join()).await;
        cluster.move_apart().await;
        let region = cluster.region_of(KEY).await;
        cluster.lead(region, LEADER).await;
        cluster.put(LEADER, KEY, 1).await;
        test(cluster, region).await;
    });
}

impl Cluster {
    async fn move_apart(&self) {
        let world = &self.world;
        // Running nodes would take a link that has grown longer for a sick one.
        world.up().into_iter().for_each(|node| world.crash(node, 0));
        for (a, b) in [(1, 3), (1, 4), (2, 3), (2, 4)].map(|(a, b)| (NodeId(a), NodeId(b))) {
            world.net.impair((a, b), LinkFault::Delays(40));
            world.net.impair((b, a), LinkFault::Delays(40));
        }
        world.ids().into_iter().for_each(|node| world.start(node));
        sleep(10 * SECOND).await;
    }

    async fn add_target(&self, region: RegionId) {
        let learner = Peer::learner(PeerId(1_000_000), StoreId(TARGET.get()));
        let command = AdminCommand::ChangePeers { changes: vec![PeerChange::AddLearner(learner)] };
        self.serve(LEADER, (region, RegionBody::Admin(command)), 5 * SECOND).await.unwrap();
    }

    /// Returns the nodes that have generated a snapshot of `region` and still have its files.
    fn generators(&self, region: RegionId) -> Vec<NodeId> {
        let prefix = format!("gen-{region}-");
        let has_files = |node: &NodeId| {
            let folder = self.world.with_life(*node, |life| life.store.snapshot_folder.clone());
            let mut entries = folder.into_iter().flat_map(std::fs::read_dir).flatten();
            entries.any(|it| it.unwrap().file_name().to_string_lossy().starts_with(&prefix))
        };
        self.world.up().into_iter().filter(has_files).collect()
    }

    /// Keeps writing until the target has caught up. Returns the nodes that sent it a snapshot.
    async fn catch_up_target(&self, region: RegionId) -> Vec<NodeId> {
        let mut senders = BTreeSet::new();
        for value in 2..300 {
            self.put(LEADER, KEY, value).await;
            sleep(millis(100)).await;
            senders.extend(self.generators(region));
            let runs = self.world.with_life(TARGET, |life| life.store.router.get(region).is_some());
            if runs == Some(true) && self.probe(TARGET, region).applied(KEY) + 1 >= value.max(3) {
                return Vec::from_iter(senders);
            }
        }
        panic!("the target does not catch up");
    }
}

#[test]
fn a_far_replica_gets_its_snapshot_from_its_neighbour() {
    in_two_places(8_651, |cluster, region| async move {
        cluster.add_target(region).await;
        assert_eq!(cluster.catch_up_target(region).await, [DONOR]);
    });
}

#[test]
fn the_leader_sends_the_snapshot_if_the_neighbour_is_dead() {
    in_two_places(8_652, |cluster, region| async move {
        cluster.world.crash(DONOR, 0);
        cluster.add_target(region).await;
        assert_eq!(cluster.catch_up_target(region).await, [LEADER]);
    });
}

#[test]
fn the_leader_takes_over_if_the_neighbour_dies_while_it_sends() {
    in_two_places(8_653, |cluster, region| async move {
        cluster.add_target(region).await;
        cluster.until("the donor", 10 * SECOND, || cluster.generators(region) == [DONOR]).await;
        cluster.world.crash(DONOR, 0);
        assert_eq!(cluster.catch_up_target(region).await, [LEADER]);
    });
}

#[test]
fn transactions_stay_correct_while_donors_and_leaders_crash() {
    for seed in 8_654..8_656 {
        let plan = Plan {
            nodes: 4,
            replicas: 4,
            log_keep_entries: 4,
            snapshot_transfer: SECOND,
            ..plan(seed)
        };
        in_cluster(plan, |cluster| async move {
            let world = &cluster.world;
            let is_spread = || world.shapes().values().all(|it| it.peers.len() == 4);
            cluster.until("four replicas", 60 * SECOND, is_spread).await;
            cluster.move_apart().await;
            let repeats = Arc::new(AtomicUsize::new(0));
            let seen = repeats.clone();
            world.net.judge_calls(move |request| {
                if let RegionBody::Admin(AdminCommand::Donate(order)) = &request.body {
                    seen.fetch_add(order.is_repeat.into(), Ordering::SeqCst);
                }
                CallVerdict::Deliver
            });
            let clients = TxnClients::start(world, None).await;
            // The second victim is the first one's donor, or may be its leader.
            for (behind, victim) in [(4, 3), (1, 4), (3, 1), (2, 1)] {
                for (node, down, up) in
                    [(behind, 6_000, 400 * (seed % 4 + 1)), (victim, 1_000, 6_000)]
                {
                    world.crash(NodeId(node), 0);
                    sleep(millis(down)).await;
                    world.start(NodeId(node));
                    sleep(millis(up)).await;
                }
            }
            clients.stop().await;
            assert!(clients.finish().await.lists.counted > 20);
            assert!(repeats.load(Ordering::SeqCst) > 0, "no donor has accepted an order");
        });
    }
}
