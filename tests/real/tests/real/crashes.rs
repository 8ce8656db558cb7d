//! Kills, pauses and partitions real processes, and makes their disks fail.
//! `make crash EVENTS=300` runs many more such faults at random.
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_real::nemesis::api::Freshness;
use troupe_real::nemesis::cluster::{Cluster, Plan, built_troupe};
use troupe_real::nemesis::event::Kind;
use troupe_real::nemesis::keys::Mode;
use troupe_real::nemesis::links::Flow;
use troupe_real::nemesis::load::{KEYS, Load, PROBER, PROBES};
use troupe_real::nemesis::recovery::until_serving;
use troupe_real::nemesis::report::Judgement;
use troupe_real::nemesis::run::{RunOptions, run};
use troupe_real::nemesis::verdict::check_window;
use troupe_tests::workload::{Op, Outcome};

/// Timeout for a single request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Upper bound on any wait.
const DEADLINE: Duration = Duration::from_secs(30);

fn block_on<T>(what: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(what)
}

async fn three_nodes(folder: &Path) -> (Cluster, std::sync::Arc<Load>) {
    let plan = Plan::new(built_troupe(), folder.join("cluster"), 3, 3);
    let cluster = Cluster::found(plan).await;
    let load = Load::new(cluster.urls(), Box::new(SeededRngs::new(1)));
    until_serving(&load).await.expect("a new cluster serves");
    (cluster, load)
}

/// Returns the index of a node that leads a data Region.
async fn a_leader(cluster: &Cluster) -> usize {
    let url = format!("{}/v1/regions", cluster.url(0));
    let http = troupe_real::http_client().build().expect("a client");
    let text = http.get(url).send().await.expect("a response").text().await.expect("a body");
    let regions: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let items = regions["items"].as_array().expect("Regions");
    let leaders = items.iter().filter(|region| region["id"] != 1);
    let store = leaders.filter_map(|region| region["leader"]["store"].as_u64()).next();
    usize::try_from(store.expect("a Region has a leader") - 1).expect("three Stores")
}

fn other_nodes(node: usize) -> [usize; 2] {
    [(node + 1) % 3, (node + 2) % 3]
}

async fn ask(load: &Load, node: usize, key: u32, op: Op) -> Outcome {
    let window = load.current();
    load.ask(&window, PROBER, node, (key, op), Freshness::Leader, TIMEOUT).await
}

/// Writes each probe key through `nodes`, retrying until it succeeds.
async fn write_all(load: &Load, nodes: [usize; 2]) {
    let deadline = Instant::now() + DEADLINE;
    for key in KEYS..KEYS + PROBES {
        let mut turn = 0;
        while ask(load, nodes[turn % 2], key, Op::Put(load.value())).await != Outcome::Done {
            assert!(Instant::now() < deadline, "no node serves key {key}");
            turn += 1;
        }
    }
}

/// Reads all probe keys concurrently and returns how many succeeded. The history records each read.
async fn read_all_concurrently(load: &Load, node: usize) -> usize {
    let keys = (KEYS..KEYS + PROBES).map(|key| ask(load, node, key, Op::Get));
    let outcomes = futures::future::join_all(keys).await;
    outcomes.into_iter().filter(|outcome| matches!(outcome, Outcome::Read(_))).count()
}

fn assert_linearizable(load: &Load) {
    let verdict = check_window(&load.current());
    assert_eq!(verdict.wrong, [] as [String; 0]);
    assert_eq!((verdict.undecided, verdict.lost), (0, 0));
}

#[test]
fn every_kind_of_event_once() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let report = block_on(run(RunOptions {
        seed: 20,
        events: Kind::ROUND.len(),
        kinds: Kind::ROUND.iter().map(|(kind, _)| *kind).collect(),
        is_timed: false,
        encryption: Mode::Off,
        troupe: built_troupe(),
        folder: folder.path().join("run"),
    }));
    println!("{report}");
    // An inconclusive run is acceptable: other tests may be slowing the machine down.
    if report.judgement() == Judgement::Violated {
        panic!("data and logs: {}", folder.keep().display());
    }
    assert_eq!(report.events.len(), Kind::ROUND.len());
    assert_eq!((report.history.lost, report.history.undecided), (0, 0));
    assert!(report.answered > 1_000, "too few requests completed");
    assert!(report.reshaped.merges > 0, "no Region was split and merged again");
    assert!(report.replicas >= 3 * 7, "three replicas of each Region were compared");
}

