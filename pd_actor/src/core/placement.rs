//! Creates operators automatically. On each Region report, the first matching rule applies:
//!
//! 1. Remove a learner that has been down too long.
//! 2. Move a replica off a draining Store, or remove it if its Region has surplus voters. A leader
//!    that cannot move yet transfers leadership immediately.
//! 3. Move a voter that has been down too long. If no other Store is available, rebuild it in
//!    place, provided its Store is alive and has space and no learner can replace it. A voter
//!    without disk space for the snapshot it needs also counts as down.
//! 4. Add a voter to a Region that has too few: on the node with the lowest id for the system
//!    Region, on the Store with the fewest replicas for a data Region.
//! 5. Remove a learner that has had no operator for too long: its operator was lost. While a voter
//!    is down the learner may replace it (rule 3), so remove it only if its Store is out of space.
use super::Turn;
use super::lag::ReplicaLag;
use super::operators::Origin;
use super::plan::{LeaderCost, check_settled, healthy, next_leader};
use super::serving::Serving;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{OperatorRequest, RegionReport, StoreInfo, StoreState};
use troupe_types::request::AdminCommand;
use troupe_types::{Moment, NodeId, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term};

/// Placement state kept between reports.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// Replicas that were reported down, and may still be.
    down: BTreeMap<(RegionId, PeerId), Down>,
    /// When each learner was first seen without an operator.
    idle_learners: BTreeMap<(RegionId, PeerId), Moment>,
    /// Where and when new replicas died or ran out of space.
    failed: BTreeMap<(RegionId, StoreId), Moment>,
    pub(super) behind: ReplicaLag,
}

#[derive(Clone, Copy, Debug)]
struct Down {
    since: Moment,
    /// If the leader does not report the replica as down: its term, and its first such report.
    not_reported: Option<(Term, Moment)>,
}

/// If new replicas fail on several Stores, the Region itself may be the cause. The delay before
/// the next attempt doubles with each such Store, up to this limit.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);
/// Failures are forgotten after this time.
const FAILURE_RETENTION: Duration = Duration::from_secs(6 * 3600);

impl Placement {
    fn note(
        &mut self,
        report: &RegionReport,
        has_operator: bool,
        silent_after: Duration,
        now: Moment,
    ) {
        let region = report.region.id;
        let learners = report.region.peers.iter().filter(|p| p.role == PeerRole::Learner);
        let learners = learners.filter(|_| !has_operator).map(|peer| peer.id).collect();
        remember(&mut self.idle_learners, region, learners, now);
        self.note_down(report, silent_after, now);
    }

    /// Tracks down replicas. A new leader needs `silent_after` to notice that a replica is down, so
    /// its earlier reports do not prove recovery. Trusting them would prevent replacement in any
    /// Region whose leader changes from time to time.
    fn note_down(&mut self, report: &RegionReport, silent_after: Duration, now: Moment) {
        let region = report.region.id;
        let all = (region, PeerId(0))..=(region, PeerId(u64::MAX));
        let mut back = Vec::new();
        for ((_, peer), down) in self.down.range_mut(all) {
            if report.down.contains(peer) {
                down.not_reported = None;
                continue;
            }
            let not_reported = down.not_reported.filter(|(term, _)| *term == report.term);
            let (term, since) = not_reported.unwrap_or((report.term, now));
            down.not_reported = Some((term, since));
            if report.region.peer(*peer).is_none() || now.since(since) > silent_after {
                back.push((region, *peer));
            }
        }
        for key in back {
            self.down.remove(&key);
        }
        for peer in report.region.peers.iter().filter(|peer| report.down.contains(&peer.id)) {
            self.down.entry((region, peer.id)).or_insert(Down { since: now, not_reported: None });
        }
    }

    /// Drops everything about a Region that no longer exists.
    pub(super) fn forget(&mut self, region: RegionId) {
        let peers = (region, PeerId(0))..=(region, PeerId(u64::MAX));
        remove_range(&mut self.down, peers.clone());
        remove_range(&mut self.idle_learners, peers);
        remove_range(&mut self.failed, (region, StoreId(0))..=(region, StoreId(u64::MAX)));
        self.behind.forget(region);
    }

    /// Returns whether the replica was reported down and no single leader has since seen it stay up.
    pub(super) fn may_be_down(&self, region: RegionId, peer: PeerId) -> bool {
        self.down.contains_key(&(region, peer))
    }

