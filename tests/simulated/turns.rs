//! Everybody gets a turn on a busy key, through whichever node.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, number, plan, sleep};
use crate::transactions::key;
use futures::FutureExt;
use futures::future::{join, join_all};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_actors::runtime::trace::path::{Activity, critical_path, longest_delay};
use troupe_tests::sim::net::LinkFault;
use troupe_tests::sim::node::Plan;
use troupe_types::txn::patch::{Patch, PatchAction, PatchOp};
use troupe_types::txn::session::{
    CommitProtocol, Comparison, Condition, Idempotency, OneShot, SessionPhase, TxnCompare,
    TxnIsolation, TxnMode, TxnOp, TxnSettings,
};
use troupe_types::version::Feature;
use troupe_types::{Code, Key, KeyRange, NodeId, SYSTEM_REGION, TraceTags};

const NEAR: NodeId = NodeId(1);
const FAR: NodeId = NodeId(3);
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// A client's request. All but the reads add 1 to key 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Add,
    /// Also writes a key of its own in another Region.
    AddAndLog,
    Conditional,
    /// Also adds to key 1, which is in another Region.
    TwoKeys,
    Patch,
    Idempotent,
    Take,
    /// Also reads key 1.
    Serializable,
    TwoPhase,
    Pessimistic,
    PessimisticSession,
    OptimisticSession,
    /// Overwrites key 0.
    Put,
    Get,
    BatchGet,
    Scan,
}

fn add(key: Key) -> TxnOp {
    TxnOp::Add { key, by: 1 }
}

fn put(key: Key) -> TxnOp {
    TxnOp::Put { key, value: "0".into(), ttl_ms: None }
}

fn below(key: &Key, name: &str) -> Key {
    [&key[..], b"/", name.as_bytes()].concat().into()
}

/// Builds the one-shot transaction for `work`. Each request has its own `name`.
fn request(work: Work, name: &str) -> OneShot {
    let mut request = OneShot { then: vec![add(key(0))], ..OneShot::default() };
    match work {
        Work::AddAndLog => request.then.push(put(below(&key(2), name))),
        Work::Conditional => {
            let condition = Condition::Int(Comparison::Ge, 0);
            request.conditions.push(TxnCompare { key: key(1), condition });
        }
        Work::TwoKeys => request.then.push(add(key(1))),
        Work::Patch => {
            let action = PatchAction::Increment { by: "1".into(), default: Some("0".into()) };
            let patch = Patch { ops: vec![PatchOp { path: "/n".into(), action }], create: true };
            request.then.push(TxnOp::Patch { key: key(3), patch, keys_only: true });
        }
        Work::Idempotent => {
            request.idempotency = Some(Idempotency { key: name.to_owned(), fingerprint: 1 });
        }
        Work::Take => {
            let range = KeyRange::prefix(&below(&key(2), ""));
            request.then.extend([TxnOp::Take { range, limit: 1 }, put(below(&key(2), name))]);
        }
        Work::Serializable => {
            request.settings.isolation = TxnIsolation::Serializable;
            request.then.push(TxnOp::Get { key: key(1), for_update: false, keys_only: false });
        }
        Work::TwoPhase => request.settings.commit = CommitProtocol::TwoPhase,
        Work::Pessimistic => request.settings.mode = TxnMode::Pessimistic,
        Work::Put => request.then = vec![put(key(0))],
        _ => {}
    }
    request
}

impl Cluster {
    async fn work(&self, node: NodeId, work: Work, name: &str) -> Result<(), Code> {
        let (service, options) = (self.service(node), self.options(node, 10 * SECOND));
        let done = match work {
            Work::Get => service.txn_get(key(0), None, &options).await.map(drop),
            Work::BatchGet => {
                service.txn_batch_get(vec![key(0), key(1)], None, &options).await.map(drop)
            }
            Work::Scan => {
                let (range, limit) = (KeyRange::new(key(0), below(&key(1), "")), 10);
                let scan = TxnOp::Scan { range, limit, reverse: false, keys_only: false };
                let request = OneShot { then: vec![scan], ..OneShot::default() };
                service.txn_once(request, &options).await.map(drop)
            }
            Work::PessimisticSession => return self.add_in(node, TxnMode::Pessimistic).await,
            Work::OptimisticSession => return self.add_in(node, TxnMode::Optimistic).await,
            _ => service.txn_once(request(work, name), &options).await.map(drop),
        };
        done.map_err(|error| error.code)
    }

