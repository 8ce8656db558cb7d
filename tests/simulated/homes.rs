//! Nodes 1 to 3 are in `eu`, node 4 is in `us`, and node 5 in `ap`.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, number, plan, sleep};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use troupe_actors::client::kv_service::ServiceError;
use troupe_jobs::{NewJob, Task};
use troupe_tests::sim::filters::Verdict;
use troupe_tests::sim::geo::Geography;
use troupe_tests::sim::plan::Plan;
use troupe_types::key::txn_key;
use troupe_types::pd::homes::{GeoReply, GeoRequest, GeoView, Harm, HomeGoal, Owner, Survive};
use troupe_types::pd::indexes::{IndexState, rows_of};
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::txn::session::{
    Idempotency, OneShot, OneShotOutcome, SessionPhase, SessionReply, SessionRequest, TxnId,
    TxnMode, TxnOp, TxnSettings,
};
use troupe_types::{Code, Key, KeyRange, NodeId, SYSTEM_REGION, StoreId};

pub const THREE_REGIONS: Geography = Geography {
    regions: &["eu", "eu", "eu", "us", "ap"],
    round_trips: &[("eu", "us", 40), ("us", "ap", 80), ("eu", "ap", 100)],
};
pub const EU: NodeId = NodeId(1);
const US: NodeId = NodeId(4);
pub const AP: NodeId = NodeId(5);
/// Marks the keys and values that must stay in `eu`.
const SECRET: &str = "secret";

