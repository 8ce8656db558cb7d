//! Lanes never overlap with each other or with PD's timestamps, and PD stays ahead of them.
use super::*;
use troupe_types::Timestamp;
use troupe_types::pd::MAX_TIMESTAMP_BATCH;
use troupe_types::pd::homes::{GeoReply, GeoRequest};
use troupe_types::pd::lanes::{LANES, LaneGrant, PD_PACE};

fn request(node: u64) -> PdRequest {
    GeoRequest::Lane { node: NodeId(node) }.into()
}

fn grant(pd: &mut Bench, node: u64) -> LaneGrant {
    let Ok(PdReply::Geo(reply)) = pd.ask(request(node)) else { panic!("no lane") };
    let GeoReply::Lane(grant) = *reply else { panic!("unexpected {reply:?}") };
    grant
}

fn take(pd: &mut Bench, count: u32) -> Timestamp {
    let Ok(PdReply::Timestamps { last, .. }) = pd.ask(PdRequest::Timestamps { count }) else {
        panic!("no timestamp")
    };
    last
}

fn issuing() -> Bench {
    let mut pd = Bench::first(1, 1);
    take(&mut pd, 1);
    pd
}

#[test]
fn pd_leaves_the_granted_lanes_alone() {
    let mut pd = issuing();
    assert!((0..3).any(|_| take(&mut pd, MAX_TIMESTAMP_BATCH).is_in_lane()));
    assert!(!grant(&mut pd, 1).from.is_in_lane());
    assert!((0..20).all(|_| !take(&mut pd, MAX_TIMESTAMP_BATCH).is_in_lane()));
}

#[test]
fn pd_keeps_its_pace_until_the_grant_ends_although_its_wall_clock_stands_still() {
    let mut pd = issuing();
    let LaneGrant { from, until_ms, .. } = grant(&mut pd, 1);
    pd.now = pd.now.after(PD_PACE * 7);
    assert_eq!(take(&mut pd, 1).physical_ms(), from.physical_ms() + 7);
    pd.now = pd.now.after(Duration::from_secs(60));
    assert_eq!(take(&mut pd, 1).physical_ms(), until_ms);
}

#[test]
fn a_grant_waits_for_its_bound_and_a_new_leader_starts_beyond_it() {
    let mut old = issuing();
    old.pass(Duration::from_millis(1500));
    old.holds_writes = true;
    let asked = old.send(request(1));
    assert!(!old.replies.contains_key(&asked));
    old.holds_writes = false;
    old.release();
    let until_ms = grant(&mut old, 1).until_ms;
    let mut new = Bench::new(2, &old.rows, None);
    new.unix.0 -= 3_600_000;
    new.lead();
    assert!(take(&mut new, 1).physical_ms() >= until_ms);
}

#[test]
fn a_lane_passes_to_another_node_only_after_its_grant() {
    let mut pd = issuing();
    let grants = Vec::from_iter((0..LANES).map(|node| grant(&mut pd, node)));
    assert_eq!(BTreeSet::from_iter(grants.iter().map(|it| it.lane)).len(), grants.len());
    assert_eq!(pd.code(request(LANES)), "TOO_LARGE");
    assert_eq!(grant(&mut pd, 7).lane, grants[7].lane);
    pd.pass(Duration::from_secs(10));
    take(&mut pd, 1);
    assert!(grant(&mut pd, LANES).from.physical_ms() >= grants[0].until_ms);
}
