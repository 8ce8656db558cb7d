//! A home with local timestamps. It has keyspace 0 and nodes 1 to 3, and PD leads 200 ms away on node 5.
//! `LANE_SEEDS=100` runs more seeds under faults.
mod protocol;

use crate::cluster::{Cluster, SECOND, in_cluster, millis, number, plan, sleep};
use crate::homes::{AP, EU, THREE_REGIONS, add, get, goal, key, put, request};
use crate::transactions::prewrite;
use futures::future::join_all;
use std::rc::Rc;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, ScanOptions, WatchEvents, WatchOptions};
use troupe_actors::runtime::env::Rngs;
use troupe_tests::sim::geo::Geography;
use troupe_tests::sim::plan::Plan;
use troupe_tests::sim::txn::TxnClients;
use troupe_types::changes::ChangeId;
use troupe_types::key::txn_key;
use troupe_types::pd::homes::{GeoRequest, HomeGoal, Survive};
use troupe_types::request::Consistency;
use troupe_types::txn::Prewrite;
use troupe_types::txn::session::{
    Condition, OneShot, OneShotOutcome, TxnCompare, TxnMode, TxnOp, TxnOpResult,
};
use troupe_types::{Code, KeyRange, NodeId, SYSTEM_REGION};

const WORLD: Geography = Geography {
    round_trips: &[("eu", "us", 80), ("us", "ap", 160), ("eu", "ap", 200)],
    ..THREE_REGIONS
};
const HOME: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn steps(then: Vec<TxnOp>) -> OneShot {
    request(then, TxnMode::Optimistic, None)
}

fn value(outcome: &OneShotOutcome) -> Option<u64> {
    let TxnOpResult::Value(row) = &outcome.results[0] else { panic!("{outcome:?}") };
    row.as_ref().map(|row| number(&row.value))
}

/// Fails if `work` takes as long as a trip to the nearest other region.
async fn at_home<T>(work: impl Future<Output = T>) -> T {
    let (began, done) = (Instant::now(), work.await);
    assert!(began.elapsed() < millis(80), "it took {:?}", began.elapsed());
    done
}

fn with_a_far_pd<F: Future<Output = ()>>(plan: Plan, test: impl FnOnce(Rc<Cluster>) -> F) {
    in_cluster(Plan { nodes: 5, has_local_timestamps: true, ..plan }, |cluster| async move {
        cluster.label_all().await;
        let far = goal("ap", Survive::Region, false);
        cluster.geo(GeoRequest::SetHome { prefix: txn_key(1, b""), goal: far }).await;
        let local = HomeGoal { has_local_timestamps: true, ..goal("eu", Survive::Zone, false) };
        cluster.set_home("", local).await;
        WORLD.spread(&cluster.world).await;
        let is_far = || cluster.holder(SYSTEM_REGION) == Some(AP);
        cluster.until("PD to move to the other home", 60 * SECOND, is_far).await;
        sleep(5 * SECOND).await;
        test(cluster).await;
    });
}

impl Cluster {
    async fn scanned(&self, node: NodeId, prefix: &str, limit: u32) -> Vec<u64> {
        let scan = ScanOptions { limit, max_bytes: 1 << 20, reverse: false, keys_only: false };
        let (mut left, mut at, mut found) = (Some(KeyRange::prefix(&key(prefix))), None, vec![]);
        while let Some(range) = left {
            let options = self.options(node, 5 * SECOND);
            let page = self.service(node).txn_scan(range, scan, at, &options).await.unwrap();
            found.extend(page.rows.iter().map(|row| number(&row.value)));
            (left, at) = (page.rest, Some(page.read_ts));
        }
        found
    }

    /// Writes through each node of the home in turn, and reads in every way through the next.
    async fn work_at_home(&self, round: &str) {
        let name = |name: &str| format!("{round}/{name}");
        for (count, node) in (1..).zip(HOME) {
            let next = HOME[count as usize % 3];
            at_home(self.run(node, &steps(vec![put(&name("a"), &count.to_string())]))).await;
            let both = steps(vec![add(&name("n")), get(&name("a")), add(&format!("~{round}"))]);
            assert_eq!(value(&at_home(self.run(node, &both)).await), Some(count));
            let once = request(
                vec![add(&name("o"))],
                TxnMode::Optimistic,
                Some(&name(&count.to_string())),
            );
            assert_eq!(value(&at_home(self.run(node, &once)).await), Some(count));
            assert!(at_home(self.run(next, &once)).await.repeated);
            assert_eq!(at_home(self.scanned(next, &name(""), 10)).await, [count; 3]);
        }
    }
}