pub fn key(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

pub fn put(name: &str, value: &str) -> TxnOp {
    TxnOp::Put { key: key(name), value: value.to_owned().into(), ttl_ms: None }
}

pub fn get(name: &str) -> TxnOp {
    TxnOp::Get { key: key(name), for_update: false, keys_only: false }
}

pub fn add(name: &str) -> TxnOp {
    TxnOp::Add { key: key(name), by: 1 }
}

pub fn request(then: Vec<TxnOp>, mode: TxnMode, once: Option<&str>) -> OneShot {
    let idempotency = once.map(|key| Idempotency { key: key.to_owned(), fingerprint: 1 });
    OneShot {
        then,
        idempotency,
        settings: TxnSettings { mode, ..TxnSettings::default() },
        ..OneShot::default()
    }
}

pub fn goal(region: &str, survive: Survive, is_strict: bool) -> HomeGoal {
    HomeGoal { regions: vec![region.to_owned()], survive, is_strict, has_local_timestamps: false }
}

impl Cluster {
    async fn pd_through(
        &self,
        node: NodeId,
        request: impl Into<PdRequest>,
    ) -> Result<PdReply, ServiceError> {
        self.service(node).pd(request.into(), self.options(node, 20 * SECOND).deadline).await
    }

    pub async fn geo(&self, request: GeoRequest) -> GeoView {
        let PdReply::Geo(reply) = self.pd_through(US, request).await.unwrap() else { panic!() };
        let GeoReply::View(view) = *reply else { panic!() };
        view
    }

    async fn label(&self, node: NodeId, region: &str) {
        let changes = [("region".to_owned(), Some(region.to_owned()))].into();
        self.pd_through(US, ScheduleRequest::LabelNode { store: StoreId(node.get()), changes })
            .await
            .unwrap();
    }

    pub async fn label_all(&self) {
        for (node, region) in THREE_REGIONS.nodes() {
            self.label(node, region).await;
        }
        self.until_spread().await;
    }

    pub async fn set_home(&self, prefix: &str, goal: HomeGoal) {
        self.geo(GeoRequest::SetHome { prefix: key(prefix), goal }).await;
        let is_in_place =
            || async { self.geo(GeoRequest::View).await.homes.iter().all(|it| it.is_in_place()) };
        self.world.until("the homes to be in place", 120 * SECOND, is_in_place).await;
        // Each node has then polled.
        sleep(2 * SECOND).await;
    }

    /// Returns a way to take the list of Regions whose log entries have carried [`SECRET`] out of `eu`.
    fn watch_border(&self) -> impl Fn() -> BTreeSet<String> + use<> {
        let leaks = Arc::new(Mutex::new(BTreeSet::new()));
        let found = leaks.clone();
        let _ = self.world.net.add_filter(move |seen| {
            let is_secret =
                |data: &[u8]| data.windows(SECRET.len()).any(|it| it == SECRET.as_bytes());
            let mut entries = seen.message.get_entries().iter();
            if let Some(entry) =
                entries.find(|it| seen.to.store.get() > 3 && is_secret(it.get_data()))
            {
                found.lock().unwrap().insert(format!(
                    "{}: {}",
                    seen.region,
                    entry.get_data().escape_ascii()
                ));
            }
            Verdict::Deliver
        });
        move || std::mem::take(&mut *leaks.lock().unwrap())
    }

    pub async fn run(&self, node: NodeId, request: &OneShot) -> OneShotOutcome {
        self.once(node, request.clone(), 20 * SECOND).await.unwrap()
    }

    async fn talk(
        &self,
        node: NodeId,
        request: SessionRequest,
    ) -> Result<SessionReply, ServiceError> {
        self.service(node).session(request, &self.options(node, 20 * SECOND)).await
    }

    async fn begin_with(&self, node: NodeId, mode: TxnMode, ops: Vec<TxnOp>) -> TxnId {
        let settings = TxnSettings { mode, ..TxnSettings::default() };
        let begun = self.talk(node, SessionRequest::Begin { settings, idle_ms: 60_000 }).await;
        let Ok(SessionReply::State(state)) = begun else { panic!("{begun:?}") };
        self.talk(node, SessionRequest::Ops { id: state.id, ops }).await.unwrap();
        state.id
    }

    async fn count_of(&self, name: &str) -> u64 {
        self.values(EU, &[key(name)], None).await.0[0].as_ref().map_or(0, |it| number(&it.0))
    }

    async fn harm(&self, lose: &str, owner: Owner) -> Harm {
        let request =
            GeoRequest::WhatIf { lose: vec![lose.parse().unwrap()], range: KeyRange::default() };
        let PdReply::Geo(reply) = self.pd_through(US, request).await.unwrap() else { panic!() };
        let GeoReply::Loss(loss) = *reply else { panic!() };
        loss.harm.get(&owner).copied().unwrap_or_default()
    }

    async fn until_spread(&self) {
        let is_spread = || async {
            let is_everywhere = |it: &troupe_types::Region| {
                [4, 5].iter().all(|id| it.peer_on(StoreId(*id)).is_some())
            };
            self.world.shapes().values().all(|it| is_everywhere(it) && it.peers.len() == 3)
        };
        self.world.until("a replica in each region", 120 * SECOND, is_spread).await;
    }
}

fn in_three_regions<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Rc<Cluster>) -> F) {
    in_cluster(Plan { nodes: 5, ..plan(seed) }, |cluster| async move {
        cluster.label_all().await;
        test(cluster).await;
    });
}