    /// Adds 1 to key 0 in an interactive transaction.
    async fn add_in(&self, node: NodeId, mode: TxnMode) -> Result<(), Code> {
        let id = self.begin(node, TxnSettings { mode, ..TxnSettings::default() }).await;
        self.ops(node, id, vec![add(key(0))]).await?;
        assert!(matches!(self.commit(node, id).await?, SessionPhase::Committed { .. }));
        Ok(())
    }

    /// Does `work` without pause until `is_over`. Returns how long each request took.
    async fn client(
        &self,
        (node, work): (NodeId, Work),
        name: usize,
        is_over: impl Fn() -> bool,
    ) -> Vec<Duration> {
        let mut times = Vec::new();
        while !is_over() {
            let began = Instant::now();
            let done = self.work(node, work, &format!("{name}/{began:?}")).await;
            assert_eq!(done, Ok(()), "{work:?} through node {node}, after {:?}", began.elapsed());
            times.push(began.elapsed());
            // A local read takes no virtual time.
            sleep(millis(u64::from(began.elapsed().is_zero()))).await;
        }
        times
    }

    async fn counter(&self) -> u64 {
        number(&self.values(NEAR, &[key(0)], None).await.0[0].as_ref().unwrap().0)
    }

    /// Runs one client for each of `works` for `time`, on all nodes in turn, and checks that it is fair.
    async fn crowd(&self, works: &[Work], time: Duration) {
        let (before, until) = (self.counter().await, Instant::now() + time);
        let nodes = self.world.up().into_iter().cycle();
        let clients = nodes.zip(works.iter().copied()).enumerate();
        let clients = clients.map(|(name, it)| self.client(it, name, || Instant::now() >= until));
        let mut times = join_all(clients).await.concat();
        times.sort();
        let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
        eprintln!(
            "{:?}: {} commits, median {median:?}, slowest {slowest:?}",
            works[0],
            times.len()
        );
        assert!(slowest <= 10 * median, "{:?}: median {median:?}, slowest {slowest:?}", works[0]);
        assert_eq!(self.counter().await - before, times.len() as u64);
    }

    /// Makes [`FAR`] a distant node.
    fn move_away(&self) {
        for other in self.others(FAR) {
            let delay = LinkFault::Delays(u64::try_from(ROUND_TRIP.as_millis()).unwrap() / 2);
            self.world.net.impair((FAR, other), delay);
            self.world.net.impair((other, FAR), delay);
        }
    }
}

/// Runs `test` on a cluster in which [`NEAR`] leads all Regions.
fn with_counter<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Rc<Cluster>) -> F) {
    let plan = Plan { gc_life_time: 600 * SECOND, records: false, ..plan(seed) };
    in_cluster(plan, |cluster| async move {
        let allows = |node| cluster.service(node).cluster_version().allows(Feature::Turns);
        let is_ready = || cluster.world.up().into_iter().all(allows);
        cluster.until("the cluster version", 30 * SECOND, is_ready).await;
        for region in cluster.world.shapes().into_keys().chain([SYSTEM_REGION]) {
            while let leader = cluster.wait_for_leader(region).await
                && leader != NEAR
            {
                let _ = cluster.transfer(region, leader, NEAR).await;
                sleep(millis(100)).await;
            }
        }
        for node in cluster.world.up() {
            let then = vec![put(key(0)), put(key(1)), put(key(2))];
            cluster.once(node, OneShot { then, ..OneShot::default() }, 20 * SECOND).await.unwrap();
        }
        test(cluster).await;
    });
}

/// Regression: the node nearest to the leader won every conflict, and others failed at their deadlines.
#[test]
fn fifty_clients_share_one_counter() {
    with_counter(8_501, |cluster| async move {
        cluster.crowd(&[Work::AddAndLog; 50], 3 * SECOND).await;
    });
}

