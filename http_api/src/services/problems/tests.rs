//! Tests which facts make which findings.
use super::core::{Facts, GcFacts, JobFacts, NodeFacts};
use crate::json::problems::ProblemsOut;
use crate::state::survey::{Kind, Survey};
use std::time::Duration;
use troupe_actors::client::kv_service::{LockHolder, OldLocks};
use troupe_actors::runtime::observe::health::{Sickness, Symptom};
use troupe_actors::runtime::observe::histogram::{Counts, Histogram};
use troupe_actors::runtime::observe::pulse::{Crash, Pulse, Timing};
use troupe_actors::runtime::observe::vitals::Vitals;
use troupe_types::census::{Lag, SomeRegions};
use troupe_types::key::txn_key;
use troupe_types::pd::homes::{
    Area, GeoView, Home, HomeGoal, HomeState, HomeStatus, Site, Survive,
};
use troupe_types::pd::schedule::lost::WithoutMajority;
use troupe_types::pd::schedule::{StoreHealth, StoreScore, StoreTuning};
use troupe_types::pd::{ClusterView, NodeInfo, StoreInfo, StoreState, StoreStats, StoreView};
use troupe_types::txn::gc::{GcBarrier, GcPhase, GcRound, GcState};
use troupe_types::txn::session::TxnId;
use troupe_types::txn::{LockInfo, LockKind};
use troupe_types::{ClusterId, NodeId, RegionId, StoreId, Timestamp, UnixMillis};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const NOW: u64 = 20_000 * DAY;

fn ago(ms: u64) -> Timestamp {
    Timestamp::compose(NOW - ms, 0)
}

fn times(count: usize, ms: u64) -> Counts {
    let histogram = Histogram::default();
    (0..count).for_each(|_| histogram.record(Duration::from_millis(ms)));
    histogram.counts()
}

fn node(id: u64) -> NodeFacts {
    let (grpc_address, http_address) = (String::new(), String::new());
    let syncs = Timing { recent: times(5, 1), earlier: times(5, 1) };
    let reads = Timing { recent: times(200, 1), ..Timing::default() };
    NodeFacts {
        info: NodeInfo {
            id: NodeId(id),
            grpc_address,
            http_address,
            version: "1.0.0+3".to_owned(),
        },
        pulse: Ok(Pulse { syncs: vec![(format!("store-{id}"), syncs)], reads, ..Pulse::default() }),
        vitals: Ok(Vitals::default()),
        relays: Ok([].into()),
        sick: Ok([].into()),
    }
}

fn healthy() -> Facts {
    let store = |id| StoreView {
        info: StoreInfo {
            id: StoreId(id),
            node: NodeId(id),
            identity: id,
            state: StoreState::Up,
            labels: Vec::new(),
            bootstrapped: true,
        },
        stats: StoreStats::default(),
        silent_ms: Some(500),
    };
    let score = |id| StoreScore {
        store: StoreId(id),
        tuning: StoreTuning::default(),
        is_down: false,
        is_slow: false,
        is_low_on_space: false,
        health: StoreHealth::default(),
        bytes: 0,
        region_score: 0,
        leader_score: 0,
        leader_load: 0,
        write_load: 0,
    };
    let state = GcState { txn_safe_point: ago(HOUR), gc_safe_point: ago(HOUR), barriers: vec![] };
    Facts {
        now: UnixMillis(NOW),
        date: UnixMillis(NOW),
        silent_after_ms: 10_000,
        cluster: Ok(ClusterView {
            cluster: ClusterId(1),
            name: "test".to_owned(),
            pd_leader: NodeId(1),
            bootstrapped: true,
            replicas: 3,
            nodes: Vec::new(),
            stores: (1..=3).map(store).collect(),
            regions: 3,
            pd_replicas: 3,
        }),
        scores: Ok((1..=3).map(score).collect()),
        majority: Ok(WithoutMajority::default()),
        lags: Ok(Vec::new()),
        geo: Ok(GeoView { has_default_placement: true, ..GeoView::default() }),
        gc: Ok(GcFacts { state, round: None, life_time_ms: HOUR, interval_ms: 60_000 }),
        jobs: Ok(Vec::new()),
        locks: Ok(OldLocks::default()),
        nodes: (1..=3).map(node).collect(),
    }
}

/// Changes to the second node and its Store, and to the cluster's work.
impl Facts {
    fn sites(&mut self, names: &[&str]) {
        let site = |name: &&str| Site { name: (*name).to_owned(), ..Site::default() };
        self.geo.as_mut().unwrap().sites = names.iter().map(site).collect();
    }