    /// Returns whether the replica is down and has been for longer than `timeout`.
    fn is_down_for(&self, peer: (RegionId, PeerId), timeout: Duration, now: Moment) -> bool {
        let down = self.down.get(&peer).filter(|down| down.not_reported.is_none());
        down.is_some_and(|down| now.since(down.since) > timeout)
    }

    fn note_failure(&mut self, region: RegionId, store: StoreId, now: Moment) {
        self.failed.retain(|_, at| now.since(*at) < FAILURE_RETENTION);
        self.failed.insert((region, store), now);
    }

    fn has_failed(&self, region: RegionId, store: StoreId, now: Moment) -> bool {
        self.failed.get(&(region, store)).is_some_and(|at| now.since(*at) < FAILURE_RETENTION)
    }

    fn is_backing_off(&self, region: RegionId, first_pause: Duration, now: Moment) -> bool {
        let all = (region, StoreId(0))..=(region, StoreId(u64::MAX));
        let failures = self.failed.range(all).map(|(_, at)| *at);
        let Some(last) = failures.clone().max() else { return false };
        let doubled = u32::try_from(failures.count() - 1).unwrap_or(u32::MAX).min(16);
        now.since(last) < (first_pause * (1 << doubled)).min(MAX_BACKOFF)
    }
}

fn remove_range<K: Copy + Ord, V>(map: &mut BTreeMap<K, V>, range: RangeInclusive<K>) {
    while let Some((&key, _)) = map.range(range.clone()).next() {
        map.remove(&key);
    }
}

/// Records when each peer in `present` first appeared, and forgets the other peers of `region`.
fn remember(
    since: &mut BTreeMap<(RegionId, PeerId), Moment>,
    region: RegionId,
    present: BTreeSet<PeerId>,
    now: Moment,
) {
    let all = (region, PeerId(0))..=(region, PeerId(u64::MAX));
    let known: Vec<PeerId> = since.range(all).map(|((_, peer), _)| *peer).collect();
    for peer in known.into_iter().filter(|peer| !present.contains(peer)) {
        since.remove(&(region, peer));
    }
    for peer in present {
        since.entry((region, peer)).or_insert(now);
    }
}

impl Serving {
    /// Applies the placement rules to a Region that has just reported.
    pub(super) fn place(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let region = report.region.id;
        let has_operator = self.operators.is_busy(region);
        let silent_after = self.options.silent_after;
        self.placement.note(report, has_operator, silent_after, turn.now);
        // A sleeping leader reports a dead follower late, but it has been down as long as its Store.
        for peer in &report.region.peers {
            let heard = self.heard.since(peer.store).map(|at| at.after(silent_after));
            if let Some((down, at)) = self.placement.down.get_mut(&(region, peer.id)).zip(heard) {
                down.since = down.since.min(at);
            }
        }
        self.give_up_on_dead_replica(report, turn);
        self.repair(report, turn);
    }

    /// Returns the operator that `report` calls for, and the reason.
    pub(super) fn needed_repair(
        &self,
        report: &RegionReport,
        now: Moment,
    ) -> Option<(OperatorRequest, String)> {
        let region = report.region.id;
        let is_busy = self.operators.is_busy(region) || check_settled(&report.region).is_err();
        // A leader that reports itself as down cannot apply an entry. Nor can the other replicas,
        // or one of them would lead. A new replica would fail on the same entry.
        if is_busy || self.state.cluster.is_none() || report.down.contains(&report.leader.id) {
            return None;
        }
        if self.lacks_majority(report, now) {
            return None;
        }
        let is_free = region == SYSTEM_REGION
            || self.operators.slots_taken() < self.options.max_concurrent_operators;
        let backs_off = self.placement.is_backing_off(region, self.options.silent_after, now);
        match (is_free, backs_off) {
            (true, false) => self.wanted(report, now),
            (true, true) => {
                self.remove_dead_learner(report, now).or_else(|| self.evict_leader(report))
            }
            (false, _) => self.evict_leader(report),
        }
    }

    /// Returns whether too many voters are dead to commit anything. An operator would only hold a slot.
    fn lacks_majority(&self, report: &RegionReport, now: Moment) -> bool {
        let voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let is_dead =
            |peer: &&Peer| report.down.contains(&peer.id) && self.is_silent(peer.store, now);
        voters.clone().filter(is_dead).count() * 2 >= voters.count()
    }

