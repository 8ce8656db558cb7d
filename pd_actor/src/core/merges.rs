//! Starts merges and tracks them until they finish.
//!
//! A merge is an operator of the target. It moves the source to the target's Stores, using ordinary
//! operators of the source, and then tells the target to begin. From there the two leaders decide
//! the outcome (`docs/internals/regions.md`). PD helps them based on their reports alone, so a merge also ends
//! if its operator is lost.
use super::Turn;
use super::history::abridged;
use super::operators::{Intent, REQUESTED, time_to_copy};
use super::plan::check_settled;
use super::rows::{merge_key, put};
use super::serving::{Serving, refuse};
use super::view::View;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use troupe_types::pd::schedule::{Origin, Priority, Scheduler};
use troupe_types::pd::{
    MergeCause, OperatorRequest, OperatorState, OperatorView, PdError, RangeEventKind,
    RegionReport, RegionRoute,
};
use troupe_types::request::AdminCommand;
use troupe_types::{Code, Key, KeyRange, Merge, Moment, PeerRole, Region, RegionId, StoreId};

/// How many ticks a target may wait for its source to freeze.
const FREEZE_TICKS: u32 = 20;
/// A merge begins only if the source has reported within this many ticks.
const FRESH_TICKS: u32 = 5;

/// A merge that a target has been told to begin. It is kept in a row until a report shows the
/// outcome, because afterwards nothing else would tell a new PD leader that the source existed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeOrder {
    pub target: RegionId,
    /// The target's version before the merge.
    version: u64,
    source: RegionId,
    boundary: Key,
    cause: Option<MergeCause>,
}

/// Returns the Stores that hold a replica of `region` but none of `other`.
fn only_in(region: &Region, other: &Region) -> impl Iterator<Item = StoreId> {
    region.peers.iter().map(|peer| peer.store).filter(|store| other.peer_on(*store).is_none())
}

fn conflict<T>(region: RegionId, why: impl std::fmt::Display) -> Result<T, PdError> {
    refuse(Code::OperatorConflict, format!("Region {region} cannot be merged: {why}"))
}

impl View<'_> {
    /// Checks that the Region needs no repair, which a merge would hold up.
    fn check_healthy(self, report: &RegionReport) -> Result<(), PdError> {
        let region = &report.region;
        if let Some(peer) = region.peers.iter().find(|peer| report.down.contains(&peer.id)) {
            return conflict(region.id, format!("its replica on Store {} is down", peer.store));
        }
        match region.peers.iter().find(|peer| self.is_leaving(peer.store)) {
            Some(peer) => conflict(region.id, format!("Store {} is being drained", peer.store)),
            None => Ok(()),
        }
    }

    /// Checks that the neighbours can be merged. Returns the next move that takes the source to the
    /// target's Stores, or `None` if it is there.
    pub(super) fn check_merge(
        self,
        left: &RegionReport,
        right: &RegionReport,
    ) -> Result<Option<OperatorRequest>, PdError> {
        if self.rules.is_boundary(&right.region.range.start) {
            return conflict(left.region.id, "its neighbour has another placement rule");
        }
        for report in [left, right] {
            let region = &report.region;
            self.check_healthy(report)?;
            check_settled(region).or_else(|error| conflict(region.id, error))?;
            if region.peers.iter().any(|peer| peer.role != PeerRole::Voter) {
                return conflict(region.id, "it has a learner");
            }
        }
        if left.region.peers.len() != right.region.peers.len() {
            return conflict(left.region.id, "its neighbour has a different number of replicas");
        }
        let voters = |report: &RegionReport| self.members(&report.region, PeerRole::Voter);
        let (target, source) = (voters(left), voters(right));
        if target.matched() < source.matched()
            || target.breaks_isolation() && !source.breaks_isolation()
        {
            return conflict(
                left.region.id,
                "its neighbour would have to move to Stores that break their rule",
            );
        }
        self.next_move(left, right)
    }

    fn next_move(
        self,
        left: &RegionReport,
        right: &RegionReport,
    ) -> Result<Option<OperatorRequest>, PdError> {
        let (target, source) = (&left.region, &right.region);
        let Some(to) = only_in(target, source).next() else { return Ok(None) };
        // The new replica replaces the one closest to it, so that no two share a zone in between.
        let place = |store| self.state.stores.get(&store).map(|it| self.layout.place(it));
        let distance = |from: &StoreId| {
            Reverse(
                place(*from)
                    .zip(place(to))
                    .map(|(a, b)| self.layout.closeness(self.rule(source), &a, &b)),
            )
        };
        let Some(spare) = only_in(source, target).min_by_key(distance) else { return Ok(None) };
        // A node may hold only one replica of a Region.
        let from = self.other_on_node(source, self.state.live_store(to)?, None).unwrap_or(spare);
        self.check_target(right, to, Some(from))?;
        Ok(Some(OperatorRequest::MovePeer { from, to }))
    }
}

