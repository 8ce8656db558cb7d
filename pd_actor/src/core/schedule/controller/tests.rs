//! Tests the order in which checkers see Regions.
use super::*;

/// Regression: with 1,000 Stores, the Regions with the highest ids were never examined.
#[test]
fn every_region_gets_its_turn_with_a_checker_that_stops_early() {
    const EXAMINED: usize = 13;
    for count in [40, 512] {
        let (mut backlog, mut timeouts) = (Backlog::default(), RepairTimeouts::default());
        timeouts.note(RegionId(7), Moment(1));
        let mut unseen: BTreeSet<RegionId> = (1..=count).map(RegionId).collect();
        unseen.iter().for_each(|region| backlog.new.push(*region));
        for _ in 0..1000 {
            let batch = backlog.take(false, &timeouts);
            assert_eq!(batch[0], SYSTEM_REGION);
            for region in &batch[..EXAMINED] {
                unseen.remove(region);
                backlog.new.push(*region);
            }
            backlog.put_back(&batch[EXAMINED..]);
        }
        assert_eq!(unseen, BTreeSet::new());
    }
}
