//! A node's estimate of the cluster's time.
use super::*;

/// Regression: the estimate included the timestamp request's latency, so imported rows were dropped
/// as expired.
#[test]
fn the_estimated_time_is_never_ahead_of_the_oracle() {
    crate::testing::run(|env| async move {
        let world = World::new();
        let service = world.service_in(env.clone());
        world.engine.lock().unwrap().pd_takes = Duration::from_secs(5);
        let now = service.timestamp(&options(&service, 10_000)).await.unwrap();
        assert_eq!(service.cluster_time().get(), now.physical_ms());
        env.spawner.sleep(Duration::from_secs(2)).await;
        assert_eq!(service.cluster_time().get(), now.physical_ms() + 2_000);
    });
}

/// Regression: after a jump of PD's clock, stale reads were older than their bound.
#[test]
fn another_nodes_timestamp_reveals_a_jump_of_the_oracle() {
    crate::testing::run(|env| async move {
        let service = World::new().service_in(env);
        let before = service.timestamp(&options(&service, 10_000)).await.unwrap();
        service.observe(Timestamp::compose(before.physical_ms() + 60_000, 0));
        service.observe(before);
        assert_eq!(service.age_of(before), Duration::from_secs(60));
    });
}
