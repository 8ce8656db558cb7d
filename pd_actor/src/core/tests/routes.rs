//! Checks the per-Store counts against a full scan.
use super::*;
use crate::core::routes::Routes;
use troupe_types::key::raw_key;

/// The counts match the routes as Regions split, merge, move and change leaders.
#[test]
fn per_store_counts_match_the_routes() {
    let mut routes = Routes::default();
    let mut random = 1_u64;
    let mut roll = |sides: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % sides
    };
    let everything = KeyRange::raw_space();
    let mut most = 0;
    for version in 1..2000 {
        let start = roll(20);
        let byte = |n: u64| [u8::try_from(n).unwrap()];
        let range = KeyRange::new(raw_key(0, &byte(start)), raw_key(0, &byte(start + 1 + roll(5))));
        let first = 1 + roll(6);
        let mut region = region(10 + roll(20), range, &[first, first + 1, first + 2]);
        region.epoch = RegionEpoch { conf_ver: 1, version };
        routes.report(&report(&region, first + roll(3)), 200, Moment(version));

        let known: Vec<_> = routes.within(&everything).collect();
        most = most.max(known.len());
        for store in (1..10).map(StoreId) {
            let holds = known.iter().filter(|route| route.region.peer_on(store).is_some());
            assert_eq!(routes.tally(store).replicas, i64::try_from(holds.count()).unwrap());
            let leads = known.iter().filter(|route| route.leader.unwrap().store == store);
            assert_eq!(routes.tally(store).leaders, i64::try_from(leads.count()).unwrap());
        }
    }
    assert!(most > 3, "{most} Regions at once");
}
