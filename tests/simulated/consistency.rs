//! Consistency checks in simulated clusters whose engines are changed behind Raft's back.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use std::ops::ControlFlow;
use std::sync::Arc;
use troupe_actors::replica::consistency::CheckStats;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::mvcc::keys::versioned;
use troupe_storage::region_state::{ReplicaState, read_replica_state};
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::check::{CheckOutcome, CheckReply, CheckReport, CheckRequest, DIVERGED, Finding};
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::raw_value::RawValue;
use troupe_types::request::{AdminCommand, Consistency, RegionBody, RegionReply};
use troupe_types::txn::Prewrite;
use troupe_types::{
    Code, Key, KeyRange, Merge, NodeId, PeerRole, RegionId, SYSTEM_REGION, StoreId, Timestamp,
};

fn store(node: NodeId) -> StoreId {
    StoreId(node.get())
}

fn finding(report: &CheckReport, node: NodeId) -> &Finding {
    &report.replicas.iter().find(|(peer, _)| peer.store == store(node)).unwrap().1
}

impl Cluster {
    async fn check(&self, through: NodeId, region: RegionId) -> CheckReport {
        let options = self.options(through, 20 * SECOND);
        self.service(through).check_region(region, &options).await.unwrap()
    }

    /// Returns a node whose loss disturbs neither `leader` nor PD.
    async fn bystander(&self, leader: NodeId) -> NodeId {
        let pd = self.wait_for_leader(SYSTEM_REGION).await;
        self.others(leader).into_iter().find(|node| *node != pd).unwrap()
    }

    fn engine(&self, node: NodeId) -> Arc<dyn KvEngine> {
        self.world.with_node(node, |node| node.disk.engine.clone())
    }

    fn tamper(&self, node: NodeId, change: Modify) {
        self.engine(node).write(WriteBatch { changes: vec![change] }, Durability::Synced).unwrap();
    }

    /// Writes 1 to [`KEY`] on every replica, and returns its Region and leader.
    async fn written(&self) -> (RegionId, NodeId) {
        self.put(NodeId(1), KEY, 1).await;
        let (region, leader) = self.locate(&World::key(KEY)).await;
        assert_eq!(self.check(leader, region).await.outcome(), CheckOutcome::Consistent);
        (region, leader)
    }

    fn falsify(&self, node: NodeId, value: u64) {
        let value = RawValue { value: value.to_string().into(), expires_at: None };
        self.tamper(node, Modify::Put(Cf::Default, World::key(KEY), value.encode()));
    }

    /// Commits a new version of `key` and returns its timestamp.
    async fn commit_value(&self, key: &Key) -> Timestamp {
        let prewrite =
            crate::transactions::prewrite(std::slice::from_ref(key), 0, self.timestamp().await);
        self.prewritten(key, Prewrite { try_one_pc: true, ..prewrite }).await.1
    }

    fn records(&self, node: NodeId) -> usize {
        let (snapshot, mut count) = (self.engine(node).snapshot(), 0);
        let visit = &mut |_: &[u8], _: &[u8]| {
            count += 1;
            ControlFlow::Continue(())
        };
        snapshot.scan(Cf::Write, &KeyRange::txn_space().data_range(), false, visit).unwrap();
        count
    }

    fn quarantine_reason(&self, node: NodeId, region: RegionId) -> Option<String> {
        match read_replica_state(&*self.engine(node), region).unwrap() {
            Some(ReplicaState::Quarantined { reason, .. }) => Some(reason),
            _ => None,
        }
    }

    fn total(&self, count: impl Fn(&CheckStats) -> u64) -> u64 {
        let of = |node| self.world.with_life(node, |life| count(&life.store.checker.stats));
        self.world.ids().into_iter().filter_map(of).sum()
    }

    async fn ask_pd(&self, request: PdRequest) -> bool {
        let service = self.service(NodeId(1));
        service.pd(request, service.env().now().after(SECOND)).await.is_ok()
    }
}

#[test]
fn a_replica_that_differs_is_quarantined_even_if_it_leads() {
    for is_leader in [false, true] {
        in_cluster(plan(1_301), |cluster| async move {
            let (region, leader) = cluster.written().await;
            let sick = if is_leader { leader } else { cluster.others(leader)[0] };
            cluster.falsify(sick, 666);

            let report = cluster.check(cluster.others(leader)[1], region).await;
            let found = finding(&report, sick);
            assert!(matches!(found, Finding::Differs { quarantine_error: None, .. }), "{report:?}");
            assert!(cluster.quarantine_reason(sick, region).unwrap().starts_with(DIVERGED));
            assert_eq!(cluster.world.out_of_service().len(), 1);
            assert_eq!(cluster.total(|stats| stats.checks(CheckOutcome::Diverged)), 1);
            for consistency in [Consistency::Leader, Consistency::Follower] {
                assert_eq!(cluster.get(sick, KEY, (consistency, 10 * SECOND)).await, Ok(1));
            }

            let again = cluster.check(sick, region).await;
            assert_eq!(again.outcome(), CheckOutcome::Incomplete);
            let found = finding(&again, sick);
            assert!(matches!(found, Finding::NotChecked { why } if why.contains(DIVERGED)));
        });
    }
}

