//! Node 2 leads PD and all Regions, and its link to node 1 is cut. Node 3 reaches both.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, number, plan, sleep};
use crate::transactions::{key, under_load};
use troupe_tests::sim::plan::Plan;
use troupe_tests::sim::world::World;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::Consistency;
use troupe_types::txn::session::{OneShot, SessionPhase, TxnOp, TxnSettings};
use troupe_types::{KeyRange, NodeId};

const FAR: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const RELAY: NodeId = NodeId(3);
const BOTH_WAYS: [(NodeId, NodeId); 2] = [(FAR, LEADER), (LEADER, FAR)];

fn put() -> Vec<TxnOp> {
    vec![TxnOp::Put { key: key(0), value: "1".into(), ttl_ms: None }]
}

impl Cluster {
    fn relay(&self, from: NodeId, to: NodeId) -> Option<NodeId> {
        self.world.with_node(from, |node| node.directory.relay_to(to))
    }

    async fn cut_from_leader(&self, links: &[(NodeId, NodeId)]) {
        for region in self.world.shapes().into_keys() {
            self.lead(region, LEADER).await;
        }
        links.iter().for_each(|link| self.world.net.cut(*link));
    }

    /// Asserts that requests of each kind succeed at once through the far node.
    async fn far_node_serves(&self, value: u64) {
        let patience = millis(300);
        self.try_put(FAR, (KEY, value), patience).await.unwrap();
        for consistency in [Consistency::Leader, Consistency::Follower] {
            assert_eq!(self.get(FAR, KEY, (consistency, patience)).await.unwrap(), value);
        }
        self.once(FAR, OneShot { then: put(), ..OneShot::default() }, patience).await.unwrap();
        let (service, batch) = (self.service(FAR), PdRequest::Timestamps { count: 100 });
        service.pd(batch, service.env().now().after(patience)).await.unwrap();
    }
}

#[test]
fn a_node_serves_through_a_relay_and_goes_direct_once_the_link_has_healed() {
    for links in [&BOTH_WAYS[..], &BOTH_WAYS[..1], &BOTH_WAYS[1..]] {
        in_cluster(plan(8_501), |cluster| async move {
            cluster.cut_from_leader(links).await;
            sleep(5 * SECOND).await;
            for value in 1..15 {
                cluster.far_node_serves(value).await;
                assert_eq!(BOTH_WAYS.map(|(a, b)| cluster.relay(a, b)), [Some(RELAY); 2]);
                sleep(SECOND).await;
            }
            let service = cluster.service(RELAY);
            let view = service.pd(PdRequest::Cluster, service.env().now().after(SECOND)).await;
            let Ok(PdReply::Cluster(view)) = view else { panic!("{view:?}") };
            assert!(view.stores.iter().all(|it| it.silent_ms.is_some_and(|ms| ms < 2_000)));

            cluster.world.net.heal();
            for value in 15..30 {
                cluster.far_node_serves(value).await;
                sleep(SECOND).await;
            }
            assert_eq!(BOTH_WAYS.map(|(a, b)| cluster.relay(a, b)), [None; 2]);
        });
    }
}

#[test]
fn a_node_that_restarts_during_the_cut_catches_up_by_snapshot() {
    in_cluster(plan(8_502), |cluster| async move {
        cluster.cut_from_leader(&BOTH_WAYS).await;
        sleep(5 * SECOND).await;
        cluster.world.crash(FAR, 0);
        for value in 1..=100 {
            cluster.put(LEADER, KEY, value).await;
        }
        // The leader truncates its log.
        sleep(10 * SECOND).await;
        cluster.world.start(FAR);
        sleep(8 * SECOND).await;
        let region = cluster.region_of(KEY).await;
        assert_eq!(cluster.probe(FAR, region).applied(KEY), 100);
        cluster.far_node_serves(101).await;
    });
}

#[test]
fn watches_and_interactive_transactions_continue() {
    let plan = Plan { has_history: true, gc_life_time: 120 * SECOND, ..plan(8_503) };
    in_cluster(plan, |cluster| async move {
        let mut watch = cluster.open(KeyRange::single(&World::key(KEY)), None).await;
        let txn = cluster.begin(LEADER, TxnSettings::default()).await;
        cluster.cut_from_leader(&BOTH_WAYS).await;
        cluster.put(LEADER, KEY, 7).await;
        sleep(5 * SECOND).await;
        cluster.ops(FAR, txn, put()).await.unwrap();
        assert!(matches!(cluster.commit(FAR, txn).await, Ok(SessionPhase::Committed { .. })));
        let changes = cluster.read_to(&mut watch, cluster.timestamp().await).await.unwrap();
        let values = changes.iter().map(|change| number(&change.new.as_ref().unwrap().value));
        assert!(values.eq([7]));
    });
}

#[test]
fn a_cluster_with_an_older_build_uses_no_relay() {
    in_cluster(Plan { outdated: vec![FAR], ..plan(8_504) }, |cluster| async move {
        cluster.cut_from_leader(&BOTH_WAYS).await;
        sleep(10 * SECOND).await;
        assert_eq!(BOTH_WAYS.map(|(a, b)| cluster.relay(a, b)), [None; 2]);
    });
}

/// Each new cut breaks the path through the former relay, so messages overtake each other.
#[test]
fn transactions_stay_correct_while_paths_change() {
    let verdict = under_load(8_505, None, |cluster| async move {
        for (a, b) in [(FAR, LEADER), (FAR, RELAY), (LEADER, RELAY), (FAR, LEADER)] {
            cluster.world.net.cut((a, b));
            let is_relayed = || cluster.relay(a, b).is_some();
            cluster.until("a relay", 6 * SECOND, is_relayed).await;
            sleep(2 * SECOND).await;
            cluster.world.net.heal();
        }
    });
    assert!(verdict.lists.counted > 20, "{}", verdict.lists.counted);
}
