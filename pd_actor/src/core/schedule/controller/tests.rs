//! Tests the order in which checkers see Regions.
use super::*;

/// Regression: with 1,000 Stores, the Regions with the highest ids were never examined.
#[test]
fn every_region_gets_its_turn_with_a_checker_that_stops_early() {
    const EXAMINED: usize = 13;
    for (count, degraded) in [(40_u64, 0_u64), (512, 0), (512, 256)] {
        let push = |backlog: &mut Backlog, region: RegionId| {
            backlog.lane(region.get() > count - degraded).new.push(region);
        };
        let (mut backlog, mut timeouts) = (Backlog::default(), RepairTimeouts::default());
        timeouts.note(RegionId(7), Moment(1));
        let mut unseen: BTreeSet<RegionId> = (1..=count).map(RegionId).collect();
        unseen.iter().for_each(|region| push(&mut backlog, *region));
        for _ in 0..1000 {
            let batch = backlog.take(false, &timeouts);
            assert_eq!(batch[0], SYSTEM_REGION);
            for region in &batch[..EXAMINED] {
                unseen.remove(region);
            }
            batch.iter().for_each(|region| push(&mut backlog, *region));
            backlog.stops_early = true;
        }
        assert_eq!(unseen, BTreeSet::new());
    }
}

#[test]
fn degraded_regions_come_first_and_leave_room_for_the_others() {
    let mut backlog = Backlog::default();
    (1..10_000).for_each(|id| backlog.others.new.push(RegionId(id)));
    (10_000..20_000).for_each(|id| backlog.degraded.new.push(RegionId(id)));
    let expected: Vec<RegionId> =
        (1..2).chain(10_000..10_256).chain(2..257).map(RegionId).collect();
    assert_eq!(backlog.take(false, &RepairTimeouts::default()).to_vec(), expected);
}

/// Regression: after one early stop, a few degraded Regions hardly ever came first.
#[test]
fn degraded_regions_mostly_come_first_although_checkers_stop_early() {
    let mut backlog = Backlog { stops_early: true, ..Backlog::default() };
    let comes_first = |_: &u32| {
        (2..258).for_each(|id| backlog.others.new.push(RegionId(id)));
        (1000..1005).for_each(|id| backlog.degraded.new.push(RegionId(id)));
        backlog.take(false, &RepairTimeouts::default())[0] >= RegionId(1000)
    };
    let rounds = (0..200).filter(comes_first).count();
    assert!((120..180).contains(&rounds), "first in {rounds} of 200 rounds");
}
