//! Tests which Regions take the link for bulk.
use super::*;

#[test]
fn a_region_stays_with_the_bulk_until_it_has_been_quiet() {
    let mut regions = BulkRegions::default();
    let steps = [(1, 9, 0), (1, BULK_BYTES, 1), (2, 9, 2), (1, 9, 10), (1, 9, 12)];
    let at = |seconds| Moment(0).after(Duration::from_secs(seconds));
    let taken = steps.map(|(id, bytes, second)| regions.is_bulk(RegionId(id), bytes, at(second)));
    assert_eq!(taken, [false, true, false, true, false]);
}
