//! Routing and raw commands while Regions split and merge.
use super::layout::{Churn, toggle};
use super::*;

/// Returns one Region, led by Store 2, and a service that has its route.
async fn one_known_region() -> (Fake, KvService) {
    let world = Fake::one_region();
    let service = world.service();
    service.raw_get(key("a"), &options(&service, 5000)).await.unwrap();
    world.0.lock().unwrap().log.clear();
    (world, service)
}

fn change_at(world: &Fake, cut: &str) {
    toggle(&mut world.0.lock().unwrap().regions, &key(cut));
}

#[actix::test]
async fn children_and_their_leaders_are_found_without_pd() {
    let (world, service) = one_known_region().await;
    change_at(&world, "m");
    for name in ["z", "a"] {
        service.raw_get(key(name), &options(&service, 5000)).await.unwrap();
    }
    assert_eq!(world.log(), [(2, "read"); 3], "one rejection, then the right Store every time");
    assert_eq!(world.0.lock().unwrap().pd_calls, 1);
}

/// A new leader of PD lists a Region from its standby copy, but does not look it up by id until it has reported.
#[actix::test]
async fn the_leader_of_a_known_region_is_found_without_pd() {
    let world = Fake::one_region();
    let (service, region) = (world.service(), world.0.lock().unwrap().regions[0].0.clone());
    let leader = service.find_leader(&region, &options(&service, 5000)).await.unwrap();
    assert_eq!(leader.store.get(), 2);
}

#[actix::test]
async fn an_older_descriptor_from_a_lagging_replica_is_ignored() {
    let (world, service) = one_known_region().await;
    change_at(&world, "m");
    service.raw_get(key("a"), &options(&service, 5000)).await.unwrap();
    let world = world.script([region_error(RegionError::epoch_not_match(&region(2, "", "", 1)))]);
    world.0.lock().unwrap().log.clear();
    for name in ["a", "z"] {
        service.raw_get(key(name), &options(&service, 5000)).await.unwrap();
    }
    assert_eq!(world.log(), [(2, "read"); 3], "neither route was lost");
}

#[actix::test]
async fn a_write_outlasts_a_frozen_source_and_a_lagging_pd() {
    let (world, service) = one_known_region().await;
    change_at(&world, "m");
    let (_, source) = service.raw_get(key("z"), &options(&service, 5000)).await.unwrap();
    let before = world.0.lock().unwrap().regions.clone();
    change_at(&world, "m");
    world.0.lock().unwrap().pd_lags.extend([before, Vec::new()]);
    let frozen = RegionError::NotReady { region: source.region, why: NotReadyReason::Merging };
    let world = world.script([region_error(frozen)]);
    let outcome = service.raw_write(vec![put("z")], &options(&service, 5000)).await;
    assert_eq!(outcome.served_by.unwrap().region, RegionId(2));
    assert!(world.0.lock().unwrap().pd_lags.is_empty());
}

/// A replica of the child may have applied the parent's read index and still miss recent writes.
#[actix::test]
async fn a_follower_read_gets_a_new_read_index_after_a_split() {
    let (world, service) = one_known_region().await;
    world.0.lock().unwrap().churn = Churn { after: 1, gap: 0, cuts: [key("m")].into() };
    let o = CallOptions { consistency: Consistency::Follower, ..options(&service, 5000) };
    service.raw_get(key("z"), &o).await.unwrap();
    let at_parent_then_child = [(2, "read_index"), (1, "read_at")].repeat(2);
    assert_eq!(world.log(), at_parent_then_child);
}

/// Runs `check` on a hundred keys for many schedules of splits and merges.
async fn under_churn(check: impl AsyncFn(&Fake, &KvService)) {
    for (after, gap) in (0..5).flat_map(|after| (0..3).map(move |gap| (after, gap))) {
        let world = four_regions();
        let cuts = ["10", "50", "60", "25", "10", "50", "90", "75"].map(key).into();
        world.0.lock().unwrap().churn = Churn { after, gap, cuts };
        check(&world, &world.service()).await;
        assert!(world.0.lock().unwrap().churn.cuts.len() < 8 || after >= 4, "nothing changed");
    }
}

fn hundred() -> Vec<String> {
    (0..100).map(|i| format!("{i:02}")).collect()
}

#[actix::test]
async fn batches_reach_every_key_once() {
    under_churn(async |world, service| {
        let names: Vec<String> = hundred().iter().map(|name| format!("{name}+")).collect();
        let o = options(service, 5000);
        let outcome = service.raw_write(names.iter().map(|name| put(name)).collect(), &o).await;
        assert_eq!((outcome.written, outcome.failed.len()), (100, 0));
        assert_eq!(world.0.lock().unwrap().store.raw_rows().len(), 200);
        let keys = names.iter().map(|name| key(name)).collect();
        let rows = service.raw_batch_get(keys, &o).await.unwrap();
        assert!(rows.into_iter().map(|row| row.unwrap().value).eq(names));
    })
    .await;
}

#[actix::test]
async fn scans_neither_skip_nor_repeat_a_key() {
    for reverse in [false, true] {
        under_churn(async |_, service| {
            let page = ScanOptions { limit: 17, max_bytes: 1 << 10, reverse, keys_only: false };
            let mut found = scan_all(service, page).await;
            if reverse {
                found.reverse();
            }
            assert_eq!(found, hundred());
        })
        .await;
    }
}

#[actix::test]
async fn range_commands_cover_every_key_once() {
    let calm = four_regions().service();
    let sum = calm.raw_checksum(range("", ""), &options(&calm, 5000)).await.unwrap();
    under_churn(async |_, service| {
        assert_eq!(
            service.raw_checksum(range("", ""), &options(service, 5000)).await.unwrap(),
            sum
        );
    })
    .await;
    under_churn(async |world, service| {
        let outcome = service.raw_delete_range(range("05", "95"), &options(service, 5000)).await;
        assert!(outcome.failed.is_empty());
        assert_eq!(world.0.lock().unwrap().store.raw_rows().len(), 10);
    })
    .await;
}
