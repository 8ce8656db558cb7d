//! Tests that the checker accepts valid splits and merges, and rejects everything else.
use super::{Changes, Holder, RangeWatch, Step};
use troupe_types::range_change::Handover;
use troupe_types::{KeyRange, LogIndex, Merge, Region, RegionEpoch, RegionId, StoreId};

const STORE: StoreId = StoreId(1);
const HANDOVER: Handover =
    Handover { target: RegionId(2), target_version: 3, frozen_at: LogIndex(9) };

/// `keys` holds the start key and the end key, one letter each.
fn region(id: u64, keys: &'static str, version: u64) -> Region {
    Region {
        id: RegionId(id),
        range: KeyRange::new(&keys[..1], &keys[1..]),
        epoch: RegionEpoch { conf_ver: 1, version },
        peers: Vec::new(),
        merge: Merge::None,
    }
}

fn holders(shapes: &[Region]) -> Vec<Holder> {
    let holder = |shape: &Region| Holder {
        region: shape.id,
        range: shape.range.clone(),
        shape: Some(shape.clone()),
    };
    shapes.iter().map(holder).collect()
}

/// Feeds a watch the rows of one Store after each of its writes.
fn watched(writes: &[&[Region]]) -> (RangeWatch, Vec<Step>) {
    let (mut watch, mut before, mut steps) = (RangeWatch::default(), Vec::new(), Vec::new());
    for after in writes.iter().map(|shapes| holders(shapes)) {
        steps.extend(watch.written(STORE, &before, &after).into_iter().map(|(step, _)| step));
        before = after;
    }
    (watch, steps)
}

#[track_caller]
fn assert_finds(watch: &RangeWatch, text: &str) {
    assert!(watch.wrong().iter().any(|line| line.contains(text)), "{:?}", watch.wrong());
}

#[test]
fn a_split_and_a_merge_are_counted_once_however_often_they_are_applied() {
    let expecting = Merge::Expecting { source: RegionId(3), epoch: region(3, "mz", 2).epoch };
    let target = Region { merge: expecting, ..region(2, "am", 3) };
    let (mut watch, steps) = watched(&[
        &[region(2, "az", 1)],
        &[region(2, "am", 2), region(3, "mz", 2)],
        &[target.clone(), region(3, "mz", 2)],
        &[target.clone(), Region { merge: Merge::Frozen(HANDOVER), ..region(3, "mz", 3) }],
        &[target.clone(), Region { merge: Merge::Sealed(HANDOVER), ..region(3, "mz", 4) }],
        &[region(2, "az", 5)],
    ]);
    watch.written(StoreId(2), &holders(&[target]), &holders(&[region(2, "az", 5)]));
    assert_eq!(steps, [Step::Split, Step::Expect, Step::Freeze, Step::Seal, Step::Absorb]);
    assert_eq!(watch.wrong(), &[] as &[String]);
    assert_eq!(watch.changes(), Changes { splits: 1, merges: 1, cancelled: 0 });
}

#[test]
fn two_holders_of_a_key_are_found() {
    let (watch, _) = watched(&[&[region(2, "az", 1)], &[region(2, "az", 1), region(3, "mz", 2)]]);
    assert_finds(&watch, "holds keys twice");
}

#[test]
fn a_falling_version_is_found() {
    assert_finds(&watched(&[&[region(3, "mz", 7)], &[region(2, "az", 4)]]).0, "replaces");
}

#[test]
fn descriptors_that_contradict_each_other_are_found() {
    let sealed = Region { merge: Merge::Sealed(HANDOVER), ..region(2, "mz", 2) };
    for (first, second) in [
        (region(2, "az", 1), region(2, "mz", 2)),
        (region(2, "az", 2), region(2, "am", 2)),
        (region(2, "az", 2), region(3, "mz", 2)),
        (sealed, region(2, "mz", 3)),
    ] {
        assert_finds(&watched(&[&[first], &[], &[second]]).0, "contradicts");
    }
}

#[test]
fn a_parent_that_serves_after_its_child_is_found() {
    let mut watch = RangeWatch::default();
    watch.leased(&region(2, "az", 1));
    watch.leased(&region(3, "mz", 2));
    assert_eq!(watch.wrong(), &[] as &[String]);
    watch.leased(&region(2, "az", 1));
    assert_finds(&watch, "is served beside or after");
}

#[test]
fn a_frozen_region_that_serves_is_found() {
    let mut watch = RangeWatch::default();
    watch.leased(&Region { merge: Merge::Frozen(HANDOVER), ..region(3, "mz", 3) });
    assert_finds(&watch, "although it is frozen");
}

#[test]
fn routes_may_have_gaps_but_no_overlap() {
    let mut watch = RangeWatch::default();
    watch.routed(&[region(2, "ac", 2), region(3, "mp", 2), region(4, "pz", 2)]);
    assert_eq!(watch.wrong(), &[] as &[String]);
    watch.routed(&[region(2, "an", 1), region(3, "mz", 2)]);
    assert_finds(&watch, "PD routes to");
}