impl Serving {
    /// Starts an operator that merges `source` into `target`.
    pub(super) fn start_merge(
        &mut self,
        target: RegionId,
        source: RegionId,
        origin: Origin,
        turn: &mut Turn<'_>,
    ) -> Result<OperatorView, PdError> {
        let (left, right) = (self.last_report(target)?, self.last_report(source)?);
        if self.routes.right_of(&left.region).is_none_or(|it| it.region.id != source) {
            let detail = format!(
                "Region {source} does not directly follow Region {target} in the same space"
            );
            return refuse(Code::OperatorConflict, detail);
        }
        self.operators.check_preemptable(&[target, source], origin)?;
        self.check_range_changes(origin)?;
        self.view(turn.now).check_merge(&left, &right)?;
        self.operators.preempt(&[target, source], origin)?;
        let timeout = match only_in(&left.region, &right.region).count() as u64 {
            0 => self.options.range_timeout(),
            moves => self.options.operator_timeout + time_to_copy(moves * right.approximate_bytes),
        };
        self.request_report(target, turn);
        self.request_report(source, turn);
        let purpose = match origin {
            Origin::Manual => REQUESTED.to_owned(),
            _ => format!("it and Region {source} are small and idle"),
        };
        let intent = Intent { request: OperatorRequest::Merge { source }, origin, purpose };
        let made = self.make_operator(&left, intent, timeout, turn)?;
        if origin != Origin::Manual {
            self.routes.note_merge_attempt(source, turn.now);
        }
        let cause = match origin {
            Origin::Manual => MergeCause::Requested,
            _ => MergeCause::Small {
                bytes: left.approximate_bytes.saturating_add(right.approximate_bytes),
                keys: left.approximate_keys.saturating_add(right.approximate_keys),
            },
        };
        self.operators.set_merge_cause(target, cause);
        Ok(made)
    }

    /// Advances the merge operator that `region` is part of, or cancels it if it cannot go on.
    pub(super) fn review_merge(&mut self, region: RegionId, turn: &mut Turn<'_>) {
        let Some((target, source)) = self.operators.merge_of(region) else { return };
        if let Err(error) = self.advance_merge(target, source, turn) {
            turn.note(format!("cancelled the merge of Regions {target} and {source}: {error}"));
            let planned = self.operators.get(target).map(|operator| operator.epoch.version);
            match self.routes.get(target).map(|route| route.region.epoch.version) > planned {
                true => self.operators.cancel(target, error.to_string()),
                false => {
                    self.operators.give_up(target, OperatorState::Cancelled, error.to_string())
                }
            }
        }
    }

    fn advance_merge(
        &mut self,
        target: RegionId,
        source: RegionId,
        turn: &Turn<'_>,
    ) -> Result<(), PdError> {
        let view = self.view(turn.now);
        let (left, right) = (self.last_report(target)?, self.last_report(source)?);
        let Some(operator) = self.operators.get(target) else { return Ok(()) };
        if matches!(left.region.merge, Merge::Expecting { source: it, .. } if it == source) {
            return Ok(());
        }
        if left.region.epoch.version != operator.epoch.version {
            return match operator.is_sent {
                true => conflict(source, "it changed or did not freeze in time"),
                false => conflict(target, "its range has changed"),
            };
        }
        // The source may report that it is frozen before the target reports that it expects it.
        if right.region.merge.handover().is_some_and(|handover| handover.target == target) {
            return Ok(());
        }
        // The leaders may already be carrying it out, and only a replica that is down stops them.
        if operator.is_sent && left.down.is_empty() && right.down.is_empty() {
            return Ok(());
        }
        if !operator.is_requested && !view.are_small(target, source) {
            return conflict(source, "the result would no longer be small and idle");
        }
        if self.operators.get(source).is_some() {
            view.check_healthy(&left)?;
            return view.check_healthy(&right);
        }
        let yields = !operator.is_requested && self.controller.repairs_wait(turn.now);
        // If the move has to wait, the next report tries again.
        if let Some(request) = view.check_merge(&left, &right)?
            && !yields
            && self.check_limits(&right, &request, Priority::Low, turn.now).is_ok()
        {
            let purpose = format!("it must be on the same Stores as Region {target} to be merged");
            let intent =
                Intent { request, origin: Origin::Scheduler(Scheduler::MergeRegions), purpose };
            self.make_operator(&right, intent, self.options.operator_timeout, turn)?;
        }
        Ok(())
    }

