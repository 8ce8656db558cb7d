//! Tests the order in which lease reads check the delegate, lease and clock, and the leases of sleepers.
use super::RegionView;
use super::tenures::SleepingLeaders;
use crate::region_peer::core::Delegate;
use crate::support::core::Supporter;
use crate::support::{Backing, SharedSupport, SupportView};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_runtime::env::Clock;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_types::raft_message::DiskRoom;
use troupe_types::support::SupportEpoch;
use troupe_types::{KeyRange, Merge, Moment, Region, RegionEpoch, RegionId, Term, UnixMillis};
use troupe_types::{Peer, PeerId, StoreId};

fn delegate(term: u64, may_serve: bool) -> Delegate {
    let region = Region {
        id: RegionId(7),
        range: KeyRange::default(),
        epoch: RegionEpoch::INITIAL,
        peers: Vec::new(),
        merge: Merge::None,
    };
    Delegate { region: region.into(), term: Term(term), leader: None, may_serve, halted: false }
}

/// A clock that advances by `step` each time it is read.
struct SteppingClock {
    now: AtomicU64,
    step: u64,
}

impl Clock for SteppingClock {
    fn now(&self) -> Moment {
        Moment(self.now.fetch_add(self.step, Ordering::SeqCst))
    }

    fn unix(&self) -> UnixMillis {
        UnixMillis(0)
    }
}

fn reads(view: &RegionView, now: u64, step: u64) -> bool {
    let clock = SteppingClock { now: AtomicU64::new(now), step };
    view.lease_snapshot(&MemoryEngine::new(), &clock).is_some()
}

#[test]
fn a_lease_is_valid_strictly_before_its_expiry() {
    let view = RegionView::default();
    assert!(!reads(&view, 0, 0), "nothing is published");
    view.publish(delegate(6, true));
    assert!(!reads(&view, 0, 0), "no lease");
    view.set_lease(Moment(100));
    for (now, good) in [(0, true), (99, true), (100, false), (5000, false)] {
        assert_eq!(reads(&view, now, 0), good, "at {now}");
        assert_eq!(view.leads(Moment(now)), good, "at {now}");
    }
}

/// B1: the process stalls between checking the lease and taking the snapshot.
#[test]
fn a_leader_that_stalled_past_its_lease_does_not_read() {
    let view = RegionView::default();
    view.publish(delegate(6, true));
    view.set_lease(Moment(100));
    assert!(reads(&view, 90, 9));
    assert!(!reads(&view, 90, 10));
}

#[test]
fn a_delegate_that_may_not_serve_revokes_the_lease() {
    let view = RegionView::default();
    view.publish(delegate(6, true));
    view.set_lease(Moment(100));
    view.publish(delegate(7, false));
    assert!(!reads(&view, 0, 0));
    view.publish(delegate(7, true));
    assert!(!reads(&view, 0, 0), "the old lease stays revoked");
    view.set_lease(Moment(100));
    assert!(reads(&view, 0, 0));
    view.close();
    assert!(view.delegate().is_none() && !reads(&view, 0, 0));
}

/// Returns the view of a leader on Store 1, whose only follower has pledged in epoch 1.
fn backed_by(follower: u64, support: &SharedSupport) -> RegionView {
    let members = [1, follower]
        .map(|it| (Peer::voter(PeerId(it), StoreId(it)), Some(SupportEpoch(1))))
        .into();
    let view = RegionView::new(support.clone());
    view.publish(delegate(6, true));
    view.set_backing(Arc::new(Backing { leader: StoreId(1), members }));
    view
}

/// Lets Stores 2 and 3 give support, each in an epoch and until a moment.
fn grant(support: &SharedSupport, grants: [(u64, u64); 2]) {
    let supporter = |(epoch, until)| Supporter {
        epoch: SupportEpoch(epoch),
        is_outdated: false,
        until: Moment(until),
        is_heard: true,
        heard_at: Moment(0),
        reaches_us: true,
        misses: Vec::new(),
        room: DiskRoom::PLENTY,
        is_stalled: false,
    };
    let supporters = [2, 3].map(StoreId).into_iter().zip(grants.map(supporter)).collect();
    support.store(Arc::new(SupportView { supporters, ..SupportView::default() }));
}

#[test]
fn a_sleeping_leader_is_named_only_when_it_gains_or_loses_its_lease() {
    let (support, mut leaders) = (SharedSupport::default(), SleepingLeaders::default());
    let mut survey = |added: Option<u64>, grants, now| {
        added.inspect(|id| leaders.add(RegionId(*id), &backed_by(*id, &support)));
        grant(&support, grants);
        let count = leaders.with_lease(Moment(now)).count;
        (leaders.take_changed(Moment(now)).iter().map(|it| it.get()).collect::<Vec<_>>(), count)
    };
    assert_eq!(survey(Some(2), [(1, 10), (1, 10)], 1), (vec![2], 1));
    assert_eq!(survey(Some(3), [(1, 20), (1, 20)], 2), (vec![3], 2));
    assert_eq!(survey(None, [(1, 30), (1, 20)], 19), (vec![], 2));
    assert_eq!(survey(None, [(1, 30), (1, 20)], 20), (vec![3], 1), "support has expired");
    assert_eq!(survey(None, [(1, 30), (1, 30)], 21), (vec![3], 2), "and is renewed");
    assert_eq!(
        survey(None, [(2, 30), (1, 30)], 22),
        (vec![2], 1),
        "the pledge is for an older epoch"
    );
}