    /// Starts the operator that the Region needs, if any.
    pub(super) fn repair(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let region = report.region.id;
        let Some((request, why)) = self.needed_repair(report, turn.now) else { return };
        match self.make_operator(report, request, Origin::Placement, turn.now) {
            Ok(made) => {
                turn.note(format!("operator {} for Region {region}: {why}", made.id));
                self.note_low_space(report, &made.request, turn.now);
            }
            Err(error) => turn.note(format!("no operator for Region {region} ({why}): {error}")),
        }
    }

    /// Counts an in-place rebuild caused by lack of space as a failure: the disk may soon fill again.
    fn note_low_space(&mut self, report: &RegionReport, request: &OperatorRequest, now: Moment) {
        if let OperatorRequest::MovePeer { from, to } = request
            && from == to
            && !report.without_room.is_empty()
        {
            self.placement.note_failure(report.region.id, *to, now);
        }
    }

    /// Cancels an operator whose new replica stays down, if another Store is available. Otherwise the
    /// operator would stall until it timed out.
    fn give_up_on_dead_replica(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let region = report.region.id;
        let Some((new, from)) = self.operators.new_replica(region) else { return };
        let role = report.region.peer(new.id).map(|peer| peer.role);
        let is_dead = role == Some(PeerRole::Learner)
            && self.placement.is_down_for((region, new.id), self.options.silent_after, turn.now);
        if is_dead && self.target(report, from, turn.now).is_some() {
            let reason = format!("its new replica {} is down", new.id);
            turn.note(format!("cancelled the operator for Region {region}: {reason}"));
            self.operators.cancel(region, reason);
            self.placement.note_failure(region, new.store, turn.now);
        }
    }

    /// Handles a new replica that did not catch up in time. If `store` has space for the snapshot,
    /// the replica is merely slow and may continue.
    pub(super) fn note_late_replica(&mut self, region: RegionId, store: StoreId, now: Moment) {
        let bytes = self.routes.get(region).map_or(0, |route| route.approximate_bytes);
        if !self.heard.has_room(store, bytes) {
            self.placement.note_failure(region, store, now);
        }
    }

    fn wanted(&self, report: &RegionReport, now: Moment) -> Option<(OperatorRequest, String)> {
        self.remove_dead_learner(report, now)
            .or_else(|| self.leave_draining(report, now))
            .or_else(|| self.evict_leader(report))
            .or_else(|| self.replace_down(report, now))
            .or_else(|| self.add_missing(report, now))
            .or_else(|| self.remove_idle_learner(report, now))
    }

    /// Returns the replicas with `role` that have been down long enough to be replaced.
    fn overdue(
        &self,
        report: &RegionReport,
        role: PeerRole,
        now: Moment,
    ) -> impl Iterator<Item = Peer> {
        let (region, timeout) = (report.region.id, self.options.replace_down_after);
        let peers = report.region.peers.iter().copied().filter(move |peer| peer.role == role);
        peers.filter(move |peer| self.placement.is_down_for((region, peer.id), timeout, now))
    }

    fn remove_dead_learner(
        &self,
        report: &RegionReport,
        now: Moment,
    ) -> Option<(OperatorRequest, String)> {
        let peer = self.overdue(report, PeerRole::Learner, now).next()?;
        let why = format!("learner {} on Store {} is down", peer.id, peer.store);
        Some((OperatorRequest::RemovePeer { store: peer.store }, why))
    }

    pub(super) fn is_leaving(&self, store: StoreId) -> bool {
        self.state.stores.get(&store).is_some_and(|store| store.state != StoreState::Up)
    }

    fn leave_draining(
        &self,
        report: &RegionReport,
        now: Moment,
    ) -> Option<(OperatorRequest, String)> {
        let (voters, wanted) = self.voters(report)?;
        let has_spare = voters > wanted && report.down.is_empty();
        let peers = std::iter::once(&report.leader).chain(&report.region.peers);
        let mut leaving = peers.filter(|peer| self.is_leaving(peer.store));
        leaving.find_map(|peer| {
            let (from, why) = (peer.store, format!("draining Store {}", peer.store));
            if peer.role == PeerRole::Learner || has_spare {
                return Some((OperatorRequest::RemovePeer { store: from }, why));
            }
            let to = self.target(report, Some(from), now)?;
            Some((OperatorRequest::MovePeer { from, to }, why))
        })
    }

