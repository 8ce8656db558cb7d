//! Writes that wait for the previous entry of their Region.
use crate::cluster::{KEY, in_cluster, millis, plan, sleep};

/// Regression: if no message arrived, the writes waited until the next tick.
#[test]
fn writes_do_not_wait_long_for_an_entry_that_is_lost() {
    // At least one of these falls between two ticks.
    for offset in [0, 50] {
        in_cluster(plan(4_100), |cluster| async move {
            let region = cluster.region_of(KEY).await;
            let leader = cluster.wait_for_leader(region).await;
            cluster.put(leader, KEY, 1).await;
            sleep(millis(offset)).await;
            let before = cluster.status(leader, region).await.last_index.get();
            cluster.cut_off(leader);
            for value in 2..5 {
                let cluster = cluster.clone();
                actix_rt::spawn(
                    async move { cluster.write_at(leader, region, (KEY, value)).await },
                );
                sleep(millis(2)).await;
            }
            let entries = async || cluster.status(leader, region).await.last_index.get() - before;
            assert_eq!(entries().await, 2);
            sleep(millis(25)).await;
            assert_eq!(entries().await, 3);
        });
    }
}
