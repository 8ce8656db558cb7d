//! Runs operators, at most one per Region.
//!
//! A new PD leader does not resume them. Completed steps stay in effect, and the checkers deal with
//! whatever is left over.
mod history;
mod start;

pub use history::History;
pub(super) use start::as_report;

use super::plan::{Influence, LeaderCost, Step, influence};
use super::serving::refuse;
use super::tally::{Figures, Tallies, Tally};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::pd::schedule::{Origin, Priority};
use troupe_types::pd::{
    MAX_EVENT_KEY_BYTES, MergeCause, OperatorRequest, OperatorState, OperatorView, PdError,
    RegionReport,
};
use troupe_types::request::AdminCommand;
use troupe_types::{
    Code, Moment, Peer, PeerId, PeerRole, Region, RegionEpoch, RegionId, StoreId, to_millis,
};

/// The purpose of a manual operator.
pub(super) const REQUESTED: &str = "a user asked for it";

/// The slowest snapshot transfer that deadlines allow for, in bytes per second.
const MIN_COPY_RATE: u64 = 8 << 20;

pub(super) fn time_to_copy(bytes: u64) -> Duration {
    Duration::from_secs(bytes / MIN_COPY_RATE)
}

/// A Region's members, in the form used to detect changes.
type Members = BTreeMap<PeerId, (StoreId, PeerRole)>;

fn members(region: &Region) -> Members {
    region.peers.iter().map(|peer| (peer.id, (peer.store, peer.role))).collect()
}

/// An operator's request, origin and purpose.
#[derive(Clone, Debug)]
pub struct Intent {
    pub request: OperatorRequest,
    pub origin: Origin,
    pub purpose: String,
}

/// A change to one Region, and its progress.
#[derive(Clone, Debug)]
pub struct Operator {
    id: u64,
    pub region: RegionId,
    pub origin: Origin,
    /// Whether a user has asked for this operator, or for the same change while it was running.
    pub is_requested: bool,
    pub request: OperatorRequest,
    /// The epoch that the operator was planned for.
    pub epoch: RegionEpoch,
    /// Whether the leader has been told to split or merge, which cannot be taken back.
    pub is_sent: bool,
    /// Why a merge was started. The report that ends it has no measured size yet.
    pub merge_cause: Option<MergeCause>,
    steps: Vec<Step>,
    done: usize,
    /// The members at the start of the current step.
    members: Members,
    created: Moment,
    /// The current deadline: `final_deadline`, or earlier during a short step.
    deadline: Moment,
    final_deadline: Moment,
    /// The Store of the Region's leader when the operator began.
    pub first_leader: StoreId,
    figures: Figures,
    pub influence: Influence,
    pub state: OperatorState,
    reason: Option<String>,
}

impl Operator {
    /// Advances past the steps that `report` shows as done. Returns the final state, if reached.
    fn advance(&mut self, report: &RegionReport) -> Option<(OperatorState, Option<String>)> {
        if self.changes_range() {
            return None;
        }
        let now = members(&report.region);
        let before = self.done;
        while self.steps.get(self.done).is_some_and(|step| step.is_done(report)) {
            self.done += 1;
        }
        let others_moved = self.others(&now) != self.others(&self.members);
        let own_moved = now != self.members && self.done == before;
        let expects_changes =
            report.region.is_joint() || self.request == OperatorRequest::FinishJoint;
        if !expects_changes && (others_moved || own_moved) {
            let reason = "the Region's membership changed unexpectedly".to_owned();
            return Some((OperatorState::Cancelled, Some(reason)));
        }
        if self.done == self.steps.len() {
            return Some((OperatorState::Succeeded, None));
        }
        if self.done > before {
            self.members = now;
        }
        self.waits_for_dead_leader(report).map(|reason| (OperatorState::Cancelled, Some(reason)))
    }

    /// Returns the deadline after `report`. Steps before the snapshot must finish by `step_deadline`,
    /// and so must a snapshot that the leader has no space for.
    fn next_deadline(
        &self,
        report: &RegionReport,
        has_advanced: bool,
        step_deadline: Moment,
    ) -> Moment {
        let is_copy = |step: &Step| matches!(step, Step::CatchUp(_));
        let is_blocked = report.lacks_room && self.steps.get(self.done).is_some_and(is_copy);
        let has_reached_copy = self.steps.iter().take(self.done + 1).any(is_copy);
        if !self.is_limited() || (has_reached_copy && !is_blocked) {
            return self.final_deadline;
        }
        step_deadline.min(if has_advanced { self.final_deadline } else { self.deadline })
    }