#[test]
fn a_home_needs_no_other_region_and_goes_on_while_it_is_cut_off() {
    with_a_far_pd(plan(8_640), |cluster| async move {
        cluster.work_at_home("connected").await;
        WORLD.cut_off(&cluster.world, Some("eu"));
        // Far longer than Stores trust a safe point, and than old versions are kept.
        sleep(60 * SECOND).await;
        cluster.work_at_home("cut").await;
        let locking = request(vec![add("p")], TxnMode::Pessimistic, None);
        let refused = cluster.once(EU, locking, SECOND).await.unwrap_err();
        assert_eq!(refused.code, Code::PdUnavailable);

        WORLD.cut_off(&cluster.world, None);
        sleep(20 * SECOND).await;
        assert_eq!(cluster.scanned(AP, "cut/", 1).await, [3; 3]);
        cluster.work_at_home("healed").await;
    });
}

#[test]
fn a_new_leader_serves_no_lane_until_it_has_heard_from_pd() {
    with_a_far_pd(plan(8_641), |cluster| async move {
        cluster.run(EU, &steps(vec![put("a", "1")])).await;
        WORLD.cut_off(&cluster.world, Some("eu"));
        sleep(20 * SECOND).await;
        let read = steps(vec![get("a")]);
        assert_eq!(value(&cluster.run(EU, &read).await), Some(1));
        let (region, leader) = cluster.locate(&key("a")).await;
        cluster.lead(region, HOME[leader.get() as usize % 3]).await;
        assert!(cluster.once(EU, read, SECOND).await.is_err());
    });
}

#[test]
pub fn a_request_sees_what_any_node_has_acknowledged() {
    with_a_far_pd(plan(8_642), |cluster| async move {
        for count in 1..=12 {
            let (writer, mode) = match count % 3 {
                0 => (EU, TxnMode::Optimistic),
                1 => (NodeId(2), TxnMode::Optimistic),
                _ => (AP, TxnMode::Pessimistic),
            };
            let write = |then| request(then, mode, None);
            let reader = NodeId(3);
            cluster.run(writer, &write(vec![add("a"), add("b")])).await;
            let read = cluster.run(reader, &steps(vec![get("a")])).await;
            assert_eq!(value(&read), Some(count), "transaction guarantees hold");
            cluster.run(writer, &write(vec![put("s/1", "1"), put("s/2", "2")])).await;
            assert_eq!(cluster.scanned(reader, "s/", 10).await, [1, 2]);
            cluster.run(writer, &write(vec![TxnOp::Delete { key: key("s/1") }])).await;
            assert_eq!(cluster.scanned(reader, "s/", 10).await, [2]);
            cluster
                .run(writer, &write(vec![put("s/3", "3"), put("s/4", "4"), put("s/5", "5")]))
                .await;
            cluster.run(reader, &steps(vec![get("s/5")])).await;
            cluster.run(writer, &write(vec![TxnOp::Delete { key: key("s/5") }])).await;
            assert_eq!(cluster.scanned(reader, "s/", 1).await, [2, 3, 4], "in several pages");
            let gone = ["s/3", "s/4"].map(|name| TxnOp::Delete { key: key(name) });
            cluster.run(writer, &write(gone.into())).await;
            let is_gone = TxnCompare { key: key("s/3"), condition: Condition::Exists(false) };
            let if_gone = OneShot { conditions: vec![is_gone], ..steps(vec![put("c", "1")]) };
            assert!(cluster.run(reader, &if_gone).await.succeeded);
        }
    });
}

#[test]
fn a_busy_key_serves_all_nodes_of_a_home_that_is_cut_off() {
    while_cut_off(8_643, |cluster| async move {
        let work = async |client: usize| {
            let node = HOME[client % 3];
            for i in 0..20 {
                let once = client.is_multiple_of(2).then(|| format!("{client}/{i}"));
                let write = request(vec![add("n")], TxnMode::Optimistic, once.as_deref());
                let written = value(&cluster.run(node, &write).await);
                let options = cluster.options(node, 5 * SECOND);
                let (row, _) =
                    cluster.service(node).txn_get(key("n"), None, &options).await.unwrap();
                assert!(row.map(|it| number(&it.value)) >= written);
            }
        };
        join_all((0..9).map(work)).await;
        assert_eq!(value(&cluster.run(EU, &steps(vec![get("n")])).await), Some(180));
    });
}

