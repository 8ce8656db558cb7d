//! Sums up how the followers of a Store's leaders keep up, without visiting the leaders that sleep.
use crate::support::SupportView;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::census::{
    Census, Group, Lag, SomeRegions, Standing, Voter, coverage_of, have_majority, voters,
};
use troupe_types::txn::gc::Coverage;
use troupe_types::{Peer, PeerId, Region, RegionId, SYSTEM_REGION, StoreId};

/// The members of a leader's Region that are not [`Standing::Current`].
pub type Laggards = Vec<(PeerId, Standing)>;

/// Whether it is the system Region, and the voters.
type Likeness = (bool, Vec<Voter>);

/// Leaders, grouped by the state of their voters. No group is empty.
#[derive(Default)]
pub(super) struct Leaders(BTreeMap<Likeness, (BTreeSet<RegionId>, Coverage)>);

fn likeness(region: &Region, laggards: &Laggards) -> Likeness {
    let standing = |peer: &Peer| {
        laggards.iter().find(|(id, _)| *id == peer.id).map_or(Standing::Current, |it| it.1)
    };
    (region.id == SYSTEM_REGION, voters(&region.peers, standing))
}

impl Leaders {
    /// Adds the leader of `region`.
    pub fn add(&mut self, region: &Region, laggards: &Laggards) {
        let (regions, coverage) = self.0.entry(likeness(region, laggards)).or_default();
        regions.insert(region.id);
        *coverage += coverage_of(&region.range);
    }

    /// Undoes [`Leaders::add`] with the same arguments.
    pub fn remove(&mut self, region: &Region, laggards: &Laggards) {
        let likeness = likeness(region, laggards);
        let Some((regions, coverage)) = self.0.get_mut(&likeness) else { return };
        regions.remove(&region.id);
        *coverage -= coverage_of(&region.range);
        if regions.is_empty() {
            self.0.remove(&likeness);
        }
    }

    /// Adds these leaders to `census`, and lists the groups that have a voter on one of the `wanted` Stores.
    pub fn count(&self, census: &mut Census, wanted: &[StoreId], support: &SupportView) {
        for ((_, voters), (regions, coverage)) in &self.0 {
            let Some(&first) = regions.first() else { continue };
            let regions = SomeRegions { count: regions.len() as u64, first };
            // A leader that sleeps does not notice when a follower's Store is lost, or it is deposed.
            let is_reached = |voter: &Voter| support.is_usable(voter.store);
            if have_majority(voters, is_reached) {
                census.led += *coverage;
            }
            let commits =
                have_majority(voters, |it| is_reached(it) && it.standing < Standing::Behind);
            for voter in voters.iter().filter(|it| it.standing >= Standing::Behind) {
                let stuck = if voter.standing == Standing::Stuck { regions.count } else { 0 };
                let blocking = if commits { 0 } else { regions.count };
                let lag = Lag { store: voter.store, regions, stuck, blocking };
                match census.lags.iter_mut().find(|it| it.store == voter.store) {
                    Some(known) => known.add(lag),
                    None => census.lags.push(lag),
                }
            }
            if voters.iter().any(|it| wanted.contains(&it.store)) {
                let confirm = |it: &Voter| match is_reached(it) {
                    true => *it,
                    false => Voter { standing: Standing::Unconfirmed, ..*it },
                };
                census.groups.push(Group { voters: voters.iter().map(confirm).collect(), regions });
            }
        }
    }
}