    /// Returns the new replica's Store until the replica has caught up.
    #[must_use]
    pub fn awaited_store(&self) -> Option<StoreId> {
        match self.steps.get(self.done)? {
            Step::AddLearner(peer) | Step::CatchUp(peer) => Some(peer.store),
            _ => None,
        }
    }

    /// Returns a reason to cancel if the target of a leader transfer is down. Otherwise the operator
    /// would block that replica's replacement until it timed out.
    fn waits_for_dead_leader(&self, report: &RegionReport) -> Option<String> {
        match self.steps.get(self.done) {
            Some(Step::Lead(peer)) if report.down.contains(&peer.id) => {
                Some(format!("the replica on Store {} is down", peer.store))
            }
            _ => None,
        }
    }

    fn changes_range(&self) -> bool {
        matches!(self.request, OperatorRequest::Split { .. } | OperatorRequest::Merge { .. })
    }

    /// Returns the Region that the operator absorbs, if it is a merge.
    #[must_use]
    pub fn source(&self) -> Option<RegionId> {
        match self.request {
            OperatorRequest::Merge { source } => Some(source),
            _ => None,
        }
    }

    /// Returns whether an operator with `priority` may take this one's place. At any other step, a
    /// membership change may be in flight.
    fn yields_to(&self, priority: Priority) -> bool {
        let own = if self.is_requested { Priority::Manual } else { self.origin.priority() };
        own < priority
            && match self.steps.get(self.done) {
                Some(Step::Lead(_)) => true,
                // The copy so far is lost, which only an urgent change justifies.
                Some(Step::CatchUp(_)) => own == Priority::Low && priority >= Priority::High,
                _ => self.changes_range() && !self.is_sent,
            }
    }

    /// Returns whether the operator counts towards `schedule.max-operators`.
    fn is_limited(&self) -> bool {
        self.origin != Origin::Manual && !self.changes_range()
    }

    /// Returns the replica that an automatic operator adds, and the Store that it moves from.
    #[must_use]
    pub fn new_replica(&self) -> Option<(Peer, Option<StoreId>)> {
        let from = match self.request {
            OperatorRequest::MovePeer { from, .. } => Some(from),
            _ => None,
        };
        let new = self.steps.iter().find_map(|step| match step {
            Step::CatchUp(peer) => Some((*peer, from)),
            _ => None,
        });
        new.filter(|_| self.origin != Origin::Manual)
    }

    /// Returns the estimated size of the snapshot that the operator needs, if any.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        let is_copied = self.steps.iter().any(|step| matches!(step, Step::AddLearner(_)));
        u64::from(is_copied) * self.figures.bytes.unsigned_abs()
    }

    /// Updates `total` with the operator's remaining influence, which is none without a `leader`.
    fn update_influence(&mut self, leader: Option<StoreId>, total: &mut Tallies) {
        self.influence.drain(..).for_each(|(store, change)| total.add(store, -change));
        if let Some(leader) = leader {
            self.influence =
                influence((&self.steps, self.done), leader, self.figures, self.is_limited());
        }
        self.influence.iter().for_each(|(store, change)| total.add(*store, *change));
    }

    /// Returns the members that the steps do not touch.
    fn others(&self, members: &Members) -> Members {
        let own: Vec<PeerId> = self.steps.iter().flat_map(own_peers).collect();
        members.iter().filter(|(id, _)| !own.contains(id)).map(|(id, m)| (*id, *m)).collect()
    }

    fn view(&self, now: Moment) -> OperatorView {
        let steps = self.steps.iter().enumerate();
        let mut request = self.request.clone();
        if let OperatorRequest::Split { keys, .. } = &mut request {
            // In full, the keys of all listed splits could take tens of megabytes.
            keys.iter_mut().for_each(|key| key.truncate(MAX_EVENT_KEY_BYTES));
        }
        OperatorView {
            id: self.id,
            region: self.region,
            request,
            state: self.state,
            steps: steps.map(|(i, step)| (step.text(), i < self.done)).collect(),
            age_ms: to_millis(now.since(self.created)),
            reason: self.reason.clone(),
        }
    }
}

fn own_peers(step: &Step) -> Vec<PeerId> {
    match step {
        Step::AddLearner(peer)
        | Step::CatchUp(peer)
        | Step::Promote(peer)
        | Step::LeaveLead(peer)
        | Step::Lead(peer)
        | Step::Demote(peer)
        | Step::Remove(peer) => vec![peer.id],
        Step::Swap(new, old) => vec![new.id, old.id],
        Step::LeaveJoint(_) | Step::Split(_) | Step::Gather(_) | Step::Absorb(_) => Vec::new(),
    }
}

