//! Tests of the steps of splits and merges, and of the range map.
use super::change::{apply, merge_refusal, refusal, target_step};
use super::{Holder, Phase, RangeMap};
use troupe_types::range_change::{Child, RangeChange};
use troupe_types::{
    KeyRange, LogIndex, Merge, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId,
};

/// Returns a Region of the raw key space, whose keys start with `r`.
fn region(id: u64, (start, end): (&str, &str), version: u64) -> Region {
    let range = KeyRange::new(format!("r{start}"), format!("r{end}"));
    let peers = (1..=3).map(|n| Peer::voter(PeerId(id * 10 + n), StoreId(n))).collect();
    let epoch = RegionEpoch { conf_ver: 1, version };
    Region { id: RegionId(id), range, epoch, peers, merge: Merge::None }
}

fn split(starts: &[&str]) -> RangeChange {
    let child = |(start, id): (&&str, u64)| Child {
        id: RegionId(id),
        start: format!("r{start}").into(),
        peers: (1..=3).map(|n| PeerId(id * 10 + n)).collect(),
    };
    RangeChange::Split { children: starts.iter().zip(20..).map(child).collect() }
}

fn after(region: &Region, change: &RangeChange) -> Region {
    assert_eq!(refusal(region, change), None, "{change:?}");
    apply(region, change, LogIndex(9)).0
}

#[test]
fn a_split_leaves_the_leftmost_part_to_the_parent() {
    let (parent, children) = apply(&region(7, ("a", "z"), 3), &split(&["g", "p"]), LogIndex(9));
    assert_eq!(parent, region(7, ("a", "g"), 4));
    assert_eq!(children, [region(20, ("g", "p"), 4), region(21, ("p", "z"), 4)]);
}

#[test]
fn invalid_splits_are_refused() {
    let mut parent = region(7, ("b", "y"), 3);
    for starts in [&[][..], &["b"], &["a"], &["y"], &["p", "g"], &["g", "g"]] {
        assert!(refusal(&parent, &split(starts)).is_some(), "{starts:?}");
    }
    assert!(refusal(&region(1, ("b", "y"), 3), &split(&["g"])).is_some(), "the system Region");
    assert!(refusal(&region(20, ("b", "y"), 3), &split(&["g"])).is_some(), "the parent's id");
    for peers in [[0, 1, 2], [1, 1, 2]] {
        let child = Child { id: RegionId(20), start: "g".into(), peers: peers.map(PeerId).into() };
        assert!(refusal(&parent, &RangeChange::Split { children: vec![child] }).is_some());
    }
    parent.peers.pop();
    assert!(refusal(&parent, &split(&["g"])).is_some(), "too many replica ids");
}

#[test]
fn only_aligned_neighbours_are_merged() {
    let (target, source) = (region(7, ("a", "m"), 3), region(8, ("m", "z"), 9));
    assert_eq!(merge_refusal(&target, &source), None);
    assert!(merge_refusal(&source, &target).is_some());
    for peer in [Peer::voter(PeerId(99), StoreId(4)), Peer::learner(PeerId(83), StoreId(3))] {
        let mut source = source.clone();
        source.peers[2] = peer;
        assert!(merge_refusal(&target, &source).is_some(), "{peer:?}");
    }
}

/// B9: whichever of Seal and Cancel comes first decides, whatever the target has seen so far.
#[test]
fn the_source_decides_the_outcome_of_a_merge() {
    let source = region(8, ("m", "z"), 9);
    let expect = RangeChange::Expect { source: source.id, epoch: source.epoch };
    let target = after(&region(7, ("a", "m"), 3), &expect);
    assert!(refusal(&target, &split(&["g"])).is_some());
    let frozen = after(&source, &RangeChange::Freeze { target: target.id, target_version: 4 });
    for undecided in [&region(8, ("m", "z"), 8), &source, &frozen] {
        assert_eq!(target_step(&target, undecided), None);
    }
    let cancelled = after(&frozen, &RangeChange::Cancel);
    assert!(refusal(&cancelled, &RangeChange::Seal).is_some());
    assert_eq!(target_step(&target, &cancelled), Some(RangeChange::Release));

    let sealed = after(&frozen, &RangeChange::Seal);
    assert!(refusal(&sealed, &RangeChange::Cancel).is_some());
    let absorb = target_step(&target, &sealed).unwrap();
    assert_eq!(after(&target, &absorb), region(7, ("a", "z"), 12));

    // A replica that this merge left behind is never absorbed a second time.
    let later = after(&region(7, ("a", "m"), 13), &expect);
    assert!(refusal(&later, &absorb).is_some());
}

#[test]
fn a_target_stops_expecting_a_source_that_no_longer_exists() {
    let gone = region(8, ("m", "z"), 9);
    let expect = RangeChange::Expect { source: gone.id, epoch: gone.epoch };
    let target = after(&region(7, ("a", "m"), 13), &expect);
    assert_eq!(target_step(&target, &region(9, ("m", "z"), 13)), Some(RangeChange::Release));
    assert_eq!(target_step(&target, &region(6, ("m", "z"), 5)), None, "a leftover");
    assert_eq!(target_step(&target, &region(9, ("p", "z"), 13)), None, "not its neighbour");
}

fn map(regions: &[Region]) -> RangeMap {
    let mut map = RangeMap::default();
    regions.iter().for_each(|region| map.insert(Holder::new(region.clone(), Phase::Settled)));
    map
}

#[test]
#[should_panic(expected = "overlaps")]
fn a_key_never_has_two_holders() {
    map(&[region(8, ("m", "z"), 1), region(7, ("a", "n"), 1)]);
}

#[test]
fn a_snapshot_displaces_only_replicas_that_were_absorbed() {
    let map = map(&[region(7, ("a", "g"), 3), region(8, ("g", "m"), 5), region(9, ("p", "z"), 3)]);
    let displaced = |region| map.displaced_by(&region).ok();
    assert_eq!(displaced(region(7, ("a", "q"), 6)), Some(vec![RegionId(8), RegionId(9)]));
    assert_eq!(displaced(region(10, ("m", "p"), 1)), Some(Vec::new()));
    assert_eq!(displaced(region(7, ("a", "q"), 5)), None, "Region 8 is as new");
    assert_eq!(displaced(region(10, ("g", "m"), 9)), None, "Region 7 may still need Region 8");
    assert_eq!(displaced(region(10, ("h", "m"), 9)), None, "Region 8 has yet to split");
}

#[test]
fn neighbours_and_siblings_must_be_adjacent() {
    let all = [region(7, ("a", "g"), 3), region(8, ("g", "m"), 3), region(9, ("p", "z"), 3)];
    let map = map(&all);
    let neighbours = map.neighbours(RegionId(8));
    assert_eq!((neighbours.left.as_ref(), neighbours.right), (Some(&all[0]), None));
    assert_eq!(map.neighbours(RegionId(9)).left, None);
    assert_eq!(map.siblings(&all[0]).collect::<Vec<_>>(), [&all[1]]);
}
