//! Attacks a group with random faults, then heals it and expects it to fall asleep with a lease.
use super::group::{Group, Network, Packet, SUPPORT};
use super::store::{Job, Load};
use crate::sim::plan::one_of;
use raft::eraftpb::MessageType::{MsgAppend, MsgHeartbeat};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::raft_message::Room;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{Peer, PeerRole};

/// The number of faults in a run.
const FAULTS: u32 = 40;

/// A fault, a repair or a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Network,
    Heal,
    SlowDisk,
    Crash,
    Restart,
    Pause,
    Write,
    Transfer,
    SwapMembers,
    /// The leader loses all messages, except for the support of one Store.
    Isolate,
    /// Support messages from the leader to one Store are lost.
    CutSupport,
    /// The Raft messages between the leader and one Store are lost.
    CutRaft,
    /// One Store gets no appends or heartbeats, but takes part in elections.
    CutAppends,
    BusyThread,
    ReplaceReplica,
    RepeatMessages,
    /// A disk runs low on space, or has space again.
    FillDisk,
}

/// The kinds that a seed chooses from, with their weights.
const KINDS: [(Kind, usize); 17] = [
    (Kind::Network, 4),
    (Kind::Heal, 2),
    (Kind::SlowDisk, 2),
    (Kind::Crash, 1),
    (Kind::Restart, 2),
    (Kind::Pause, 1),
    (Kind::Write, 1),
    (Kind::Transfer, 1),
    (Kind::SwapMembers, 1),
    (Kind::Isolate, 3),
    (Kind::CutSupport, 1),
    (Kind::CutRaft, 1),
    (Kind::CutAppends, 1),
    (Kind::BusyThread, 1),
    (Kind::ReplaceReplica, 1),
    (Kind::RepeatMessages, 2),
    (Kind::FillDisk, 1),
];

/// Runs one seed with the kinds of faults in `only`, or with some that it chooses if that is empty.
/// Panics on a stale read, or if the group does not recover.
pub fn run(seed: u64, only: &[Kind]) {
    let rngs = SeededRngs::new(seed);
    let rng = &mut *rngs.rng("faults");
    let members = one_of(rng, &[(3, 0), (3, 0), (3, 0), (3, 2), (5, 0)]);
    let mut group = Group::new(members, one_of(rng, &[20, 20, 100, 300]));
    let is_upgrading = rng.between(0, 4) == 0;
    for id in group.ids() {
        let (rate, is_old) =
            (one_of(rng, &[953_000, 1_000_000, 1_047_000]), rng.between(0, 2) == 0);
        group.on(id, |store| {
            store.rate = rate;
            store.support_length *= u32::from(!(is_upgrading && is_old));
        });
        group.start(id);
    }
    // Rare sequences are far more likely if each run has only some kinds of faults, and a favourite
    // victim.
    let all: Vec<_> = KINDS.into_iter().flat_map(|(kind, weight)| vec![kind; weight]).collect();
    let drawn: Vec<_> = (0..one_of(rng, &[3, 5, 8, 40])).map(|_| one_of(rng, &all)).collect();
    let kinds = if only.is_empty() { &drawn } else { only };
    let (ids, victim) = (group.ids(), one_of(rng, &group.ids()));
    for _ in 0..FAULTS {
        let pause = one_of(rng, &[0, 3, 30, 300, 1200, 2500]);
        group.run(pause + rng.between(0, pause + 1));
        let other = one_of(rng, &ids);
        strike(&mut group, (one_of(rng, kinds), one_of(rng, &[victim, victim, other])), rng);
    }
    heal(&mut group);
    group.until("the group to sleep with a lease", 60 * SUPPORT, Group::is_asleep);
}

fn heal(group: &mut Group) {
    group.lose(|_| false);
    (group.disks, group.busy) = (Box::new(|_, _| 1), None);
    for id in group.ids() {
        group.on(id, |store| store.room.writes = Room::Enough);
        if group.store(id).support_length.is_zero() || group.store(id).delegate().is_none() {
            restart(group, id, SUPPORT);
        }
    }
    group.run(10 * SUPPORT);
    for id in group.ids() {
        group.until("a leader", 60 * SUPPORT, |group| group.leaseholder().is_some());
        group.restore_replica(group.leaseholder().unwrap(), id, 20);
    }
}

fn restart(group: &mut Group, id: u64, support: u64) {
    group.on(id, |store| store.support_length = Duration::from_millis(support));
    group.start(id);
}

