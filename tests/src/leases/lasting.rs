//! Gives one Store of a sleeping group a permanent random fault, and checks what it costs.
//!
//! A series of faults that ends with a repair cannot show that a group would have been stuck
//! without the repair, or that it woke for nothing.
use super::group::{Group, Packet, SUPPORT};
use super::store::Load;
use crate::sim::plan::one_of;
use raft::eraftpb::MessageType::{MsgHup, MsgRequestPreVote};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::LogIndex;

/// The number of writes that must succeed, and the interval between attempts.
const WRITES: u64 = 30;
const WRITE_INTERVAL: u64 = 20;
/// Long enough for several failed elections.
const PATIENCE: u64 = 20 * SUPPORT;

/// Runs one seed. Panics on a stale read, if the other Stores do not serve in time, or if a replica
/// wakes although it need not.
pub fn run(seed: u64) {
    let rng = &mut *SeededRngs::new(seed).rng("fault");
    let mut group = Group::new((one_of(rng, &[3, 3, 5]), 0), one_of(rng, &[20, 20, 100]));
    group.ids().into_iter().for_each(|id| group.start(id));
    group.until("sleep", 10 * SUPPORT, Group::is_asleep);
    let delay = one_of(rng, &[1, 20, 45]);
    lose(&mut group, delay, |_| false);
    group.run(rng.between(2 * SUPPORT, 3 * SUPPORT));

    let (leader, any) = (group.leaseholder().unwrap(), one_of(rng, &group.ids()));
    let victim = one_of(rng, &[leader, leader, leader, any]);
    match rng.between(0, 8) {
        0 => crash(&mut group, victim, SUPPORT * 3 / 2 + 12 * delay),
        1 => cut_one_link(&mut group, (leader, any), delay),
        2 => stall(&mut group, victim),
        3 => cut_all_links_but_one(&mut group, (victim, delay), rng),
        _ => lose_some_kinds(&mut group, (victim, delay), rng),
    }
}

/// Expects a lease within `limit` of the crash, without any request from a client.
fn crash(group: &mut Group, victim: u64, limit: u64) {
    group.on(victim, |store| store.crash(true));
    group.until("a lease", limit, |group| group.leaseholder().is_some());
}

/// Cuts the link between two Stores for a while, and expects nobody to wake.
fn cut_one_link(group: &mut Group, (a, b): (u64, u64), delay: u64) {
    let before = group.wakes();
    lose(group, delay, move |it| a != b && it.touches(a) && it.touches(b));
    group.run(5 * SUPPORT);
    lose(group, delay, |_| false);
    group.run(5 * SUPPORT);
    assert!(group.wakes() == before, "needless wake: the leader still had a majority");
}

fn stall(group: &mut Group, victim: u64) {
    group.disks = Box::new(move |store, _| if store == victim { 100 * SUPPORT } else { 1 });
    group.until("a lease", PATIENCE, |it| it.leaseholder().is_some_and(|id| id != victim));
    expect_writes(group);
}

/// Another Store may be down as well, so that the one that `victim` reaches is needed for a majority.
fn cut_all_links_but_one(group: &mut Group, (victim, delay): (u64, u64), rng: &mut dyn Rng) {
    let others: Vec<_> = group.ids().into_iter().filter(|id| *id != victim).collect();
    let (spared, asked) = (others[0], others[1]);
    lose(group, delay, move |it| it.touches(victim) && !it.touches(spared));
    if others.len() > 2 && rng.between(0, 2) == 0 {
        group.on(others[2], |store| store.crash(true));
    }
    group.run(3 * SUPPORT);
    write_until(group, &[asked], |group| group.leaseholder().is_some());
    expect_writes(group);
}

/// Makes the links of `victim` lose some kinds of messages, in one direction or both.
fn lose_some_kinds(group: &mut Group, (victim, delay): (u64, u64), rng: &mut dyn Rng) {
    let [incoming, outgoing] = [(); 2].map(|()| [(); 3].map(|()| rng.between(0, 2) == 0));
    // Voters stay pledged to a Store that keeps its support, so one way to release them remains.
    let release = one_of(rng, &[MsgHup, MsgRequestPreVote]);
    lose(group, delay, move |packet| {
        let [raft, requests, answers] = if packet.to == victim { incoming } else { outgoing };
        match packet.load {
            _ if !packet.touches(victim) => false,
            Load::Raft { .. } => raft && (packet.to == victim || packet.kind() != Some(release)),
            Load::Request(..) => requests,
            Load::Answer(..) => answers,
        }
    });
    if rng.between(0, 2) == 0 {
        group.run(3 * SUPPORT);
        // A leader that is awake serves without a lease, by asking a majority for each read.
        let is_awake = |group: &Group| !group.store(victim).is_asleep();
        group.until("a lease", PATIENCE, |group| group.leaseholder().is_some() || is_awake(group));
    }
    expect_writes(group);
    crash(group, victim, PATIENCE);
}

fn lose(group: &mut Group, delay: u64, is_lost: impl Fn(&Packet) -> bool + 'static) {
    group.network = Box::new(move |packet| (!is_lost(packet)).then_some(delay));
}

fn expect_writes(group: &mut Group) {
    let enough = LogIndex(group.acknowledged.get() + WRITES);
    write_until(group, &group.ids(), |group| group.acknowledged >= enough);
}

/// Writes through each of `stores` in turn until `is_so`.
fn write_until(group: &mut Group, stores: &[u64], is_so: impl Fn(&Group) -> bool) {
    let end = group.now + PATIENCE;
    for id in stores.iter().cycle() {
        if is_so(group) {
            return;
        }
        assert!(group.now < end, "no progress under a lasting fault\n{}", group.describe());
        group.write(*id);
        group.run(WRITE_INTERVAL);
    }
}
