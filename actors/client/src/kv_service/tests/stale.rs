//! Routing of stale reads.
use super::layout::toggle;
use super::*;
use troupe_types::Timestamp;
use troupe_types::key::txn_key;
use troupe_types::txn::{LockInfo, LockKind};

const AT: Timestamp = Timestamp(100);

fn stale(service: &KvService) -> CallOptions {
    CallOptions { consistency: Consistency::Stale { at: AT, oldest: AT }, ..options(service, 2000) }
}

/// Splits the only Region at `m`, and returns its descriptors before and after.
fn split(world: &Fake) -> (Region, Region) {
    let regions = &mut world.0.lock().unwrap().regions;
    let before = regions[0].0.clone();
    toggle(regions, &key("m"));
    (before, regions[0].0.clone())
}

#[actix::test]
async fn a_cached_route_that_is_older_than_the_local_replica_is_dropped() {
    let world = Fake::one_region();
    let service = world.service();
    service.raw_get(key("a"), &options(&service, 2000)).await.unwrap();
    let (_, left) = split(&world);
    world.0.lock().unwrap().local.push(left);
    service.raw_batch_get(vec![key("b"), key("x")], &stale(&service)).await.unwrap();
}

#[actix::test]
async fn a_local_replica_that_has_missed_a_split_is_passed_over() {
    let world = Fake::one_region();
    let (service, (whole, _)) = (world.service(), split(&world));
    world.0.lock().unwrap().local.push(whole);
    service.raw_batch_get(vec![key("b"), key("x")], &stale(&service)).await.unwrap();
}

/// Its transaction may have committed and been garbage-collected, and would then pass for rolled back.
#[actix::test]
async fn a_lock_on_a_follower_sends_the_read_to_the_leader() {
    let whole = Region { range: KeyRange::txn_space(), ..region(2, "", "", 1) };
    let world = Fake::new(vec![(whole, Some(peer(2)))]);
    let (service, key) = (world.service(), txn_key(0, b"k"));
    world.0.lock().unwrap().left_on_followers = Some(LockInfo {
        key: key.clone(),
        primary: key.clone(),
        start_ts: Timestamp(50),
        kind: LockKind::Put,
        ttl_ms: 1,
        txn_size: 1,
        for_update_ts: Timestamp::ZERO,
        min_commit_ts: Timestamp::ZERO,
        use_async_commit: false,
        secondaries: Vec::new(),
    });
    let (row, _) = service.txn_get(key, Some(AT), &stale(&service)).await.unwrap();
    assert_eq!((row, world.log()), (None, vec![(1, "read"), (2, "read")]));
}

#[actix::test]
async fn a_local_replica_that_has_missed_several_splits_is_passed_over() {
    let world = Fake::one_region();
    let (service, (whole, _)) = (world.service(), split(&world));
    toggle(&mut world.0.lock().unwrap().regions, &key("g"));
    world.0.lock().unwrap().local.push(whole);
    service.raw_batch_get(vec![key("b"), key("x")], &stale(&service)).await.unwrap();
}

#[actix::test]
async fn a_reverse_scan_passes_over_a_local_replica_whose_first_keys_have_split_off() {
    let world = Fake::one_region();
    let (service, (whole, _)) = (world.service(), split(&world));
    {
        let world = &mut *world.0.lock().unwrap();
        toggle(&mut world.regions, &key("g"));
        let mut first_two = world.regions.clone();
        first_two.retain(|(region, _)| !region.range.contains(&key("x")));
        world.pd_lags.push_back(first_two);
        world.local.push(whole);
    }
    service.raw_get(key("a"), &options(&service, 2000)).await.unwrap();
    let scan = ScanOptions { limit: 10, max_bytes: 1000, reverse: true, keys_only: false };
    service.raw_scan(range("", "z"), scan, &stale(&service)).await.unwrap();
}