#[test]
fn every_kind_of_writer_gets_its_turn() {
    let works = [
        Work::Add,
        Work::Conditional,
        Work::TwoKeys,
        Work::Patch,
        Work::Idempotent,
        Work::Take,
        Work::Serializable,
        Work::TwoPhase,
        Work::Pessimistic,
        Work::PessimisticSession,
    ];
    with_counter(8_502, |cluster| async move {
        for work in works {
            cluster.crowd(&[work; 9], SECOND / 2).await;
        }
        cluster.crowd(&works.repeat(2), 2 * SECOND).await;
        assert_eq!(cluster.locks().await, 0);
    });
}

/// Regression: a waiter failed after a second, although the lock kept changing hands.
#[test]
fn a_long_queue_for_a_lock_is_no_timeout() {
    with_counter(8_503, |cluster| async move {
        cluster.move_away();
        cluster.crowd(&[Work::PessimisticSession; 18], 2 * SECOND).await;
    });
}

/// Regression: a distant request met a new lock or a newer commit each time that it tried again.
#[test]
fn a_distant_client_needs_a_few_round_trips() {
    [1, 2].into_iter().for_each(a_distant_client_beside_a_near_one);
}

fn a_distant_client_beside_a_near_one(seed: u64) {
    // The near client's work, the distant client's, and the round trips that it may take.
    let cases = [
        (Work::Put, Work::Get, 3),
        (Work::AddAndLog, Work::Get, 3),
        (Work::TwoPhase, Work::Get, 3),
        (Work::TwoKeys, Work::BatchGet, 6),
        (Work::TwoKeys, Work::Scan, 7),
        (Work::Put, Work::Put, 5),
        (Work::AddAndLog, Work::Put, 7),
        (Work::PessimisticSession, Work::Add, 7),
        (Work::OptimisticSession, Work::Add, 7),
        (Work::TwoKeys, Work::TwoKeys, 11),
        (Work::AddAndLog, Work::Idempotent, 12),
        (Work::Pessimistic, Work::Pessimistic, 6),
        (Work::AddAndLog, Work::PessimisticSession, 10),
        (Work::BatchGet, Work::TwoPhase, 12),
    ];
    with_counter(seed, |cluster| async move {
        cluster.move_away();
        for (near, far, round_trips) in cases {
            let is_over = Cell::new(false);
            let near_client = async {
                while !is_over.get() {
                    let done = cluster.work(NEAR, near, "near").await;
                    assert!(done.is_ok() || near == Work::OptimisticSession, "{near:?}: {done:?}");
                    sleep(millis(u64::from(near == Work::BatchGet) * 10)).await;
                }
            };
            let far_client = async {
                let until = Instant::now() + SECOND;
                let times = cluster.client((FAR, far), 0, || Instant::now() >= until).await;
                is_over.set(true);
                times.into_iter().max().unwrap()
            };
            let ((), slowest) = join(near_client, far_client).await;
            eprintln!("{far:?} beside {near:?}: {slowest:?}");
            let limit = ROUND_TRIP * (round_trips + 1) * 11 / 10;
            assert!(slowest < limit, "{far:?} beside {near:?} took {slowest:?}");
            sleep(SECOND).await;
        }
    });
}

/// The server cannot retry it, so it must be able to slip in between the requests in line.
#[test]
fn an_optimistic_session_can_win_against_a_line() {
    with_counter(8_505, |cluster| async move {
        let session = async {
            sleep(SECOND).await;
            for _ in 0..50 {
                if cluster.work(NEAR, Work::OptimisticSession, "").await.is_ok() {
                    return true;
                }
            }
            false
        };
        let is_over = Cell::new(false);
        let line = (0..6).map(|name| cluster.client((FAR, Work::Add), name, || is_over.get()));
        let session = session.inspect(|_| is_over.set(true));
        assert!(join(join_all(line), session).await.1);
    });
}

#[test]
fn the_waiters_of_a_dead_node_hold_up_others_only_once() {
    with_counter(8_506, |cluster| async move {
        let doomed = (0..20).map(async |_| {
            let add = async |service: &KvService, options: &_| {
                service.txn_once(request(Work::Add, ""), options).await
            };
            while cluster.world.call(FAR, 10 * SECOND, add).await.is_some() {}
        });
        let survivor = async {
            sleep(SECOND).await;
            cluster.world.crash(FAR, 0);
            let began = Instant::now();
            cluster.work(NEAR, Work::Add, "").await.unwrap();
            assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
        };
        join(join_all(doomed), survivor).await;
    });
}

