//! Schedulers that compare Stores, and what they share.
//!
//! A move must leave the source with at least the score of the target, give or take half a Region.
//! The opposite move then never qualifies, so with steady figures the schedulers come to rest.
pub(super) mod evict;
pub(super) mod groups;
pub(super) mod hot;
pub(super) mod leaders;
pub(super) mod regions;
pub(super) mod scatter;

use super::cooldowns::Cooldown;
use super::{Candidate, Draft};
use crate::core::operators::as_report;
use crate::core::plan::{LeaderCost, check_settled, healthy};
use crate::core::tally::Tally;
use crate::core::view::ROLES;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::RegionReport;
use troupe_types::pd::rules::Activity;
use troupe_types::pd::schedule::Scheduler;
use troupe_types::{Region, RegionId, SYSTEM_REGION, StoreId};

/// The number of Stores that a scheduler tries to relieve in one round.
const SOURCES_PER_ROUND: usize = 64;
/// The number of Regions that it considers on each.
const REGIONS_PER_SOURCE: usize = 32;
/// If some Regions never report to a new PD leader, balancing starts after this many silent periods.
const PATIENCE: u32 = 10;

/// Where a scheduler's searches stopped, so that the next round tries other Stores and Regions.
#[derive(Debug, Default)]
pub(super) struct Cursors {
    regions: BTreeMap<StoreId, RegionId>,
    sources: usize,
    round: usize,
}

impl Cursors {
    /// Returns the next `count` of the `regions` on `store`, wrapping around.
    fn page(
        &mut self,
        store: StoreId,
        regions: &BTreeSet<RegionId>,
        count: usize,
    ) -> Vec<RegionId> {
        let cursor = self.regions.entry(store).or_default();
        let around = regions.range(cursor.next()..).chain(regions.range(..=*cursor));
        let page: Vec<RegionId> = around.take(count).copied().collect();
        *cursor = page.last().copied().unwrap_or_default();
        page
    }

    /// Returns the next sources among `ranked`. The first ones may have nothing that can move.
    fn sources<'a>(&mut self, ranked: &'a [StoreId]) -> &'a [StoreId] {
        let start = if self.sources < ranked.len() { self.sources } else { 0 };
        self.sources = start + SOURCES_PER_ROUND;
        &ranked[start..ranked.len().min(self.sources)]
    }

    /// Makes the next round continue after the first `tried` of this round's sources.
    fn stop_after(&mut self, tried: usize) {
        self.sources -= SOURCES_PER_ROUND - tried;
    }
}

/// What a scheduler evens out.
#[derive(Clone, Copy)]
struct Measure {
    score: fn(&Candidate<'_>, Tally) -> i64,
    /// Smaller differences, in percent, are left alone.
    tolerance: u32,
}

impl Measure {
    fn of(self, store: &Candidate<'_>) -> i64 {
        (self.score)(store, store.tally)
    }

    fn is_uneven(self, from: &Candidate<'_>, to: &Candidate<'_>) -> bool {
        i128::from(self.of(from)) * 100 > i128::from(self.of(to)) * i128::from(100 + self.tolerance)
    }

    /// Returns whether moving `unit` between the Stores is worth it.
    fn improves(self, from: &Candidate<'_>, to: &Candidate<'_>, unit: Tally) -> bool {
        let halfway = i64::midpoint(self.of(from), (self.score)(from, from.tally + -unit));
        self.is_uneven(from, to) && (self.score)(to, to.tally + unit) <= halfway
    }

    /// Returns the Stores that pass `accept`, lowest score first.
    fn rank(self, draft: &Draft<'_>, accept: impl Fn(&Candidate<'_>) -> bool) -> Vec<StoreId> {
        let scored =
            draft.stores().filter(|store| accept(store)).map(|store| (self.of(store), store.id));
        scored.collect::<BTreeSet<_>>().into_iter().map(|(_, store)| store).collect()
    }

    /// Returns the usable Stores that have too much compared with `lowest`, highest score first.
    fn sources(self, draft: &Draft<'_>, lowest: Option<&StoreId>) -> Vec<StoreId> {
        let lowest = lowest.and_then(|store| draft.store(*store));
        let mut sources = self.rank(draft, |store| {
            store.is_usable && lowest.is_some_and(|it| self.is_uneven(store, it))
        });
        sources.reverse();
        sources
    }
}

impl<'a> Draft<'a> {
    /// Returns whether PD knows enough to compare Stores, and says so if it does not.
    fn knows_cluster(&mut self) -> bool {
        let view = self.view;
        let knows = view.routes.are_complete(true)
            || view.now.since(view.began) > view.options.silent_after * PATIENCE;
        if !knows {
            self.explain(|| "waiting for all Regions to report".to_owned());
        }
        knows
    }

    /// Returns whether replicas may be copied for balance, and says so if they may not.
    fn may_copy(&mut self) -> bool {
        let must_wait = self.view.controller.repairs_wait(self.view.now);
        if must_wait {
            self.explain(|| "repairs need the Stores' snapshot capacity first".to_owned());
        }
        !must_wait
    }

    /// Returns the Region if it is healthy and is not being changed. The system Region is never moved
    /// for balance, because a new PD leader has to collect all reports again.
    fn whole(&self, id: RegionId) -> Option<RegionReport> {
        let view = self.view;
        let route = view.routes.get(id).filter(|_| id != SYSTEM_REGION && self.is_free(id))?;
        let region = &route.region;
        let is_whole = view.routes.reported(id).is_some()
            && route.down.is_empty()
            && route.pending.is_empty()
            && check_settled(region).is_ok()
            && !view.spans_rules(region)
            && region
                .peers
                .iter()
                .all(|peer| self.store(peer.store).is_some_and(|it| it.is_usable))
            && ROLES.into_iter().all(|role| view.members(region, role).is_exact());
        is_whole.then(|| as_report(route))?
    }