    fn evict_leader(&self, report: &RegionReport) -> Option<(OperatorRequest, String)> {
        let from = report.leader.store;
        if !self.is_leaving(from) || !self.operators.has_room_for_transfer() {
            return None;
        }
        let burden = |store| self.burden(report, store);
        let to =
            next_leader(report, report.leader, &burden).filter(|to| !self.is_leaving(to.store))?;
        Some((
            OperatorRequest::TransferLeader { store: to.store },
            format!("draining Store {from}"),
        ))
    }

    /// Returns the cost of placing the Region's leader on `store`.
    pub(super) fn burden(&self, report: &RegionReport, store: StoreId) -> LeaderCost {
        LeaderCost {
            is_leaving: self.is_leaving(store),
            is_full: !self.heard.has_room(store, 0),
            lacks_room: !self.heard.has_room(store, report.approximate_bytes),
            leaders: self.routes.leaders_on(store),
        }
    }

    /// Moves leadership off a Store that has no space to create a snapshot, even while an operator is
    /// running. Without snapshots, no other replica could catch up or be replaced.
    pub(super) fn move_leader_off_full_disk(
        &self,
        report: &RegionReport,
        turn: &mut Turn<'_>,
    ) -> Option<AdminCommand> {
        if !report.lacks_room || check_settled(&report.region).is_err() {
            return None;
        }
        let (region, from) = (report.region.id, report.leader.store);
        // Without an operator, the next report would move leadership off a draining Store again.
        let may_leave = self.operators.is_busy(region);
        let burdens = healthy(report).map(|peer| (self.burden(report, peer.store), peer));
        let others = burdens.filter(|(burden, peer)| {
            peer.store != from && !burden.lacks_room && (may_leave || !burden.is_leaving)
        });
        let (_, to) = others.min_by_key(|(burden, peer)| (*burden, peer.store))?;
        turn.note(format!(
            "moving leadership of Region {region} to Store {}: Store {from} has no space for a snapshot",
            to.store
        ));
        Some(AdminCommand::TransferLeader { to })
    }

    fn replace_down(
        &self,
        report: &RegionReport,
        now: Moment,
    ) -> Option<(OperatorRequest, String)> {
        self.overdue(report, PeerRole::Voter, now).find_map(|peer| {
            let (from, why) =
                (peer.store, format!("replica {} on Store {} is down", peer.id, peer.store));
            if let Some(to) = self.target(report, Some(from), now) {
                return Some((OperatorRequest::MovePeer { from, to }, why));
            }
            // A rebuild temporarily costs a voter, so avoid it while a learner can take over.
            let is_elsewhere =
                |store: &StoreInfo| self.other_on_node(&report.region, store, Some(from)).is_none();
            let can_take_over = |peer: &Peer| {
                peer.role == PeerRole::Learner
                    && self.fits(report, peer.store)
                    && self.state.stores.get(&peer.store).is_some_and(is_elsewhere)
            };
            let has_successor = report.region.peers.iter().any(can_take_over);
            let is_rebuilt = !has_successor && self.can_rebuild_in_place(report, peer, now);
            is_rebuilt.then_some((OperatorRequest::MovePeer { from, to: from }, why))
        })
    }

    /// Returns whether `peer`, which is down, can be rebuilt on its own Store. It is removed first,
    /// so the new replica must be certain to fit and the Region must cope without it meanwhile.
    fn can_rebuild_in_place(&self, report: &RegionReport, peer: Peer, now: Moment) -> bool {
        let (store, bytes) = (peer.store, report.approximate_bytes);
        let is_there = !self.is_leaving(store)
            && self.heard.is_alive(store, now, self.options.silent_after)
            && self.heard.stats(store).is_some();
        if !report.pending.contains(&peer.id) {
            // The replica is halted. Its replacement needs no more space than it frees.
            return is_there && self.heard.has_room(store, 0);
        }
        // If a copy already fits, the disk lacks space for writes, which a rebuild does not fix.
        // If the replica was rebuilt here recently, the disk has simply filled up again.
        if report.without_room.contains(&peer.id)
            && (self.heard.has_room(store, bytes)
                || self.placement.has_failed(report.region.id, store, now))
        {
            return false;
        }
        let behind = &self.placement.behind;
        // Files shared with other Regions are not freed immediately.
        let freed = behind.held(report.region.id, peer.id) / 2;
        let voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
        is_there
            && healthy(report).count() + 1 == voters
            && healthy(report).any(|other| self.heard.has_room(other.store, bytes))
            && self.heard.has_room(store, bytes.saturating_sub(freed))
            // Other lagging replicas on the Store compete for the space as soon as it is freed.
            && self.heard.has_room(store, behind.lacking(store))
            && self.operators.arriving(store) == 0
    }

