//! Node 1 is 80 ms away from the others. Node 2 leads PD and all Regions, and node 3 is beside it.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, number, plan, sleep};
use crate::transactions::key;
use futures::future::join_all;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, ScanOptions, StoppedBy, TxnScanPage};
use troupe_tests::sim::net::{CallVerdict, LinkFault};
use troupe_tests::sim::txn::TxnClients;
use troupe_types::request::{Consistency, RegionBody};
use troupe_types::txn::session::{
    OneShot, SessionRequest, TxnMode, TxnOp, TxnOpResult, TxnSettings,
};
use troupe_types::{Code, Key, KeyRange, NodeId, SYSTEM_REGION};

pub const FAR: NodeId = NodeId(1);
pub const LEADER: NodeId = NodeId(2);
pub const BESIDE: NodeId = NodeId(3);
const ROUND_TRIP: Duration = Duration::from_millis(80);

fn steps(then: Vec<TxnOp>) -> OneShot {
    OneShot { then, ..OneShot::default() }
}

fn get(key: Key) -> TxnOp {
    TxnOp::Get { key, for_update: false, keys_only: false }
}

fn put(key: Key, value: &str) -> TxnOp {
    TxnOp::Put { key, value: value.to_owned().into(), ttl_ms: None }
}

fn add() -> TxnOp {
    TxnOp::Add { key: key(0), by: 1 }
}

/// Returns the result of `work`, and the number of long round trips that fit into its time.
pub async fn trips<T>(work: impl Future<Output = T>) -> (T, u128) {
    let began = Instant::now();
    (work.await, began.elapsed().as_millis() / ROUND_TRIP.as_millis())
}

impl Cluster {
    fn separate(&self, a: NodeId, b: NodeId) {
        for link in [(a, b), (b, a)] {
            self.world.net.impair(link, LinkFault::Delays(ROUND_TRIP.as_millis() as u64 / 2));
        }
    }

    /// Running nodes would take a link that has grown longer for a sick one.
    async fn measure_anew(&self) {
        for node in [FAR, LEADER, BESIDE] {
            self.world.crash(node, 0);
        }
        for node in [FAR, LEADER, BESIDE] {
            self.world.start(node);
        }
        sleep(5 * SECOND).await;
    }

    async fn lead_all(&self, node: NodeId) {
        for region in self.world.shapes().into_keys() {
            self.lead(region, node).await;
        }
        sleep(2 * SECOND).await;
    }

    /// Writes 0 to the first keys through the far node, which thus learns their routes.
    async fn fill(&self) {
        let puts = [0, 1, 4].map(|it| put(key(it), "0")).into();
        self.once(FAR, steps(puts), 5 * SECOND).await.unwrap();
        sleep(SECOND).await;
    }

    /// Counts the requests that are handed over from now on, and gives each this fate.
    pub fn watch_whole_requests(&self, verdict: CallVerdict) -> impl Fn() -> usize + use<> {
        let count = Arc::new(AtomicUsize::new(0));
        let seen = count.clone();
        self.world.net.judge_calls(move |request| match &request.body {
            RegionBody::Session(it) if matches!(**it, SessionRequest::Whole { .. }) => {
                seen.fetch_add(1, Ordering::SeqCst);
                verdict.clone()
            }
            _ => CallVerdict::Deliver,
        });
        move || count.load(Ordering::SeqCst)
    }

    async fn sum(&self) -> u64 {
        number(&self.values(LEADER, &[key(0)], None).await.0[0].as_ref().unwrap().0)
    }

    async fn scan_from_afar(&self, limit: u32) -> TxnScanPage {
        let scan = ScanOptions { limit, max_bytes: 4 << 20, reverse: false, keys_only: false };
        let (range, options) = (KeyRange::new(key(0), key(5)), self.options(FAR, 5 * SECOND));
        self.service(FAR).txn_scan(range, scan, None, &options).await.unwrap()
    }
}

pub fn with_a_far_node<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Rc<Cluster>) -> F) {
    in_cluster(plan(seed), |cluster| async move {
        cluster.separate(FAR, LEADER);
        cluster.separate(FAR, BESIDE);
        cluster.measure_anew().await;
        cluster.lead_all(LEADER).await;
        cluster.fill().await;
        test(cluster).await;
    });
}

#[test]
fn a_far_transaction_batch_get_or_scan_takes_one_round_trip() {
    with_a_far_node(8_601, |cluster| async move {
        for request in [vec![put(key(4), "4")], vec![add()], vec![get(key(0)), put(key(1), "1")]] {
            let (outcome, trips) = trips(cluster.once(FAR, steps(request), SECOND)).await;
            assert_eq!((outcome.unwrap().succeeded, trips), (true, 1));
        }
        let ((values, _), taken) = trips(cluster.values(FAR, &[key(4), key(0)], None)).await;
        assert!(values.iter().map(|it| number(&it.as_ref().unwrap().0)).eq([4, 1]));
        assert_eq!(taken, 1);
        for (limit, rows, stopped_by) in [(2, 2, StoppedBy::Limit), (9, 3, StoppedBy::End)] {
            let (page, trips) = trips(cluster.scan_from_afar(limit)).await;
            assert_eq!((page.rows.len(), page.stopped_by, trips), (rows, stopped_by, 1));
        }
    });
}