    fn breach(&mut self) {
        let goal = HomeGoal {
            regions: vec!["eu".to_owned()],
            survive: Survive::Zone,
            is_strict: true,
            has_local_timestamps: false,
        };
        let home = Home {
            area: Area(7),
            prefix: "secret".into(),
            goal,
            state: HomeState::Announced,
            dropped_indexes: vec![],
        };
        self.geo.as_mut().unwrap().homes =
            vec![HomeStatus { home, misplaced: 2, outside: 2, is_checked: true }];
    }

    fn store(&mut self) -> &mut StoreView {
        &mut self.cluster.as_mut().unwrap().stores[1]
    }

    fn score(&mut self) -> &mut StoreScore {
        &mut self.scores.as_mut().unwrap()[1]
    }

    fn pulse(&mut self) -> &mut Pulse {
        self.nodes[1].pulse.as_mut().unwrap()
    }

    fn vitals(&mut self) -> &mut Vitals {
        self.nodes[1].vitals.as_mut().unwrap()
    }

    fn silence(&mut self, silent_ms: Option<u64>) {
        self.store().silent_ms = silent_ms;
        self.nodes[1].pulse = Err("refused".to_owned());
    }

    fn cut_link(&mut self) {
        self.nodes[0].relays = Ok([(NodeId(2), NodeId(3))].into());
        self.nodes[1].relays = Ok([(NodeId(1), NodeId(3))].into());
    }

    fn lag(&mut self, blocking: u64) {
        let regions = SomeRegions { count: 3, first: RegionId(4) };
        self.lags = Ok(vec![Lag { store: StoreId(2), regions, stuck: 0, blocking }]);
    }

    fn sicken(&mut self, symptom: Symptom) {
        let [delay, normal] = [80, 1].map(Duration::from_millis);
        self.nodes[1].sick =
            Ok([(StoreId(2), Sickness { symptom, delay, normal, is_past: false })].into());
    }

    fn certificate(&mut self, used: u64, left: u64) {
        self.vitals().certificate = Some((UnixMillis(NOW - used), UnixMillis(NOW + left)));
    }

    fn crash(&mut self, age: u64) {
        let [name, verdict, panic] = ["gc", "restart", "oops"].map(String::from);
        self.pulse().crashes =
            vec![Crash { at: UnixMillis(NOW - age), actor: 7, name, verdict, panic }];
    }

    fn job(&mut self, state: &'static str, error: Option<&str>) {
        let (name, error) = ("orders".to_owned(), error.map(String::from));
        self.jobs = Ok(vec![JobFacts { name, kind: "feed", state, node: NodeId(2), error }]);
    }

    fn barrier(&mut self, service: &str, age: u64) {
        let barrier = GcBarrier { service: service.to_owned(), ts: ago(age), expires_at: None };
        self.gc.as_mut().unwrap().state.barriers.push(barrier);
    }

    /// Starts a round `age` ago, with the safe point a day behind.
    fn round(&mut self, age: u64, error: Option<&str>) {
        let (gc, began_at) = (self.gc.as_mut().unwrap(), UnixMillis(NOW - age));
        let (phase, last_error) = (GcPhase::Resolving, error.map(String::from));
        gc.round = Some(GcRound { number: 1, phase, began_at, last_error, ..GcRound::default() });
        gc.state.gc_safe_point = ago(DAY);
    }

    fn lock(&mut self, ttl_ms: u64) {
        let lock = LockInfo {
            key: txn_key(0, b"secret"),
            primary: txn_key(0, b"secret"),
            start_ts: ago(60_000),
            kind: LockKind::Pessimistic,
            ttl_ms,
            txn_size: 1,
            for_update_ts: ago(60_000),
            min_commit_ts: Timestamp::ZERO,
            use_async_commit: false,
            secondaries: Vec::new(),
        };
        self.locks.as_mut().unwrap().holders.push(LockHolder { lock, locks: 1, session: None });
    }
}

type Change = fn(&mut Facts);

fn survey(change: Change) -> Survey {
    let mut facts = healthy();
    change(&mut facts);
    Survey::of(&facts)
}