#[test]
fn a_diverged_replica_is_released_only_by_force_and_its_replacement_agrees() {
    in_cluster(plan(1_302), |cluster| async move {
        let (region, leader) = cluster.written().await;
        let sick = cluster.bystander(leader).await;
        let old = cluster.peer(sick, region);
        cluster.falsify(sick, 666);
        cluster.check(leader, region).await;
        cluster.world.crash(sick, 0);
        cluster.world.start(sick);

        let (service, options) = (cluster.service(sick), cluster.options(sick, 5 * SECOND));
        let refused = service.release(region, old.store, false, &options).await.unwrap_err();
        assert_eq!(refused.code, Code::OperatorConflict);
        assert!(refused.detail.contains(DIVERGED), "{refused}");
        assert_eq!(service.release(region, old.store, true, &options).await, Ok(()));
        assert_eq!(cluster.world.out_of_service(), []);
        let is_found =
            || async { cluster.check(leader, region).await.outcome() == CheckOutcome::Diverged };
        cluster.world.until("the replica to fail again", 10 * SECOND, is_found).await;

        let request = OperatorRequest::RemovePeer { store: old.store };
        let remove = || cluster.ask_pd(PdRequest::AddOperator { region, request: request.clone() });
        cluster.world.until("PD to accept the removal", 60 * SECOND, remove).await;
        let is_replaced = || {
            let peer = cluster.world.shapes().get(&region).and_then(|it| it.peer_on(old.store));
            peer.is_some_and(|peer| peer.id != old.id && peer.role == PeerRole::Voter)
        };
        cluster.until("the replacement to vote", 60 * SECOND, is_replaced).await;
        assert_eq!(cluster.check(leader, region).await.outcome(), CheckOutcome::Consistent);
    });
}

#[test]
fn without_a_majority_nobody_is_quarantined() {
    in_cluster(plan(1_303), |cluster| async move {
        let (region, leader) = cluster.written().await;
        let absent = cluster.bystander(leader).await;
        cluster.falsify(leader, 666);
        cluster.falsify(absent, 777);
        assert_eq!(cluster.check(leader, region).await.outcome(), CheckOutcome::NoMajority);

        cluster.falsify(absent, 1);
        cluster.cut_off(absent);
        let report = cluster.check(leader, region).await;
        assert_eq!(report.outcome(), CheckOutcome::NoMajority);
        assert!(matches!(finding(&report, absent), Finding::NotChecked { .. }));
        assert_eq!(cluster.world.out_of_service(), []);
        assert_eq!(cluster.total(|stats| stats.checks(CheckOutcome::NoMajority)), 2);
    });
}

#[test]
fn a_replica_that_lags_or_skips_the_entry_is_not_checked() {
    in_cluster(plan(1_304), |cluster| async move {
        let (region, leader) = cluster.written().await;
        let slow = cluster.bystander(leader).await;
        let holds = cluster.world.with_node(slow, |node| node.holds.clone());
        holds.hold("apply");
        cluster.put(leader, KEY, 2).await;
        let report = cluster.check(leader, region).await;
        assert_eq!(report.outcome(), CheckOutcome::Incomplete);
        assert!(matches!(finding(&report, slow), Finding::NotChecked { .. }));
        holds.release("apply");

        cluster.world.crash(slow, 0);
        let index = cluster.check(leader, region).await.index;
        while cluster.status(leader, region).await.first_index <= index {
            cluster.put(leader, KEY, 3).await;
            sleep(millis(50)).await;
        }
        cluster.world.start(slow);
        let ask = |request| cluster.serve(slow, (region, RegionBody::Check(request)), SECOND);
        let has_applied = || async {
            ask(CheckRequest::Await { index }).await == Ok(RegionReply::Check(CheckReply::Done))
        };
        cluster.world.until("the snapshot", 20 * SECOND, has_applied).await;
        let reply = ask(CheckRequest::Checksum { index, safe_point: Timestamp::ZERO }).await;
        assert!(matches!(reply, Ok(RegionReply::Check(CheckReply::Unable { .. }))), "{reply:?}");
        assert_eq!(cluster.total(CheckStats::mismatches), 0);
    });
}