#[test]
fn a_refusal_reaches_the_client_as_it_would_from_its_own_node() {
    with_a_far_node(8_602, |cluster| async move {
        let insert = TxnOp::Insert { key: key(0), value: "1".into(), ttl_ms: None };
        let (error, trips) = trips(cluster.once(FAR, steps(vec![insert.clone()]), SECOND)).await;
        let near = cluster.once(LEADER, steps(vec![insert]), SECOND).await.unwrap_err();
        let far = error.unwrap_err();
        assert_eq!((far.code, far.detail, trips), (Code::AlreadyExists, near.detail, 1));
    });
}

#[test]
pub fn a_lost_reply_is_an_unknown_outcome_and_only_a_read_is_repeated() {
    with_a_far_node(8_603, |cluster| async move {
        let handed_over = cluster.watch_whole_requests(CallVerdict::LoseAnswer);
        let outcome = cluster.once(FAR, steps(vec![add()]), 5 * SECOND).await;
        assert_eq!(cluster.sum().await, 1, "transaction guarantees hold");
        assert_eq!(outcome.unwrap_err().code, Code::TxnOutcomeUnknown);
        let (values, _) = cluster.values(FAR, &[key(0)], None).await;
        assert_eq!((number(&values[0].as_ref().unwrap().0), handed_over()), (1, 2));
    });
}

#[test]
fn a_request_with_a_large_reply_comes_back_to_its_gateway_and_takes_effect_once() {
    with_a_far_node(8_604, |cluster| async move {
        let large = "x".repeat(300 << 10);
        cluster.once(LEADER, steps(vec![put(key(4), &large)]), SECOND).await.unwrap();
        let handed_over = cluster.watch_whole_requests(CallVerdict::Deliver);
        let outcome = cluster.once(FAR, steps(vec![add(), get(key(4))]), 5 * SECOND).await.unwrap();
        assert!(matches!(&outcome.results[1], TxnOpResult::Value(Some(row)) if row.value == large));
        assert_eq!(cluster.sum().await, 1);
        assert_eq!(cluster.values(FAR, &[key(4)], None).await.0[0].as_ref().unwrap().0, large);
        assert_eq!(cluster.scan_from_afar(9).await.rows[1].value, large);
        assert_eq!(handed_over(), 3);
    });
}

#[test]
fn a_stopping_node_sends_new_and_waiting_requests_back_to_their_gateway() {
    with_a_far_node(8_613, |cluster| async move {
        let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
        let holder = cluster.begin(BESIDE, settings).await;
        cluster.ops(BESIDE, holder, vec![add()]).await.unwrap();
        let patient = TxnSettings { lock_wait_ms: Some(20_000), ..TxnSettings::default() };
        let request = OneShot { settings: patient, ..steps(vec![add()]) };
        let handed_over = cluster.watch_whole_requests(CallVerdict::Deliver);
        let stop = async {
            sleep(SECOND).await;
            let (service, began) = (cluster.service(LEADER), Instant::now());
            service.stop_serving_far_gateways().await;
            assert!(began.elapsed() < 2 * SECOND, "it took {:?}", began.elapsed());
            let write = steps(vec![get(key(4)), put(key(1), "1")]);
            cluster.once(FAR, write.clone(), 5 * SECOND).await.unwrap();
            let (outcome, trips) = trips(cluster.once(FAR, write, 5 * SECOND)).await;
            assert!(outcome.is_ok() && trips > 1, "{outcome:?} after {trips} round trips");
            cluster.world.crash(LEADER, 0);
            sleep(5 * SECOND).await;
            cluster.session(BESIDE, SessionRequest::Rollback { id: holder }).await.unwrap();
        };
        let (outcome, ()) = futures::join!(cluster.once(FAR, request, 30 * SECOND), stop);
        assert!(outcome.is_ok() && handed_over() > 1, "{outcome:?}");
        assert_eq!(number(&cluster.values(FAR, &[key(0)], None).await.0[0].as_ref().unwrap().0), 1);
    });
}

#[test]
fn a_gateway_learns_that_the_data_has_moved() {
    with_a_far_node(8_605, |cluster| async move {
        let (region, _) = cluster.locate(&key(0)).await;
        cluster.lead(region, FAR).await;
        sleep(SECOND).await;
        let handed_over = cluster.watch_whole_requests(CallVerdict::Deliver);
        for _ in 0..5 {
            cluster.once(FAR, steps(vec![add()]), 5 * SECOND).await.unwrap();
        }
        assert!(handed_over() <= 1, "{} requests went to the former leader", handed_over());
        assert_eq!(cluster.sum().await, 5);
    });
}

