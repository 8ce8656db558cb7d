//! Recovery from a lost majority, with the code of `troupe recover`. `RECOVERY_SEEDS=200` runs more seeds.
mod model;
pub mod outage;

use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::ranges::{MERGE_STEPS, RIGHT, boundary};
use crate::transactions::{key, prewrite};
use futures::future::join_all;
use outage::Outage;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_node::node::guard::Stray;
use troupe_repair::recover::core::Loss;
use troupe_repair::recover::{RecoverError, apply};
use troupe_storage::engine::{Cf, Durability, KvEngine, WriteBatch};
use troupe_storage::region_state::{ReplicaState, replica_row};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::raw_value::RawValue;
use troupe_types::request::Consistency;
use troupe_types::txn::TxnCommand;
use troupe_types::{KeyRange, LogIndex, NodeId, SYSTEM_REGION, StoreId, Term, Timestamp};

const KEYS: u32 = 8;
const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

async fn read(cluster: &Cluster, node: NodeId, key: u32) -> u64 {
    cluster.get(node, key, (Consistency::Linearizable, 20 * SECOND)).await.unwrap()
}

/// Returns a new timestamp and a new id.
async fn allocate(cluster: &Cluster, node: NodeId) -> Option<(Timestamp, u64)> {
    let ts = cluster.service(node).timestamp(&cluster.options(node, 10 * SECOND)).await.ok()?;
    match cluster.world.ask_pd(node, PdRequest::AllocateIds { count: 5000 }).await? {
        PdReply::Ids { first, .. } => Some((ts, first)),
        other => panic!("unexpected reply {other:?}"),
    }
}

/// Splits, merges and moves Regions, and cuts off one node at a time.
async fn stir(cluster: &Cluster, rng: &mut dyn Rng) {
    let (world, nodes) = (&cluster.world, u64::from(cluster.world.plan.nodes));
    for _ in 0..rng.between(5, 40) {
        let (key, node) =
            (World::key(rng.between(0, KEYS.into()) as u32), rng.between(1, nodes + 1));
        let Some(region) = world.shape_of(&key) else { continue };
        match rng.between(0, 8) {
            0 => {
                world.ids().into_iter().for_each(|id| world.set_isolated(id, false));
                world.set_isolated(NodeId(node), true);
            }
            1 | 2 => {
                let request =
                    OperatorRequest::MovePeer { from: region.peers[0].store, to: StoreId(node) };
                world
                    .ask_pd(NodeId(node), PdRequest::AddOperator { region: region.id, request })
                    .await;
            }
            _ if world.neighbours_at(&key).is_some() => drop(cluster.begin_merge(&key)),
            _ => {
                if let Some(command) = world.plan_split(&region, &[key]).await {
                    world.order(&region, command);
                }
            }
        }
        let longest = 1 << rng.between(1, 10);
        sleep(millis(rng.between(0, longest))).await;
    }
}