#[test]
fn a_ttl_ends_on_time_although_the_lane_lags() {
    with_a_far_pd(plan(8_644), |cluster| async move {
        let brief = |name| TxnOp::Put { key: key(name), value: "7".into(), ttl_ms: Some(1000) };
        let insert = TxnOp::Insert { key: key("t"), value: "1".into(), ttl_ms: None };
        for step in [get("t"), add("t"), insert] {
            let before = cluster.timestamp().await.physical_ms();
            cluster.run(EU, &steps(vec![brief("t")])).await;
            let options = cluster.options(AP, 5 * SECOND);
            let (row, _) = cluster.service(AP).txn_get(key("t"), None, &options).await.unwrap();
            let end = row.unwrap().expires_at.unwrap().get();
            assert!((before + 1000..before + 1400).contains(&end), "{before}, {end}");
            let now = async || cluster.service(AP).timestamp(&options).await.unwrap().physical_ms();
            cluster
                .world
                .until("the TTL to end", 2 * SECOND, || async { now().await >= end })
                .await;
            let found = cluster.run(EU, &steps(vec![step, get("t")])).await.results.pop();
            let Some(TxnOpResult::Value(row)) = found else { panic!("{found:?}") };
            assert!(row.as_ref().is_none_or(|it| it.value == "1"), "{row:?}");
        }
    });
}

/// Runs `test` after the home has been cut off for long enough that its lanes are far behind.
fn while_cut_off<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Rc<Cluster>) -> F) {
    with_a_far_pd(plan(seed), |cluster| async move {
        WORLD.cut_off(&cluster.world, Some("eu"));
        sleep(40 * SECOND).await;
        test(cluster).await;
    });
}

#[test]
fn a_value_with_a_ttl_can_be_read_and_renewed_during_a_cut() {
    while_cut_off(8_647, |cluster| async move {
        let brief = TxnOp::Put { key: key("t"), value: "7".into(), ttl_ms: Some(5000) };
        cluster.run(EU, &steps(vec![brief.clone()])).await;
        let (row, _) = cluster
            .service(EU)
            .txn_get(key("t"), None, &cluster.options(EU, SECOND))
            .await
            .unwrap();
        assert_eq!(number(&row.unwrap().value), 7);
        let exists = TxnCompare { key: key("t"), condition: Condition::Exists(true) };
        let renew = OneShot { conditions: vec![exists], ..steps(vec![brief]) };
        assert!(at_home(cluster.run(NodeId(2), &renew)).await.succeeded);
        sleep(6 * SECOND).await;
        assert_eq!(cluster.once(EU, renew, SECOND).await.unwrap_err().code, Code::PdUnavailable);
    });
}

#[test]
fn a_batch_overwrites_many_keys_that_another_node_has_written_one_by_one() {
    while_cut_off(8_648, |cluster| async move {
        let puts = Vec::from_iter((0..120).map(|i| put(&format!("b/{i:03}"), "1")));
        // The first node's lane is then no longer behind the second's.
        cluster.run(NodeId(2), &steps(vec![puts[0].clone()])).await;
        for one in &puts {
            cluster.run(EU, &steps(vec![one.clone()])).await;
        }
        assert_eq!(at_home(cluster.run(NodeId(2), &steps(puts))).await.attempts, 2);
    });
}

#[test]
fn the_locks_of_a_dead_coordinator_expire_during_a_cut() {
    while_cut_off(8_649, |cluster| async move {
        let start_ts = cluster.run(EU, &steps(vec![get("a")])).await.commit_ts;
        // It would have lasted a few seconds more.
        let ttl_ms = cluster.service(EU).cluster_time().get() - start_ts.physical_ms() + 3000;
        let lock = Prewrite { lock_ttl_ms: ttl_ms, ..prewrite(&[key("a")], 0, start_ts) };
        cluster.prewritten(&key("a"), lock).await;
        let write = steps(vec![put("a", "1")]);
        assert_eq!(
            cluster.once(EU, write.clone(), SECOND).await.unwrap_err().code,
            Code::LockWaitTimeout
        );
        sleep(3 * SECOND).await;
        assert!(cluster.run(EU, &write).await.succeeded);
    });
}

