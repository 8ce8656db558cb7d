//! Empty replicas that sleep while they wait for their first snapshot.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use troupe_tests::sim::filters::Verdict;
use troupe_tests::sim::node::Plan;
use troupe_types::request::{AdminCommand, PeerChange, RegionBody};
use troupe_types::{NodeId, Peer, PeerId, PeerRole, RegionId, StoreId};

const NEW: NodeId = NodeId(4);
const LEARNER: Peer = Peer { id: PeerId(1_000_000), store: StoreId(4), role: PeerRole::Learner };

impl Cluster {
    async fn change_peer(&self, region: RegionId, change: PeerChange) {
        let command = RegionBody::Admin(AdminCommand::ChangePeers { changes: vec![change] });
        self.serve(self.wait_for_leader(region).await, (region, command), SECOND).await.unwrap();
    }

    /// Adds [`LEARNER`], and loses its Raft messages for as long as the returned flag is set.
    async fn add_empty_sleeper(&self, region: RegionId) -> Arc<AtomicBool> {
        self.change_peer(region, PeerChange::AddLearner(LEARNER)).await;
        self.until("the replica", 10 * SECOND, || self.awake_on(NEW) == [region]).await;
        let is_cut = Arc::new(AtomicBool::new(true));
        let flag = is_cut.clone();
        self.world.net.add_filter(move |seen| match seen.to == LEARNER && flag.load(Relaxed) {
            true => Verdict::Drop,
            false => Verdict::Deliver,
        });
        self.until("it to sleep", 5 * SECOND, || self.awake_on(NEW).is_empty()).await;
        assert_eq!(self.probe(NEW, region).applied(KEY), 0);
        is_cut
    }

    fn has_learner(&self, region: RegionId) -> bool {
        self.world.with_life(NEW, |life| life.store.router.get(region)).unwrap().is_some()
    }
}

/// Runs `test` with a new node and slow snapshots. [`KEY`] holds 1, in the Region that it is given.
fn with_new_node<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Rc<Cluster>, RegionId) -> F) {
    in_cluster(Plan { snapshot_transfer: 20 * SECOND, ..plan(seed) }, |cluster| async move {
        assert_eq!(cluster.world.add_node(), NEW);
        cluster.world.with_node(NEW, |node| node.join()).await;
        cluster.world.start(NEW);
        cluster.put(NodeId(1), KEY, 1).await;
        let region = cluster.region_of(KEY).await;
        test(cluster, region).await;
    });
}

/// Regression: it stayed awake for as long as its snapshot was postponed.
#[test]
fn an_empty_replica_sleeps_until_its_snapshot_arrives() {
    with_new_node(1, |cluster, region| async move {
        cluster.add_empty_sleeper(region).await.store(false, Relaxed);
        let has_data = || cluster.probe(NEW, region).applied(KEY) == 1;
        cluster.until("its snapshot", 60 * SECOND, has_data).await;
    });
}

#[test]
fn an_empty_replica_that_is_removed_while_it_sleeps_is_destroyed() {
    with_new_node(2, |cluster, region| async move {
        cluster.add_empty_sleeper(region).await;
        cluster.change_peer(region, PeerChange::Remove(LEARNER)).await;
        cluster.until("its removal", 5 * SECOND, || !cluster.has_learner(region)).await;
    });
}

/// Regression: an empty replica believed any route that omitted it.
#[test]
fn an_empty_replica_survives_a_route_from_before_it_was_added() {
    with_new_node(3, |cluster, region| async move {
        // Reports to PD pass through this worker.
        let leader = cluster.wait_for_leader(region).await;
        cluster.world.with_node(leader, |node| node.holds.hold("chores"));
        cluster.add_empty_sleeper(region).await;
        sleep(3 * SECOND).await;
        assert!(cluster.has_learner(region));
        cluster.world.with_node(leader, |node| node.holds.release_all());
    });
}