#[test]
fn each_fault_is_one_finding_with_a_next_step() {
    let cases: &[(Change, &str)] = &[
        (
            |it| it.cluster = Err("down".to_owned()),
            "critical: The Placement Driver does not respond",
        ),
        (
            |it| {
                it.majority = Ok(WithoutMajority {
                    count: 2,
                    first: Some(RegionId(4)),
                    has_unreported: false,
                })
            },
            "critical: 2 Regions have no majority",
        ),
        (
            |it| it.majority.as_mut().unwrap().has_unreported = true,
            "critical: Some Regions have no leader",
        ),
        (|it| it.silence(Some(20_000)), "critical: Store 2 does not respond"),
        (|it| it.silence(None), "critical: Store 2 does not respond"),
        (|it| it.silence(Some(900)), "critical: Node 2 does not respond"),
        (Facts::cut_link, "warning: The link between node 1 and node 2 is cut, lossy or slow"),
        (|it| it.score().health.is_full = true, "critical: Store 2 has a full disk"),
        (|it| it.score().health.is_stalled = true, "critical: Store 2 cannot write"),
        (|it| it.score().is_low_on_space = true, "warning: Store 2 is low on space"),
        (|it| it.sicken(Symptom::Log), "warning: Store 2 is waiting for its disk"),
        (|it| it.sicken(Symptom::Cpu), "warning: Store 2 is short of CPU"),
        (|it| it.sicken(Symptom::Flapping), "warning: Store 2 keeps going away"),
        (
            |it| (it.nodes[1].sick, it.score().health.slow_score) = (Err("old".to_owned()), 90),
            "warning: Store 2 is sick",
        ),
        (|it| it.store().stats.halted = 1, "critical: Store 2 has 1 replica out of service"),
        (|it| it.lag(0), "warning: Store 2 is behind in 3 Regions"),
        (|it| it.lag(1), "critical: Store 2 is behind in 3 Regions"),
        (|it| it.vitals().clock_offset_ms = -5000, "warning: The clock of node 2 is wrong"),
        (
            |it| it.certificate(80 * DAY, 10 * DAY),
            "warning: The certificate of node 2 expires in 10 days",
        ),
        (|it| it.certificate(DAY, 0), "critical: The certificate of node 2 has expired"),
        (|it| it.crash(1000), "warning: The actor gc has crashed on node 2"),
        (
            |it| it.nodes[1].info.version = "0.9.0+2".to_owned(),
            "warning: The nodes run different versions",
        ),
        (|it| it.breach(), "warning: Data of the strict home 7 is stored outside of eu"),
        (
            |it| it.sites(&["eu", "us"]),
            "warning: The loss of eu or of us can stop part of the data",
        ),
        (|it| it.pulse().failures = 6, "critical: Requests are failing"),
        (|it| it.job("running", Some("refused")), "warning: The feed “orders” is failing"),
        (|it| it.job("failed", Some("refused")), "critical: The feed “orders” has failed"),
        (
            |it| it.barrier("job.orders.7", DAY),
            "warning: Garbage collection is held back by the job “orders”",
        ),
        (
            |it| it.barrier("br", DAY),
            "warning: Garbage collection is held back by the barrier “br”",
        ),
        (|it| it.round(0, Some("no leader")), "warning: Garbage collection has stalled"),
        (|it| it.round(2 * HOUR, None), "warning: Garbage collection has stalled"),
        (
            |it| it.lock(70_000),
            "warning: Transaction 452984816271360000 still holds locks after 60 s",
        ),
    ];
    let mut kinds = Vec::new();
    for (change, expected) in cases {
        let findings = survey(*change).findings;
        let [found] = &findings[..] else { panic!("{expected}: {findings:?}") };
        assert_eq!(format!("{}: {}", found.severity.name(), found.title), *expected);
        assert!(found.why.ends_with('.') && found.next_step.ends_with('.'), "{found:?}");
        assert!(!format!("{found:?}").contains("secret"), "{found:?}");
        kinds.push(found.kind);
    }
    kinds.sort();
    kinds.dedup();
    assert_eq!(kinds, Kind::ALL);
}

/// Regression test: without a majority, the list claimed that raw requests go on, and gave no way out.
#[test]
fn advice_on_a_lost_majority_follows_from_the_nodes_that_respond() {
    let advice = |nodes: u64, silent: &[usize]| {
        let (cluster, nodes) = (Err("down".to_owned()), (1..=nodes).map(node).collect());
        let mut facts = Facts { cluster, nodes, ..healthy() };
        silent.iter().for_each(|id| facts.nodes[id - 1].pulse = Err("refused".to_owned()));
        let first = Survey::of(&facts).findings.remove(0);
        format!("{} {}", first.why, first.next_step)
    };
    let (fail, may_work) = ("Raw reads and writes fail too", "A raw request works only if");
    let cases = [
        (advice(3, &[2, 3]), fail, Some("Bring back nodes 2 and 3;")),
        (advice(5, &[2, 4, 5]), may_work, Some("Bring back nodes 2, 4 and 5;")),
        (advice(2, &[2]), may_work, Some("Bring back node 2;")),
        (advice(3, &[2]), may_work, None),
        (advice(3, &[]), may_work, None),
    ];
    for (text, raw, first_step) in cases {
        assert!(text.contains(raw), "{text}");
        let before_recovery = text.split_once("`troupe recover`").map(|(before, _)| before);
        assert_eq!(before_recovery.is_some(), first_step.is_some(), "{text}");
        assert!(
            before_recovery.zip(first_step).is_none_or(|(it, step)| it.contains(step)),
            "{text}"
        );
    }

    let of_regions = survey(|it| {
        it.majority.as_mut().unwrap().count = 2;
        it.silence(Some(20_000));
    });
    let next_step = &of_regions.findings[0].next_step;
    assert!(next_step.starts_with("Bring back node 2;") && next_step.contains("`troupe recover`"));
}

