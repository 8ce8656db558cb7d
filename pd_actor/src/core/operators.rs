//! Runs operators, at most one per Region, and keeps a history of finished ones.
//!
//! Operators are not persisted. When the PD leader changes, completed steps stay in effect and
//! placement deals with any leftover learner.
mod start;

pub(super) use start::as_report;

use super::plan::{LeaderCost, Step};
use super::serving::refuse;
use super::store_counts::StoreCounts;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use troupe_types::pd::{
    MAX_EVENT_KEY_BYTES, MergeCause, OperatorRequest, OperatorState, OperatorView, PdError,
    RegionReport,
};
use troupe_types::request::AdminCommand;
use troupe_types::{Code, Moment, Peer, PeerId, PeerRole, Region, RegionEpoch, RegionId, StoreId};

/// Number of finished operators kept for display.
const HISTORY: usize = 100;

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

/// Who requested an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// PD's placement, which can plan another one if this one fails.
    Placement,
    /// An automatic split or merge, or a move that prepares a merge.
    Ranges,
    /// An administrator.
    Manual,
}

/// A change to one Region, and its progress.
#[derive(Clone, Debug)]
pub struct Operator {
    id: u64,
    region: RegionId,
    pub origin: Origin,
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
    made: Moment,
    deadline: Moment,
    state: OperatorState,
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
        if !report.region.is_joint() && (others_moved || own_moved) {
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

    /// Returns whether a manual request may pre-empt the operator. Other automatic operators than
    /// these may already have a change in flight.
    fn is_preemptible(&self) -> bool {
        let moves_lead = matches!(self.request, OperatorRequest::TransferLeader { .. });
        self.origin != Origin::Manual && (moves_lead || (self.changes_range() && !self.is_sent))
    }

    /// Returns whether the operator counts towards [`super::PdOptions::max_concurrent_operators`].
    fn takes_slot(&self) -> bool {
        let changes_members = !matches!(self.request, OperatorRequest::TransferLeader { .. });
        self.origin == Origin::Placement && changes_members
    }

    /// Returns the Store that gains a replica, if any.
    fn target(&self) -> Option<StoreId> {
        match self.request {
            OperatorRequest::AddPeer { store: to } | OperatorRequest::MovePeer { to, .. } => {
                Some(to)
            }
            _ => None,
        }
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
            age_ms: u64::try_from(now.since(self.made).as_millis()).unwrap_or(u64::MAX),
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
        Step::Split(_) | Step::Gather(_) | Step::Absorb(_) => Vec::new(),
    }
}

/// The number of operators for which PD asks for reports. It moves no further leaders by itself
/// while so many are running.
const MAX_FOLLOWED: usize = 256;

/// The running and recently finished operators.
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
    slots_taken: usize,
    /// Number of incoming replicas per Store.
    arriving: StoreCounts,
    ended: VecDeque<Operator>,
}

impl Operators {
    /// Returns whether `region` has a running operator, or is the source of a merge.
    #[must_use]
    pub fn is_busy(&self, region: RegionId) -> bool {
        self.running.contains_key(&region) || self.targets.contains_key(&region)
    }

    /// Returns whether PD may start another leader transfer by itself.
    #[must_use]
    pub fn has_room_for_transfer(&self) -> bool {
        self.running.len() < MAX_FOLLOWED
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
        operators.filter(|operator| operator.origin != Origin::Manual)
    }

