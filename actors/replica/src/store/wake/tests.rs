//! Tests the order and the pace at which replicas wake.
use super::*;

const PATIENCE: Duration = Duration::from_secs(1);

fn admit(queue: &mut WakeQueue, now: Moment) -> Vec<u64> {
    let mut woken = Vec::new();
    queue.admit(now, usize::MAX, |region| {
        woken.push(region.get());
        true
    });
    woken
}

/// Takes turns without delay from `from` until just before `to`, with nobody done.
fn pass(queue: &mut WakeQueue, from: Moment, to: Moment) {
    let turns = std::iter::successors(Some(from), |now| Some(now.after(LONGEST_TURN)));
    for turn in turns.take_while(|turn| *turn < to) {
        queue.settle(turn, (PATIENCE, 2), |_| Stage::Waking);
        assert_eq!(admit(queue, turn), [0; 0]);
    }
}

fn crowd(alarm: WakeReason) -> WakeQueue {
    let mut queue = WakeQueue::new(MAX_WAKING);
    (1..=1000).for_each(|id| queue.add(RegionId(id), alarm, Moment(0)));
    let places = if alarm == WakeReason::Follower { MAX_WAKING } else { MAX_RECENT_ELECTIONS };
    assert_eq!(admit(&mut queue, Moment(0)).len(), places);
    queue
}

#[test]
fn urgent_alarms_go_first_and_then_the_most_recently_used() {
    let mut queue = WakeQueue::new(MAX_WAKING);
    queue.add(RegionId(1), WakeReason::StandBy, Moment(9));
    queue.add(RegionId(2), WakeReason::Campaign, Moment(1));
    queue.add(RegionId(3), WakeReason::Campaign, Moment(5));
    queue.add(RegionId(4), WakeReason::Replay, Moment(0));
    assert_eq!(admit(&mut queue, Moment(10)), [4, 3, 2, 1]);
    assert!(!queue.is_busy());
}

#[test]
fn a_place_is_freed_by_an_election_or_by_time() {
    let mut queue = crowd(WakeReason::Campaign);
    let stage = |region: RegionId| if region.get() <= 2 { Stage::Done } else { Stage::Waking };
    queue.settle(Moment(1), (PATIENCE, 2), stage);
    assert_eq!(admit(&mut queue, Moment(1)).len(), 2);
    let (later, patience) = (Moment(0).after(RECENT / 2), RECENT / 2);
    pass(&mut queue, Moment(1), later);
    queue.settle(later, (patience, 2), |_| Stage::Waking);
    assert_eq!(admit(&mut queue, later).len(), MAX_RECENT_ELECTIONS - 2);
}

#[test]
fn slow_elections_make_way_for_more_until_all_places_are_taken() {
    let (mut queue, mut woken) = (crowd(WakeReason::Campaign), Vec::new());
    for turn in 1..=200 {
        let now = Moment(0).after(LONGEST_TURN * turn);
        queue.settle(now, (Duration::MAX, 2), |_| Stage::Waking);
        woken.extend(Some(admit(&mut queue, now).len()).filter(|count| *count > 0));
    }
    assert_eq!(woken, [48, 48, 48, 48, 16]);
}

#[test]
fn leaders_wake_for_their_followers_at_a_limited_rate() {
    let mut queue = crowd(WakeReason::Follower);
    queue.settle(Moment(1), (PATIENCE, 2), |_| Stage::Done);
    assert!(admit(&mut queue, Moment(1)).is_empty());
    let later = Moment(0).after(CATCH_UP);
    pass(&mut queue, Moment(1), later);
    queue.settle(later, (PATIENCE, 3), |_| Stage::Done);
    assert!(admit(&mut queue, later).is_empty(), "the pace is slower in a larger cluster");
    queue.settle(later, (PATIENCE, 2), |_| Stage::Done);
    assert_eq!(admit(&mut queue, later).len(), MAX_WAKING);
}

/// Regression: every leader woke for a Store that returned, and stayed awake for hours.
#[test]
fn leaders_that_owe_snapshots_keep_their_places_but_delay_no_election() {
    let mut queue = crowd(WakeReason::Follower);
    let later = Moment(0).after(CATCH_UP);
    pass(&mut queue, Moment(1), later);
    let stage = |region: RegionId| if region.get() > 1 { Stage::OwesEntries } else { Stage::Done };
    queue.settle(later, (PATIENCE, 2), stage);
    queue.add(RegionId(5000), WakeReason::StandBy, Moment(0));
    assert_eq!(admit(&mut queue, later), [5000, MAX_WAKING as u64 + 1]);
    assert!(queue.is_busy() && !queue.is_electing());
}

#[test]
fn a_postponed_leader_waits_until_the_others_have_had_their_turn() {
    let mut queue = WakeQueue::new(1);
    queue.add(RegionId(2), WakeReason::Follower, Moment(0));
    queue.postpone(RegionId(1));
    assert_eq!(admit(&mut queue, Moment(0)), [2]);
    assert!(queue.is_busy());
    let later = Moment(0).after(CATCH_UP);
    queue.settle(later, (PATIENCE, 2), |_| Stage::Done);
    assert_eq!(admit(&mut queue, later), [1]);
}

#[test]
fn a_change_during_a_search_causes_another() {
    let mut queue = WakeQueue::new(MAX_WAKING);
    queue.search_again();
    assert_eq!(queue.cursor(), Some(RegionId(0)));
    queue.searched(Some(RegionId(7)));
    queue.search_again();
    assert_eq!(queue.cursor(), Some(RegionId(7)));
    queue.searched(None);
    assert_eq!(queue.cursor(), Some(RegionId(0)));
    queue.searched(None);
    assert!(queue.cursor().is_none() && !queue.is_busy());
}

#[test]
fn an_overloaded_node_frees_no_places_by_time() {
    let (mut queue, late) = (crowd(WakeReason::Campaign), Moment(0).after(PATIENCE * 2));
    queue.settle(late, (PATIENCE, 2), |_| Stage::Waking);
    assert!(admit(&mut queue, late).is_empty());
}