    fn add_missing(&self, report: &RegionReport, now: Moment) -> Option<(OperatorRequest, String)> {
        let (voters, wanted) = self.voters(report)?;
        if voters >= wanted {
            return None;
        }
        let store = self.target(report, None, now)?;
        Some((OperatorRequest::AddPeer { store }, format!("{voters} of {wanted} voters")))
    }

    /// Returns the Region's current and target numbers of voters.
    fn voters(&self, report: &RegionReport) -> Option<(usize, usize)> {
        let cluster = self.state.cluster.as_ref()?;
        let is_system = report.region.id == SYSTEM_REGION;
        let wanted = if is_system { cluster.pd_replicas } else { cluster.replicas };
        let voters = report.region.peers.iter().filter(|p| p.role == PeerRole::Voter).count();
        Some((voters, wanted as usize))
    }

    fn remove_idle_learner(
        &self,
        report: &RegionReport,
        now: Moment,
    ) -> Option<(OperatorRequest, String)> {
        let region = report.region.id;
        let is_down = |peer: &Peer| self.placement.may_be_down(region, peer.id);
        let mut voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let lacks_voter = voters.any(is_down);
        let is_overdue = |peer: &&Peer| {
            let since = self.placement.idle_learners.get(&(region, peer.id));
            let is_idle = since.is_some_and(|at| now.since(*at) > self.options.learner_grace);
            is_idle && !(lacks_voter && self.fits(report, peer.store))
        };
        let peer = report.region.peers.iter().find(is_overdue)?;
        let why = format!("learner {} has no operator", peer.id);
        Some((OperatorRequest::RemovePeer { store: peer.store }, why))
    }

    /// Returns whether `store` has all of the Region's data or space for it. An incoming snapshot has
    /// already claimed its space. (A rejected one has not, but then the learner is reported as down.)
    pub(super) fn fits(&self, report: &RegionReport, store: StoreId) -> bool {
        match report.region.peer_on(store) {
            Some(peer) if !report.pending.contains(&peer.id) => true,
            Some(_) => self.heard.has_room(store, 0),
            None => self.heard.has_room(store, report.approximate_bytes),
        }
    }

    /// Returns another Store on the node of `store` that holds a replica, ignoring `from`.
    pub(super) fn other_on_node(
        &self,
        region: &Region,
        store: &StoreInfo,
        from: Option<StoreId>,
    ) -> Option<StoreId> {
        let others = region.peers.iter().map(|peer| peer.store);
        let mut others = others.filter(|other| Some(*other) != from && *other != store.id);
        others.find(|other| self.state.stores.get(other).is_some_and(|it| it.node == store.node))
    }

    /// Returns the best Store for a new replica, assuming the one on `from` is removed. Prefers, in
    /// order: no failure or the oldest failure, a leftover learner, the lowest node id (system Region
    /// only), the fewest replicas.
    fn target(&self, report: &RegionReport, from: Option<StoreId>, now: Moment) -> Option<StoreId> {
        let region = &report.region;
        let is_usable = |peer: Peer| {
            peer.role == PeerRole::Learner && !self.placement.may_be_down(region.id, peer.id)
        };
        let is_free = |store: &StoreInfo| {
            region.peer_on(store.id).is_none_or(is_usable)
                && self.other_on_node(region, store, from).is_none()
        };
        // A Store's free space is unknown until its first heartbeat to this PD leader.
        let can_take = |store: &StoreInfo| {
            store.state == StoreState::Up
                && self.heard.is_alive(store.id, now, self.options.silent_after)
                && self.heard.stats(store.id).is_some()
                && self.fits(report, store.id)
        };
        let load = |store: &StoreInfo| {
            let learner = region.peer_on(store.id);
            let has_data = learner.is_some_and(|peer| !report.pending.contains(&peer.id));
            let failed = self.placement.failed.get(&(region.id, store.id)).filter(|_| !has_data);
            let fresh = learner.is_none();
            let node = if region.id == SYSTEM_REGION { store.node } else { NodeId(0) };
            let held = self.routes.replicas_on(store.id) + self.operators.arriving(store.id);
            (failed, fresh, node, held, store.id)
        };
        let others = self.state.stores.values().filter(|store| Some(store.id) != from);
        let stores = others.filter(|store| is_free(store) && can_take(store));
        stores.min_by_key(|store| load(store)).map(|store| store.id)
    }
}
