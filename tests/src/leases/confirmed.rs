//! Attacks reads that a majority confirms. The simulator keeps three voters and rarely has two slow
//! Stores at once, so these groups are small, change their voters often, and may be slow everywhere.
use super::group::{Group, SUPPORT};
use super::random::network;
use super::store::Job;
use crate::sim::plan::one_of;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{Peer, RegionEpoch};

const FAULTS: u32 = 30;

/// Runs one seed. Panics on a stale read.
pub fn run(seed: u64) {
    let rngs = SeededRngs::new(seed);
    let rng = &mut *rngs.rng("faults");
    let mut group = Group::new(one_of(rng, &[(2, 0), (2, 0), (1, 1), (3, 0)]), 20);
    let ids = group.ids();
    ids.iter().for_each(|id| group.start(*id));
    group.until("a leader", 60 * SUPPORT, |group| group.leaseholder().is_some());
    group.read(group.leaseholder().unwrap());
    group.until("a confirmed read", SUPPORT, |group| group.permits > 0);
    for _ in 0..FAULTS {
        strike(&mut group, one_of(rng, &ids), rng);
        // The next fault strikes as soon as a leader or member changes, unless that takes too long.
        let before = roles(&group);
        for _ in 0..one_of(rng, &[0, 1, 20, 600, 600]) {
            if roles(&group) != before {
                break;
            }
            if rng.between(0, 20) == 0 {
                ids.iter().for_each(|id| group.write(*id));
                ids.iter().for_each(|id| group.read(*id));
            }
            group.run(5);
        }
    }
}

/// Returns the leader and members according to each Store.
fn roles(group: &Group) -> Vec<Option<(Option<Peer>, RegionEpoch)>> {
    let of = |id| group.store(id).delegate().map(|it| (it.leader, it.region.epoch));
    group.ids().into_iter().map(of).collect()
}

fn strike(group: &mut Group, any: u64, rng: &mut dyn Rng) {
    let (leader, me) = (group.leaseholder().unwrap_or(any), group.store(any).me);
    let change = |change| AdminCommand::ChangePeers { changes: vec![change] };
    match rng.between(0, 8) {
        0 => group.network = network(&group.ids(), leader, rng),
        1 => group.lose(move |packet| packet.to == any),
        2 | 3 => group.lose(|_| false),
        4 => {
            let delays = [(); 3].map(|()| one_of(rng, &[1, 1, 50, 900]));
            let delay = move |store: u64| delays[usize::try_from(store).unwrap() - 1];
            group.disks =
                Box::new(move |store, job| if job == Job::Apply { delay(store) } else { 1 });
        }
        5 => group.admin(leader, AdminCommand::TransferLeader { to: me }),
        6 => {
            // Often the leader does not learn that the change has arrived.
            if rng.between(0, 2) == 0 {
                group.lose(move |packet| packet.to == leader);
            }
            group.admin(leader, change(PeerChange::AddLearner(Peer::learner(me.id, me.store))));
        }
        _ => group.admin(leader, change(PeerChange::AddVoter(Peer::voter(me.id, me.store)))),
    }
}