/// Regression: only the first in line learned of the lock. The others kept their claims, and waited for ever.
#[test]
fn all_waiters_learn_of_a_lock_that_stays() {
    with_counter(8_520, |cluster| async move {
        let pessimistic = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
        let id = cluster.begin(NEAR, pessimistic).await;
        cluster.ops(NEAR, id, vec![add(key(1))]).await.unwrap();
        let waiters = join_all((0..8).map(|_| cluster.work(NEAR, Work::TwoKeys, "")));
        let other = async {
            sleep(millis(500)).await;
            let began = Instant::now();
            cluster.work(NEAR, Work::Add, "").await.unwrap();
            assert!(began.elapsed() < millis(300), "{:?}", began.elapsed());
        };
        let began = Instant::now();
        let (outcomes, ()) = join(waiters, other).await;
        assert!(outcomes.iter().all(|it| *it == Err(Code::LockWaitTimeout)), "{outcomes:?}");
        assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
    });
}

/// The session wants the key that the waiter has claimed, and the waiter wants the session's lock.
#[test]
fn a_waiter_for_one_key_does_not_block_its_others() {
    with_counter(8_507, |cluster| async move {
        let settings = TxnSettings { lock_wait_ms: Some(8_000), ..TxnSettings::default() };
        let pessimistic = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
        let id = cluster.begin(NEAR, pessimistic).await;
        cluster.ops(NEAR, id, vec![add(key(1))]).await.unwrap();
        let impatient = cluster.work(FAR, Work::TwoKeys, "").await;
        assert_eq!(impatient, Err(Code::LockWaitTimeout));
        let waiter = OneShot { settings, ..request(Work::TwoKeys, "") };
        let others = async {
            sleep(SECOND).await;
            let began = Instant::now();
            cluster.work(NEAR, Work::Add, "").await.unwrap();
            cluster.ops(NEAR, id, vec![add(key(0))]).await.unwrap();
            cluster.commit(NEAR, id).await.unwrap();
            assert!(began.elapsed() < millis(200), "{:?}", began.elapsed());
        };
        join(cluster.once(FAR, waiter, 10 * SECOND), others).await.0.unwrap();
        assert_eq!(cluster.counter().await, 3);
    });
}

#[test]
fn a_trace_shows_the_wait_and_the_leader_names_the_key() {
    with_counter(8_508, |cluster| async move {
        let traced = async {
            sleep(SECOND / 2).await;
            let service = cluster.service(FAR);
            let mut ids = 77..;
            for work in [Work::Add, Work::Pessimistic] {
                // A request may arrive between two turns, and then has no wait to show.
                let trace = loop {
                    let id = ids.next().filter(|id| *id < 87).expect("few requests are lucky");
                    let tags = TraceTags::start(id);
                    let options = CallOptions { tags, ..cluster.options(FAR, 10 * SECOND) };
                    service.txn_once(request(work, ""), &options).await.unwrap();
                    let trace = service.trace(id, options.deadline).await.unwrap();
                    if trace.spans[0].done_us > 30_000 {
                        break trace;
                    }
                };
                let delay = longest_delay(&trace, &critical_path(&trace)).unwrap();
                assert_eq!((delay.activity, &delay.place[..]), (Activity::Queue, "store-1/locks"));
                assert!(delay.us > trace.spans[0].done_us / 2, "{work:?}: {delay:?}");
                assert!(trace.spans.iter().any(|it| it.about.starts_with("held by transaction ")));
            }
        };
        let until = Instant::now() + SECOND;
        let line =
            (0..20).map(|it| cluster.client((NEAR, Work::Add), it, || Instant::now() >= until));
        join(join_all(line), traced).await;
        let env = cluster.service(NEAR).env().clone();
        let keys = env.observer.contention.report(env.now()).keys;
        let busiest = keys.iter().max_by_key(|it| it.score()).unwrap();
        assert!(busiest.key == key(0) && busiest.waited_us > 10_000_000, "{busiest:?}");
        assert!(busiest.conflicts > 0);
    });
}