/// Writes secrets in every way that leaves a record, also together with keys that have no home.
async fn write_secrets(cluster: &Cluster, mut after_each: impl FnMut(&str)) {
    for (mode, name) in [(TxnMode::Optimistic, "o"), (TxnMode::Pessimistic, "p")] {
        let own = format!("eu/{SECRET}-{name}");
        cluster.run(EU, &request(vec![put(&own, SECRET)], mode, None)).await;
        for (once, steps) in
            [("own", vec![get(&own), add("eu/n")]), ("mixed", vec![add("a"), get(&own)])]
        {
            let once = request(steps, mode, Some(&format!("{once}-{name}")));
            let (first, again) = (cluster.run(EU, &once).await, cluster.run(US, &once).await);
            assert_eq!((again.repeated, again.results), (true, first.results));
            after_each("a stored response");
        }
        for other in ["a", "z"] {
            cluster.run(EU, &request(vec![add(&format!("{own}-n")), add(other)], mode, None)).await;
            after_each("one request with two places");
            let id = cluster.begin_with(US, mode, vec![add(other), put(&own, SECRET)]).await;
            cluster.talk(US, SessionRequest::Commit { id, idempotency: None }).await.unwrap();
            after_each("an interactive transaction");
        }
        let (service, options) = (cluster.service(EU), || cluster.options(EU, 20 * SECOND));
        let lease = service.grant_lease(60_000, &options()).await.unwrap().id;
        cluster
            .run(
                EU,
                &request(vec![TxnOp::Leased { lease, op: put(&own, SECRET).into() }], mode, None),
            )
            .await;
        assert_eq!(service.lease_keys(lease, (None, 10), &options()).await.unwrap().0, [key(&own)]);
        let found = service.lease_of_key(&key(&own), (None, 10), &options()).await.unwrap().0;
        assert_eq!(found.map(|it| it.id), Some(lease));
        assert_eq!(service.revoke_lease(lease, &options()).await.unwrap().deleted, 1);
        assert_eq!(cluster.values(EU, &[key(&own)], None).await.0, [None]);
        after_each("a lease");
    }
}

