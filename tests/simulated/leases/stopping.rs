//! A Store that stops leaves no write with an unknown outcome.
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use futures::future::join_all;
use std::cell::Cell;
use std::time::Duration;
use troupe_actors::replica::store::StoreMessage;
use troupe_actors::runtime::cell::ReplyTo;
use troupe_tests::sim::filters::Verdict;
use troupe_types::NodeId;

async fn stop(cluster: &Cluster, node: NodeId, within: Duration) {
    let store = cluster.world.with_life(node, |life| life.store.clone()).unwrap();
    let (reply, stopped) = ReplyTo::channel();
    assert!(store.mailbox.tell(StoreMessage::StopStore { within, reply }).is_ok());
    stopped.await.unwrap();
}

/// Stops a leader that has no time for a hand-over, while `verdict` holds up a forwarded write.
fn stop_during_a_write(verdict: Verdict, is_acknowledged: bool) {
    in_cluster(plan(1), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        let gateway = cluster.others(leader)[0];
        cluster.put(gateway, KEY, 1).await;
        cluster.world.net.add_filter(move |seen| {
            if seen.region == region { verdict.clone() } else { Verdict::Deliver }
        });
        let stopping = async {
            sleep(millis(100)).await;
            let stopped = tokio::time::timeout(5 * SECOND, stop(&cluster, leader, Duration::ZERO));
            stopped.await.expect("the Store stops");
        };
        let (written, ()) = tokio::join!(cluster.try_put(gateway, (KEY, 2), 20 * SECOND), stopping);
        assert_eq!(written.is_ok(), is_acknowledged, "{written:?}");
    });
}

#[test]
fn a_stopping_store_finishes_its_open_writes() {
    stop_during_a_write(Verdict::Delay(200), true);
}

#[test]
fn a_write_that_cannot_commit_does_not_keep_a_store_from_stopping() {
    stop_during_a_write(Verdict::Drop, false);
}

#[test]
fn a_rolling_restart_fails_no_forwarded_write() {
    in_cluster(plan(2), |cluster| async move {
        let cluster = &*cluster;
        for node in cluster.world.ids() {
            let (gateway, is_back) = (cluster.others(node)[0], &Cell::new(false));
            let writers = join_all((0..4).map(|key| async move {
                while !is_back.get() {
                    cluster.try_put(gateway, (key, 1), 5 * SECOND).await.unwrap();
                    sleep(millis(50)).await;
                }
            }));
            let restart = async {
                sleep(millis(200)).await;
                stop(cluster, node, 5 * SECOND).await;
                // The simulated network has no streams to drain.
                sleep(millis(500)).await;
                cluster.world.crash(node, 0);
                cluster.world.start(node);
                sleep(SECOND).await;
                is_back.set(true);
            };
            tokio::join!(writers, restart);
        }
    });
}