/// Stirs the cluster under load. Returns each key's last acknowledged value, and the last allocation.
async fn work(cluster: &Cluster, rng: &mut dyn Rng) -> (Vec<u64>, (Timestamp, u64)) {
    let (values, allocated) = (vec![Cell::new(0); KEYS as usize], Cell::new((Timestamp::ZERO, 0)));
    let nodes = cluster.world.ids();
    let writers =
        (0..KEYS).zip(&values).zip(nodes.iter().cycle()).map(|((key, value), node)| async move {
            // After an unknown outcome, an older value could overwrite a newer one.
            while cluster.try_put(*node, (key, value.get() + 1), 60 * SECOND).await.is_ok() {
                value.set(value.get() + 1);
                sleep(millis(60)).await;
            }
        });
    let allocator = async {
        for node in nodes.iter().cycle() {
            allocated.set(allocate(cluster, *node).await.unwrap_or(allocated.get()));
            sleep(millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        () = stir(cluster, rng) => {}
        _ = futures::future::join(join_all(writers), allocator) => {}
    }
    (values.iter().map(Cell::get).collect(), allocated.get())
}

/// Returns the value that `node` has applied.
fn stored(cluster: &Cluster, node: NodeId, key: u32) -> u64 {
    let row = cluster.world.with_node(node, |it| it.disk.engine.get(Cf::Default, &World::key(key)));
    row.unwrap().map_or(0, |row| crate::cluster::number(&RawValue::decode(&row).unwrap().value))
}

async fn lose_random_nodes(cluster: &Cluster) {
    let (mut rng, mut survivors) = (cluster.world.rngs.rng("loss"), cluster.world.ids());
    for _ in 0..rng.between(2, survivors.len() as u64) {
        survivors.remove(rng.between(0, survivors.len() as u64) as usize);
    }
    let (acknowledged, before) = work(cluster, &mut *rng).await;
    let applied = |key| survivors.iter().map(|node| stored(cluster, *node, key)).max().unwrap();
    let applied = Vec::from_iter((0..KEYS).map(applied));
    let outage = Outage::strike(cluster, &survivors);
    sleep(SECOND).await;
    let shown = outage.plan();
    for node in &survivors {
        let most = 1 << rng.between(1, 7);
        outage.interrupt(&shown, *node, rng.between(0, most));
    }
    let plan = if rng.between(0, 2) == 0 { outage.plan() } else { shown.clone() };
    outage.recover(&plan).await;
    for ((key, acknowledged), applied) in (0..KEYS).zip(acknowledged).zip(applied) {
        let may_lose = shown.may_lose(&KeyRange::single(&World::key(key)));
        let expected = if may_lose { applied } else { acknowledged }..=acknowledged + 1;
        let value = read(cluster, survivors[0], key).await;
        assert!(expected.contains(&value), "key {key} is {value}, not in {expected:?}");
        cluster.put(survivors[0], key, value + 1).await;
    }
    let after = allocate(cluster, survivors[0]).await.unwrap();
    assert!(after.0 > before.0 && after.1 >= before.1 + 5000, "{after:?} follows {before:?}");
    outage.refill(&plan).await;
}

#[test]
fn random_survivors_keep_what_they_had_and_grow_back() {
    for seed in 1..=std::env::var("RECOVERY_SEEDS").map_or(6, |text| text.parse::<u64>().unwrap()) {
        eprintln!("seed {seed}");
        let nodes = if seed % 3 == 0 { 3 } else { 5 };
        in_cluster(Plan { nodes, ..Plan::of_seed(seed) }, |cluster| async move {
            lose_random_nodes(&cluster).await
        });
    }
}

#[test]
fn a_write_beyond_the_survivors_commit_index_is_kept() {
    in_cluster(plan(1), |cluster| async move {
        cluster.lead(cluster.region_of(KEY).await, TWO).await;
        cluster.cut_off(NodeId(3));
        cluster.put(TWO, KEY, 7).await;
        assert_eq!(stored(&cluster, ONE, KEY), 0);
        let outage = Outage::strike(&cluster, &[ONE]);
        outage.recover(&outage.plan()).await;
        assert_eq!(read(&cluster, ONE, KEY).await, 7);
    });
}

#[test]
fn a_deposed_leaders_split_does_not_outrank_later_writes() {
    in_cluster(plan(2), |cluster| async move {
        let region = cluster.region_of(RIGHT).await;
        cluster.lead(region, ONE).await;
        let split = cluster.split_command(&boundary()).await;
        let before = cluster.last_index(ONE, region);
        cluster.cut_off(ONE);
        cluster.world.order(&cluster.shape(&boundary()), split);
        cluster.put(TWO, RIGHT, 7).await;
        assert!(cluster.last_index(ONE, region) > before, "the split was not proposed");
        let outage = Outage::strike(&cluster, &[ONE, TWO]);
        outage.recover(&outage.plan()).await;
        assert_eq!(read(&cluster, ONE, RIGHT).await, 7);
    });
}

#[test]
fn a_split_or_merge_may_be_at_any_step() {
    for step in MERGE_STEPS.into_iter().chain([Step::Split]) {
        in_cluster(plan(3), |cluster| async move {
            cluster.prepare_for(step).await;
            cluster.put(ONE, RIGHT, 7).await;
            sleep(millis(200)).await;
            let follower = crate::ranges::next(cluster.reach(step).await.node);
            let outage = Outage::strike(&cluster, &[follower]);
            outage.recover(&outage.plan()).await;
            assert_eq!(read(&cluster, follower, RIGHT).await, 7, "{step:?}");
            cluster.merge(&boundary()).await;
        });
    }
}

#[test]
fn a_half_committed_transaction_is_reported() {
    in_cluster(plan(4), |cluster| async move {
        let (keys, start_ts) = ([key(0), key(1)], cluster.timestamp().await);
        for (place, key) in keys.iter().enumerate() {
            cluster.prewritten(key, prewrite(&keys, place, start_ts)).await;
        }
        // This is all that a survivor sees if it misses the commit of the primary.
        let commit_ts = cluster.timestamp().await;
        let commit = TxnCommand::Commit { keys: vec![key(1)], start_ts, commit_ts };
        cluster.execute(&keys[1], commit).await.unwrap();
        sleep(millis(200)).await;
        let outage = Outage::strike(&cluster, &[ONE]);
        let plan = outage.plan();
        let found = plan.in_doubt.iter().map(|it| (it.start_ts, it.locked_keys, it.committed_keys));
        assert_eq!(Vec::from_iter(found), [(start_ts, 1, 1)]);
        outage.recover(&plan).await;
        let (values, _) = cluster.values(ONE, &keys, None).await;
        assert_eq!(values, [None, Some(("new".into(), commit_ts))]);
    });
}

#[test]
fn pd_is_rebuilt_without_a_replica() {
    in_cluster(Plan { nodes: 5, ..plan(5) }, |cluster| async move {
        let (pd, mut survivors) = (cluster.shape(&KeyRange::system().start), cluster.world.ids());
        survivors.retain(|node| pd.peer_on(StoreId(node.get())).is_none());
        let before = allocate(&cluster, ONE).await.unwrap();
        let outage = Outage::strike(&cluster, &survivors);
        let plan = outage.plan();
        let system = plan.parts.iter().find(|part| part.region.id == SYSTEM_REGION).unwrap();
        assert_eq!(system.loss, Loss::Everything);
        outage.recover(&plan).await;
        let after = allocate(&cluster, survivors[0]).await.unwrap();
        assert!(after.0 > before.0 && after.1 > before.1);
        outage.refill(&plan).await;
    });
}

#[test]
fn a_plan_is_refused_once_a_survivor_has_moved_on() {
    in_cluster(plan(6), |cluster| async move {
        let old = Outage::strike(&cluster, &[ONE]).plan();
        cluster.world.start(ONE);
        cluster.world.start(TWO);
        cluster.put(ONE, KEY, 7).await;
        let outage = Outage::strike(&cluster, &[ONE, TWO]);
        assert!(matches!(apply(&old, &outage.directory(ONE)), Err(RecoverError::OutOfDate(_))));
        assert!(matches!(apply(&old, &outage.directory(TWO)), Err(RecoverError::NotInPlan(_))));
    });
}

#[test]
fn lost_nodes_that_return_together_stop() {
    in_cluster(Plan { has_guards: true, ..plan(7) }, |cluster| async move {
        let (world, lost) = (&cluster.world, cluster.others(ONE));
        let outage = Outage::strike(&cluster, &[ONE]);
        outage.recover(&outage.plan()).await;
        cluster.put(ONE, KEY, 7).await;
        lost.iter().for_each(|node| world.start(*node));
        let are_fenced = || lost.iter().all(|node| world.verdict(*node) == Some(Stray::LeftOut));
        cluster.until("the lost nodes to stop", 5 * SECOND, are_fenced).await;
        assert_eq!(read(&cluster, ONE, KEY).await, 7);
    });
}

#[test]
fn a_half_installed_snapshot_counts_only_with_its_files() {
    for (has_files, loss, value) in [(true, Loss::LatestWrites, 7), (false, Loss::Everything, 0)] {
        in_cluster(plan(8), |cluster| async move {
            cluster.put(TWO, KEY, 6).await;
            sleep(SECOND).await;
            cluster.cut_off(ONE);
            cluster.put(TWO, KEY, 7).await;
            sleep(SECOND).await;
            let region = cluster.shape(&World::key(KEY));
            let (id, held) = (region.id, region.range.clone());
            let (sender, peer) = (cluster.probe(TWO, id).engine, cluster.peer(ONE, id).id);
            let scratch = tempfile::tempdir().unwrap();
            let exported = sender.export(&*sender.snapshot(), &held, scratch.path()).unwrap();
            let outage = Outage::strike(&cluster, &[ONE]);
            let data = outage.directory(ONE);
            std::fs::create_dir(data.snapshot_folder.join("recv")).unwrap();
            if has_files {
                std::fs::copy(&exported[0].path, data.snapshot_folder.join("recv/0")).unwrap();
            }
            let files = vec![exported[0].meta.clone()];
            let manifest = SnapshotManifest { region, index: LogIndex(99), term: Term(99), files };
            let state = ReplicaState::Applying {
                peer,
                manifest,
                folder: "recv".to_owned(),
                held: held.clone(),
            };
            let changes = vec![replica_row(id, &state)];
            data.disks.engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
            let plan = outage.plan();
            assert_eq!(plan.parts_in(&held).next().unwrap().loss, loss);
            outage.recover(&plan).await;
            assert_eq!(read(&cluster, ONE, KEY).await, value);
        });
    }
}

#[test]
fn an_interrupted_store_starts_only_after_another_run() {
    in_cluster(plan(9), |cluster| async move {
        let outage = Outage::strike(&cluster, &cluster.world.ids());
        assert!(!outage.plan().is_needed());
        outage.interrupt(&outage.plan(), ONE, 1);
        let refusal = catch_unwind(AssertUnwindSafe(|| cluster.world.start(ONE))).unwrap_err();
        assert!(refusal.downcast_ref::<String>().unwrap().contains("was interrupted"));
        assert!(outage.plan().is_needed());
        outage.recover(&outage.plan()).await;
    });
}

#[test]
fn a_quarantined_replica_is_used_with_a_warning() {
    in_cluster(plan(10), |cluster| async move {
        cluster.put(ONE, KEY, 7).await;
        sleep(SECOND).await;
        let region = cluster.shape(&World::key(KEY));
        let peer = cluster.peer(ONE, region.id).id;
        let outage = Outage::strike(&cluster, &[ONE]);
        let state =
            ReplicaState::Quarantined { peer, region: region.clone(), reason: String::new() };
        let changes = vec![replica_row(region.id, &state)];
        outage
            .directory(ONE)
            .disks
            .engine
            .write(WriteBatch { changes }, Durability::Synced)
            .unwrap();
        let plan = outage.plan();
        assert_eq!(plan.parts_in(&region.range).next().unwrap().loss, Loss::Unknown);
        // The second write releases the replica.
        outage.interrupt(&plan, ONE, 2);
        let plan = outage.plan();
        assert_eq!(plan.parts_in(&region.range).next().unwrap().loss, Loss::Unknown);
        outage.recover(&plan).await;
        assert_eq!(read(&cluster, ONE, KEY).await, 7);
    });
}

#[test]
fn a_rolled_back_survivor_makes_no_majority() {
    in_cluster(Plan { has_guards: true, ..plan(11) }, |cluster| async move {
        let world = &cluster.world;
        let image = world.image(TWO);
        cluster.put(ONE, KEY, 7).await;
        sleep(5 * SECOND).await;
        world.roll_back(TWO, &image);
        world.start(TWO);
        cluster.until("the stray to stop", 10 * SECOND, || world.verdict(TWO).is_some()).await;
        // An outage strikes running nodes.
        world.crash(TWO, 0);
        world.start(TWO);
        let outage = Outage::strike(&cluster, &[ONE, TWO]);
        let plan = outage.plan();
        assert!(plan.intact.is_empty() && plan.may_lose(&KeyRange::single(&World::key(KEY))));
        outage.recover(&plan).await;
        assert_eq!(read(&cluster, TWO, KEY).await, 7);
    });
}

#[test]
fn a_clone_that_is_recovered_before_its_first_start_stays_a_clone() {
    in_cluster(plan(12), |cluster| async move {
        let outage = Outage::strike(&cluster, &[ONE]);
        let clone = outage.directory(ONE).make_clone("staging").unwrap();
        outage.recover(&outage.plan()).await;
        assert_eq!(cluster.world.with_life(ONE, |life| life.cloned), Some(Some(clone)));
    });
}