#[test]
fn nothing_of_a_strict_home_reaches_a_log_elsewhere() {
    in_three_regions(8_611, |cluster| async move {
        cluster.set_home("eu/", goal("eu", Survive::Zone, true)).await;
        let leaks = cluster.watch_border();
        write_secrets(&cluster, |way| assert_eq!(leaks(), BTreeSet::new(), "{way}")).await;

        let document = |i: u64| {
            put(&format!("eu/d/{SECRET}{i}"), &format!(r#"{{"a":"{SECRET}{}"}}"#, i % 1500))
        };
        for part in [0..1000, 1000..2000] {
            cluster
                .run(EU, &request(part.map(document).collect(), TxnMode::Optimistic, None))
                .await;
        }
        let (service, options) = (cluster.service(US), || cluster.options(US, 20 * SECOND));
        let fields = ["json.a".to_owned()];
        let all = service.create_index("all".to_owned(), key(""), &fields, &options()).await;
        assert_eq!(all.unwrap_err().code, Code::BadParameter);
        service.create_index("plain".to_owned(), key("eu/d/"), &fields, &options()).await.unwrap();
        service
            .create_unique_index("unique".to_owned(), key("eu/d/"), &fields, &options())
            .await
            .unwrap();
        let are_built = || async {
            cluster
                .run(
                    EU,
                    &request(
                        vec![put("eu/d/busy", &format!(r#"{{"a":"{SECRET}"}}"#))],
                        TxnMode::Optimistic,
                        None,
                    ),
                )
                .await;
            let states = service.indexes(&options()).await.unwrap().into_iter().map(|it| it.state);
            matches!(Vec::from_iter(states)[..], [IndexState::Ready { .. }, IndexState::Failed(_)])
        };
        cluster
            .world
            .until("one index to be built and the other to fail", 120 * SECOND, are_built)
            .await;
        service.create_index("brief".to_owned(), key("eu/d/"), &fields, &options()).await.unwrap();
        for name in ["brief", "plain"] {
            service.drop_index(name, &options()).await.unwrap();
        }
        let are_gone = || async {
            cluster
                .run(
                    EU,
                    &request(vec![document(cluster.unix(EU).get())], TxnMode::Optimistic, None),
                )
                .await;
            service.indexes(&options()).await.unwrap().len() == 1
        };
        cluster.world.until("the indexes to be gone", 120 * SECOND, are_gone).await;
        assert_eq!(leaks(), BTreeSet::new(), "indexes");
        sleep(30 * SECOND).await;
        let dropped = cluster.geo(GeoRequest::View).await.homes.remove(0).home.dropped_indexes;
        let is_inside = |id: &u64| {
            cluster.world.shape_of(&rows_of(*id).start).unwrap().peer_on(StoreId(4)).is_none()
        };
        assert!(
            dropped.len() == 3 && dropped.iter().all(is_inside),
            "old entries stay: {dropped:?}"
        );

        let backup = Task::Feed {
            to: troupe_jobs::Destination::Files("f".to_owned()),
            with_rows: true,
            with_old: false,
        };
        let job = NewJob {
            name: None,
            task: backup,
            range: None,
            at: None,
            bytes_per_second: None,
            interval: None,
        };
        let refusal = cluster.idle_jobs(US).create(job, &options()).await.err().unwrap();
        assert!(refusal.detail.contains("strict home in eu"), "{refusal}");
    });
}

#[test]
fn a_scan_that_ends_where_another_strict_home_begins_can_be_recorded() {
    in_three_regions(8_621, |cluster| async move {
        for (prefix, other) in [("t1", "us"), ("t2", "ap")] {
            let regions = vec!["eu".to_owned(), other.to_owned()];
            cluster.set_home(prefix, HomeGoal { regions, ..goal("eu", Survive::Zone, true) }).await;
        }
        cluster
            .run(EU, &request(vec![put("t1a", "1"), put("t1b", "2")], TxnMode::Optimistic, None))
            .await;
        let scan = TxnOp::Scan {
            range: KeyRange::prefix(&key("t1")),
            limit: 1,
            reverse: false,
            keys_only: false,
        };
        let once = request(vec![add("a"), scan], TxnMode::Optimistic, Some("a"));
        assert_eq!(cluster.run(EU, &once).await.results, cluster.run(US, &once).await.results);
    });
}

/// Shows that the watch on the border can see what it looks for.
#[test]
fn the_same_writes_cross_the_border_of_a_home_that_is_not_strict() {
    in_three_regions(8_612, |cluster| async move {
        cluster.set_home("eu/", goal("eu", Survive::Zone, false)).await;
        let (leaks, mut ways) = (cluster.watch_border(), BTreeSet::new());
        write_secrets(&cluster, |way| ways.extend((!leaks().is_empty()).then(|| way.to_owned())))
            .await;
        assert_eq!(ways.len(), 4, "{ways:?}");
    });
}

#[test]
fn transactions_at_home_need_no_region_outside_of_it() {
    in_three_regions(8_613, |cluster| async move {
        cluster.set_home("eu/", goal("eu", Survive::Zone, false)).await;
        let home: BTreeSet<_> = cluster
            .world
            .shapes()
            .into_values()
            .filter(|it| it.peer_on(StoreId(4)).is_none())
            .map(|it| it.id)
            .collect();
        let _ = cluster.world.net.add_filter(move |seen| {
            match home.contains(&seen.region) || seen.region == SYSTEM_REGION {
                true => Verdict::Deliver,
                false => Verdict::Drop,
            }
        });
        for mode in [TxnMode::Optimistic, TxnMode::Pessimistic] {
            cluster.run(EU, &request(vec![add("eu/n")], mode, Some(&format!("{mode:?}")))).await;
            let id = cluster.begin_with(EU, mode, vec![add("eu/n")]).await;
            let idempotency =
                Some(Idempotency { key: format!("session {mode:?}"), fingerprint: 1 });
            cluster.talk(EU, SessionRequest::Commit { id, idempotency }).await.unwrap();
        }
        assert_eq!(cluster.count_of("eu/n").await, 4);
    });
}

#[test]
fn any_node_finds_the_outcome_of_a_transaction_at_home() {
    in_three_regions(8_614, |cluster| async move {
        cluster.set_home("eu/", goal("eu", Survive::Zone, false)).await;
        let committed = cluster.begin_with(AP, TxnMode::Optimistic, vec![add("eu/a")]).await;
        cluster
            .talk(AP, SessionRequest::Commit { id: committed, idempotency: None })
            .await
            .unwrap();
        let open = cluster.begin_with(AP, TxnMode::Pessimistic, vec![add("eu/b")]).await;
        cluster.world.crash(AP, 0);
        cluster.world.start(AP);
        sleep(5 * SECOND).await;
        let phase = async |id| match cluster.talk(US, SessionRequest::Status { id }).await {
            Ok(SessionReply::State(state)) => state.phase,
            other => panic!("{other:?}"),
        };
        assert!(matches!(phase(committed).await, SessionPhase::Committed { .. }));
        assert_eq!(phase(open).await, SessionPhase::RolledBack);
    });
}

#[test]
pub fn a_record_outlasts_the_homes_that_come_and_go() {
    in_three_regions(8_615, |cluster| async move {
        let mut sent = Vec::new();
        for change in ["eu/", "", "e", "", "eu/n"] {
            sent.push(request(
                vec![add("eu/n")],
                TxnMode::Optimistic,
                Some(&sent.len().to_string()),
            ));
            cluster.run(EU, sent.last().unwrap()).await;
            match cluster.geo(GeoRequest::View).await.homes.pop() {
                Some(old) => {
                    drop(cluster.geo(GeoRequest::RemoveHome { prefix: old.home.prefix }).await)
                }
                None => cluster.set_home(change, goal("eu", Survive::Zone, false)).await,
            }
            sleep(2 * SECOND).await;
            for request in &sent {
                assert!(
                    cluster.run(US, request).await.repeated,
                    "transaction guarantees hold after {change:?}"
                );
            }
        }
        assert_eq!(cluster.count_of("eu/n").await, 5);
    });
}

#[test]
fn racing_copies_of_requests_commit_once_while_homes_come_and_go() {
    in_three_regions(8_616, |cluster| async move {
        const REQUESTS: u64 = 120;
        let send = async |node: u64| {
            for i in 0..REQUESTS {
                let mode = if i % 3 == 0 { TxnMode::Pessimistic } else { TxnMode::Optimistic };
                let request = request(vec![add("eu/n")], mode, Some(&i.to_string()));
                while cluster.once(NodeId(node), request.clone(), 5 * SECOND).await.is_err() {}
                sleep(millis(250 + 10 * node)).await;
            }
        };
        let change = async {
            for prefix in ["eu/", "e", "eu/"] {
                sleep(SECOND).await;
                cluster.set_home(prefix, goal("eu", Survive::Zone, true)).await;
                cluster.geo(GeoRequest::RemoveHome { prefix: key(prefix) }).await;
            }
        };
        futures::join!(join_all([1, 4, 5].map(send)), change);
        assert_eq!(cluster.count_of("eu/n").await, REQUESTS);
    });
}

#[test]
fn a_strict_home_gets_no_replica_beyond_its_border_and_reports_one_that_is_there() {
    in_three_regions(8_617, |cluster| async move {
        cluster.set_home("eu/", goal("eu", Survive::Zone, true)).await;
        let region = cluster.world.shape_of(&key("eu/a")).unwrap().id;
        let by_hand = PdRequest::AddOperator {
            region,
            request: OperatorRequest::AddLearner { store: StoreId(4) },
        };
        assert!(cluster.pd_through(EU, by_hand).await.unwrap_err().detail.contains("strict home"));

        cluster.label(NodeId(3), "uk").await;
        cluster.pd_through(EU, PdRequest::DrainStore { store: StoreId(3) }).await.unwrap();
        sleep(40 * SECOND).await;
        let stores = cluster
            .world
            .shape_of(&key("eu/a"))
            .unwrap()
            .peers
            .into_iter()
            .map(|it| it.store.get());
        assert_eq!(BTreeSet::from_iter(stores), [1, 2, 3].into(), "the drain waits");
        let status = cluster.geo(GeoRequest::View).await.homes.remove(0);
        assert_eq!((status.outside, status.is_in_place()), (3, false));
    });
}

#[test]
fn a_home_that_the_nodes_cannot_provide_is_refused() {
    in_three_regions(8_618, |cluster| async move {
        cluster.set_home("eu/", goal("eu", Survive::Zone, false)).await;
        for (prefix, goal, why) in [
            ("us/", goal("usa", Survive::Zone, false), "the regions are: ap, eu, us"),
            ("us/", goal("us", Survive::Zone, false), "needs nodes in 3 zones"),
            ("us/", goal("us", Survive::Region, true), "only if it names 3 regions"),
            ("eu/de/", goal("eu", Survive::Zone, false), "overlaps the home `eu/`"),
            ("", goal("eu", Survive::Zone, false), "overlaps the home `eu/`"),
        ] {
            let refusal = cluster
                .pd_through(EU, GeoRequest::SetHome { prefix: key(prefix), goal })
                .await
                .unwrap_err();
            assert!(refusal.detail.contains(why), "{refusal}");
        }
        assert_eq!(cluster.geo(GeoRequest::View).await.homes.len(), 1);
    });
}

#[test]
fn what_is_said_to_survive_a_region_takes_writes_within_ten_seconds_of_its_loss() {
    in_three_regions(8_619, |cluster| async move {
        cluster.set_home("zone/", goal("eu", Survive::Zone, true)).await;
        cluster.set_home("region/", goal("eu", Survive::Region, false)).await;
        let all = Harm { regions: 3, ..Harm::default() };
        let harm = async |prefix| cluster.harm("region=eu", Owner::Home(key(prefix))).await;
        assert_eq!(harm("zone/").await, Harm { stopped: 3, at_risk: 3, lost: 3, ..all });
        assert_eq!(harm("region/").await, Harm { paused: 3, ..all });
        assert_eq!(cluster.harm("region=eu", Owner::PlacementDriver).await.stopped, 0);
        assert_eq!(cluster.harm("region=us", Owner::Home(key("zone/"))).await, Harm::default());

        let lease = cluster
            .service(US)
            .grant_lease(10_000, &cluster.options(US, 5 * SECOND))
            .await
            .unwrap()
            .id;
        let leased =
            ["a-lock", "zone/lock"].map(|it| TxnOp::Leased { lease, op: put(it, "1").into() });
        cluster.run(US, &request(leased.into(), TxnMode::Optimistic, None)).await;
        sleep(SECOND).await;

        (1..=3).for_each(|node| cluster.world.crash(NodeId(node), 0));
        let write = |name| request(vec![add(name)], TxnMode::Optimistic, Some(name));
        cluster.once(US, write("region/a"), 10 * SECOND).await.unwrap();
        let id =
            cluster.begin_with(AP, TxnMode::Pessimistic, vec![add("region/a"), add("a")]).await;
        cluster.talk(AP, SessionRequest::Commit { id, idempotency: None }).await.unwrap();
        assert!(cluster.once(US, write("zone/a"), 5 * SECOND).await.is_err());

        sleep(120 * SECOND).await;
        assert_eq!(
            cluster.values(US, &[key("a-lock")], None).await.0,
            [None],
            "the lost home holds up no lease"
        );
        assert_eq!(harm("zone/").await.at_risk, 3, "also if PD's new leader has never heard of it");
    });
}

#[test]
fn leaders_leave_a_remote_region_and_pd_moves_to_the_homes() {
    in_three_regions(8_620, |cluster| async move {
        THREE_REGIONS.spread(&cluster.world).await;
        let links = cluster.geo(GeoRequest::View).await.links;
        let tens = Vec::from_iter(links.iter().map(|(a, b, ms)| (a.as_str(), b.as_str(), ms / 10)));
        assert_eq!(tens, [("ap", "eu", 10), ("ap", "us", 8), ("eu", "us", 4)]);

        let region = cluster.world.shape_of(&key("a")).unwrap().id;
        cluster.lead(region, AP).await;
        cluster
            .until("the leader to leave", 30 * SECOND, || {
                cluster.holder(region).is_some_and(|it| it != AP)
            })
            .await;
        cluster.set_home("ap/", goal("ap", Survive::Region, false)).await;
        cluster
            .until("PD to follow", 60 * SECOND, || cluster.holder(SYSTEM_REGION) == Some(AP))
            .await;
        assert_eq!(cluster.holder(cluster.world.shape_of(&key("ap/a")).unwrap().id), Some(AP));
    });
}