/// The running operators.
#[derive(Clone, Debug, Default)]
pub struct Operators {
    running: BTreeMap<RegionId, Operator>,
    /// The Regions whose operator is a split or merge.
    range_changes: BTreeSet<RegionId>,
    /// The target of each merge, by source.
    targets: BTreeMap<RegionId, RegionId>,
    /// Running operators by deadline and id.
    by_deadline: BTreeMap<(Moment, u64), RegionId>,
    /// Number of running operators that count towards the limit.
    automatic: usize,
    /// The sum of all their influence.
    influence: Tallies,
    /// Operators that have ended during the current step.
    ended: Vec<Operator>,
}

impl Operators {
    /// Returns whether `region` has a running operator, or is the source of a merge.
    #[must_use]
    pub fn is_busy(&self, region: RegionId) -> bool {
        self.running.contains_key(&region) || self.targets.contains_key(&region)
    }

    /// Returns the running operator of `region`.
    #[must_use]
    pub fn get(&self, region: RegionId) -> Option<&Operator> {
        self.running.get(&region)
    }

    /// Returns the target and source of the merge that `region` is part of.
    #[must_use]
    pub fn merge_of(&self, region: RegionId) -> Option<(RegionId, RegionId)> {
        let as_source = self.targets.get(&region).map(|target| (*target, region));
        as_source.or_else(|| Some((region, self.get(region)?.source()?)))
    }

    /// Returns the running splits and merges that no user asked for.
    pub fn automatic_range_changes(&self) -> impl Iterator<Item = &Operator> {
        let operators = self.range_changes.iter().map(|region| &self.running[region]);
        operators.filter(|operator| !operator.is_requested)
    }

    /// Returns the running operator of `region` if it matches `request`. Nothing replaces it from
    /// then on, and a merge goes on even if the Regions grow.
    fn adopt(
        &mut self,
        region: RegionId,
        request: &OperatorRequest,
        now: Moment,
    ) -> Option<OperatorView> {
        let operator = self.running.get_mut(&region).filter(|it| it.request == *request)?;
        let is_automatic_split =
            matches!(request, OperatorRequest::Split { cause, .. } if !cause.is_manual());
        operator.is_requested |= !is_automatic_split;
        if operator.source().is_some() {
            operator.merge_cause = Some(MergeCause::Requested);
        }
        Some(operator.view(now))
    }

    /// Records that the leader of `region` is told to split or merge, which is the last step.
    pub fn mark_sent(&mut self, region: RegionId) {
        if let Some(operator) = self.running.get_mut(&region) {
            operator.is_sent = true;
            operator.done = operator.steps.len() - 1;
        }
    }

    /// Sets [`Operator::merge_cause`].
    pub fn set_merge_cause(&mut self, target: RegionId, cause: MergeCause) {
        if let Some(operator) = self.running.get_mut(&target) {
            operator.merge_cause = Some(cause);
        }
    }

    /// Ends the split or merge of `region` successfully.
    pub fn succeed(&mut self, region: RegionId) {
        if let Some(operator) = self.running.get_mut(&region) {
            operator.done = operator.steps.len();
        }
        self.end(region, OperatorState::Succeeded, None);
    }

    /// Returns the number of operators that count towards `schedule.max-operators`.
    #[must_use]
    pub fn automatic(&self) -> usize {
        self.automatic
    }

    /// Returns what the running operators have yet to do to `store`.
    #[must_use]
    pub fn influence(&self, store: StoreId) -> Tally {
        self.influence.get(store)
    }

    /// Advances the operator of the reported Region, if it has one. Returns whether a step is done.
    /// A short step that begins now must be done by `step_deadline`.
    pub fn on_report(&mut self, report: &RegionReport, step_deadline: Moment) -> bool {
        let region = report.region.id;
        let Some(operator) = self.running.get_mut(&region) else { return false };
        let (before, ended) = (operator.done, operator.advance(report));
        let has_advanced = operator.done > before;
        self.by_deadline.remove(&(operator.deadline, operator.id));
        operator.deadline = operator.next_deadline(report, has_advanced, step_deadline);
        self.by_deadline.insert((operator.deadline, operator.id), region);
        operator.update_influence(Some(report.leader.store), &mut self.influence);
        if let Some((state, reason)) = ended {
            self.end(region, state, reason);
        }
        has_advanced
    }

