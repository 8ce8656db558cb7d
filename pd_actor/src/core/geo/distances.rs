//! The round trips between regions, which keep leaders away from places where they would be slow.
use super::region_of;
use crate::core::serving::Serving;
use crate::core::view::View;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::pd::PdError;
use troupe_types::{Moment, NodeId, PeerRole, Region, SYSTEM_REGION, StoreId};

/// A longer round trip replaces a shorter one that has not been confirmed for this long.
const MEMORY: Duration = Duration::from_secs(60);
/// A place is remote if it is this much slower than another, and a quarter more. Less may be noise.
const MARGIN_MS: u32 = 10;

/// The shortest recent round trip from each region to each other, and when it was reported.
#[derive(Clone, Debug, Default)]
pub(in crate::core) struct Distances(BTreeMap<String, BTreeMap<String, (u32, Moment)>>);

impl Distances {
    fn note(&mut self, a: &str, b: &str, ms: u32, now: Moment) {
        let from = self.0.entry(a.min(b).to_owned()).or_default();
        let known = from.entry(a.max(b).to_owned()).or_insert((ms, now));
        if ms <= known.0 || now.since(known.1) > MEMORY {
            *known = (ms, now);
        }
    }

    fn between(&self, a: &str, b: &str) -> Option<u32> {
        if a == b { Some(0) } else { Some(self.0.get(a.min(b))?.get(a.max(b))?.0) }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (String, String, u32)> {
        self.0.iter().flat_map(|(a, to)| to.iter().map(|(b, (ms, _))| (a.clone(), b.clone(), *ms)))
    }
}

impl Serving {
    pub(super) fn on_round_trips(
        &mut self,
        store: StoreId,
        round_trips: &[(NodeId, u32)],
        now: Moment,
    ) -> Result<(), PdError> {
        let Some(from) = region_of(self.state.live_store(store)?) else { return Ok(()) };
        let round_trips = BTreeMap::from_iter(round_trips.iter().copied());
        for other in self.state.stores.values() {
            if let (Some(to), Some(ms)) = (region_of(other), round_trips.get(&other.node))
                && to != from
            {
                self.distances.note(from, to, *ms, now);
            }
        }
        Ok(())
    }
}

impl View<'_> {
    /// Returns whether neither the Region's rule nor distance speaks against a leader on `store`.
    pub(in crate::core) fn is_first_choice(self, region: &Region, store: StoreId) -> bool {
        let is_acceptable = self.is_preferred(region, store)
            || (self.leader_delay(region, store).is_some() && !self.can_meet_preference(region));
        is_acceptable && self.nearer_leader(region, store).is_none()
    }

    fn can_lead(self, store: StoreId) -> bool {
        self.eviction(store).is_none() && !self.is_silent(store)
    }

    pub(in crate::core) fn can_meet_preference(self, region: &Region) -> bool {
        voters(region).any(|it| self.can_lead(it) && self.is_preferred(region, it))
    }

    /// Returns the delays of a leader on `store` and on a clearly better voter, if there is one.
    pub(in crate::core) fn nearer_leader(
        self,
        region: &Region,
        store: StoreId,
    ) -> Option<(u32, u32)> {
        let own = self.leader_delay(region, store)?;
        let is_choosy = self.can_meet_preference(region);
        let may_lead =
            |it: &StoreId| self.can_lead(*it) && (!is_choosy || self.is_preferred(region, *it));
        let best =
            voters(region).filter(may_lead).filter_map(|it| self.leader_delay(region, it)).min()?;
        (own >= best + best / 4 + MARGIN_MS).then_some((own, best))
    }

    /// Returns the round trip that requests would wait for with a leader on `store`, once it is measured.
    /// For data, that leads to a majority. PD's leader gives out timestamps alone, so it should be near the homes.
    fn leader_delay(self, region: &Region, store: StoreId) -> Option<u32> {
        if self.distances.0.is_empty() {
            return None;
        }
        let place = |store| region_of(self.state.stores.get(&store)?);
        let from = place(store)?;
        if region.id == SYSTEM_REGION {
            let homes = self.state.homes.values().filter(|it| !it.is_removed());
            // Homes with local timestamps need PD least, so they count only if there are no others.
            let are_all_local = homes.clone().all(|it| it.goal.has_local_timestamps);
            let homes = homes.filter(|it| it.goal.has_local_timestamps == are_all_local);
            let to_homes = homes.map(|it| self.distances.between(from, it.goal.regions.first()?));
            let (sum, count) = to_homes
                .into_iter()
                .try_fold((0_u64, 0), |(sum, count), ms| Some((sum + u64::from(ms?), count + 1)))?;
            if let Some(mean) = sum.checked_div(count) {
                return u32::try_from(mean).ok();
            }
        }
        let to_voters = voters(region).map(|other| self.distances.between(from, place(other)?));
        let mut round_trips: Vec<u32> = to_voters.collect::<Option<_>>()?;
        round_trips.sort_unstable();
        round_trips.get(round_trips.len() / 2).copied()
    }
}

fn voters(region: &Region) -> impl Iterator<Item = StoreId> {
    region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).map(|peer| peer.store)
}