#[test]
fn a_request_stays_at_its_gateway_if_pd_is_in_a_third_place_or_near() {
    with_a_far_node(8_606, |cluster| async move {
        cluster.separate(LEADER, BESIDE);
        cluster.measure_anew().await;
        cluster.lead_all(LEADER).await;
        for (pd, expected) in [(FAR, 0), (BESIDE, 1)] {
            cluster.lead(SYSTEM_REGION, pd).await;
            sleep(3 * SECOND).await;
            let handed_over = cluster.watch_whole_requests(CallVerdict::Deliver);
            for _ in 0..5 {
                cluster.once(FAR, steps(vec![add()]), 5 * SECOND).await.unwrap();
            }
            assert_eq!(handed_over(), expected, "with PD on node {pd}");
        }
    });
}

#[test]
fn a_gateway_that_needs_a_relay_hands_nothing_over() {
    with_a_far_node(8_614, |cluster| async move {
        cluster.world.net.cut((FAR, LEADER));
        cluster.world.net.cut((LEADER, FAR));
        sleep(15 * SECOND).await;
        let handed_over = cluster.watch_whole_requests(CallVerdict::Deliver);
        for _ in 0..3 {
            cluster.once(FAR, steps(vec![add()]), 5 * SECOND).await.unwrap();
        }
        assert_eq!(handed_over(), 0);
    });
}

#[test]
fn a_timestamp_does_not_wait_for_the_batch_before_it() {
    with_a_far_node(8_607, |cluster| async move {
        let (service, options) = (cluster.service(FAR), cluster.options(FAR, 5 * SECOND));
        let ask = async |turn: u64| {
            sleep(millis(7 * turn)).await;
            let began = Instant::now();
            let ts = service.timestamp(&options).await.unwrap();
            assert!(began.elapsed() < ROUND_TRIP + millis(12), "it took {:?}", began.elapsed());
            ts
        };
        let given = join_all((0..40).map(ask)).await;
        assert!(given.is_sorted_by(|a, b| a < b), "{given:?}");
    });
}

#[test]
fn a_follower_read_does_not_wait_for_a_far_majority() {
    with_a_far_node(8_608, |cluster| async move {
        cluster.lead_all(FAR).await;
        let consistency = Consistency::Follower;
        for value in 1..4 {
            cluster.put(LEADER, KEY, value).await;
            cluster.once(LEADER, steps(vec![add()]), 5 * SECOND).await.unwrap();
            sleep(SECOND).await;
            let raw = trips(cluster.get(LEADER, KEY, (consistency, SECOND))).await;
            assert_eq!(raw, (Ok(value), 1));
            let options = CallOptions { consistency, ..cluster.options(LEADER, SECOND) };
            let (read, trips) =
                trips(cluster.service(LEADER).txn_get(key(0), None, &options)).await;
            assert_eq!((number(&read.unwrap().0.unwrap().value), trips), (value, 1));
        }
    });
}

#[test]
pub fn a_leader_that_is_cut_off_gives_no_index_to_a_follower_read() {
    in_cluster(plan(8_609), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let old = cluster.wait_for_leader(region).await;
        cluster.put(old, KEY, 1).await;
        cluster.cut_off(old);
        let new = cluster.wait_for_other_leader(region, old).await;
        cluster.put(new, KEY, 2).await;
        let read = cluster.get(old, KEY, (Consistency::Follower, SECOND)).await;
        assert!(read.is_err(), "a deposed leader returned {read:?}");
    });
}

#[test]
fn transactions_from_afar_stay_correct_while_leaders_crash_and_links_break() {
    for seed in 8_610..8_613 {
        with_a_far_node(seed, |cluster| async move {
            let handed_over = cluster.watch_whole_requests(CallVerdict::Deliver);
            let clients = TxnClients::start(&cluster.world, None).await;
            for (victim, heir) in [(LEADER, BESIDE), (BESIDE, LEADER)] {
                sleep(3 * SECOND).await;
                cluster.world.net.cut((victim, FAR));
                sleep(SECOND).await;
                cluster.world.net.mend((victim, FAR));
                cluster.separate(victim, FAR);
                sleep(3 * SECOND).await;
                cluster.world.crash(victim, 0);
                sleep(3 * SECOND).await;
                cluster.world.start(victim);
                cluster.lead_all(heir).await;
            }
            clients.stop().await;
            assert!(clients.finish().await.lists.counted > 20);
            assert!(handed_over() > 20, "only {} requests were handed over", handed_over());
        });
    }
}
