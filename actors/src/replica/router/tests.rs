//! Tests of lease reads: the order in which the delegate, lease and clock are checked.
use super::RegionView;
use crate::replica::region_peer::core::Delegate;
use crate::runtime::env::Clock;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_storage::engine::memory::MemoryEngine;
use troupe_types::{KeyRange, Merge, Moment, Region, RegionEpoch, RegionId, Term, UnixMillis};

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
