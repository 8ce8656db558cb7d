//! Says what the loss of some Stores would do, given the replicas as they are now.
use crate::core::serving::{Serving, refuse};
use crate::core::view::View;
use std::collections::BTreeSet;
use troupe_types::pd::homes::{Harm, Loss, Owner};
use troupe_types::pd::rules::Constraint;
use troupe_types::pd::{PdError, RegionRoute};
use troupe_types::{Code, KeyRange, Moment, Peer, PeerRole, StoreId};

/// A page ends after this many Regions.
const MAX_EXAMINED: usize = 4096;

impl Serving {
    pub(super) fn examine_loss(
        &self,
        lose: &[Constraint],
        range: &KeyRange,
        now: Moment,
    ) -> Result<Loss, PdError> {
        let gone = self.present_stores().filter(|it| Constraint::all_hold(lose, &it.labels));
        let gone: BTreeSet<StoreId> = gone.map(|it| it.id).collect();
        // Both a mistyped label and a partial answer would pass for good news.
        let is_known = |label: &String, value: &String| {
            self.present_stores()
                .any(|it| it.labels.iter().any(|pair| (&pair.0, &pair.1) == (label, value)))
        };
        if gone.is_empty()
            || !lose.iter().all(|it| it.values.iter().all(|value| is_known(&it.label, value)))
        {
            return refuse(Code::BadParameter, "no node has such labels; see `troupe ctl stores`");
        }
        if self.is_gathering(now) {
            let detail =
                "not all Regions have reported to the new leader of the Placement Driver yet";
            return refuse(Code::PdUnavailable, detail);
        }
        let (view, next) = (self.view(now), self.routes.within(range).nth(MAX_EXAMINED));
        let rest = next.map(|it| KeyRange::new(it.region.range.start.clone(), range.end.clone()));
        let page = KeyRange::new(
            range.start.clone(),
            rest.as_ref().map_or(&range.end, |it| &it.start).clone(),
        );
        let mut loss = Loss { stores: gone.iter().copied().collect(), rest, ..Loss::default() };
        for route in self.routes.within(&page) {
            if route.region.peers.iter().any(|peer| gone.contains(&peer.store)) {
                *loss.harm.entry(owner(view, &route.region.range)).or_default() +=
                    harm(view, route, &gone);
            }
        }
        // Regions that had lost their majority before this leader took over have never reported to it.
        let unknown = Harm { regions: 1, stopped: 1, at_risk: 1, ..Harm::default() };
        let gaps = if self.misses_regions(now) { self.gaps(&page) } else { Vec::new() };
        for gap in gaps {
            for start in [&gap.start].into_iter().chain(self.rules.boundaries_in(&gap)) {
                *loss.harm.entry(owner(view, &KeyRange::single(start))).or_default() += unknown;
            }
        }
        Ok(loss)
    }

    /// Returns whether some keys have no route. While all Stores report, that is only a split in progress.
    pub(super) fn misses_regions(&self, now: Moment) -> bool {
        !self.knows_all_routes() && self.present_stores().any(|it| self.view(now).is_silent(it.id))
    }

    fn gaps(&self, page: &KeyRange) -> Vec<KeyRange> {
        let mut gaps = Vec::new();
        for space in [KeyRange::raw_space(), KeyRange::txn_space()]
            .iter()
            .filter_map(|it| it.intersect(page))
        {
            let mut reached = space.start.clone();
            for part in
                self.routes.within(&space).filter_map(|it| it.region.range.intersect(&space))
            {
                gaps.push(KeyRange::new(std::mem::replace(&mut reached, part.end), part.start));
            }
            gaps.push(KeyRange::new(reached, space.end));
        }
        gaps.retain(|it| !it.is_empty());
        gaps
    }
}

fn owner(view: View<'_>, range: &KeyRange) -> Owner {
    match view.homes_in(range).first() {
        _ if KeyRange::system().contains(&range.start) => Owner::PlacementDriver,
        Some(home) if !view.rules.has_boundary_in(range) => Owner::Home(home.prefix.clone()),
        _ => Owner::Rule(view.rules.at(&range.start).name.clone()),
    }
}

fn harm(view: View<'_>, route: &RegionRoute, gone: &BTreeSet<StoreId>) -> Harm {
    let is_gone = |peer: &Peer| gone.contains(&peer.store);
    let is_down = |peer: &Peer| {
        route.down.contains(&peer.id)
            || (view.is_silent(peer.store) && !view.awaits_first_heartbeat(peer.store))
    };
    let voters = route.region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
    let all = voters.clone().count();
    let stops = voters.clone().filter(|it| is_gone(it) || is_down(it)).count() * 2 >= all;
    Harm {
        regions: 1,
        paused: u64::from(!stops && route.leader.as_ref().is_some_and(is_gone)),
        stopped: u64::from(stops),
        at_risk: u64::from(voters.filter(|it| is_gone(it)).count() * 2 > all),
        lost: u64::from(route.region.peers.iter().all(is_gone)),
    }
}
