//! Gives up ranges whose replicas are all lost, and replaces them with empty Regions.
//!
//! PD's routes cannot show that a range is lost: they may be stale, and a new leader never hears of a
//! dead Region. So a gateway takes three steps, which `tests/lost.rs` checks in every order with faults:
//!
//! 1. PD names the Stores that are down, and the ranges that no other Store leads.
//! 2. Every other Store confirms that it holds no key of those ranges.
//! 3. The same leader of PD checks that step 1 still holds. In one write, it removes the Stores and
//!    plans the new Regions, which are then created like a cluster's initial ones.
//!
//! Step 2 could miss a replica that moves between two Stores meanwhile. But a replica moves only in
//! reply to its leader's reports, which step 3 would see.
use crate::core::Turn;
use crate::core::routes::Voters;
use crate::core::rows::{initial_key, put};
use crate::core::schedule::Draft;
use crate::core::serving::{MAX_PAGE, Serving, refuse};
use troupe_types::pd::schedule::lost::{MAX_GIVEN_UP, Outage, Unserved, WithoutMajority};
use troupe_types::pd::{PdError, RegionReport, RegionRoute};
use troupe_types::{
    Code, Key, KeyRange, Moment, Peer, PeerRole, Region, RegionEpoch, RegionId, StoreId, Term,
};

/// A new Region must have a higher version than its keys have ever had, or clients would keep their old
/// routes. Nobody may know that version, but each split or merge takes an id and adds far less than this.
const VERSIONS_PER_ID: u64 = 1000;

fn data_spaces() -> [KeyRange; 2] {
    [KeyRange::raw_space(), KeyRange::txn_space()]
}

fn conflict<T>(why: &str) -> Result<T, PdError> {
    refuse(
        Code::OperatorConflict,
        format!("{why}. See docs/operating/accidents.md#a-range-is-lost"),
    )
}

impl Serving {
    /// Counts the Regions without a majority. Looks at each group of voters once, and only in an outage.
    pub(in crate::core) fn without_majority(
        &self,
        now: Moment,
    ) -> Result<WithoutMajority, PdError> {
        let is_up = |store| self.state.live_store(store).is_ok() && !self.is_missing(store, now);
        let is_bootstrapped = self.cluster()?.bootstrapped;
        if self.state.stores.keys().all(|store| self.is_removed(*store) || is_up(*store)) {
            return Ok(WithoutMajority::default());
        }
        let groups = self.routes.by_voters().iter();
        let lost = groups.filter(|(voters, _)| !voters.have_majority(is_up));
        let lost: Vec<_> = lost.map(|(_, regions)| regions).collect();
        Ok(WithoutMajority {
            count: lost.iter().map(|regions| regions.len() as u64).sum(),
            first: lost.iter().filter_map(|regions| regions.first().copied()).min(),
            has_unreported: is_bootstrapped && !self.routes.cover_all_keys(),
        })
    }

    /// Step 1, for a page of routes.
    pub(in crate::core) fn find_unserved(
        &self,
        from: &Key,
        now: Moment,
    ) -> Result<Unserved, PdError> {
        if !self.cluster()?.bootstrapped {
            return conflict("the cluster has no data yet, because it is waiting for more Stores");
        }
        let stores = self.state.stores.keys().copied().filter(|store| !self.is_removed(*store));
        let (down, survivors) = stores.partition(|store| self.is_missing(*store, now));
        let outage = Outage { leader: (self.node, self.began), at: now, down, survivors };
        let rest = KeyRange::new(from.clone(), Key::new());
        let next = self.routes.within(&rest).nth(MAX_PAGE).map(|it| it.region.range.start.clone());
        let page = KeyRange::new(from.clone(), next.clone().unwrap_or_default());
        for route in self.routes.within(&page).filter(|it| self.is_served(it, &outage)) {
            self.check_majority(&route.region, &outage)?;
        }
        let parts = data_spaces().into_iter().filter_map(|space| space.intersect(&page));
        let ranges = parts.flat_map(|part| self.unserved_in(&part, &outage)).collect();
        Ok(Unserved { outage, ranges, next })
    }

    fn unserved_in(&self, range: &KeyRange, outage: &Outage) -> Vec<(KeyRange, Option<u64>)> {
        let (mut found, mut reached) = (Vec::new(), range.start.clone());
        for route in self.routes.within(range) {
            let Some(part) = route.region.range.intersect(range) else { continue };
            let gap_start = std::mem::replace(&mut reached, part.end.clone());
            found.push((KeyRange::new(gap_start, part.start.clone()), None));
            if !self.is_served(route, outage) {
                found.push((
                    part,
                    self.routes.is_surveyed(route.region.id).then_some(route.approximate_bytes),
                ));
            }
        }
        found.push((KeyRange::new(reached, range.end.clone()), None));
        found.retain(|(range, _)| !range.is_empty());
        found
    }