    /// Like [`Draft::whole`], unless the Region is restricted, is being placed on request, or was a short
    /// while ago.
    fn movable(&self, id: RegionId) -> Option<RegionReport> {
        self.whole(id).filter(|report| !self.is_reserved(&report.region))
    }

    fn is_reserved(&self, Region { id, range, .. }: &Region) -> bool {
        let scattering = self.scattering.get_or_init(|| scatter::current_range(self.view));
        self.is_held(*id)
            || !self.view.denials.allow(Activity::Scheduling, range)
            || scattering.iter().any(|it| it.intersect(range).is_some())
    }

    /// Returns whether this scheduler must leave the Region's leader to `group-leaders`.
    fn is_grouped(&self, region: RegionId) -> bool {
        self.scheduler != Some(Scheduler::ScatterRange) && self.view.groups.contains(region)
    }

    /// Like [`crate::core::view::View::leader_cost`], including this draft's proposals.
    pub(super) fn leader_cost(&self, report: &RegionReport, store: StoreId) -> LeaderCost {
        let leaders = self.store(store).map_or(i64::MAX, |it| it.leader_score(it.tally));
        LeaderCost { leaders, ..self.view.leader_cost(report, store) }
    }

    /// Returns whether a move leaves the Region a voter where its rule wants the leader.
    pub(super) fn keeps_preferred(
        &self,
        report: &RegionReport,
        from: StoreId,
        to: StoreId,
    ) -> bool {
        let is_preferred = |store| self.view.is_preferred(&report.region, store);
        !is_preferred(from)
            || is_preferred(to)
            || healthy(report).any(|it| it.store != from && is_preferred(it.store))
    }

    /// Returns whether balancing may put the Region's leader on `store`, given a replica there.
    fn may_lead(&self, report: &RegionReport, store: &Candidate<'_>) -> bool {
        let (view, region) = (self.view, &report.region);
        self.suits_leader(report, store)
            && !self.is_grouped(region.id)
            && !view.controller.cooldowns.has(region.id, Cooldown::LeaderOn(store.id))
    }

    /// Like [`Draft::may_lead`], regardless of groups and recent moves.
    fn suits_leader(&self, report: &RegionReport, store: &Candidate<'_>) -> bool {
        let (view, region) = (self.view, &report.region);
        store.is_steady
            && store.tuning.leader_weight > 0
            && store.has_room(report.approximate_bytes)
            && (view.is_first_choice(region, store.id)
                || !view.is_first_choice(region, report.leader.store))
    }

    /// Returns the followers to which balancing may transfer the leader.
    fn successors<'d>(
        &'d self,
        report: &'d RegionReport,
    ) -> impl Iterator<Item = &'d Candidate<'a>> {
        let followers = healthy(report).filter(|peer| peer.id != report.leader.id);
        followers
            .filter_map(|peer| self.store(peer.store))
            .filter(|store| self.may_lead(report, store))
    }

    /// Returns a test for the Stores to which balancing may move the replica on `from`.
    fn may_move<'d>(
        &'d self,
        report: &'d RegionReport,
        from: StoreId,
    ) -> impl Fn(&Candidate<'_>) -> bool + 'd {
        let region = &report.region;
        let role = region.peer_on(from).map(|peer| peer.role).unwrap_or_default();
        let vacancy = self.vacancy(report, role, Some(from));
        let (now, bytes) = (vacancy.crowding_now(self), self.view.routes.figures(region.id).bytes);
        let stays_with_group = from == report.leader.store
            && self.is_grouped(region.id)
            && self.store(from).is_some_and(|it| !it.is_low_on_space(0));
        move |store| {
            self.count_effort();
            store.is_steady
                && !stays_with_group
                && region.peer_on(store.id).is_none()
                && vacancy.crowding(store).is_some_and(|crowding| crowding <= now)
                && !store.is_low_on_space(bytes)
                && !self.view.controller.cooldowns.has(region.id, Cooldown::ReplicaOn(store.id))
                && self.keeps_preferred(report, from, store.id)
        }
    }

    /// Returns the first of `ranked` that can relieve `from` of its replica. If the best Stores are
    /// busy, only one that is at least half as good will do: other moves would have to be redone.
    fn replica_target(
        &self,
        report: &RegionReport,
        from: &Candidate<'_>,
        (measure, ranked): (Measure, &[StoreId]),
        accept: impl Fn(&Candidate<'_>) -> bool,
    ) -> Option<StoreId> {
        let (unit, may_move) =
            (self.view.routes.figures(report.region.id).replica(), self.may_move(report, from.id));
        let stores = ranked.iter().filter_map(|store| self.store(*store));
        let stores = stores.take_while(|store| measure.is_uneven(from, store));
        let mut allowed = stores
            .filter(|it| may_move(it) && measure.improves(from, it, unit) && accept(it))
            .peekable();
        let best = *allowed.peek()?;
        let good_enough = i64::midpoint(measure.of(best), measure.of(from));
        let free = allowed
            .take_while(|store| measure.of(store) <= good_enough)
            .find(|store| store.can_receive());
        Some(free.unwrap_or(best).id)
    }
}
