//! A node's estimate of the cluster's time.
use super::*;
use crate::kv_service::{ServiceError, Staleness};
use troupe_types::request::Consistency;

/// Regression: the estimate included the timestamp request's latency, so imported rows were dropped
/// as expired.
#[test]
fn the_estimated_time_is_never_ahead_of_the_oracle() {
    troupe_runtime::testing::run(|env| async move {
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
    troupe_runtime::testing::run(|env| async move {
        let service = World::new().service_in(env);
        let before = service.timestamp(&options(&service, 10_000)).await.unwrap();
        service.observe(Timestamp::compose(before.physical_ms() + 60_000, 0));
        service.observe(before);
        assert_eq!(service.age_of(before), Duration::from_secs(60));
    });
}

/// Returns how old a read with a bound of an hour is, if it meets replicas that lag by `lags`
/// milliseconds in turn. The safe point is ten minutes old.
async fn age_of_stale_read(service: &KvService, now: u64, lags: &[u64]) -> Result<u64, Code> {
    let (options, bound) = (options(service, 10_000), Staleness::AtMost(Duration::from_secs(3600)));
    let read = async |at: Timestamp, options: CallOptions| {
        let Consistency::Stale { oldest, .. } = options.consistency else { panic!("not stale") };
        let mut resolved = lags.iter().map(|lag| Timestamp::compose(now - lag, 0));
        match resolved.find(|resolved| (oldest..at).contains(resolved)) {
            None if at.physical_ms() < now - 600_000 => {
                Err(ServiceError::new(Code::SnapshotGone, ""))
            }
            None => Ok(()),
            resolved => Err(ServiceError { resolved, ..ServiceError::new(Code::DataNotReady, "") }),
        }
    };
    let ((), at) = service.read_stale(bound, &options, read).await.map_err(|error| error.code)?;
    Ok(now.saturating_sub(at.physical_ms()))
}

/// Regression: both reads went back beyond the safe point, and failed.
#[test]
fn a_generous_bound_does_not_make_a_stale_read_older() {
    troupe_runtime::testing::run(|env| async move {
        let service = World::new().service_in(env);
        let now =
            service.timestamp(&options(&service, 10_000)).await.unwrap().physical_ms() + 7_200_000;
        service.observe(Timestamp::compose(now, 0));
        let many: Vec<u64> = (1..=100).map(|step| 1000 + step * 10).collect();
        assert!(matches!(age_of_stale_read(&service, now, &many).await, Ok(2000..3000)));
        assert_eq!(age_of_stale_read(&service, now, &[900_000, 1000]).await, Ok(1000));
    });
}
