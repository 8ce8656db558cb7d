//! Remembers for how long something has been wrong with a Region, and handles the troubles that
//! cannot wait for a checker because an operator is running.
use super::Turn;
use super::lag::ReplicaLag;
use super::operators::Operator;
use super::plan::{check_settled, healthy};
use super::schedule::Draft;
use super::serving::Serving;
use super::timeouts::RepairTimeouts;
use super::view::View;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use troupe_types::pd::schedule::Priority;
use troupe_types::pd::{OperatorRequest, OperatorState, RegionReport};
use troupe_types::request::AdminCommand;
use troupe_types::{Moment, Peer, PeerId, PeerRole, RegionId, SYSTEM_REGION, StoreId, Term};

/// What reports have shown to be wrong, and since when.
#[derive(Clone, Debug, Default)]
pub struct Troubles {
    /// Replicas that were reported down, and may still be.
    down: BTreeMap<(RegionId, PeerId), Down>,
    /// When each learner that its rule does not need was first seen without an operator.
    idle_learners: BTreeMap<(RegionId, PeerId), Moment>,
    /// When each Region was first seen in a joint configuration without an operator.
    joint: BTreeMap<RegionId, Moment>,
    /// Where and when new replicas died or ran out of space.
    failed: BTreeMap<(RegionId, StoreId), Moment>,
    pub(super) behind: ReplicaLag,
    pub(super) timeouts: RepairTimeouts,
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

impl Troubles {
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
        self.joint.remove(&region);
        self.behind.forget(region);
        self.timeouts.forget(region);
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

    /// Returns the Stores on which new replicas of `region` have failed, and when.
    pub(super) fn failures(&self, region: RegionId, now: Moment) -> BTreeMap<StoreId, Moment> {
        let all = self.failed.range((region, StoreId(0))..=(region, StoreId(u64::MAX)));
        let recent = all.filter(|(_, at)| now.since(**at) < FAILURE_RETENTION);
        recent.map(|((_, store), at)| (*store, *at)).collect()
    }

    pub(super) fn idle_since(&self, region: RegionId, learner: PeerId) -> Option<Moment> {
        self.idle_learners.get(&(region, learner)).copied()
    }

    pub(super) fn joint_since(&self, region: RegionId) -> Option<Moment> {
        self.joint.get(&region).copied()
    }

    pub(super) fn is_backing_off(
        &self,
        region: RegionId,
        first_pause: Duration,
        now: Moment,
    ) -> bool {
        let failures = self.failures(region, now);
        let Some(&last) = failures.values().max() else { return false };
        let doubled = u32::try_from(failures.len() - 1).unwrap_or(u32::MAX).min(16);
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

impl View<'_> {
    /// Returns the replicas with `role` that have been down long enough to be replaced.
    pub(super) fn overdue(
        self,
        report: &RegionReport,
        role: PeerRole,
    ) -> impl Iterator<Item = Peer> {
        let (region, timeout) = (report.region.id, self.options.schedule.replace_down_after);
        let peers = report.region.peers.iter().copied().filter(move |peer| peer.role == role);
        peers.filter(move |peer| self.troubles.is_down_for((region, peer.id), timeout, self.now))
    }
}

impl Serving {
    /// Records what is wrong with a Region that has just reported.
    pub(super) fn note_troubles(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let (region, now, silent_after) = (report.region.id, turn.now, self.options.silent_after);
        let is_unattended = !self.operators.is_busy(region);
        let spare =
            if is_unattended { self.view(now).spare_learners(&report.region) } else { Vec::new() };
        let troubles = &mut self.troubles;
        remember(&mut troubles.idle_learners, region, spare.iter().map(|it| it.id).collect(), now);
        if is_unattended && report.region.is_joint() {
            troubles.joint.entry(region).or_insert(now);
        } else {
            troubles.joint.remove(&region);
        }
        troubles.note_down(report, silent_after, now);
        // A sleeping leader reports a dead follower late, but it has been down as long as its Store.
        for peer in &report.region.peers {
            if let Some(down) = troubles.down.get_mut(&(region, peer.id)) {
                let heard = self.store_reports.since(peer.store).unwrap_or(self.began);
                down.since = down.since.min(heard.after(silent_after));
            }
        }
        self.give_up_on_dead_replica(report, turn);
    }

