//! A follower read waited 200 ms if its entry was committed just after the leader's heartbeat had left.
use crate::cluster::{KEY, SECOND, in_cluster, millis, plan, sleep};
use tokio::time::Instant;
use troupe_tests::sim::world::World;
use troupe_types::ReadCommand;
use troupe_types::request::{RegionBody, RegionReply};

#[test]
fn a_follower_asks_for_the_commit_that_a_reader_waits_for() {
    in_cluster(plan(1), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        sleep(2 * SECOND).await;
        for value in 1..10 {
            cluster.put(leader, KEY, value).await;
            let applied = cluster.world.replicas()[&region].iter().map(|it| it.applied).max();
            let command = ReadCommand::RawGet { keys: vec![World::key(KEY)], max_bytes: 1 << 20 };
            let body = RegionBody::ReadAt { command, index: applied.unwrap() };
            let began = Instant::now();
            let reply = cluster.serve(cluster.others(leader)[0], (region, body), SECOND).await;
            assert!(matches!(reply, Ok(RegionReply::ReadAt { .. })), "{reply:?}");
            assert!(began.elapsed() < millis(30), "the read took {:?}", began.elapsed());
        }
    });
}