    /// Returns the command that begins a merge or helps it to end, if the Region needs one.
    pub(super) fn merge_command(
        &mut self,
        report: &RegionReport,
        turn: &mut Turn<'_>,
    ) -> Option<AdminCommand> {
        let region = &report.region;
        let source = match region.merge {
            Merge::Frozen(_) | Merge::Sealed(_) | Merge::Fenced(_) => return None,
            Merge::Expecting { source, .. } => self.routes.get(source)?,
            Merge::None if self.must_cancel(self.routes.get(region.id)?, turn.now) => {
                return Some(AdminCommand::CancelMerge);
            }
            Merge::None => {
                let source = self.ready_source(report, turn.now)?.region.clone();
                self.order_merge(region, source.id);
                return Some(AdminCommand::Merge { source: Box::new(source) });
            }
        };
        if self.must_cancel(source, turn.now) {
            self.request_report(source.region.id, turn);
        }
        Some(AdminCommand::Merge { source: Box::new(source.region.clone()) })
    }

    fn order_merge(&mut self, target: &Region, source: RegionId) {
        let order = MergeOrder {
            target: target.id,
            version: target.epoch.version,
            source,
            boundary: target.range.end.clone(),
            cause: self.operators.get(target.id).and_then(|operator| operator.merge_cause),
        };
        if self.state.merges.get(&target.id) != Some(&order) {
            self.writer.stage(put(merge_key(target.id), &order));
            self.state.merges.insert(target.id, order);
        }
        self.operators.mark_sent(target.id);
    }

    /// Closes the order of the reporting Region, if the report shows its outcome.
    pub(super) fn settle_merge(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let region = &report.region;
        let is_decided = |order: &&MergeOrder| {
            region.epoch.version > order.version && !matches!(region.merge, Merge::Expecting { .. })
        };
        let Some(order) = self.state.merges.get(&region.id).filter(is_decided).cloned() else {
            return;
        };
        if region.range.contains(&order.boundary) {
            self.on_absorbed(order.source, &order.boundary, report, turn);
        }
        self.drop_merge_order(region.id);
    }

    pub(super) fn drop_merge_orders_in(&mut self, range: &KeyRange) {
        let orders = self.state.merges.values().filter(|order| range.contains(&order.boundary));
        for target in orders.map(|order| order.target).collect::<Vec<_>>() {
            self.drop_merge_order(target);
        }
    }

    fn drop_merge_order(&mut self, target: RegionId) {
        if self.state.merges.remove(&target).is_some() {
            self.writer.stage((merge_key(target), None));
        }
    }

    /// Returns whether `source` has not frozen for a target that cannot wait any longer.
    fn must_cancel(&self, source: &RegionRoute, now: Moment) -> bool {
        let Some(target) = self.routes.left_of(&source.region) else { return false };
        let expecting = Merge::Expecting { source: source.region.id, epoch: source.region.epoch };
        let times = self.routes.times(target.region.id);
        let is_overdue =
            times.is_some_and(|it| now.since(it.changed) > self.options.tick * FREEZE_TICKS);
        target.region.merge == expecting
            && (is_overdue || !target.down.is_empty() || !source.down.is_empty())
    }

    /// Returns the source of the reporting target's operator, if the merge can begin.
    fn ready_source(&self, report: &RegionReport, now: Moment) -> Option<&RegionRoute> {
        let id = self.operators.get(report.region.id)?.source()?;
        let source = self.routes.get(id)?;
        let is_ready = self.operators.get(id).is_none()
            && now.since(self.routes.reported(id)?) <= self.options.tick * FRESH_TICKS
            && source.region.merge == Merge::None
            && report.pending.is_empty()
            && source.pending.is_empty()
            && only_in(&report.region, &source.region).next().is_none();
        is_ready.then_some(source)
    }

    /// Records that the Region in `report` has taken over `source`, and drops all state about it.
    pub(super) fn on_absorbed(
        &mut self,
        source: RegionId,
        boundary: &Key,
        report: &RegionReport,
        turn: &mut Turn<'_>,
    ) {
        let target = report.region.id;
        let order = self.state.merges.get(&target).filter(|order| order.source == source);
        let cause = order.and_then(|order| order.cause);
        if self.operators.merge_of(target) == Some((target, source)) {
            self.operators.succeed(target);
        }
        self.operators.cancel(source, format!("the Region was merged into Region {target}"));
        self.troubles.forget(source);
        self.drop_merge_order(source);
        // A late report can bring the source back for a new PD leader, and another Region may
        // start at the boundary by now.
        if !self.remembers_merge(source) {
            self.drop_split_order(boundary);
            self.unpin(boundary);
            turn.note(format!("Region {target} has absorbed Region {source}"));
            let boundary = abridged(boundary);
            self.record(target, RangeEventKind::Merge { source, boundary, cause }, turn);
        }
    }
}
