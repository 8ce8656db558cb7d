//! Which Stores may take a replica, and which is best for a repair.
use super::{Candidate, Draft};
use crate::core::rules::fit::Members;
use crate::core::rules::layout::BREACH;
use troupe_types::pd::RegionReport;
use troupe_types::pd::rules::{Constraint, ReplicaSet};
use troupe_types::{NodeId, Peer, PeerRole, SYSTEM_REGION, StoreId};

/// The place of one replica that is missing or about to move.
#[derive(Debug)]
pub(super) struct Vacancy<'a> {
    /// The other replicas with the same role.
    others: Members<'a>,
    /// The new replica must count towards one of these, unless there are none.
    sets: Vec<&'a ReplicaSet>,
    /// The border of a strict home. A repair waits rather than cross it.
    border: Vec<Constraint>,
    /// The Stores and nodes of all other replicas.
    occupied: Vec<(StoreId, NodeId)>,
    from: Option<StoreId>,
    /// The crowding that the rule's isolation forbids.
    limit: u64,
}

impl Vacancy<'_> {
    /// Returns how close a replica on `store` would be to the others, or `None` if the rule forbids
    /// it. A node may hold only one replica of a Region.
    pub fn crowding(&self, store: &Candidate<'_>) -> Option<u64> {
        let place = &store.place;
        let is_beside =
            |(other, node): &(StoreId, NodeId)| *node == place.node && *other != store.id;
        let is_allowed = Some(store.id) != self.from
            && !self.occupied.iter().any(is_beside)
            && Constraint::all_hold(&self.border, place.labels)
            && (self.sets.is_empty()
                || self
                    .sets
                    .iter()
                    .any(|set| Constraint::all_hold(&set.constraints, place.labels)));
        is_allowed.then(|| self.others.crowding_at(place)).filter(|crowding| *crowding < self.limit)
    }

    /// Returns how close the replica that is about to move is to the others.
    pub fn crowding_now(&self, draft: &Draft<'_>) -> u64 {
        let from = self.from.and_then(|from| draft.store(from));
        from.map_or(u64::MAX, |from| self.others.crowding_at(&from.place))
    }
}

impl<'a> Draft<'a> {
    /// Describes the place for a replica with `role`, assuming that the one on `from` is removed.
    pub(super) fn vacancy(
        &self,
        report: &RegionReport,
        role: PeerRole,
        from: Option<StoreId>,
    ) -> Vacancy<'a> {
        let others = self.view.members(&report.region, role).without(from);
        let mut sets = others.open_sets();
        if sets.is_empty() {
            sets.extend(others.rule.sets(role));
        }
        let stores = report.region.peers.iter().filter(|peer| Some(peer.store) != from);
        let stores = stores.filter_map(|peer| self.view.state.stores.get(&peer.store));
        let occupied = stores.map(|it| (it.id, it.node)).collect();
        let border = self.view.border(&report.region.range);
        Vacancy { others, sets, border, occupied, from, limit: BREACH }
    }

    /// Returns the best Store for a replica with `role`, assuming that the one on `from` is removed.
    pub(in crate::core) fn target(
        &self,
        report: &RegionReport,
        role: PeerRole,
        from: Option<StoreId>,
    ) -> Option<StoreId> {
        self.best(report, &self.vacancy(report, role, from), |_, _| true)
    }

    /// Returns the best Store to take over from `peer`, which has to go. It may break the rule as much
    /// as `peer` does: a mistyped rule must not stop repairs.
    pub(in crate::core) fn replacement(
        &self,
        report: &RegionReport,
        peer: Peer,
    ) -> Option<StoreId> {
        let mut vacancy = self.vacancy(report, peer.role, Some(peer.store));
        let breaches = self.store(peer.store).map_or(0, |_| vacancy.crowding_now(self) / BREACH);
        vacancy.limit += breaches * BREACH;
        self.best(report, &vacancy, |_, _| true).or_else(|| {
            let spares = self.view.members(&report.region, peer.role).spares();
            vacancy.sets.clear();
            spares.contains(&peer.store).then(|| self.best(report, &vacancy, |_, _| true))?
        })
    }

    /// Returns the best Store for another voter, ignoring the parts of the rule that the present
    /// voters break as well.
    pub(in crate::core) fn fallback(&self, report: &RegionReport) -> Option<StoreId> {
        let mut vacancy = self.vacancy(report, PeerRole::Voter, None);
        if vacancy.others.matched() == 0 {
            vacancy.sets.clear();
        }
        if vacancy.others.breaks_isolation() {
            vacancy.limit = u64::MAX;
        }
        self.best(report, &vacancy, |_, _| true)
    }

    /// Returns the best Store for `vacancy` among those that pass `accept`, which also gets their
    /// crowding. A voter may take over a learner's data, preferably one that the rule does not need.
    pub(super) fn best(
        &self,
        report: &RegionReport,
        vacancy: &Vacancy<'_>,
        accept: impl Fn(&Candidate<'_>, u64) -> bool,
    ) -> Option<StoreId> {
        let (view, region) = (self.view, &report.region);
        let can_be_promoted = |peer: Peer| {
            (vacancy.others.role, peer.role) == (PeerRole::Voter, PeerRole::Learner)
                && !view.troubles.may_be_down(region.id, peer.id)
                && view.fits(report, peer.store)
        };
        let (failures, spares) =
            (view.troubles.failures(region.id, view.now), view.spare_learners(region));
        let has_space = |store: &Candidate<'_>| match region.id {
            SYSTEM_REGION => store.has_room(report.approximate_bytes),
            _ => store.can_hold(report.approximate_bytes),
        };
        let rank = |store: &Candidate<'_>| {
            self.count_effort();
            let learner = region.peer_on(store.id);
            let can_take = learner.map_or_else(|| has_space(store), can_be_promoted);
            let crowding = (store.is_usable && can_take).then(|| vacancy.crowding(store))??;
            let has_data = learner.is_some_and(|peer| !report.pending.contains(&peer.id));
            let failed = failures.get(&store.id).copied().filter(|_| !has_data);
            let is_poor =
                store.is_low_on_space(0) || (self.scheduler.is_some() && !store.can_receive());
            // Clients look for PD on the nodes with the lowest ids first.
            let node = if region.id == SYSTEM_REGION { store.place.node } else { NodeId(0) };
            let displaces_leader = vacancy.others.role == PeerRole::Voter
                && vacancy.from.is_some_and(|from| !self.keeps_preferred(report, from, store.id));
            let rank = (
                failed,
                learner.is_some_and(|peer| !spares.contains(&peer)),
                crowding,
                displaces_leader,
                learner.is_none(),
                node,
                is_poor,
                store.region_score(store.tally),
            );
            accept(store, crowding).then_some((rank, store.id))
        };
        self.stores().filter_map(rank).min().map(|(_, store)| store)
    }
}
