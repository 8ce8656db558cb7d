//! A plan in the making. Each proposal changes the scores that the next one sees.
use super::{Candidate, Plan, Proposal};
use crate::core::plan::{Influence, PlanError, healthy, influence, plan};
use crate::core::view::View;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::schedule::{Origin, Priority, Scheduler};
use troupe_types::pd::{OperatorRequest, RegionReport, StoreState};
use troupe_types::{Key, KeyRange, Peer, PeerId, PeerRole, RegionId, SYSTEM_REGION, StoreId};

/// The most operators that one scheduler proposes in a round.
const MAX_PROPOSALS: usize = 128;
/// A round, or a page of a preview, stops after considering this many Stores as targets.
const MAX_EFFORT: usize = 64_000;

/// One scheduler's copy of the Stores, and what it has decided so far.
#[derive(Debug)]
pub struct Draft<'a> {
    pub view: View<'a>,
    /// `None` in a what-if, which ignores limits, cooldowns and running operators.
    pub(super) scheduler: Option<Scheduler>,
    stores: BTreeMap<StoreId, Candidate<'a>>,
    taken: BTreeSet<RegionId>,
    /// The keys that `scatter-range` is working on.
    pub(super) scattering: OnceCell<Option<KeyRange>>,
    effort: Cell<usize>,
    plan: Plan,
}

impl View<'_> {
    /// Returns what an automatic operator for `request` would add to each Store.
    pub(in crate::core) fn influence_of(
        self,
        report: &RegionReport,
        request: &OperatorRequest,
    ) -> Result<Influence, PlanError> {
        let voters = self.rule(&report.region).count(PeerRole::Voter);
        let steps = plan(request, report, PeerId(0), voters)?;
        Ok(influence((&steps, 0), report.leader.store, self.routes.figures(report.region.id), true))
    }

    /// Returns why no further operator may start, given that `planned` are about to.
    pub(super) fn operator_limit(self, planned: usize, priority: Priority) -> Option<String> {
        let limit = self.options.schedule.max_operators as usize;
        // Balancing leaves a quarter for repairs.
        let limit = if priority == Priority::Low { limit - limit / 4 } else { limit };
        let is_reached = self.operators.automatic() + planned >= limit;
        is_reached.then(|| format!("{limit} operators are running (schedule.max-operators)"))
    }
}

impl<'a> Draft<'a> {
    pub(in crate::core) fn new(view: View<'a>, scheduler: Scheduler) -> Self {
        Self { scheduler: Some(scheduler), ..Self::hypothetical(view) }
    }

    pub(in crate::core) fn hypothetical(view: View<'a>) -> Self {
        let present = view.state.stores.values().filter(|it| it.state != StoreState::Removed);
        let stores = present.map(|info| (info.id, Candidate::new(view, info))).collect();
        let (taken, scattering, effort, plan) = Default::default();
        Self { view, scheduler: None, stores, taken, scattering, effort, plan }
    }

