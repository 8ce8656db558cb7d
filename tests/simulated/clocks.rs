//! Wrong wall clocks in whole clusters. The rules have their model in `runtime/src/cluster_clock/tests.rs`.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, plan, sleep};
use troupe_actors::client::kv_service::ServiceError;
use troupe_tests::sim::world::World;
use troupe_types::command::RawChange;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::txn::gc::GcBarrier;
use troupe_types::{Code, NodeId, SYSTEM_REGION, Timestamp, UnixMillis};

const MONTH_MS: u64 = 30 * 86_400_000;
const YEAR_MS: i64 = 365 * 86_400_000;
/// In the same Region as [`KEY`].
const BRIEF_KEY: u32 = KEY + 4;
const FIRST: NodeId = NodeId(1);

fn step(cluster: &Cluster, nodes: &[NodeId], ms: i64) {
    for node in nodes {
        cluster.world.with_node(*node, |node| node.clock.step_unix(ms));
    }
}

async fn put(cluster: &Cluster, node: NodeId, key: u32, ttl_ms: u64) -> Result<(), ServiceError> {
    let expires_at = Some(UnixMillis(cluster.unix(node).get() + ttl_ms));
    let changes = vec![(World::key(key), RawChange::Put { value: "1".into(), expires_at })];
    let options = cluster.options(node, 20 * SECOND);
    let mut outcome = cluster.service(node).raw_write(changes, &options).await;
    outcome.failed.pop().map_or(Ok(()), |(_, error)| Err(error))
}

async fn timestamp(cluster: &Cluster) -> Timestamp {
    cluster.service(FIRST).timestamp(&cluster.options(FIRST, 20 * SECOND)).await.unwrap()
}

async fn count_barriers(cluster: &Cluster, request: PdRequest) -> usize {
    match cluster.service(FIRST).pd(request, cluster.options(FIRST, 20 * SECOND).deadline).await {
        Ok(PdReply::Gc(state)) => state.barriers.len(),
        other => panic!("{other:?}"),
    }
}

async fn expect_sweep_of_expired_key_only(cluster: &Cluster, node: NodeId) {
    put(cluster, node, KEY, MONTH_MS).await.unwrap();
    put(cluster, node, BRIEF_KEY, 1000).await.unwrap();
    sleep(5 * SECOND).await;
    let probes = cluster.probes(cluster.region_of(KEY).await);
    assert!(probes.iter().all(|probe| probe.applied(BRIEF_KEY) == 1));
    let is_swept = || probes.iter().all(|probe| probe.applied(BRIEF_KEY) == 0);
    cluster.until("the expired key to be deleted", 200 * SECOND, is_swept).await;
    assert!(probes.iter().all(|probe| probe.applied(KEY) == 1), "the live key was deleted");
}

/// Regression: the cluster followed PD's leader into the next year, and deleted keys and barriers.
#[test]
fn a_wrong_clock_at_pds_leader_changes_nothing() {
    for (seed, ms) in [(7_001, YEAR_MS), (7_002, -YEAR_MS)] {
        in_cluster(plan(seed), |cluster| async move {
            let ts = timestamp(&cluster).await;
            let expires_at = Some(UnixMillis(ts.physical_ms() + MONTH_MS));
            let barrier = GcBarrier { service: "backup".to_owned(), ts, expires_at };
            count_barriers(&cluster, PdRequest::SetGcBarrier(barrier)).await;
            let leader = cluster.wait_for_leader(SYSTEM_REGION).await;
            step(&cluster, &[leader], ms);
            expect_sweep_of_expired_key_only(&cluster, leader).await;
            assert!(timestamp(&cluster).await.physical_ms() < ts.physical_ms() + 300_000);
            assert_eq!(count_barriers(&cluster, PdRequest::GcState).await, 1);
        });
    }
}

#[test]
fn two_nodes_that_start_after_a_month_do_not_believe_the_wrong_clock() {
    for (wrong, ms) in [(1, YEAR_MS), (2, YEAR_MS), (1, -YEAR_MS), (2, -YEAR_MS)] {
        in_cluster(plan(7_011), |cluster| async move {
            let expected = timestamp(&cluster).await.physical_ms() + MONTH_MS;
            for node in cluster.world.ids() {
                cluster.world.crash(node, 0);
            }
            step(&cluster, &cluster.world.ids(), MONTH_MS.cast_signed());
            step(&cluster, &[NodeId(wrong)], ms);
            cluster.world.start(NodeId(1));
            cluster.world.start(NodeId(2));
            let early = put(&cluster, NodeId(wrong), KEY, MONTH_MS).await;
            assert_eq!(early.unwrap_err().code, Code::NotReady, "its expiry is a year off");
            assert!(timestamp(&cluster).await.physical_ms().abs_diff(expected) < 60_000);
            assert!(cluster.unix(NodeId(wrong)).get().abs_diff(expected) < 60_000);
            put(&cluster, NodeId(wrong), KEY, MONTH_MS).await.unwrap();
        });
    }
}

#[test]
fn a_cluster_whose_timestamps_are_a_year_ahead_returns_to_the_right_time() {
    in_cluster(plan(7_021), |cluster| async move {
        let (nodes, began) = (cluster.world.ids(), cluster.unix(FIRST).get());
        for ms in [YEAR_MS, -YEAR_MS] {
            step(&cluster, &nodes, ms);
            sleep(15 * SECOND).await;
            assert!(timestamp(&cluster).await.physical_ms() > began + YEAR_MS.cast_unsigned());
        }
        let leader = cluster.wait_for_leader(SYSTEM_REGION).await;
        cluster.world.crash(leader, 0);
        cluster.world.start(leader);
        expect_sweep_of_expired_key_only(&cluster, leader).await;
        let physical = UnixMillis(timestamp(&cluster).await.physical_ms());
        for node in nodes {
            let date = cluster.service(node).env().clock.shift().date_of(physical).get();
            assert!(date.abs_diff(cluster.unix(node).get()) < 500 && date < began + 300_000);
        }
    });
}

#[test]
pub(crate) fn a_lease_keeps_its_length_when_all_clocks_jump() {
    for ms in [YEAR_MS, -YEAR_MS] {
        in_cluster(plan(7_031), |cluster| async move {
            let (service, options) =
                (cluster.service(FIRST), || cluster.options(FIRST, 5 * SECOND));
            let id = service.grant_lease(20_000, &options()).await.unwrap().id;
            step(&cluster, &cluster.world.ids(), ms);
            sleep(17 * SECOND).await;
            let kept = service.keep_lease(id, &options()).await;
            assert!(kept.is_ok(), "transaction guarantees hold: the lease has expired early");
            sleep(25 * SECOND).await;
            let late = service.keep_lease(id, &options()).await;
            assert_eq!(late.err().map(|error| error.code), Some(Code::LeaseNotFound));
        });
    }
}
