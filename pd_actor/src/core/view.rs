//! The read-only view of the cluster that schedulers and checkers work on.
use super::PdOptions;
use super::geo::{Distances, HomeRanges};
use super::groups::{Groups, Pressures};
use super::heartbeats::Orphans;
use super::operators::Operators;
use super::plan::LeaderCost;
use super::routes::Routes;
use super::rows::State;
use super::rules::fit::Members;
use super::rules::layout::{Layout, is_spread};
use super::rules::restrictions::Denials;
use super::rules::{Rules, SAFE_VOTERS};
use super::schedule::{Controller, Cooldown};
use super::serving::Serving;
use super::stores::StoreReports;
use super::troubles::Troubles;
use troupe_types::pd::rules::{Constraint, PlacementRule};
use troupe_types::pd::schedule::{StoreHealth, StoreTuning};
use troupe_types::pd::{RegionReport, RegionRoute, StoreInfo, StoreState};
use troupe_types::{Moment, Peer, PeerRole, Region, StoreId};

/// The roles that rules know.
pub(super) const ROLES: [PeerRole; 2] = [PeerRole::Voter, PeerRole::Learner];

/// Everything that PD's leader knows at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub(super) now: Moment,
    /// When this leader took over.
    pub(super) began: Moment,
    pub(super) options: &'a PdOptions,
    pub(super) state: &'a State,
    pub(super) rules: &'a Rules,
    pub(super) home_ranges: &'a HomeRanges,
    pub(super) distances: &'a Distances,
    pub(super) denials: &'a Denials,
    pub(super) layout: &'a Layout,
    pub(super) store_reports: &'a StoreReports,
    pub(super) orphans: &'a Orphans,
    pub(super) routes: &'a Routes,
    pub(super) groups: &'a Groups,
    pub(super) pressures: &'a Pressures,
    pub(super) troubles: &'a Troubles,
    pub(super) operators: &'a Operators,
    pub(super) controller: &'a Controller,
}

impl Serving {
    /// Returns the cluster as of `now`.
    #[must_use]
    pub fn view(&self, now: Moment) -> View<'_> {
        let Self {
            options,
            state,
            rules,
            home_ranges,
            distances,
            denials,
            layout,
            store_reports,
            orphans,
            routes,
            groups,
            pressures,
            troubles,
            operators,
            controller,
            ..
        } = self;
        let began = self.began;
        View {
            now,
            began,
            options,
            state,
            rules,
            home_ranges,
            distances,
            denials,
            layout,
            store_reports,
            orphans,
            routes,
            groups,
            pressures,
            troubles,
            operators,
            controller,
        }
    }
}

impl<'a> View<'a> {
    pub(super) fn is_leaving(self, store: StoreId) -> bool {
        self.state.stores.get(&store).is_some_and(|store| store.state != StoreState::Up)
    }

    pub(super) fn is_silent(self, store: StoreId) -> bool {
        !self.store_reports.is_alive(store, self.now, self.options.silent_after)
    }

    pub(super) fn is_missed(self, store: StoreId) -> bool {
        self.store_reports.get(store).is_some_and(|it| it.is_missed)
    }

    /// Returns whether this PD leader is still waiting for the first heartbeat from `store`.
    pub(super) fn awaits_first_heartbeat(self, store: StoreId) -> bool {
        let since = self.store_reports.since(store).unwrap_or(self.began);
        self.store_reports.stats(store).is_none()
            && self.now.since(since) < self.options.late_after()
    }

    pub(super) fn health(self, store: StoreId) -> StoreHealth {
        let report = self.store_reports.get(store);
        report.map(|it| it.health(self.now, self.options.silent_after)).unwrap_or_default()
    }

    pub(super) fn is_slow(self, store: StoreId) -> bool {
        // A Store repeats its score every second.
        let lasts = self.options.schedule.slow_recovery.max(self.options.late_after());
        self.store_reports
            .get(store)
            .and_then(|it| it.slow)
            .is_some_and(|at| self.now.since(at) < lasts)
    }

    pub(super) fn tuning(self, store: StoreId) -> StoreTuning {
        self.state.tunings.get(&store).copied().unwrap_or_default()
    }