    pub(super) fn store(&self, id: StoreId) -> Option<&Candidate<'a>> {
        self.stores.get(&id)
    }

    pub(super) fn stores(&self) -> impl Iterator<Item = &Candidate<'a>> + Clone {
        self.stores.values()
    }

    /// Returns whether this scheduler could start an operator for `region`.
    pub(super) fn is_free(&self, region: RegionId) -> bool {
        let has_way = |it| self.view.operators.blocker(region, Origin::Scheduler(it)).is_none();
        !self.taken.contains(&region) && self.scheduler.is_none_or(has_way)
    }

    /// Returns whether `region` was changed by hand, or scattered, a short while ago.
    pub(super) fn is_held(&self, region: RegionId) -> bool {
        self.scheduler.is_some() && self.view.controller.cooldowns.is_held(region)
    }

    /// Records that a Store is being considered as a target.
    pub(super) fn count_effort(&self) {
        self.effort.set(self.effort.get() + 1);
    }

    /// Returns whether the round has searched enough. PD's other work waits while it runs.
    pub(in crate::core) fn is_spent(&self) -> bool {
        self.effort.get() >= MAX_EFFORT
    }

    /// Leaves `regions` for a later round.
    pub(super) fn pass_on(&mut self, regions: &[RegionId]) {
        self.plan.unexamined.extend(regions);
    }

    /// Returns whether the round has made as many proposals as it may.
    pub(super) fn is_full(&self) -> bool {
        self.plan.proposals.len() >= MAX_PROPOSALS
    }

    /// Returns whether anything was proposed, or would have been without the limits.
    pub(super) fn has_work(&self) -> bool {
        !self.plan.proposals.is_empty() || !self.plan.waiting.is_empty()
    }

    /// Proposes an operator, unless it cannot be planned or must wait. Returns whether it did.
    pub(in crate::core) fn propose(
        &mut self,
        report: &RegionReport,
        request: OperatorRequest,
        purpose: String,
    ) -> bool {
        let (region, epoch) = (report.region.id, report.region.epoch);
        let work = match self.view.influence_of(report, &request) {
            Ok(work) => work,
            Err(error) => {
                self.explain(|| format!("Region {region} ({purpose}): {error}"));
                return false;
            }
        };
        // Everything depends on the system Region, and it is small.
        let limit = self.limit_for(&work).filter(|_| region != SYSTEM_REGION);
        if request.changes_members()
            && let Some(why) = self.obstacle(report, &work, limit.is_some())
        {
            self.explain(|| format!("Region {region} ({purpose}): {why}"));
            return false;
        }
        if let Some(limit) = limit {
            self.postpone(region, &limit);
            return false;
        }
        self.add(work);
        self.taken.insert(region);
        if let OperatorRequest::Merge { source } = request {
            self.taken.insert(source);
        }
        self.plan.proposals.push(Proposal { region, epoch, request, purpose });
        true
    }

    /// Returns a reason to skip a membership change that would probably fail. A skipped change does
    /// not queue for a limit.
    fn obstacle(
        &self,
        report: &RegionReport,
        work: &Influence,
        must_wait: bool,
    ) -> Option<&'static str> {
        let (view, region) = (self.view, report.region.id);
        let is_behind =
            |store| report.region.peer_on(store).is_some_and(|it| report.pending.contains(&it.id));
        let awaits_snapshot = work.iter().any(|(to, it)| it.receiving > 0 && is_behind(*to));
        let has_room =
            |peer: Peer| view.store_reports.has_room(peer.store, report.approximate_bytes);
        // The leader retries without an operator, so it still succeeds if PD's figures are too low.
        if awaits_snapshot && !healthy(report).any(has_room) {
            Some("none of its voters has the disk space to create a snapshot")
        } else if view.is_unresponsive(region) {
            Some("it has not reported since its last operator timed out")
        } else if view.is_yielding(region) && (must_wait || view.controller.is_contended(view.now))
        {
            Some("its last operator timed out, so other Regions go first")
        } else {
            None
        }
    }

    fn limit_for(&self, work: &Influence) -> Option<String> {
        let priority = self.scheduler?.priority();
        if self.is_full() {
            return Some("this round is full".to_owned());
        }
        let on_store =
            |(store, work): &(StoreId, _)| self.store(*store)?.limit_for(*work, priority);
        self.view
            .operator_limit(self.plan.proposals.len(), priority)
            .or_else(|| work.iter().find_map(on_store))
    }

    /// Asks to examine `region` again once an operator has ended.
    pub(super) fn postpone(&mut self, region: RegionId, limit: &str) {
        if self.plan.waiting.is_empty() {
            self.plan.verdict = Some(format!("Region {region} has to wait: {limit}"));
        }
        self.plan.waiting.push(region);
    }

    /// Changes the Stores' scores as if `request` had been carried out.
    pub(in crate::core) fn assume(&mut self, report: &RegionReport, request: &OperatorRequest) {
        self.add(self.view.influence_of(report, request).unwrap_or_default());
    }

    fn add(&mut self, work: Influence) {
        for (store, change) in work {
            self.stores.entry(store).and_modify(|store| store.add(change));
        }
    }

    /// Says why nothing was proposed, unless an earlier reason was given.
    pub(super) fn explain(&mut self, why: impl FnOnce() -> String) {
        self.plan.verdict.get_or_insert_with(why);
    }

    /// Records that the range that starts at `start` is even up to `reached`.
    pub(super) fn scattered(&mut self, start: Key, reached: Key) {
        self.plan.scattered = Some((start, reached));
    }

    pub(super) fn finish(mut self) -> Plan {
        if let [first, others @ ..] = &self.plan.proposals[..] {
            let more = if others.is_empty() {
                String::new()
            } else {
                format!(" and {} more", others.len())
            };
            self.plan.verdict = Some(format!(
                "last proposal, for Region {}{more}: {}",
                first.region, first.purpose
            ));
        }
        self.plan
    }
}