#[test]
fn replicas_that_differ_only_in_collected_garbage_agree() {
    in_cluster(plan(1_305), |cluster| async move {
        let key = crate::transactions::key(0);
        let (region, leader) = cluster.locate(&key).await;
        let lazy = cluster.others(leader)[0];
        cluster.world.with_node(lazy, |node| node.holds.hold("gc"));
        for _ in 0..5 {
            cluster.commit_value(&key).await;
        }
        cluster.until("garbage collection", 60 * SECOND, || cluster.records(leader) == 1).await;
        assert_eq!(cluster.records(lazy), 5);
        assert_eq!(cluster.check(leader, region).await.outcome(), CheckOutcome::Consistent);
        assert_eq!(cluster.total(CheckStats::mismatches), 0);
    });
}

#[test]
fn garbage_collection_that_advances_during_a_check_raises_no_alarm() {
    let plan = Plan { gc_life_time: 3_600 * SECOND, ..plan(1_306) };
    in_cluster(plan, |cluster| async move {
        let key = crate::transactions::key(0);
        let (region, leader) = cluster.locate(&key).await;
        let eager = cluster.bystander(leader).await;
        cluster.commit_value(&key).await;
        cluster.commit_value(&key).await;
        let before = cluster.check(leader, region).await.index;
        let holds = cluster.world.with_node(eager, |node| node.holds.clone());
        holds.hold("apply");
        let collect = async {
            let is_proposed = || async { cluster.status(leader, region).await.applied > before };
            cluster.world.until("the check entry", SECOND, is_proposed).await;
            let target = cluster.timestamp().await;
            assert!(cluster.ask_pd(PdRequest::AdvanceTxnSafePoint { target }).await);
            assert!(cluster.ask_pd(PdRequest::AdvanceGcSafePoint { target }).await);
            cluster.engine(eager).set_gc_safe_point(target);
            assert_eq!(cluster.engine(eager).collect_garbage().unwrap().records, 1);
            holds.release("apply");
        };
        let (report, ()) = tokio::join!(cluster.check(leader, region), collect);
        assert_eq!(report.outcome(), CheckOutcome::Consistent);
        assert_eq!(report.index, before.next().next(), "the first comparison was void");
        assert_eq!(cluster.total(CheckStats::mismatches), 0);
    });
}

#[test]
fn background_checks_visit_each_region_once_per_interval_and_find_a_lost_version() {
    let check_interval = 20 * SECOND;
    in_cluster(Plan { check_interval, ..plan(1_307) }, |cluster| async move {
        let key = crate::transactions::key(0);
        let commit_ts = cluster.commit_value(&key).await;
        let checks = || cluster.total(|stats| stats.checks(CheckOutcome::Consistent));
        let (before, regions) = (checks(), cluster.world.shapes().len() as u64);
        sleep(3 * check_interval).await;
        assert!((checks() - before).abs_diff(3 * regions) <= 3, "{before}, then {}", checks());

        let (region, leader) = cluster.locate(&key).await;
        let sick = cluster.others(leader)[0];
        cluster.tamper(sick, Modify::Delete(Cf::Write, versioned(&key, commit_ts)));
        let is_found = || cluster.quarantine_reason(sick, region).is_some();
        cluster.until("the quarantine", check_interval + SECOND, is_found).await;
        assert_eq!(cluster.world.out_of_service().len(), 1);
    });
}

#[test]
fn a_diverged_replica_is_not_merged_into_its_neighbour() {
    in_cluster(plan(1_308), |cluster| async move {
        cluster.put(NodeId(1), 2, 1).await;
        let (source, leader) = cluster.locate(&World::key(2)).await;
        let sick = cluster.others(leader)[0];
        assert_eq!(cluster.check(leader, source).await.outcome(), CheckOutcome::Consistent);
        cluster.tamper(sick, Modify::Delete(Cf::Default, World::key(2)));
        assert_eq!(cluster.check(leader, source).await.outcome(), CheckOutcome::Diverged);

        let mut shapes = cluster.world.shapes();
        let source = Box::new(shapes.remove(&source).unwrap());
        let before = shapes.into_values().find(|it| it.range.end == source.range.start).unwrap();
        let merge = (before.id, RegionBody::Admin(AdminCommand::Merge { source }));
        cluster.serve(cluster.wait_for_leader(before.id).await, merge, SECOND).await.unwrap();
        let target = || cluster.world.shapes().remove(&before.id);
        let has_ended =
            || target().is_some_and(|it| it.epoch != before.epoch && it.merge == Merge::None);
        cluster.until("the merge to end", 10 * SECOND, has_ended).await;
        assert_eq!(target().unwrap().range, before.range);
    });
}
