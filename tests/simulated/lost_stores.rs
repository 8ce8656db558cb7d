//! Disks that are lost for good: replacing one, giving up its ranges, and what a removed replica leaves.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use crate::ranges::{RIGHT, boundary};
use crate::transactions::{key, prewrite};
use troupe_actors::client::kv_service::{Loss, ServiceError, WatchOptions};
use troupe_jobs::{NewJob, Task};
use troupe_storage::raft_log::RaftLog;
use troupe_tests::sim::checkers::linear;
use troupe_tests::sim::clients::Clients;
use troupe_tests::sim::filters::{Held, Verdict};
use troupe_tests::sim::net::CallVerdict;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::changes::ChangeId;
use troupe_types::pd::drops::{DropReply, DropRequest};
use troupe_types::pd::rules::{PlacementRule, ReplicaSet};
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::{OperatorRequest, PdReply, PdRequest};
use troupe_types::request::{AdminCommand, Consistency, PeerChange, RegionBody};
use troupe_types::{Code, Key, KeyRange, NodeId, Peer, PeerId, PeerRole, SYSTEM_REGION, StoreId};

const FIRST: NodeId = NodeId(1);
const LOST: NodeId = NodeId(3);

impl Cluster {
    /// Repeats `request` until PD accepts it.
    async fn insist(&self, request: PdRequest) -> PdReply {
        for _ in 0..120 {
            match self.world.ask_pd(self.world.up()[0], request.clone()).await {
                Some(reply) => return reply,
                None => sleep(SECOND).await,
            }
        }
        panic!("PD refuses {request:?}");
    }

    async fn replace_node(&self, old: NodeId) {
        // In this order, the new node cannot get the old one's id.
        let new = self.world.add_node();
        self.world.forget_node(old);
        let joining = self.world.with_node(new, |node| node.join());
        tokio::time::timeout(60 * SECOND, joining).await.expect("the node joins");
        self.world.start(new);
    }

    /// Stops `node` for good, and drains its Store.
    async fn lose_disk(&self, node: NodeId) {
        self.world.crash(node, 0);
        self.insist(PdRequest::DrainStore { store: StoreId(node.get()) }).await;
    }

    async fn replace_disk(&self, node: NodeId) {
        self.replace_node(node).await;
        self.insist(PdRequest::RemoveStore { store: StoreId(node.get()) }).await;
    }

    /// Leaves the Region of `key` with one replica, on [`LOST`]. Returns its range.
    async fn keep_one_replica(&self, name: &str, key: &Key) -> KeyRange {
        let (shape, to) = (self.shape(key), StoreId(LOST.get()));
        let rule = PlacementRule {
            name: name.parse().unwrap(),
            range: shape.range.clone(),
            priority: 1,
            replicas: vec![ReplicaSet { role: PeerRole::Voter, count: 1, constraints: Vec::new() }],
            isolation: None,
            leaders: Vec::new(),
        };
        self.insist(ScheduleRequest::SetRule(rule).into()).await;
        self.until("one replica", 60 * SECOND, || self.shape(key).peers.len() == 1).await;
        let from = self.shape(key).peers[0].store;
        if from != to {
            let request = OperatorRequest::MovePeer { from, to };
            self.insist(PdRequest::AddOperator { region: shape.id, request }).await;
        }
        let is_alone = || self.others(LOST).into_iter().all(|node| !self.holds(node, shape.id));
        self.until("the others to drop theirs", 60 * SECOND, is_alone).await;
        shape.range
    }

    async fn find_loss(&self) -> Result<Loss, ServiceError> {
        self.service(FIRST).find_loss(&self.options(FIRST, 10 * SECOND)).await
    }

    async fn give_up(&self, digest: u64) -> Result<Loss, ServiceError> {
        self.service(FIRST).give_up(digest, &self.options(FIRST, 10 * SECOND)).await
    }
}

#[test]
fn the_disks_of_two_leaders_of_pd_are_replaced_while_regions_sleep() {
    in_cluster(plan(7_001), |cluster| async move {
        cluster.put(FIRST, KEY, 7).await;
        for node in [1, 2].map(NodeId) {
            cluster.lead(SYSTEM_REGION, node).await;
            cluster.lose_disk(node).await;
            cluster.replace_disk(node).await;
            cluster.converge().await;
        }
        cluster.world.crash(LOST, 0);
        assert_eq!(cluster.get(NodeId(5), KEY, (Consistency::Leader, 20 * SECOND)).await, Ok(7));
    });
}

#[test]
fn a_disk_is_replaced_under_load() {
    in_cluster(plan(7_002), |cluster| async move {
        cluster.lose_disk(LOST).await;
        let clients = Clients::start(&cluster.world, 1);
        cluster.replace_disk(LOST).await;
        clients.stop();
        cluster.converge().await;
        assert_eq!(linear::check(&clients.records()), None);
        assert!(clients.counts().0 > 10, "too few operations succeeded: {:?}", clients.counts());
    });
}

