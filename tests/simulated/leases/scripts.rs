//! Fixed schedules: the interleavings that random faults rarely reach, and what each event may cost.
//! A stale read fails any of them. Store 1 leads at first.
use raft::eraftpb::MessageType::{
    self, MsgAppendResponse, MsgHeartbeatResponse, MsgHup, MsgRequestPreVote, MsgRequestVote,
};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use troupe_actors::runtime::env::Clock;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_tests::leases::group::{Group, Packet, SUPPORT};
use troupe_tests::leases::store::{Job, Load, Store};
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::support::PledgeNote;
use troupe_types::{Moment, Peer, PeerId, StoreId, Term, UnixMillis};

/// An election timeout is then a fifth of the length of support, so only pledges protect a lease.
const TICK: u64 = 20;

fn is_election(kind: Option<MessageType>) -> bool {
    matches!(kind, Some(MsgRequestPreVote | MsgRequestVote))
}

pub fn asleep(members: (u64, u64)) -> Group {
    let mut group = Group::new(members, TICK);
    group.lose(|it| it.from != 1 && is_election(it.kind()));
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("sleep", 5 * SUPPORT, Group::is_asleep);
    group.lose(|_| false);
    group.run(SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
    group
}

fn term(group: &Group, id: u64) -> Term {
    group.store(id).delegate().unwrap().term
}

pub fn until_replaced(group: &mut Group, limit: u64) {
    group.until("another leader", limit, |it| it.leaseholder().is_some_and(|id| id != 1));
}

/// Leaves Store 1 with the support of Store 2 alone, and without Raft messages. Store 3 is free and
/// campaigns.
fn cut_off_but_supported_by_two(group: &mut Group) {
    group.lose(|it| it.touches(1) && (it.touches(3) || it.kind().is_some()));
    group.run(2 * SUPPORT);
    let Some(old) = group.sent.iter().rfind(|it| is_election(it.kind()) && it.to == 3) else {
        panic!("Store 1 has campaigned");
    };
    // A request for its vote makes Store 3 withdraw its support.
    group.deliver(old.clone());
    group.run(SUPPORT);
    let campaigns = |it: &Packet| it.from == 3 && is_election(it.kind());
    assert!(campaigns(group.sent.iter().rfind(|it| it.from == 3).unwrap()));
}

fn repeat(group: &mut Group, is_wanted: impl Fn(&Packet) -> bool) {
    let old: Vec<_> = group.sent.iter().filter(|it| is_wanted(it)).cloned().collect();
    assert!(!old.is_empty(), "there is something to repeat");
    old.into_iter().for_each(|packet| group.deliver(packet));
    group.run(3 * SUPPORT);
}

#[test]
pub fn a_late_vote_request_of_the_leader_frees_nobody() {
    let mut group = asleep((3, 0));
    cut_off_but_supported_by_two(&mut group);
    repeat(&mut group, |it| (it.from, it.to, it.kind()) == (1, 2, Some(MsgRequestVote)));
    assert_eq!(group.leaseholder(), Some(1));
}

#[test]
pub fn a_late_release_of_an_earlier_term_frees_nobody() {
    let mut group = asleep((3, 0));
    cut_off_but_supported_by_two(&mut group);
    let is_release = |it: &Packet| matches!(it.note(), PledgeNote::Released(_));
    repeat(&mut group, |it| (it.from, it.to) == (1, 2) && is_release(it));
    assert_eq!(group.leaseholder(), Some(1));
}

/// Regression: a crash made the Store repeat a split whose child had already pledged.
#[test]
fn a_pledged_child_does_not_campaign_at_once() {
    let mut group = Group::new((3, 0), TICK);
    group.lose(|it| is_election(it.kind()) && (it.from != 1 || it.to == 2));
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("sleep", 5 * SUPPORT, Group::is_asleep);
    cut_off_but_supported_by_two(&mut group);
    group.start(2);
    group.on(2, Store::campaign_at_once);
    group.run(3 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
}

/// Regression: as above, but the child had renewed a timed lease, which leaves nothing on disk.
#[test]
fn a_child_that_has_a_leader_does_not_campaign_at_once() {
    let mut group = Group::new((3, 0), 100);
    group.on(3, Store::use_older_build);
    group.lose(|it| is_election(it.kind()) && (it.from != 1 || it.to == 2));
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("a timed lease", 5 * SUPPORT, |it| it.leaseholder() == Some(1));
    group.run(SUPPORT);
    group.lose(|it| it.touches(1) && it.touches(3) || it.from == 3 && is_election(it.kind()));
    group.run(3 * SUPPORT);
    group.write(1);
    group.run(10);
    group.lose(|it| it.touches(1));
    group.start(2);
    group.on(2, Store::campaign_at_once);
    until_replaced(&mut group, 5 * SUPPORT);
}

#[test]
pub fn a_pledge_outlives_a_rise_of_the_term() {
    let mut group = asleep((3, 0));
    cut_off_but_supported_by_two(&mut group);
    group.run(SUPPORT);
    // Store 3 has reached a later term in a campaign of its own, and rejects an old one of Store 2.
    let mut late = group.sent.iter().rfind(|it| (it.from, it.to) == (3, 2)).unwrap().clone();
    let Load::Raft { message, .. } = &mut late.load else { unreachable!() };
    message.set_msg_type(MessageType::MsgRequestPreVoteResponse);
    (message.reject, message.term) = (true, term(&group, 2).next().get());
    group.deliver(late);
    group.run(3 * SUPPORT);
    assert!(term(&group, 2) > term(&group, 1));
    assert_eq!(group.leaseholder(), Some(1));
}

#[test]
pub fn a_withdrawal_that_a_crash_may_undo_frees_no_vote() {
    let mut group = asleep((3, 0));
    let is_stuck = |store, job| (store, job) == (2, Job::SavePromises);
    group.disks = Box::new(move |store, job| if is_stuck(store, job) { 60 * SUPPORT } else { 1 });
    group.lose(|it| it.touches(1));
    group.run(4 * SUPPORT);
    group.disks = Box::new(|_, _| 1);
    group.lose(|it| it.touches(1) && (it.touches(3) || it.kind().is_some()));
    group.start(2);
    group.run(3 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
}

#[test]
pub fn a_late_pledge_of_an_earlier_term_does_not_count() {
    let mut group = asleep((3, 0));
    let first = term(&group, 1);
    // Store 2 is freed by the new campaign, and is never asked to pledge again.
    group.lose(|it| (it.from, it.to) == (1, 2) && it.kind().is_some() && !is_election(it.kind()));
    group.start(1);
    group.run(SUPPORT);
    assert!(group.leaseholder() == Some(1) && term(&group, 1) > first);
    group.busy = Some(1);
    group.lose(|it| it.touches(1) && (it.touches(3) || it.kind().is_some()));
    repeat(&mut group, |it| it.from == 2 && matches!(it.note(), PledgeNote::Given { .. }));
    until_replaced(&mut group, 3 * SUPPORT);
}

#[test]
pub fn a_new_replica_does_not_inherit_the_pledge_of_its_predecessor() {
    let mut group = asleep((3, 0));
    let before = group.store(2).me.id;
    // The new replica cannot pledge while its Store's support has expired.
    group.lose(|it| (it.from, it.to) == (1, 2) && it.kind().is_none());
    group.run(2 * SUPPORT);
    group.replace_replica(1, 2, TICK);
    assert!(group.store(2).me.id > before);
    group.busy = Some(1);
    group.lose(|it| it.touches(1) && (it.touches(3) || it.kind().is_some()));
    until_replaced(&mut group, 3 * SUPPORT);
}

/// Regression: it rested without a lease, and so never released the voter that the others needed.
#[test]
pub fn a_leader_without_a_majority_frees_the_voter_that_it_still_reaches() {
    let mut group = asleep((5, 0));
    group.on(5, |store| store.crash(true));
    group.lose(|it| it.touches(1) && !it.touches(2));
    group.run(3 * SUPPORT);
    for _ in 0..5 * SUPPORT / TICK {
        group.write(3);
        group.run(TICK);
    }
    until_replaced(&mut group, SUPPORT);
}

#[test]
pub fn a_restart_does_not_cut_a_timed_lease_short() {
    let mut group = Group::new((3, 0), 100);
    group.lose(|it| it.from != 1 && is_election(it.kind()));
    for id in group.ids() {
        group.on(id, |store| store.support_length = Duration::ZERO);
        group.start(id);
    }
    group.run(5 * SUPPORT);
    group.lose(|it| it.touches(1) && it.touches(3));
    group.run(3 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
    group.lose(|it| it.touches(1));
    group.start(2);
    repeat(&mut group, |it| (it.from, it.to) == (3, 2) && is_election(it.kind()));
    until_replaced(&mut group, 3 * SUPPORT);
}

#[test]
pub fn nobody_pledges_to_a_leader_with_a_timed_lease() {
    let mut group = Group::new((3, 0), 100);
    // Store 1 gets support for a while, but never learns of it.
    group.on(1, |store| store.support_length *= 3);
    let is_answer = |it: &Packet| it.to == 1 && matches!(it.load, Load::Answer(..));
    group.lose(move |it| is_answer(it) || it.from != 1 && is_election(it.kind()));
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("a timed lease", 3 * SUPPORT, |it| it.leaseholder() == Some(1));
    group.lose(|it| {
        it.to == 1 && !matches!(it.kind(), Some(MsgAppendResponse | MsgHeartbeatResponse))
    });
    group.run(8 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
}

/// Returns a group that only Store 1 can lead, with an older build on Store 3.
fn partly_upgraded() -> Group {
    let mut group = Group::new((3, 0), TICK);
    group.on(3, Store::use_older_build);
    group.lose(|it| it.from != 1 && is_election(it.kind()));
    group
}

/// Regression: the leader had switched to pledges, which the older build never gives.
#[test]
fn a_replica_on_an_older_build_counts_towards_a_lease() {
    let mut group = partly_upgraded();
    group.ids().into_iter().for_each(|id| group.start(id));
    group.run(3 * SUPPORT);
    group.on(2, |store| store.crash(false));
    group.run(3 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
}

/// Regression: such a leader had no lease for the rest of its term.
#[test]
fn a_leader_returns_to_a_timed_lease_when_it_learns_of_an_older_build() {
    let mut group = partly_upgraded();
    [1, 2].into_iter().for_each(|id| group.start(id));
    group.until("a lease", 5 * SUPPORT, |it| it.leaseholder() == Some(1));
    group.run(2 * SUPPORT);
    let before = term(&group, 1);
    group.start(3);
    group.run(2 * SUPPORT);
    group.on(2, |store| store.crash(false));
    group.run(3 * SUPPORT);
    assert_eq!((group.leaseholder(), term(&group, 1)), (Some(1), before.next()));
}

/// Regression: it recovered its pledge to an earlier leader, and campaigned for that one's place.
#[test]
fn a_restarted_follower_does_not_campaign_during_a_timed_lease() {
    let mut group = Group::new((3, 1), 100);
    // Support then expires well within a timed lease.
    (1..=3).for_each(|id| group.on(id, |store| store.support_length /= 5));
    group.on(4, Store::use_older_build);
    group.lose(|it| it.from != 1 && is_election(it.kind()));
    [1, 2, 3].into_iter().for_each(|id| group.start(id));
    group.until("a lease by support", 20 * SUPPORT, |it| it.leaseholder() == Some(1));
    group.run(2 * SUPPORT);
    group.lose(|it| it.touches(1) || it.from == 3 && is_election(it.kind()));
    group.start(4);
    group.until("a timed lease", 20 * SUPPORT, |it| it.leaseholder() == Some(2));
    group.run(10 * SUPPORT);
    group.write(2);
    group.run(10);
    // Store 3 exchanges Raft messages only with Store 1, and support only with the others.
    group.lose(|it| match it.kind() {
        Some(_) => !(it.touches(1) && it.touches(3)),
        None => it.touches(1),
    });
    group.start(3);
    group.until("a new leader", 30 * SUPPORT, |it| it.leaseholder() == Some(3));
}

/// A clock that jumps by an hour each time it is read.
struct PausingClock(AtomicU64);

impl Clock for PausingClock {
    fn now(&self) -> Moment {
        Moment(self.0.fetch_add(3_600_000_000_000, Ordering::Relaxed))
    }

    fn unix(&self) -> UnixMillis {
        UnixMillis(0)
    }
}

#[test]
pub fn a_pause_during_a_read_ends_the_lease() {
    let group = asleep((3, 0));
    let (view, engine) = (group.store(1).view().unwrap(), MemoryEngine::new());
    let clock = PausingClock(group.store(1).now.0.into());
    assert!(view.lease_snapshot(&engine, &clock).is_none(), "stale read after a pause");
}

/// Replaces the voters on Stores 2 and 3 by those on 4 and 5, while Store 1 applies only the first
/// `applied` entries of that. Then only Stores 2 and 3 go on supporting Store 1.
fn replace_both_followers(applied: u64) {
    let mut group = asleep((3, 2));
    let peer = |id| group.store(id).me;
    let promoted = [4, 5].map(|id| PeerChange::AddVoter(Peer::voter(peer(id).id, peer(id).store)));
    let demoted =
        [2, 3].map(|id| PeerChange::AddLearner(Peer::learner(peer(id).id, peer(id).store)));
    let mut left = applied;
    group.disks = Box::new(move |store, job| match (store, job, left) {
        (1, Job::Apply, 0) => 60 * SUPPORT,
        (1, Job::Apply, before) => std::mem::replace(&mut left, before - 1),
        _ => 1,
    });
    group.admin(1, AdminCommand::ChangePeers { changes: [promoted, demoted].concat() });
    group.run(SUPPORT / 2);
    // Otherwise it would step down for lack of a quorum before anyone else is elected.
    group.busy = Some(1);
    // Stores 2 and 3 must not hear of the new leader.
    group.lose(|it| (it.from > 3) != (it.to > 3));
    group.until("a leader on Store 4 or 5", 5 * SUPPORT, |it| {
        it.leaseholder().is_some_and(|id| id > 3)
    });
}

#[test]
pub fn a_joint_configuration_needs_both_halves_for_a_lease() {
    replace_both_followers(1);
}

#[test]
pub fn former_voters_do_not_count_towards_a_lease() {
    replace_both_followers(2);
}

#[test]
fn an_idle_group_sends_nothing_and_keeps_its_lease_if_two_rounds_in_three_are_lost() {
    let mut group = asleep((3, 0));
    let (before, mut requests) = ((group.sent.len(), group.wakes()), [0; 16]);
    group.network = Box::new(move |it| {
        let count = &mut requests[usize::try_from(it.from * 4 + it.to).unwrap()];
        *count += u64::from(matches!(it.load, Load::Request(..)));
        (!matches!(it.load, Load::Request(..)) || *count % 3 == 0).then_some(1)
    });
    for _ in 0..20 * SUPPORT {
        group.run(1);
        assert_eq!(group.leaseholder(), Some(1));
    }
    assert_eq!((group.sent.len(), group.wakes()), before);
}

#[test]
pub fn one_cut_link_wakes_nobody() {
    let mut group = asleep((3, 0));
    let before = group.wakes();
    group.lose(|it| it.touches(1) && it.touches(2));
    group.run(5 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
    group.lose(|_| false);
    group.run(5 * SUPPORT);
    assert_eq!(group.wakes(), before);
}

#[test]
fn a_pause_of_the_whole_machine_deposes_nobody() {
    let mut group = asleep((3, 0));
    let before = group.wakes();
    group.paused =
        [(1, 200), (2, 0), (3, 0)].map(|(id, late)| (id, group.now + 5 * SUPPORT + late)).into();
    group.run(8 * SUPPORT);
    assert_eq!((group.leaseholder(), group.wakes()), (Some(1), before));
}

#[test]
pub fn a_dead_leader_is_replaced_in_one_election() {
    for (phase, delay) in (0..SUPPORT / 4).step_by(10).flat_map(|it| [(it, 20), (it, 45), (it, 70)])
    {
        let mut group = asleep((3, 0));
        group.network = Box::new(move |_| Some(delay));
        group.run(SUPPORT + phase);
        let before = term(&group, 1);
        group.on(1, |store| store.crash(true));
        until_replaced(&mut group, SUPPORT * 3 / 2 + 12 * (delay - 20));
        assert_eq!(term(&group, group.leaseholder().unwrap()), before.next());
    }
}

#[test]
fn restarts_of_the_followers_do_not_interrupt_the_lease() {
    let mut group = asleep((3, 0));
    for id in [2, 3, 2] {
        group.on(id, |store| store.crash(true));
        group.start(id);
        for _ in 0..2 * SUPPORT {
            group.run(1);
            assert_eq!(group.leaseholder(), Some(1));
        }
    }
}

#[test]
fn the_leader_resumes_at_once_after_a_restart_of_all_stores() {
    let mut group = asleep((3, 0));
    group.ids().into_iter().for_each(|id| group.on(id, |store| store.crash(true)));
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("the old leader", SUPPORT / 5, |it| it.leaseholder() == Some(1));
}

#[test]
pub fn a_leader_with_a_stuck_disk_is_replaced() {
    let mut group = asleep((3, 0));
    group.disks = Box::new(|store, _| if store == 1 { 60 * SUPPORT } else { 1 });
    until_replaced(&mut group, 3 * SUPPORT);
}

#[test]
fn a_leader_sleeps_while_the_disk_of_a_follower_is_stuck() {
    let mut group = asleep((3, 0));
    group.disks = Box::new(|store, _| if store == 1 { 60 * SUPPORT } else { 1 });
    until_replaced(&mut group, 3 * SUPPORT);
    group.disks = Box::new(|_, _| 1);
    group
        .until("sleep", 30 * SUPPORT, |group| [2, 3].iter().all(|id| group.store(*id).is_asleep()));
    group.until("the follower to catch up", 60 * SUPPORT, Group::is_asleep);
}

#[test]
fn a_leader_keeps_its_lease_if_all_disks_are_stuck() {
    let mut group = asleep((3, 0));
    group.disks = Box::new(|_, _| 60 * SUPPORT);
    group.run(5 * SUPPORT);
    assert_eq!(group.leaseholder(), Some(1));
}

#[test]
fn a_leader_that_hears_nothing_is_replaced() {
    let mut group = asleep((3, 0));
    group.lose(|it| it.to == 1);
    until_replaced(&mut group, 3 * SUPPORT);
}

#[test]
fn nobody_pledges_to_a_store_without_support() {
    let mut group = asleep((3, 0));
    group.lose(|it| it.from == 1 && it.kind().is_none() || is_election(it.kind()));
    for _ in 0..3 * SUPPORT / TICK {
        group.write(1);
        group.run(TICK);
    }
    group.on(1, |store| store.crash(true));
    group.lose(|_| false);
    until_replaced(&mut group, 2 * SUPPORT);
}

#[test]
pub fn a_follower_that_was_cut_off_catches_up() {
    let mut group = asleep((3, 0));
    group.lose(|it| it.touches(3) && it.touches(1));
    group.write(1);
    group.run(3 * SUPPORT);
    assert!(group.store(1).is_asleep() && !group.is_asleep());
    group.lose(|_| false);
    group.until("all to sleep", 2 * SUPPORT, Group::is_asleep);
}

#[test]
pub fn a_follower_that_forgot_the_commit_index_asks_for_it() {
    let mut group = asleep((3, 0));
    group.write(1);
    group.run(SUPPORT);
    group.on(2, |store| store.crash(false));
    group.start(2);
    group.until("all to sleep", SUPPORT, Group::is_asleep);
}

/// Makes the leader step down while its followers sleep, with only `gets_through` reaching them.
fn step_down_unnoticed(gets_through: MessageType) {
    let mut group = asleep((3, 0));
    let is_lost = move |it: &Packet, kind| it.to == 1 || it.from == 1 && kind != gets_through;
    group.lose(move |it| it.kind().is_some_and(|kind| is_lost(it, kind)));
    group.write(1);
    until_replaced(&mut group, 3 * SUPPORT);
}

#[test]
pub fn a_leader_that_steps_down_releases_its_voters() {
    step_down_unnoticed(MsgHup);
}

#[test]
pub fn the_campaign_of_a_former_leader_frees_its_voters() {
    step_down_unnoticed(MsgRequestPreVote);
}

/// Returns a sleeping group and its leader. An election timeout is several lengths of support, as by default.
fn asleep_with_long_timeouts() -> (Group, u64) {
    let mut group = Group::new((3, 0), SUPPORT / 2);
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("sleep", 60 * SUPPORT, Group::is_asleep);
    let leader = group.leaseholder().unwrap();
    (group, leader)
}

#[test]
pub fn voters_campaign_soon_if_their_leader_lets_go_without_a_successor() {
    let (mut group, leader) = asleep_with_long_timeouts();
    group.lose(move |it| it.touches(leader) && it.kind().is_some_and(|kind| kind != MsgHup));
    group.write(leader);
    let is_release =
        |it: &Packet| it.from == leader && matches!(it.note(), PledgeNote::Released(_));
    group.sent.clear();
    group.until("a release", 30 * SUPPORT, |it| it.sent.iter().any(is_release));
    let has_other = |it: &Group| it.leaseholder().is_some_and(|id| id != leader);
    group.until("another leader", 4 * SUPPORT, has_other);
}

#[test]
pub fn a_transfer_on_slow_disks_takes_one_election() {
    let (mut group, leader) = asleep_with_long_timeouts();
    let (before, next) = (term(&group, leader), leader % 3 + 1);
    group.disks = Box::new(|_, _| SUPPORT * 9 / 10);
    group.write(leader);
    group.run(3 * SUPPORT);
    let to = Peer::voter(PeerId(100 + next), StoreId(next));
    group.admin(leader, AdminCommand::TransferLeader { to });
    group.until("the successor", 10 * SUPPORT, |it| it.leaseholder() == Some(next));
    assert_eq!(term(&group, next), before.next());
}

/// Regression: after a restart of all nodes, some Regions waited for an election timeout.
#[test]
fn a_former_leader_repeats_vote_requests_that_were_lost() {
    let mut group = asleep((3, 0));
    let before = term(&group, 1);
    group.lose(|it| is_election(it.kind()));
    group.start(1);
    group.until("its campaign", SUPPORT, |it| term(it, 1) > before);
    group.run(TICK);
    group.lose(|_| false);
    group.until("its return", 2 * TICK, |it| it.leaseholder() == Some(1));
    assert_eq!(term(&group, 1), before.next());
}