#[test]
fn normal_states_are_no_problem() {
    let cases: &[Change] = &[
        |_| {},
        |it| it.store().silent_ms = None,
        |it| it.pulse().syncs[0].1.recent = times(5, 80),
        |it| it.score().is_slow = true,
        |it| it.vitals().clock_offset_ms = 900,
        |it| it.certificate(HOUR, 2 * HOUR),
        |it| it.crash(HOUR),
        |it| it.pulse().failures = 5,
        |it| it.job("running", None),
        |it| it.job("paused", Some("refused")),
        |it| it.barrier("br", 2 * HOUR),
        |it| it.round(60_000, None),
        |it| it.lock(3000),
    ];
    for (number, change) in cases.iter().enumerate() {
        let Survey { findings, unchecked, .. } = survey(*change);
        assert!(
            findings.is_empty() && unchecked.is_empty(),
            "{number}: {findings:?} {unchecked:?}"
        );
    }
}

#[test]
fn a_monitor_sees_the_id_of_an_old_transaction_only_if_that_records_its_user() {
    let mut facts = healthy();
    facts.lock(70_000);
    let recorded = TxnId::of_user(7, StoreId(1), ago(60_000), 0);
    for (id, is_public) in [(recorded, true), (TxnId { nonce: 12_345, ..recorded }, false)] {
        facts.locks.as_mut().unwrap().holders[0].session = Some(id);
        let shows = |is_admin| {
            let shown = serde_json::to_string(&ProblemsOut::new(&Survey::of(&facts), is_admin));
            shown.unwrap().contains(&crate::json::txn::id::format(&id))
        };
        assert_eq!((shows(true), shows(false)), (true, is_public));
    }
}

#[test]
fn a_node_with_a_bad_network_explains_its_relays() {
    let survey = survey(|it| {
        it.cut_link();
        it.sicken(Symptom::Network);
    });
    assert_eq!(Vec::from_iter(survey.findings.iter().map(|it| it.kind)), [Kind::SickStore]);
}

#[test]
fn critical_problems_come_first_and_monitors_get_no_errors() {
    let survey = survey(|it| {
        it.sicken(Symptom::Log);
        it.job("failed", Some("secret"));
    });
    let shown = |is_admin| serde_json::to_string(&ProblemsOut::new(&survey, is_admin)).unwrap();
    assert_eq!(survey.findings[0].kind, Kind::JobFailing);
    assert!(shown(true).contains("secret") && !shown(false).contains("secret"));
}

#[test]
fn a_changefeed_that_calls_itself_normal_is_a_problem_once_it_lags() {
    use troupe_jobs::{ForeignJob, Program, State};
    let findings = |state, minutes: u64| {
        let job = ForeignJob {
            name: "ticdc.copy".to_owned(),
            program: Program { name: "TiCDC", kind: "changefeed", control: "" },
            state,
            location: None,
            range: troupe_types::key::txn_range(0, b"", b""),
            start: Timestamp::ZERO,
            checkpoint: Timestamp::compose(DAY, 0),
            error: None,
        };
        let shown = crate::json::describe_job::foreign(job, UnixMillis(DAY + minutes * 60_000));
        assert_eq!(shown.lag_ms, Some(minutes * 60_000));
        let (name, kind, state, node) = (shown.name, shown.kind, shown.state, NodeId(shown.node));
        let facts = JobFacts { name, kind, state, node, error: shown.error };
        Survey::of(&Facts { jobs: Ok(vec![facts]), ..healthy() }).findings
    };
    assert!(findings(State::Running, 9).is_empty() && findings(State::Paused, 11).is_empty());
    let [found] = &findings(State::Running, 11)[..] else { panic!("not one finding") };
    assert_eq!(found.title, "The changefeed “ticdc.copy” is not keeping up");
    assert!(found.error.as_ref().unwrap().contains("11 minutes behind") && found.node.is_none());
}

/// Users route alerts by name.
#[test]
fn released_alerts_keep_their_names() {
    let rules = include_str!("../../../../config/monitoring/alerts.yml");
    for name in [
        "NodeDown",
        "RequestsFailing",
        "ReplicasDiverged",
        "WritesStopped",
        "ReplicasHalted",
        "LowDiskSpace",
        "SlowDisk",
        "ActorCrashed",
        "Overloaded",
        "GarbageCollectionStuck",
        "CertificateExpiring",
    ] {
        assert!(rules.contains(&format!("- alert: Troupe{name}\n")), "{name}");
    }
}