#[test]
fn lost_ranges_are_given_up_whatever_pd_knows_of_them() {
    for (seed, pd) in [(7_003, FIRST), (7_004, LOST)] {
        in_cluster(plan(seed), |cluster| async move {
            let (world, keys) = (&cluster.world, [key(0), key(1)]);
            let raw = cluster.keep_one_replica("tmp/raw", &World::key(KEY)).await;
            let txn = cluster.keep_one_replica("tmp/txn", &keys[0]).await;
            cluster.lead(SYSTEM_REGION, pd).await;
            for key in [KEY, 1] {
                cluster.put(FIRST, key, 7).await;
            }
            let split = cluster.split_command(&boundary()).await;
            let start_ts = cluster.timestamp().await;
            for place in 0..2 {
                cluster.prewritten(&keys[place], prewrite(&keys, place, start_ts)).await;
            }
            cluster.cut_off(LOST);
            world.order(&cluster.shape(&boundary()), split);
            cluster
                .until("a split that PD misses", SECOND, || cluster.is_boundary(&boundary()))
                .await;
            world.crash(LOST, 0);
            world.net.heal();
            assert!(cluster.find_loss().await.is_err(), "the Store may only be restarting");

            sleep(35 * SECOND).await;
            let loss = cluster.find_loss().await.unwrap();
            assert_eq!(loss.ranges.iter().map(|it| &it.0).collect::<Vec<_>>(), [&raw, &txn]);
            assert_eq!(loss.in_doubt.keys().collect::<Vec<_>>(), [&start_ts]);
            assert!(cluster.give_up(loss.digest() ^ 1).await.is_err());
            cluster.give_up(loss.digest()).await.unwrap();
            for node in world.up() {
                world.crash(node, 0);
                world.start(node);
            }

            let read = |key| cluster.get(FIRST, key, (Consistency::Leader, 30 * SECOND));
            assert_eq!((read(KEY).await, read(1).await), (Ok(0), Ok(7)));
            cluster.put(FIRST, RIGHT, 8).await;
            assert_eq!(cluster.give_up(loss.digest()).await.unwrap().ranges, []);
            let now = cluster.timestamp().await;
            let has_collected = || async {
                let state = world.ask_pd(FIRST, PdRequest::GcState).await;
                matches!(state, Some(PdReply::Gc(it)) if it.gc_safe_point > now)
            };
            world.until("garbage collection", 120 * SECOND, has_collected).await;
            assert_eq!(cluster.locks().await, 0);

            cluster.replace_node(LOST).await;
            for name in ["tmp/raw", "tmp/txn"] {
                cluster.insist(ScheduleRequest::RemoveRule(name.parse().unwrap()).into()).await;
            }
            cluster.until("three replicas of everything", 120 * SECOND, || world.is_placed()).await;
            assert_eq!(read(RIGHT).await, Ok(8));
        });
    }
}

#[test]
fn a_range_is_not_given_up_while_a_learner_survives() {
    in_cluster(plan(7_005), |cluster| async move {
        cluster.keep_one_replica("tmp/raw", &World::key(KEY)).await;
        let region = cluster.region_of(KEY).await;
        let request = OperatorRequest::AddLearner { store: StoreId(2) };
        cluster.insist(PdRequest::AddOperator { region, request }).await;
        cluster.until("its data", 30 * SECOND, || cluster.holds(NodeId(2), region)).await;
        cluster.world.crash(LOST, 0);
        sleep(40 * SECOND).await;
        let refusal = cluster.find_loss().await.unwrap_err();
        assert!(refusal.detail.contains("still has a replica on Store 2"), "{refusal}");
    });
}