#[test]
fn a_write_after_a_drop_gets_a_version_above_it() {
    with_a_far_pd(plan(8_639), |cluster| async move {
        for _ in 0..3 {
            cluster.run(EU, &steps(vec![put("d/1", "1")])).await;
            let (service, options) = (cluster.service(AP), cluster.options(AP, 20 * SECOND));
            let dropped = service.drop_range(KeyRange::prefix(&key("d/")), &options).await;
            assert_eq!(dropped.failed, []);
            let version = cluster.run(NodeId(2), &steps(vec![put("d/1", "2")])).await.commit_ts;
            let from = Some(ChangeId::after(version));
            let range = KeyRange::prefix(&key("d/"));
            let wanted = WatchOptions { range, from, with_old: false, with_rows: false };
            let next = service.watch(wanted, &options).await.unwrap().next(&options).await;
            assert!(next.is_ok(), "{next:?}");
        }
    });
}

#[test]
fn a_watch_gets_a_write_that_follows_its_opening() {
    with_a_far_pd(plan(8_645), |cluster| async move {
        let range = KeyRange::prefix(&key("w"));
        let wanted = WatchOptions { range, from: None, with_old: false, with_rows: false };
        let options = cluster.options(AP, 20 * SECOND);
        let mut watch = cluster.service(AP).watch(wanted, &options).await.unwrap();
        let version = cluster.run(EU, &steps(vec![put("w", "1")])).await.commit_ts;
        let mut seen = Vec::new();
        while watch.resolved() < version {
            watch.ready(SECOND).await;
            let WatchEvents::Changes(changes, _) = watch.next(&options).await.unwrap() else {
                panic!()
            };
            seen.extend(changes.iter().map(|it| it.id.ts));
        }
        assert_eq!(seen, [version]);
    });
}

#[test]
fn a_gateway_without_a_near_replica_needs_one_trip() {
    with_a_far_pd(plan(8_646), |cluster| async move {
        let request = steps(vec![get("a"), put("b", "1")]);
        cluster.run(AP, &request).await;
        let began = Instant::now();
        cluster.run(AP, &request).await;
        assert_eq!(began.elapsed().as_millis() / 200, 1);

        let options =
            CallOptions { consistency: Consistency::Follower, ..cluster.options(AP, SECOND) };
        let began = Instant::now();
        let (row, _) = cluster.service(AP).txn_get(key("b"), None, &options).await.unwrap();
        assert_eq!((number(&row.unwrap().value), began.elapsed().as_millis() / 200), (1, 1));
    });
}

#[test]
fn transactions_stay_correct_through_cuts_crashes_and_wrong_clocks() {
    let seeds = std::env::var("LANE_SEEDS").map_or(2, |text| text.parse::<u64>().unwrap());
    for seed in 8_650..8_650 + seeds {
        eprintln!("seed {seed}");
        let plan = Plan { indexes: seed % 2 == 0, gc_life_time: 15 * SECOND, ..plan(seed) };
        with_a_far_pd(plan, |cluster| async move {
            let (world, mut rng) = (&cluster.world, cluster.world.rngs.rng("regions"));
            let clients = TxnClients::start(world, None).await;
            for _ in 0..6 {
                sleep(millis(rng.between(2_000, 6_000))).await;
                let (node, lasts) = (NodeId(rng.between(1, 5)), millis(rng.between(500, 12_000)));
                match rng.between(0, 3) {
                    0 => world.crash(node, 0),
                    1 => world.ids().into_iter().for_each(|id| {
                        world.with_node(id, |it| it.clock.freeze_unix(lasts));
                    }),
                    _ => WORLD.cut_off(world, Some(WORLD.regions[node.get() as usize - 1])),
                }
                sleep(lasts).await;
                WORLD.cut_off(world, None);
                if !world.up().contains(&node) {
                    world.start(node);
                }
            }
            sleep(10 * SECOND).await;
            clients.stop().await;
            let verdict = clients.finish().await;
            assert!(verdict.lane_snapshots > 5, "{verdict:?}");
        });
    }
}