    /// Returns why `store` should lead nothing, if that is so.
    pub(super) fn eviction(self, store: StoreId) -> Option<&'static str> {
        if self.is_leaving(store) {
            Some("is being drained")
        } else if self.tuning(store).leader_weight == 0 {
            Some("has a leader weight of 0")
        } else {
            self.is_slow(store).then_some("is sick, or was a moment ago")
        }
    }

    /// Returns the cost of placing the Region's leader on `store`.
    pub(super) fn leader_cost(self, report: &RegionReport, store: StoreId) -> LeaderCost {
        let health = self.health(store);
        let leaders = self.routes.tally(store).leaders + self.operators.influence(store).leaders;
        let is_unavailable = health.is_stalled || self.is_silent(store) || self.is_missed(store);
        LeaderCost {
            is_unavailable,
            is_shunned: is_unavailable || health.is_stopping || self.eviction(store).is_some(),
            is_full: health.is_full || !self.store_reports.has_room(store, 0),
            lacks_room: !self.store_reports.has_room(store, report.approximate_bytes),
            is_second_choice: !self.is_first_choice(&report.region, store),
            is_cooling_down: self
                .controller
                .cooldowns
                .has(report.region.id, Cooldown::LeaderOn(store)),
            leaders,
        }
    }

    pub(super) fn rule(self, region: &Region) -> &'a PlacementRule {
        self.rules.at(&region.range.start)
    }

    /// Returns whether the Region's rule has no objection to a leader on `store`.
    pub(super) fn is_preferred(self, region: &Region, store: StoreId) -> bool {
        let wanted = &self.rule(region).leaders;
        let matches = |store: &StoreInfo| Constraint::all_hold(wanted, &store.labels);
        wanted.is_empty() || self.state.stores.get(&store).is_some_and(matches)
    }

    pub(super) fn members(self, region: &Region, role: PeerRole) -> Members<'a> {
        let peers = region.peers.iter().filter(|peer| peer.role == role);
        let stores = peers.filter_map(|peer| self.state.stores.get(&peer.store));
        let places = stores.map(|store| self.layout.place(store)).collect();
        Members { rule: self.rule(region), role, layout: self.layout, places }
    }

    /// Returns whether no Stores that their rule allows could keep `members` further apart.
    pub(super) fn is_spread(self, members: &Members<'_>) -> bool {
        let count =
            || ROLES.map(|role| self.layout.fewest_pairs(&self.state.stores, members.rule, role));
        let [voters, learners] = self.rules.fewest_pairs(members.rule, count);
        is_spread(&members.places, if members.role == PeerRole::Voter { voters } else { learners })
    }

    /// Returns the learners that the Region's rule could do without. Those that it would have to
    /// replace are not among them, because no Store may meet the rule.
    pub(super) fn spare_learners(self, region: &Region) -> Vec<Peer> {
        let learners = self.members(region, PeerRole::Learner);
        if learners.places.len() <= learners.wanted() {
            return Vec::new();
        }
        learners.spares().into_iter().filter_map(|store| region.peer_on(store)).collect()
    }

    /// Returns whether a Region that is led from `leader` differs from what its rule demands.
    pub(super) fn breaks_rule(self, region: &Region, leader: StoreId) -> bool {
        let is_met = |it: Members<'_>| it.is_exact() && !it.breaks_isolation();
        !ROLES.into_iter().all(|role| is_met(self.members(region, role)))
            || !self.is_preferred(region, leader)
            || self.spans_rules(region)
    }

    /// Returns whether some of the Region's keys have another rule. Until it has split, it must not
    /// lose replicas or move for the sake of its first key.
    pub(super) fn spans_rules(self, region: &Region) -> bool {
        self.rules.has_boundary_in(&region.range)
    }

    /// Returns whether the Region has more voters than it needs, and could do without the one on `store`.
    pub(super) fn is_surplus(self, region: &Region, store: StoreId) -> bool {
        let voters = self.members(region, PeerRole::Voter);
        voters.places.len() > voters.wanted()
            // A mistyped rule must leave the Region enough voters to survive a failure.
            && (voters.matched() >= voters.wanted() || voters.places.len() > SAFE_VOTERS)
            && voters.spares().contains(&store)
            && !self.spans_rules(region)
    }

    /// Returns whether the checkers of replicas and leaders should examine `route`. They see no others.
    pub(super) fn is_suspect(self, route: &RegionRoute) -> bool {
        let region = &route.region;
        let is_crowded = |role| !self.is_spread(&self.members(region, role));
        route.leader.is_some_and(|leader| {
            !route.down.is_empty()
                || region.is_joint()
                || region.peers.iter().any(|peer| self.is_leaving(peer.store))
                || self.breaks_rule(region, leader.store)
                || self.nearer_leader(region, leader.store).is_some()
                || ROLES.into_iter().any(is_crowded)
        })
    }

    /// Returns whether a replica is down, or is on a silent Store and may not be reported as down yet.
    pub(super) fn is_degraded(self, route: &RegionRoute) -> bool {
        !route.down.is_empty() || route.region.peers.iter().any(|peer| self.is_silent(peer.store))
    }

    /// Returns whether the replica on `store` is down or cannot write.
    pub(super) fn has_failed(self, report: &RegionReport, store: StoreId) -> bool {
        report.region.peer_on(store).is_some_and(|peer| report.down.contains(&peer.id))
            || self.health(store).is_stalled
    }

    /// Returns whether at least half of the voters are dead, stuck or unable to write.
    pub(super) fn lacks_majority(self, report: &RegionReport) -> bool {
        let voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        // A Region without a leader cannot say who is down. The patrol keeps asking it.
        let is_outdated = !self.has_fresh_report(report.region.id);
        let is_out = |peer: &&Peer| {
            let is_down = report.down.contains(&peer.id);
            ((is_outdated || is_down) && self.is_silent(peer.store))
                || (is_down && report.pending.contains(&peer.id))
                || self.health(peer.store).is_stalled
        };
        voters.clone().filter(is_out).count() * 2 >= voters.count()
    }

    /// Returns whether `store` has all of the Region's data or space for it. An incoming snapshot has
    /// already claimed its space. (A rejected one has not, but then the learner is reported as down.)
    pub(super) fn fits(self, report: &RegionReport, store: StoreId) -> bool {
        match report.region.peer_on(store) {
            Some(peer) if !report.pending.contains(&peer.id) => true,
            Some(_) => self.store_reports.has_room(store, 0),
            None => self.store_reports.has_room(store, report.approximate_bytes),
        }
    }

    /// Returns another Store on the node of `store` that holds a replica, ignoring `from`.
    pub(super) fn other_on_node(
        self,
        region: &Region,
        store: &StoreInfo,
        from: Option<StoreId>,
    ) -> Option<StoreId> {
        let others = region.peers.iter().map(|peer| peer.store);
        let mut others = others.filter(|other| Some(*other) != from && *other != store.id);
        others.find(|other| self.state.stores.get(other).is_some_and(|it| it.node == store.node))
    }
}