    /// Counts an in-place rebuild caused by lack of space as a failure: the disk may soon fill again.
    pub(super) fn note_rebuild(
        &mut self,
        report: &RegionReport,
        request: &OperatorRequest,
        now: Moment,
    ) {
        if let OperatorRequest::MovePeer { from, to } = request
            && from == to
            && !report.without_room.is_empty()
        {
            self.troubles.note_failure(report.region.id, *to, now);
        }
    }

    /// Cancels an operator whose new replica stays down, unless it is a repair for which no other
    /// Store is available. Otherwise the operator would stall until it timed out.
    fn give_up_on_dead_replica(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let region = report.region.id;
        let Some(operator) = self.operators.get(region) else { return };
        let Some((new, from)) = operator.new_replica() else { return };
        let role = |store| report.region.peer_on(store).map(|peer| peer.role);
        let is_promoted = role(new.store) == Some(PeerRole::Voter);
        // A new voter has its data, so it gets as long to return as any other.
        let patience = match role(new.store) {
            Some(PeerRole::Learner) => self.options.silent_after,
            Some(PeerRole::Voter) => self.options.schedule.replace_down_after,
            _ => return,
        };
        if !self.troubles.is_down_for((region, new.id), patience, turn.now) {
            return;
        }
        let is_repair = operator.origin.priority() > Priority::Low;
        if is_repair && !is_promoted {
            let draft = Draft::hypothetical(self.view(turn.now));
            // A rebuild in place has already removed the old voter.
            let old =
                from.filter(|from| *from != new.store).and_then(|from| report.region.peer_on(from));
            let other = match (old, &operator.request) {
                (Some(old), _) => draft.replacement(report, old),
                (None, OperatorRequest::AddLearner { .. }) => {
                    draft.target(report, PeerRole::Learner, None)
                }
                (None, _) => draft.target(report, PeerRole::Voter, None),
            };
            if other.is_none() {
                return;
            }
        }
        let reason = format!("its new replica {} is down", new.id);
        turn.note(format!("cancelled the operator for Region {region}: {reason}"));
        self.operators.cancel(region, reason);
        if is_repair {
            self.troubles.note_failure(region, new.store, turn.now);
        }
    }

    /// Records how an operator has ended. After a repair times out, its Region yields to others. The
    /// new replica keeps catching up, unless its Store has no space for the snapshot.
    pub(super) fn note_outcome(&mut self, operator: &Operator, turn: &mut Turn<'_>) {
        let region = operator.region;
        if operator.state == OperatorState::Succeeded && operator.new_replica().is_some() {
            self.troubles.timeouts.forget(region);
        }
        let is_repair = matches!(operator.origin.priority(), Priority::Normal | Priority::High)
            && operator.request.changes_members();
        let has_timed_out = is_repair && operator.state == OperatorState::TimedOut;
        let Some(route) = self.routes.get(region).filter(|_| has_timed_out) else { return };
        let lacks_room =
            |store: &StoreId| !self.store_reports.has_room(*store, route.approximate_bytes);
        if let Some(store) = operator.awaited_store().filter(lacks_room) {
            self.troubles.note_failure(region, store, turn.now);
        }
        // The system Region is exempt from the limits.
        if region != SYSTEM_REGION {
            self.troubles.timeouts.note(region, turn.now);
            self.request_report(region, turn);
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
        let view = self.view(turn.now);
        // Without an operator, leadership would be evicted from such a Store again.
        let may_leave = self.operators.is_busy(region);
        let costs = healthy(report).map(|peer| (view.leader_cost(report, peer.store), peer));
        let others = costs.filter(|(cost, peer)| {
            let is_allowed = !cost.is_shunned || (may_leave && !cost.is_unavailable);
            peer.store != from && !cost.lacks_room && is_allowed
        });
        let (_, to) = others.min_by_key(|(cost, peer)| (*cost, peer.store))?;
        turn.note(format!(
            "moving leadership of Region {region} to Store {}: Store {from} has no space for a snapshot",
            to.store
        ));
        Some(AdminCommand::TransferLeader { to })
    }
}

#[cfg(test)]
mod tests;