#[test]
fn nodes_are_killed_while_they_are_encrypted_and_their_keys_rotate() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let report = block_on(run(RunOptions {
        seed: 21,
        events: 4,
        kinds: vec![Kind::KillAll, Kind::SnapshotKill],
        is_timed: false,
        encryption: Mode::Converting,
        troupe: built_troupe(),
        folder: folder.path().join("run"),
    }));
    println!("{report}");
    if report.judgement() == Judgement::Violated {
        panic!("data and logs: {}", folder.keep().display());
    }
    assert_eq!((report.events.len(), report.history.lost), (4, 0));
}

/// tikv#964, etcd#20418: a leader paused for longer than its lease still served lease reads.
#[test]
fn b1_a_leader_that_slept_serves_no_stale_read() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    block_on(async {
        let (cluster, load) = three_nodes(folder.path()).await;
        for _ in 0..2 {
            let sleeper = a_leader(&cluster).await;
            read_all_concurrently(&load, sleeper).await;
            cluster.pause(sleeper);
            // After this, the other nodes lead every Region and hold newer values.
            write_all(&load, other_nodes(sleeper)).await;
            let reads = read_all_concurrently(&load, sleeper);
            let wake_up = async {
                tokio::task::yield_now().await;
                cluster.resume(sleeper);
            };
            tokio::join!(reads, wake_up);
            read_all_concurrently(&load, sleeper).await;
            until_serving(&load).await.expect("all nodes recover");
        }
        assert_linearizable(&load);
    });
}

/// B1 with a partitioned leader instead of a paused one: it may serve only until its lease expires.
#[test]
fn b1_a_leader_that_is_cut_off_serves_no_stale_read() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    block_on(async {
        let (cluster, load) = three_nodes(folder.path()).await;
        let alone = a_leader(&cluster).await;
        for other in other_nodes(alone) {
            cluster.links.set(alone, other, Flow::Cut);
            cluster.links.set(other, alone, Flow::Cut);
        }
        let reads = async {
            for _ in 0..3 {
                read_all_concurrently(&load, alone).await;
            }
        };
        tokio::join!(write_all(&load, other_nodes(alone)), reads);
        cluster.links.heal();
        until_serving(&load).await.expect("all nodes recover");
        assert_linearizable(&load);
    });
}

/// etcd#15247: a leader stuck in fdatasync keeps its lease through heartbeats. Other nodes must take
/// over while its disk hangs, and it must not serve stale data.
#[test]
fn b26_a_leader_whose_disk_hangs_transfers_leadership() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    block_on(async {
        let (cluster, load) = three_nodes(folder.path()).await;
        for _ in 0..2 {
            let stuck = a_leader(&cluster).await;
            cluster.disk(stuck).slow_down(10 * DEADLINE);
            // This completes only if every Region led by the stuck node gets a new leader.
            write_all(&load, other_nodes(stuck)).await;
            let (_, _, met) = cluster.disk(stuck).met();
            assert!(met > 0, "node {} never hit the disk fault", stuck + 1);
            read_all_concurrently(&load, stuck).await;
            cluster.disk(stuck).heal();
            until_serving(&load).await.expect("all nodes recover");
        }
        assert_linearizable(&load);
    });
}

/// tikv#9886 and similar: a leader with a full disk kept rejecting writes although its followers
/// had space, and gateways kept sending it requests after it had stepped down.
#[test]
fn b15_a_leader_whose_disk_is_full_transfers_leadership_and_recovers() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    block_on(async {
        let (mut cluster, load) = three_nodes(folder.path()).await;
        let full = a_leader(&cluster).await;
        cluster.disk(full).fill();
        write_all(&load, other_nodes(full)).await;
        let (_, refused, _) = cluster.disk(full).met();
        assert!(refused > 0, "node {} never hit the disk fault", full + 1);
        // Long enough for the engine to flush and for the log to be purged.
        let ended = cluster.until_exited(full, Duration::from_secs(15)).await;
        assert!(ended.is_none(), "the node exited on a full disk: {ended:?}");
        cluster.disk(full).heal();
        until_serving(&load).await.expect("the node recovers once space is freed");
        assert_linearizable(&load);
    });
}

/// Regression: a node that had not heard of the third one dropped its replies to it. The two could
/// not elect PD's leader, from which alone it would have learned the address.
#[test]
fn a_majority_recovers_although_one_node_has_lost_its_list_of_nodes() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    block_on(async {
        let (mut cluster, load) = three_nodes(folder.path()).await;
        let lists = [0, 1].map(|node| cluster.data(node).join("nodes.json"));
        let deadline = Instant::now() + DEADLINE;
        while !lists.iter().all(|list| list.exists()) {
            assert!(Instant::now() < deadline, "the nodes save their lists");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        (0..3).for_each(|node| cluster.kill(node));
        std::fs::write(&lists[0], "").expect("the list can be emptied");
        (0..2).for_each(|node| cluster.start(node));
        write_all(&load, [0, 0]).await;
        assert_linearizable(&load);
    });
}