    /// Returns the next command for the reporting leader. Returns `None` while a new replica that
    /// had caught up is down or lagging again: the old replica must stay until it can be replaced.
    #[must_use]
    pub fn command(
        &self,
        report: &RegionReport,
        leader_cost: &dyn Fn(StoreId) -> LeaderCost,
    ) -> Option<AdminCommand> {
        let operator = self.running.get(&report.region.id)?;
        let (done, left) = operator.steps.split_at(operator.done);
        let is_behind = |step: &Step| matches!(step, Step::CatchUp(_)) && !step.is_done(report);
        if done.iter().any(is_behind) {
            return None;
        }
        left.first()?.command(report, leader_cost)
    }

    /// Frees `regions` for a new operator. It replaces less urgent ones where that is safe.
    ///
    /// # Errors
    /// `OPERATOR_RUNNING`, in which case nothing is cancelled.
    pub fn preempt(&mut self, regions: &[RegionId], origin: Origin) -> Result<(), PdError> {
        self.check_preemptable(regions, origin)?;
        for region in regions {
            for owner in self.owners(*region).collect::<Vec<_>>() {
                let by = match origin {
                    Origin::Scheduler(scheduler) => format!("an operator of {}", scheduler.name()),
                    Origin::Manual | Origin::Store => "a manual operator".to_owned(),
                };
                self.cancel(owner, format!("superseded by {by}"));
            }
        }
        Ok(())
    }

    /// Checks that [`Operators::preempt`] would succeed.
    pub fn check_preemptable(&self, regions: &[RegionId], origin: Origin) -> Result<(), PdError> {
        let blocked = regions.iter().find_map(|it| Some((it, self.blocker(*it, origin)?)));
        let Some((region, id)) = blocked else { return Ok(()) };
        let detail = format!("Region {region} is already being changed by operator {id}");
        refuse(Code::OperatorRunning, detail)
    }

    /// Returns the id of an operator that keeps one of this `origin` from starting on `region`.
    #[must_use]
    pub fn blocker(&self, region: RegionId, origin: Origin) -> Option<u64> {
        let mut owners = self.owners(region).map(|owner| &self.running[&owner]);
        owners.find(|operator| !operator.yields_to(origin.priority())).map(|operator| operator.id)
    }

    /// Returns the Regions whose operators keep `region` busy.
    fn owners(&self, region: RegionId) -> impl Iterator<Item = RegionId> {
        let own = self.running.contains_key(&region).then_some(region);
        own.into_iter().chain(self.targets.get(&region).copied())
    }

    /// Cancels the operator of `region`.
    pub fn cancel(&mut self, region: RegionId, reason: String) {
        self.end(region, OperatorState::Cancelled, Some(reason));
    }

    /// Ends the operator of `region` in `state`, unless its leader may still carry it out.
    pub fn give_up(&mut self, region: RegionId, state: OperatorState, reason: String) {
        if self.get(region).is_some_and(|operator| operator.is_sent) {
            let reason = format!("{reason}; the leader may still carry it out");
            return self.end(region, OperatorState::Unknown, Some(reason));
        }
        self.end(region, state, Some(reason));
    }

    /// Times out overdue operators.
    pub fn tick(&mut self, now: Moment) {
        while let Some(((deadline, _), &region)) = self.by_deadline.first_key_value()
            && *deadline < now
        {
            let operator = &self.running[&region];
            let step = operator.steps.get(operator.done).map_or_else(String::new, Step::text);
            self.give_up(region, OperatorState::TimedOut, format!("timed out at step: {step}"));
        }
    }

    fn add(&mut self, mut operator: Operator) {
        self.by_deadline.insert((operator.deadline, operator.id), operator.region);
        self.automatic += usize::from(operator.is_limited());
        operator.update_influence(Some(operator.first_leader), &mut self.influence);
        if operator.changes_range() {
            self.range_changes.insert(operator.region);
        }
        if let Some(source) = operator.source() {
            self.targets.insert(source, operator.region);
        }
        self.running.insert(operator.region, operator);
    }

    fn end(&mut self, region: RegionId, state: OperatorState, reason: Option<String>) {
        let Some(mut operator) = self.running.remove(&region) else { return };
        self.by_deadline.remove(&(operator.deadline, operator.id));
        self.automatic -= usize::from(operator.is_limited());
        operator.update_influence(None, &mut self.influence);
        self.range_changes.remove(&region);
        if let Some(source) = operator.source() {
            self.targets.remove(&source);
        }
        self.ended.push(Operator { state, reason, ..operator });
    }
}