    /// Returns the running operator of `region` if it matches `request`. An automatic merge becomes
    /// a manual one, which goes on even if the Regions grow.
    fn adopt(
        &mut self,
        region: RegionId,
        request: &OperatorRequest,
        now: Moment,
    ) -> Option<OperatorView> {
        let operator = self.running.get_mut(&region).filter(|it| it.request == *request)?;
        if operator.source().is_some() {
            operator.origin = Origin::Manual;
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

    /// Returns the number of running automatic operators, excluding leader transfers.
    #[must_use]
    pub fn slots_taken(&self) -> usize {
        self.slots_taken
    }

    /// Returns the number of replicas that operators are adding to `store`.
    #[must_use]
    pub fn arriving(&self, store: StoreId) -> usize {
        self.arriving.get(store)
    }

    /// Advances the operator of the reported Region, if it has one.
    pub fn on_report(&mut self, report: &RegionReport) {
        let region = report.region.id;
        let ended = self.running.get_mut(&region).and_then(|operator| operator.advance(report));
        if let Some((state, reason)) = ended {
            self.end(region, state, reason);
        }
    }

    /// Returns the next command for the reporting leader. Returns `None` while a new replica that
    /// had caught up is down or lagging again: the old replica must stay until it can be replaced.
    #[must_use]
    pub fn command(
        &self,
        report: &RegionReport,
        burden: &dyn Fn(StoreId) -> LeaderCost,
    ) -> Option<AdminCommand> {
        let operator = self.running.get(&report.region.id)?;
        let (done, left) = operator.steps.split_at(operator.done);
        let is_behind = |step: &Step| matches!(step, Step::CatchUp(_)) && !step.is_done(report);
        if done.iter().any(is_behind) {
            return None;
        }
        left.first()?.command(report, burden)
    }

    /// Returns the replica an automatic operator is adding to `region`, and the Store it moves from.
    #[must_use]
    pub fn new_replica(&self, region: RegionId) -> Option<(Peer, Option<StoreId>)> {
        let operator = self.running.get(&region)?;
        let from = match operator.request {
            OperatorRequest::MovePeer { from, .. } => Some(from),
            _ => None,
        };
        let new = operator.steps.iter().find_map(|step| match step {
            Step::CatchUp(peer) => Some((*peer, from)),
            _ => None,
        });
        new.filter(|_| operator.origin != Origin::Manual)
    }

    /// Frees `regions` for a new operator. A manual one pre-empts automatic ones where that is safe.
    ///
    /// # Errors
    /// `OPERATOR_RUNNING`, in which case nothing is cancelled.
    pub fn make_way(&mut self, regions: &[RegionId], origin: Origin) -> Result<(), PdError> {
        self.check_way(regions, origin)?;
        for region in regions {
            for owner in self.owners(*region).collect::<Vec<_>>() {
                self.cancel(owner, "superseded by a manual operator".to_owned());
            }
        }
        Ok(())
    }

    /// Checks that [`Operators::make_way`] would succeed.
    pub fn check_way(&self, regions: &[RegionId], origin: Origin) -> Result<(), PdError> {
        let yields = |owner| origin == Origin::Manual && self.running[&owner].is_preemptible();
        let Some(region) = regions.iter().find(|it| !self.owners(**it).all(yields)) else {
            return Ok(());
        };
        let detail = format!("Region {region} is already being changed by another operator");
        refuse(Code::OperatorRunning, detail)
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

    /// Times out overdue operators. Returns the Region and Store of each replica that placement was
    /// adding and that did not catch up.
    pub fn tick(&mut self, now: Moment) -> Vec<(RegionId, StoreId)> {
        let mut late = Vec::new();
        while let Some(((deadline, _), region)) = self.by_deadline.first_key_value() {
            if now <= *deadline {
                break;
            }
            let region = *region;
            let operator = &self.running[&region];
            let step = operator.steps.get(operator.done);
            if let Some(Step::AddLearner(peer) | Step::CatchUp(peer)) = step
                && operator.origin == Origin::Placement
            {
                late.push((region, peer.store));
            }
            let step = step.map_or_else(String::new, Step::text);
            self.give_up(region, OperatorState::TimedOut, format!("timed out at step: {step}"));
        }
        late
    }

    fn add(&mut self, operator: Operator, now: Moment) -> OperatorView {
        let view = operator.view(now);
        self.by_deadline.insert((operator.deadline, operator.id), operator.region);
        self.slots_taken += usize::from(operator.takes_slot());
        if let Some(store) = operator.target() {
            self.arriving.add(store);
        }
        if operator.changes_range() {
            self.range_changes.insert(operator.region);
        }
        if let Some(source) = operator.source() {
            self.targets.insert(source, operator.region);
        }
        self.running.insert(operator.region, operator);
        view
    }

    /// Moves the operator of `region` to the history.
    fn end(&mut self, region: RegionId, state: OperatorState, reason: Option<String>) {
        let Some(operator) = self.running.remove(&region) else { return };
        self.by_deadline.remove(&(operator.deadline, operator.id));
        self.slots_taken -= usize::from(operator.takes_slot());
        if let Some(store) = operator.target() {
            self.arriving.remove(store);
        }
        self.range_changes.remove(&region);
        if let Some(source) = operator.source() {
            self.targets.remove(&source);
        }
        if self.ended.len() == HISTORY {
            self.ended.pop_front();
        }
        self.ended.push_back(Operator { state, reason, ..operator });
    }

    /// Returns the running or finished operator with this id.
    #[must_use]
    pub fn view(&self, id: u64, now: Moment) -> Option<OperatorView> {
        let mut all = self.running.values().chain(&self.ended);
        all.find(|operator| operator.id == id).map(|operator| operator.view(now))
    }

    /// Returns running and finished operators, newest first.
    #[must_use]
    pub fn views(&self, now: Moment) -> Vec<OperatorView> {
        let all = self.running.values().chain(&self.ended);
        let mut views: Vec<OperatorView> = all.map(|operator| operator.view(now)).collect();
        views.sort_by_key(|view| std::cmp::Reverse(view.id));
        views
    }
}