fn strike(group: &mut Group, (kind, any): (Kind, u64), rng: &mut dyn Rng) {
    let ids = group.ids();
    let leader = group.leaseholder().unwrap_or(any);
    match kind {
        Kind::Network => group.network = network(&ids, leader, rng),
        Kind::Heal => group.lose(|_| false),
        Kind::SlowDisk => group.disks = disks(any, rng),
        Kind::Crash => group.on(any, |store| store.crash(rng.between(0, 2) == 0)),
        Kind::Restart => {
            let is_old = group.store(any).support_length.is_zero() && rng.between(0, 2) == 0;
            restart(
                group,
                any,
                if is_old { 0 } else { one_of(rng, &[SUPPORT, SUPPORT, SUPPORT / 5]) },
            );
            for id in ids {
                if group.store(id).delegate().is_none() {
                    group.start(id);
                }
            }
        }
        Kind::Pause => drop(
            group
                .paused
                .insert(one_of(rng, &[any, leader]), group.now + rng.between(0, 3 * SUPPORT)),
        ),
        Kind::Write => group.write(one_of(rng, &[any, leader])),
        Kind::Transfer => {
            group.admin(leader, AdminCommand::TransferLeader { to: group.store(any).me })
        }
        Kind::SwapMembers => swap_members(group, leader, rng),
        Kind::Isolate => {
            // The leader keeps the support of one Store, and with it any lease that it wrongly has.
            let supporter = one_of(rng, &[any, any, any, leader]);
            let is_kept = move |it: &Packet| it.touches(supporter) && it.kind().is_none();
            group.lose(move |it| it.touches(leader) && (supporter == leader || !is_kept(it)));
        }
        Kind::CutSupport => {
            group.lose(move |it| (it.from, it.to) == (leader, any) && it.kind().is_none())
        }
        Kind::CutRaft => {
            group.lose(move |it| it.touches(leader) && it.touches(any) && it.kind().is_some())
        }
        Kind::BusyThread => group.busy = one_of(rng, &[Some(leader), Some(leader), None]),
        Kind::CutAppends => {
            group.lose(move |it| {
                it.to == any && matches!(it.kind(), Some(MsgAppend | MsgHeartbeat))
            });
        }
        Kind::ReplaceReplica if any == leader => {}
        Kind::ReplaceReplica => group.replace_replica(leader, any, 10),
        Kind::RepeatMessages => repeat_old_messages(group, rng),
        Kind::FillDisk => {
            let writes = one_of(rng, &[Room::Enough, Room::Short, Room::Exhausted]);
            group.on(any, |store| store.room.writes = writes);
        }
    }
}

/// Draws a delay or loss for Raft messages, requests and answers on each link. Half of the time,
/// only the links of the leader are affected.
pub(super) fn network(ids: &[u64], leader: u64, rng: &mut dyn Rng) -> Network {
    const FATES: [Option<u64>; 7] = [None, None, None, Some(1), Some(1), Some(80), Some(800)];
    let (spares_others, is_uniform) = (rng.between(0, 2) == 0, rng.between(0, 2) == 0);
    let mut fates = BTreeMap::new();
    for (from, to) in ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to))) {
        let fate = match spares_others && from != leader && to != leader {
            true => [Some(1); 3],
            false if is_uniform => *fates.get(&(to, from)).unwrap_or(&[one_of(rng, &FATES); 3]),
            false => [(); 3].map(|()| one_of(rng, &FATES)),
        };
        fates.insert((from, to), fate);
    }
    Box::new(move |packet| {
        let [raft, request, answer] = fates[&(packet.from, packet.to)];
        match packet.load {
            Load::Raft { .. } => raft,
            Load::Request(..) => request,
            Load::Answer(..) => answer,
        }
    })
}

fn disks(slow: u64, rng: &mut dyn Rng) -> Box<dyn FnMut(u64, Job) -> u64> {
    let (job, time) = (
        one_of(rng, &[Job::Persist, Job::SavePromises, Job::Apply]),
        one_of(rng, &[1, 50, 900, 3000, 9000]),
    );
    Box::new(move |store, it| if (store, it) == (slow, job) { time } else { 1 })
}

/// Lets learners take the places of voters.
fn swap_members(group: &mut Group, leader: u64, rng: &mut dyn Rng) {
    let Some(delegate) = group.store(leader).delegate() else { return };
    let with = |role| {
        let others = delegate.region.peers.iter().filter(|peer| peer.store.get() != leader);
        others.filter(move |peer| peer.role == role)
    };
    let pairs = with(PeerRole::Learner).zip(with(PeerRole::Voter)).take(one_of(rng, &[1, 2, 2]));
    let swap = |(new, old): (&Peer, &Peer)| {
        [
            PeerChange::AddVoter(Peer::voter(new.id, new.store)),
            PeerChange::AddLearner(Peer::learner(old.id, old.store)),
        ]
    };
    let changes: Vec<_> = pairs.flat_map(swap).collect();
    if !changes.is_empty() {
        group.admin(leader, AdminCommand::ChangePeers { changes });
    }
}

fn repeat_old_messages(group: &mut Group, rng: &mut dyn Rng) {
    let count = group.sent.len() as u64;
    for _ in 0..rng.between(1, 20).min(count) {
        let oldest = count.min(one_of(rng, &[30, 300, u64::MAX]));
        let age = rng.between(0, oldest);
        group.deliver(group.sent[usize::try_from(count - 1 - age).unwrap()].clone());
    }
}
