//! Tests when absent replicas are announced, and whom a notice wakes.
use super::*;
use crate::store::core::{Addressee, addressee};
use std::sync::Arc;
use troupe_types::{KeyRange, Merge, Region, Term};

fn turn(absent: &mut AbsentReplicas, now: u64, limit: usize) -> Vec<u64> {
    absent.next_turn(Moment(now), limit, |_| true).into_iter().map(RegionId::get).collect()
}

#[test]
fn a_replica_is_announced_from_its_first_due_time_until_it_runs() {
    let mut absent = AbsentReplicas::default();
    absent.add(RegionId(7), Moment(10));
    absent.add(RegionId(7), Moment(20));
    assert!(turn(&mut absent, 9, 8).is_empty());
    assert_eq!([turn(&mut absent, 10, 8), turn(&mut absent, 11, 8)], [[7], [7]]);
    assert!(absent.next_turn(Moment(12), 8, |_| false).is_empty());
    assert!(turn(&mut absent, 13, 8).is_empty());
}

#[test]
fn replicas_that_stay_absent_do_not_crowd_out_the_others() {
    let mut absent = AbsentReplicas::default();
    (1..=5).for_each(|id| absent.add(RegionId(id), Moment(0)));
    let turns = [(); 4].map(|()| turn(&mut absent, 0, 2));
    assert_eq!(turns, [[1, 2], [3, 4], [5, 1], [2, 3]]);
}

#[test]
fn a_notice_names_no_replica_and_ends_no_pledge() {
    let notice = notice(ClusterId(1), RegionId(7), (StoreId(1), StoreId(2)));
    assert!(is_notice(&notice));
    assert_eq!(addressee(PeerId(1), &notice), Addressee::Nobody);
    assert_eq!((notice.note, &notice.start), (PledgeNote::None, &None));
    assert!(!is_notice(&RaftEnvelope { to: Peer::voter(PeerId(1), StoreId(2)), ..notice }));
}

#[test]
fn a_notice_wakes_only_the_followers_or_the_leader_of_the_absent_replica() {
    let peer = |n| Peer::voter(PeerId(100 + n), StoreId(n));
    let region = Arc::new(Region {
        id: RegionId(7),
        range: KeyRange::default(),
        epoch: RegionEpoch::INITIAL,
        peers: (1..=3).map(peer).collect(),
        merge: Merge::None,
    });
    let heeded_stores = |leader: Option<Peer>| {
        let region = region.clone();
        let delegate = Delegate { region, term: Term(6), leader, may_serve: false, halted: false };
        Vec::from_iter((2..=4).filter(|store| concerns(peer(1).id, &delegate, StoreId(*store))))
    };
    assert_eq!(heeded_stores(Some(peer(1))), [2, 3]);
    assert_eq!(heeded_stores(Some(peer(2))), [2]);
    assert!(heeded_stores(None).is_empty());
}