    fn survives(&self, store: StoreId, outage: &Outage) -> bool {
        !outage.down.contains(&store) && self.state.live_store(store).is_ok()
    }

    /// Returns whether a survivor leads the Region, or has yet to create it.
    fn is_served(&self, route: &RegionRoute, outage: &Outage) -> bool {
        let planned = self.state.initial.get(&route.region.id);
        let will_create = |peer: &Peer| planned.is_some_and(|it| self.must_create(peer.store, it));
        match &route.leader {
            Some(leader) => self.survives(leader.store, outage),
            None => route
                .region
                .peers
                .iter()
                .any(|it| will_create(it) && self.survives(it.store, outage)),
        }
    }

    /// Once the Stores are removed, their return could no longer save a Region that needs their votes.
    fn check_majority(&self, region: &Region, outage: &Outage) -> Result<(), PdError> {
        if Voters::of(region).have_majority(|store| self.survives(store, outage)) {
            return Ok(());
        }
        let detail = format!(
            "Region {} has no majority, but still has a replica; save its data with `troupe recover`. \
             See docs/operating/accidents.md#a-majority-is-lost",
            region.id
        );
        refuse(Code::OperatorConflict, detail)
    }

    /// Step 3.
    pub(in crate::core) fn on_give_up(
        &mut self,
        outage: &Outage,
        ranges: Vec<KeyRange>,
        turn: &mut Turn<'_>,
    ) -> Result<(), PdError> {
        self.check_still_lost(outage, &ranges)?;
        let planned = ranges.into_iter().map(|range| self.plan_replacement(range, turn.now));
        let Some(regions) = planned.collect::<Option<Vec<Region>>>() else {
            return conflict("no running Store has room for a new Region; add a node");
        };
        for store in &outage.down {
            self.remove_store(*store);
        }
        for region in regions {
            turn.note(format!(
                "a lost range was given up, and is now the empty Region {}",
                region.id
            ));
            self.forget_range(&region.range);
            self.mark_given_up(&region.range, turn.unix);
            self.writer.stage(put(initial_key(region.id), &region));
            self.routes.seed(&region);
            self.state.initial.insert(region.id, region);
        }
        Ok(())
    }

    fn check_still_lost(&self, outage: &Outage, ranges: &[KeyRange]) -> Result<(), PdError> {
        let is_data =
            |it: &KeyRange| !it.is_empty() && data_spaces().iter().any(|space| space.covers(it));
        let are_valid = (1..=MAX_GIVEN_UP).contains(&ranges.len())
            && ranges.iter().all(is_data)
            && ranges.is_sorted_by(|a, b| a.end <= b.start);
        if !are_valid {
            let detail =
                format!("give up between 1 and {MAX_GIVEN_UP} ranges of data, in key order");
            return refuse(Code::BadParameter, detail);
        }
        if outage.leader != (self.node, self.began) {
            return conflict("the Placement Driver has changed its leader");
        }
        if let Some(store) = outage.down.iter().find(|it| !self.is_missing(**it, outage.at)) {
            return conflict(&format!("Store {store} has returned"));
        }
        let mut routes = ranges.iter().flat_map(|range| self.routes.within(range));
        match routes.find(|route| self.is_served(route, outage)) {
            Some(route) => conflict(&format!("Region {} serves some of the keys", route.region.id)),
            None => Ok(()),
        }
    }

    /// Returns an empty Region with one replica. The checkers add the others.
    fn plan_replacement(&mut self, range: KeyRange, now: Moment) -> Option<Region> {
        let mut region = self.new_region(range, &[StoreId(0)]);
        region.epoch.version = region.id.get().saturating_mul(VERSIONS_PER_ID);
        let peer = region.peers.pop()?;
        let report = RegionReport::new(region.clone(), peer, Term(0));
        let draft = Draft::hypothetical(self.view(now));
        let store =
            draft.target(&report, PeerRole::Voter, None).or_else(|| draft.fallback(&report))?;
        Some(Region { peers: vec![Peer { store, ..peer }], ..region })
    }

    /// Drops the work on the former Regions in `range`, which no report will ever settle.
    fn forget_range(&mut self, range: &KeyRange) {
        let former: Vec<RegionId> = self.routes.within(range).map(|it| it.region.id).collect();
        for region in former {
            self.operators.cancel(region, "the Region was given up".to_owned());
            self.troubles.forget(region);
            self.settle_replacement(region);
        }
        self.drop_merge_orders_in(range);
        let splits = self.state.splits.keys().filter(|start| range.contains(start));
        for start in splits.cloned().collect::<Vec<_>>() {
            self.drop_split_order(&start);
        }
    }

    /// Drops the plan for `region` if it replaces a lost range, once it has reported or is lost as well.
    pub(in crate::core) fn settle_replacement(&mut self, region: RegionId) {
        if self.state.initial.get(&region).is_some_and(|it| it.epoch != RegionEpoch::INITIAL) {
            self.state.initial.remove(&region);
            self.writer.stage((initial_key(region), None));
        }
    }
}