/// Regression: a replica that was removed while its node was down, before its first snapshot, left its
/// term and vote on disk.
#[test]
fn a_bare_vote_is_deleted_only_once_its_replica_can_never_return() {
    for (seed, is_merged) in [(7_006, false), (7_007, true)] {
        in_cluster(Plan { nodes: 4, ..plan(seed) }, |cluster| async move {
            let (world, (_, region)) = (&cluster.world, cluster.split(&boundary()).await);
            let shape = || cluster.shape(&boundary());
            let store = (1..=4).map(StoreId).find(|it| shape().peer_on(*it).is_none()).unwrap();
            let node = NodeId(store.get());
            let ids = cluster.insist(PdRequest::AllocateIds { count: 1 }).await;
            let PdReply::Ids { first, .. } = ids else { panic!("{ids:?}") };
            let peer = Peer::learner(PeerId(first), store);
            let change =
                |it| world.order(&shape(), AdminCommand::ChangePeers { changes: vec![it] });
            let vote = || world.with_node(node, |it| it.disk.log.state(region).unwrap());
            world.net.add_filter(move |it| {
                if it.from.id == peer.id { Verdict::Drop } else { Verdict::Deliver }
            });
            change(PeerChange::AddLearner(peer));
            cluster.until("its term on disk", 10 * SECOND, || vote().is_some()).await;

            let (late, before) = (Held::default(), vote());
            let hold = Verdict::Hold(late.clone());
            let filter = world.net.add_filter(move |it| {
                if it.to.id == peer.id { hold.clone() } else { Verdict::Deliver }
            });
            world.crash(node, 0);
            sleep(SECOND).await;
            world.start(node);
            sleep(10 * SECOND).await;
            assert!(!cluster.holds(node, region));
            assert_eq!(vote(), before, "a member keeps its vote");

            world.crash(node, 0);
            change(PeerChange::Remove(peer));
            cluster.until("its removal", 10 * SECOND, || shape().peer(peer.id).is_none()).await;
            if is_merged {
                cluster.merge(&boundary()).await;
            }
            world.start(node);
            cluster.until("the vote to be deleted", 30 * SECOND, || vote().is_none()).await;

            assert!(late.copies().iter().any(|(_, message)| message.start.is_some()));
            world.net.remove_filter(filter);
            world.net.let_go(&late);
            sleep(SECOND).await;
            assert_eq!(vote(), None, "a late message must not create the replica again");
            let (region, request) = (shape().id, OperatorRequest::AddPeer { store });
            cluster.insist(PdRequest::AddOperator { region, request }).await;
            cluster.until("a later replica", 30 * SECOND, || cluster.holds(node, region)).await;
        });
    }
}

#[test]
fn a_running_store_of_an_older_build_is_not_given_up() {
    in_cluster(plan(7_009), |cluster| async move {
        let (net, pd) = (&cluster.world.net, NodeId(2));
        cluster.keep_one_replica("tmp/raw", &World::key(KEY)).await;
        cluster.lead(SYSTEM_REGION, pd).await;
        net.judge_calls(|request| match request.body {
            RegionBody::Check(_) if request.store.get() == LOST.get() => CallVerdict::LoseAnswer,
            _ => CallVerdict::Deliver,
        });
        net.forbid_relays();
        net.cut((LOST, pd));
        net.cut((pd, LOST));
        sleep(35 * SECOND).await;
        let refusal = cluster.find_loss().await.unwrap_err();
        assert!(refusal.detail.contains("Store 3 is running"), "{refusal}");
    });
}

#[test]
fn a_snapshot_from_before_a_range_was_given_up_fails_instead_of_finding_it_empty() {
    in_cluster(Plan { gc_life_time: 3600 * SECOND, ..plan(7_005) }, |cluster| async move {
        cluster.keep_one_replica("tmp/txn", &key(0)).await;
        let before = cluster.timestamp().await;
        cluster.world.crash(LOST, 0);
        sleep(35 * SECOND).await;
        cluster.give_up(cluster.find_loss().await.unwrap().digest()).await.unwrap();
        let (service, options) = (cluster.service(FIRST), cluster.options(FIRST, 60 * SECOND));
        let read = async |key, at| {
            service.txn_get(key, Some(at), &options).await.map(|it| it.0).map_err(|it| it.code)
        };
        assert_eq!(read(key(0), before).await, Err(Code::SnapshotGone));
        assert_eq!(read(key(1), before).await, Ok(None));
        let after = cluster.timestamp().await;
        assert_eq!(read(key(0), after).await, Ok(None));
        let range = KeyRange::single(&key(0));
        let diff = service.diff(&range, (before, after), &options).await;
        assert_eq!(diff.unwrap_err().code, Code::SnapshotGone, "a flashback would delete new rows");
        let from = ChangeId::after(before);
        let watch = WatchOptions {
            range: range.clone(),
            from: Some(from),
            with_old: false,
            with_rows: false,
        };
        assert_eq!(
            service.watch(watch, &options).await.err().map(|it| it.code),
            Some(Code::SnapshotGone)
        );
        let (task, at) = (Task::Flashback, Some(before));
        let job = NewJob {
            name: None,
            task,
            range: Some(range.clone()),
            at,
            bytes_per_second: None,
            interval: None,
        };
        let refused = cluster.idle_jobs(FIRST).create(job, &options).await;
        assert_eq!(refused.err().map(|it| it.code), Some(Code::SnapshotGone));
        let within = DropRequest::After { ts: before, within: range };
        let for_feeds = cluster.insist(PdRequest::Drops(within.into())).await;
        assert_eq!(for_feeds, PdReply::Drops(DropReply::Ranges(Vec::new())), "they carry on");
    });
}
