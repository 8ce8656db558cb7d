//! Starts rounds, admits the operators that come out of them, and keeps each scheduler's state.
use super::cooldowns::{Cooldown, Cooldowns};
use super::{Candidate, Plan, Proposal};
use crate::core::operators::{Intent, Operator};
use crate::core::rows::{put, scatter_key, switch_key};
use crate::core::rules::is_edge;
use crate::core::serving::{Serving, refuse};
use crate::core::timeouts::RepairTimeouts;
use crate::core::{Output, Turn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use troupe_types::key::prefix_end;
use troupe_types::pd::schedule::{
    Origin, Priority, Scheduler, SchedulerTotals, SchedulerView, Switch,
};
use troupe_types::pd::{MAX_PIN_BYTES, OperatorRequest, OperatorState, PdError, RegionReport};
use troupe_types::raw_value::value_hash;
use troupe_types::version::ClusterVersion;
use troupe_types::{Code, Key, KeyRange, Moment, RegionId, SYSTEM_REGION, StoreId, UnixMillis};

/// The number of Regions that a round takes from each [`Lane`].
const REGIONS_PER_ROUND: usize = 256;
/// The most Regions in a [`Queue`]. The patrol finds any others again.
const MAX_QUEUED: usize = 4096;
/// Number of ticks between comparisons of the Stores. Events trigger one sooner.
const COMPARE_TICKS: u32 = 5;
/// Balancing takes longer with more Stores, so it pauses for one round gap per this number of Stores.
const STORES_PER_ROUND: usize = 200;
/// A checker's finding stays on display for this many ticks, even if later rounds find nothing.
const VERDICT_TICKS: u32 = 60;
/// The most ranges that wait to be scattered.
const MAX_SCATTERS: usize = 64;

/// A scheduler's part in a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub scheduler: Scheduler,
    /// The Regions to examine, if it is a checker.
    pub regions: Arc<[RegionId]>,
}

/// Regions that take turns by id.
#[derive(Debug, Default)]
struct Queue {
    regions: BTreeSet<RegionId>,
    cursor: RegionId,
}

impl Queue {
    fn push(&mut self, region: RegionId) {
        if self.regions.len() < MAX_QUEUED || region == SYSTEM_REGION {
            self.regions.insert(region);
        }
    }

    fn pop(&mut self) -> Option<RegionId> {
        let first = self.regions.first().copied()?;
        if first != SYSTEM_REGION {
            self.cursor = self.regions.range(self.cursor.next()..).next().copied().unwrap_or(first);
            return self.regions.take(&self.cursor);
        }
        self.regions.pop_first()
    }
}

/// Regions of the same urgency.
#[derive(Debug, Default)]
struct Lane {
    new: Queue,
    /// Examined, but held up by a limit.
    waiting: Queue,
}

impl Lane {
    fn take(&mut self, with_waiting: bool) -> BTreeSet<RegionId> {
        let waiting = std::iter::from_fn(|| self.waiting.pop());
        let mut regions: BTreeSet<_> =
            waiting.take(usize::from(with_waiting) * REGIONS_PER_ROUND / 2).collect();
        let room = REGIONS_PER_ROUND - regions.len();
        regions.extend(std::iter::from_fn(|| self.new.pop()).take(room));
        regions
    }
}

/// The Regions for one kind of checker. Each round takes from both lanes, so neither a large change
/// of rules nor a lost zone can crowd out the other work.
#[derive(Debug, Default)]
struct Backlog {
    /// Regions with a replica that is down, or on a silent Store.
    degraded: Lane,
    others: Lane,
    /// Whether a checker has ever stopped before the end of a batch.
    stops_early: bool,
    rounds: u64,
}

impl Backlog {
    fn lane(&mut self, is_degraded: bool) -> &mut Lane {
        if is_degraded { &mut self.degraded } else { &mut self.others }
    }

    fn has_new(&self) -> bool {
        !self.degraded.new.regions.is_empty() || !self.others.new.regions.is_empty()
    }

    /// Takes the Regions for a round. Includes waiting Regions only if `with_waiting` is set.
    /// Degraded Regions come before the others, and those that timed out most recently come last.
    fn take(&mut self, with_waiting: bool, timeouts: &RepairTimeouts) -> Arc<[RegionId]> {
        let (degraded, others) = (self.degraded.take(with_waiting), self.others.take(with_waiting));
        let mut regions: Vec<RegionId> =
            degraded.iter().chain(others.difference(&degraded)).copied().collect();
        regions.sort_by_key(|region| (*region != SYSTEM_REGION, timeouts.latest(*region)));
        // If checkers stop early, the same Regions must not always come last.
        let first = usize::from(regions.first() == Some(&SYSTEM_REGION));
        let rest = &mut regions[first..];
        self.rounds += 1;
        if self.stops_early && !rest.is_empty() {
            let [low, high, turn, ..] = value_hash(&self.rounds.to_le_bytes()).to_le_bytes();
            let urgent = rest.iter().take_while(|region| degraded.contains(region)).count();
            // Degraded Regions come first in three rounds out of four.
            let offset = usize::from(u16::from_le_bytes([low, high]));
            if urgent == rest.len() || (urgent > 0 && turn % 4 > 0) {
                rest[..urgent].rotate_left(offset % urgent);
            } else {
                rest.rotate_left(urgent + offset % (rest.len() - urgent));
            }
        }
        regions.into()
    }
}

#[derive(Debug, Default)]
struct Status {
    verdict: Option<(String, Moment)>,
    totals: SchedulerTotals,
}

/// The state of scheduling during one leadership term.
#[derive(Debug, Default)]
pub struct Controller {
    suspects: Backlog,
    mergeable: Backlog,
    is_planning: bool,
    /// Whether `scatter-range` can act in the current round.
    pub(super) is_scattering: bool,
    next_round: Moment,
    next_comparison: Moment,
    /// Until then, comparisons only serve evictions.
    next_balancing: Moment,
    /// Whether a limit may have eased since the last round.
    has_progress: bool,
    /// A repair was held up by a limit, and balancing copies nothing until then.
    repairs_first_until: Moment,
    /// Until this time, Regions that have timed out yield to work that a limit has delayed.
    contended_until: Moment,
    pub(in crate::core) cooldowns: Cooldowns,
    /// When each Store was last given a replica.
    arrivals: BTreeMap<StoreId, Moment>,
    statuses: BTreeMap<Scheduler, Status>,
}

impl Controller {
    /// Makes the schedulers compare the Stores in the next round.
    pub fn compare_stores_soon(&mut self) {
        self.next_comparison = Moment(0);
    }

    /// Lets waiting work try again if an operator `has_advanced`, which may have freed a Store.
    pub fn note_progress(&mut self, has_advanced: bool) {
        if has_advanced {
            self.has_progress = true;
            self.compare_stores_soon();
        }
    }

    /// Returns how many more Regions can wait for the checkers, among the degraded ones or the others.
    pub(in crate::core) fn room_for_suspects(&self, is_degraded: bool) -> usize {
        let lane = if is_degraded { &self.suspects.degraded } else { &self.suspects.others };
        MAX_QUEUED.saturating_sub(lane.new.regions.len())
    }

    pub(in crate::core) fn repairs_wait(&self, now: Moment) -> bool {
        now < self.repairs_first_until
    }

    pub(super) fn is_contended(&self, now: Moment) -> bool {
        now < self.contended_until
    }

    pub(in crate::core) fn note_arrival(&mut self, store: StoreId, now: Moment) {
        self.arrivals.insert(store, now);
    }

    pub(super) fn last_arrival(&self, store: StoreId) -> Option<Moment> {
        self.arrivals.get(&store).copied()
    }

    fn backlog(&mut self, scheduler: Scheduler) -> &mut Backlog {
        if scheduler == Scheduler::MergeRegions { &mut self.mergeable } else { &mut self.suspects }
    }

    fn totals(&mut self, origin: Origin) -> Option<&mut SchedulerTotals> {
        let Origin::Scheduler(scheduler) = origin else { return None };
        Some(&mut self.statuses.entry(scheduler).or_default().totals)
    }
}

impl Serving {
    /// Queues `region` for the checkers that may have something to say about it.
    pub(in crate::core) fn examine(&mut self, region: RegionId, now: Moment) {
        if !self.state.homes.is_empty() {
            self.note_stray(region, now);
        }
        let (view, Some(route)) = (self.view(now), self.routes.get(region)) else { return };
        let (is_suspect, may_merge) = (view.is_suspect(route), view.may_merge(route));
        if is_suspect {
            self.lane(Scheduler::MissingReplicas, region, now).new.push(region);
        } else {
            self.troubles.timeouts.forget(region);
        }
        if may_merge {
            self.lane(Scheduler::MergeRegions, region, now).new.push(region);
        }
    }

    /// Returns the lane in which `region` waits for `checker` and for all that share its backlog.
    fn lane(&mut self, checker: Scheduler, region: RegionId, now: Moment) -> &mut Lane {
        let is_degraded = checker != Scheduler::MergeRegions
            && self.routes.get(region).is_some_and(|route| self.view(now).is_degraded(route));
        self.controller.backlog(checker).lane(is_degraded)
    }

    pub(in crate::core) fn on_schedule_tick(&mut self, now: Moment) {
        self.controller.has_progress = true;
        self.controller.cooldowns.expire(now, self.options.schedule.cooldown);
    }

    /// Starts a round if there is work, the last one has ended, and enough time has passed.
    pub(in crate::core) fn start_round(&mut self, turn: &mut Turn<'_>) {
        let (controller, now) = (&mut self.controller, turn.now);
        if controller.is_planning || now < controller.next_round || self.state.cluster.is_none() {
            return;
        }
        let has_progress = std::mem::take(&mut controller.has_progress);
        let compares = now >= controller.next_comparison;
        let is_idle = |it: &Backlog| !it.has_new() && !has_progress;
        if !compares && is_idle(&controller.suspects) && is_idle(&controller.mergeable) {
            return;
        }
        let balances = compares && now >= controller.next_balancing;
        if balances {
            let skipped = u32::try_from(self.state.stores.len() / STORES_PER_ROUND).unwrap_or(0);
            controller.next_balancing = now.after(self.options.round_gap * skipped);
            controller.next_comparison = now.after(self.options.tick * COMPARE_TICKS);
        }
        let suspects = controller.suspects.take(has_progress, &self.troubles.timeouts);
        let mergeable = controller.mergeable.take(has_progress, &self.troubles.timeouts);
        let task = |scheduler: Scheduler| {
            let regions = if scheduler == Scheduler::MergeRegions { &mergeable } else { &suspects };
            let has_work = match scheduler {
                Scheduler::ScatterRange => balances && !self.state.scatters.is_empty(),
                _ if scheduler.is_checker() => !regions.is_empty(),
                Scheduler::EvictLeaders => compares,
                _ => balances,
            };
            (has_work && self.is_on(scheduler, turn.unix))
                .then(|| Task { scheduler, regions: regions.clone() })
        };
        let tasks: Vec<Task> = Scheduler::ALL.into_iter().filter_map(task).collect();
        self.controller.is_scattering = !self.controller.repairs_wait(now)
            && tasks.iter().any(|task| task.scheduler == Scheduler::ScatterRange);
        if !tasks.is_empty() {
            self.controller.is_planning = true;
            turn.out.push(Output::Plan(tasks));
        }
    }

    /// Admits the proposals of a round, most urgent first. A scheduler that has crashed has no plan.
    pub(in crate::core) fn on_planned(
        &mut self,
        plans: Vec<(Scheduler, Option<Plan>)>,
        turn: &mut Turn<'_>,
    ) {
        self.controller.is_planning = false;
        self.controller.next_round = turn.now.after(self.options.round_gap);
        let mut evened = BTreeMap::new();
        for (scheduler, plan) in plans {
            let failed =
                || Plan { verdict: Some("its actor is restarting".to_owned()), ..Plan::default() };
            let Plan { proposals, mut waiting, unexamined, scattered, verdict } =
                plan.unwrap_or_else(failed);
            if let Some(verdict) = verdict {
                self.controller.statuses.entry(scheduler).or_default().verdict =
                    Some((verdict, turn.now));
            }
            if !self.is_on(scheduler, turn.unix) {
                continue;
            }
            self.controller.backlog(scheduler).stops_early |= !unexamined.is_empty();
            for region in unexamined {
                self.lane(scheduler, region, turn.now).new.push(region);
            }
            for proposal in proposals {
                let (region, stores) = (proposal.region, self.evened_by(scheduler, &proposal));
                // It was planned without the other balancer's transfers, whose end starts a new round.
                if stores.iter().any(|it| evened.get(it).is_some_and(|by| *by != scheduler)) {
                    continue;
                }
                match self.admit(scheduler, proposal, turn) {
                    Ok(()) => evened.extend(stores.into_iter().map(|store| (store, scheduler))),
                    Err(PdError::Refused { code: Code::ServerBusy, .. }) => waiting.push(region),
                    Err(_) => {}
                }
            }
            if !waiting.is_empty() {
                self.keep_waiting(scheduler, &waiting, turn.now);
            }
            scattered.into_iter().for_each(|(start, reached)| self.on_scattered(&start, reached));
        }
    }

    /// Returns the Stores at both ends of a leader transfer that is proposed for balance.
    fn evened_by(&self, scheduler: Scheduler, proposal: &Proposal) -> Vec<StoreId> {
        let leader = self.routes.get(proposal.region).and_then(|route| route.leader);
        match (&proposal.request, leader) {
            (OperatorRequest::TransferLeader { store }, Some(leader))
                if scheduler.is_balancer() =>
            {
                vec![leader.store, *store]
            }
            _ => Vec::new(),
        }
    }

    fn keep_waiting(&mut self, scheduler: Scheduler, regions: &[RegionId], now: Moment) {
        let until = now.after(self.options.tick * 2);
        self.controller.contended_until = until;
        if !scheduler.is_checker() {
            // Some limits ease with time alone.
            let next = &mut self.controller.next_comparison;
            *next = now.after(self.options.tick / 2).min(*next);
            return;
        }
        regions.iter().for_each(|region| self.lane(scheduler, *region, now).waiting.push(*region));
        if matches!(scheduler, Scheduler::MissingReplicas | Scheduler::MisplacedReplicas) {
            self.controller.repairs_first_until = until;
        }
        self.hurry_patrol();
    }

    /// Starts a proposed operator. Fails with `SERVER_BUSY` if only a limit stands in the way.
    fn admit(
        &mut self,
        scheduler: Scheduler,
        proposal: Proposal,
        turn: &mut Turn<'_>,
    ) -> Result<(), PdError> {
        let Proposal { region, epoch, request, purpose } = proposal;
        let (report, origin) = (self.last_report(region)?, Origin::Scheduler(scheduler));
        if report.region.epoch != epoch {
            return refuse(Code::OperatorConflict, "the Region has changed");
        }
        let note = format!("for Region {region} by {}: {purpose}", scheduler.name());
        let started = match request {
            OperatorRequest::Merge { source } => self.start_merge(region, source, origin, turn)?,
            OperatorRequest::Split { keys, cause } => {
                self.start_split(&report, keys, cause, turn)?
            }
            request => {
                self.check_limits(&report, &request, scheduler.priority(), turn.now)?;
                self.start_change(&report, Intent { request, origin, purpose }, turn)?
            }
        };
        self.note_rebuild(&report, &started.request, turn.now);
        turn.note(format!("operator {} {note}", started.id));
        Ok(())
    }

    /// Checks the limits again at admission, because the schedulers of a round do not see each other's proposals.
    pub(in crate::core) fn check_limits(
        &self,
        report: &RegionReport,
        request: &OperatorRequest,
        priority: Priority,
        now: Moment,
    ) -> Result<(), PdError> {
        let view = self.view(now);
        let on_store = |(store, work): (StoreId, _)| {
            Candidate::new(view, self.state.stores.get(&store)?).limit_for(work, priority)
        };
        let limit = view.influence_of(report, request)?.into_iter().find_map(on_store);
        match limit.or_else(|| view.operator_limit(0, priority)) {
            Some(limit) if report.region.id != SYSTEM_REGION => refuse(Code::ServerBusy, limit),
            Some(_) | None => Ok(()),
        }
    }

    pub(in crate::core) fn on_operator_started(&mut self, origin: Origin) {
        self.controller.totals(origin).into_iter().for_each(|totals| totals.running += 1);
    }

    pub(in crate::core) fn on_operator_ended(&mut self, operator: &Operator, now: Moment) {
        let (region, has_succeeded) = (operator.region, operator.state == OperatorState::Succeeded);
        if let Some(totals) = self.controller.totals(operator.origin) {
            totals.running -= 1;
            totals.succeeded += u64::from(has_succeeded);
            totals.failed += u64::from(!has_succeeded);
            totals.copied_bytes += u64::from(has_succeeded) * operator.copied_bytes();
        }
        let cooldowns = &mut self.controller.cooldowns;
        match operator.request {
            ref request if has_succeeded => {
                Cooldown::after(request, operator.origin, operator.first_leader)
                    .into_iter()
                    .for_each(|cooldown| cooldowns.add(region, cooldown, now));
            }
            OperatorRequest::TransferLeader { store } => {
                cooldowns.add(region, Cooldown::LeaderOn(store), now)
            }
            OperatorRequest::MovePeer { to, .. } => {
                cooldowns.add(region, Cooldown::ReplicaOn(to), now)
            }
            _ => {}
        }
        self.controller.note_progress(true);
        self.examine(region, now);
    }

    /// Keeps balancing, and the removal of surplus replicas, away from `region` for a while.
    pub(in crate::core) fn hold(&mut self, region: RegionId, now: Moment) {
        self.controller.cooldowns.add(region, Cooldown::Everything, now);
    }

    /// Returns the scheduler's own switch. A pause ends by itself.
    fn switch(&self, scheduler: Scheduler, unix: UnixMillis) -> Switch {
        match self.state.switches.get(&scheduler).copied().unwrap_or_default() {
            Switch::PausedUntil(end) if end <= unix => Switch::On,
            switch => switch,
        }
    }

    /// Returns the setting that keeps `scheduler` from running, if any.
    fn disabled_by(&self, scheduler: Scheduler) -> Option<&'static str> {
        match scheduler {
            Scheduler::MergeRegions if self.options.auto_merge.is_none() => Some("regions.merge"),
            _ if scheduler.is_balancer() && !self.options.schedule.balance => {
                Some("schedule.balance")
            }
            _ => None,
        }
    }

    /// Returns whether every node can decode `scheduler`, in a reply or as the origin of an operator.
    pub(super) fn has(&self, scheduler: Scheduler) -> bool {
        // Finding the version takes a pass over the Stores.
        scheduler.exists_at(ClusterVersion(0)) || scheduler.exists_at(self.state.cluster_version())
    }

    pub(in crate::core) fn is_on(&self, scheduler: Scheduler, unix: UnixMillis) -> bool {
        self.switch(scheduler, unix) == Switch::On
            && self.disabled_by(scheduler).is_none()
            && self.has(scheduler)
    }

    pub(super) fn set_switch(&mut self, scheduler: Scheduler, switch: Switch) {
        self.writer.stage(put(switch_key(scheduler), &(scheduler, switch)));
        self.state.switches.insert(scheduler, switch);
        self.controller.compare_stores_soon();
        self.hurry_patrol();
    }

    pub(super) fn schedulers(&self, turn: &Turn<'_>) -> Vec<SchedulerView> {
        let view = |scheduler: Scheduler| {
            let status = self.controller.statuses.get(&scheduler);
            let is_recent = |at: Moment| turn.now.since(at) < self.options.tick * VERDICT_TICKS;
            let last = status.and_then(|it| it.verdict.clone()).filter(|(_, at)| is_recent(*at));
            let (switch, verdict) =
                match (self.switch(scheduler, turn.unix), self.disabled_by(scheduler)) {
                    (Switch::Off, _) => (Switch::Off, "it is switched off".to_owned()),
                    (_, Some(key)) => (Switch::Off, format!("{key} is false")),
                    (Switch::On, None) => {
                        (Switch::On, last.map_or_else(|| "nothing to do".to_owned(), |it| it.0))
                    }
                    (paused, None) => (paused, "it is paused".to_owned()),
                };
            SchedulerView {
                scheduler,
                switch,
                verdict,
                totals: status.map(|it| it.totals).unwrap_or_default(),
            }
        };
        Scheduler::ALL.into_iter().filter(|it| self.has(*it)).map(view).collect()
    }

    pub(super) fn on_scatter(&mut self, mut range: KeyRange) -> Result<(), PdError> {
        let is_empty = range.is_empty();
        // Regions can have long boundaries. A slightly wider range keeps PD's rows small.
        range.start = Key::copy_from_slice(&range.start[..range.start.len().min(MAX_PIN_BYTES)]);
        if range.end.len() > MAX_PIN_BYTES {
            range.end = prefix_end(&range.end[..MAX_PIN_BYTES]);
        }
        if is_empty || range.end.is_empty() || !is_edge(&range.start) {
            return refuse(Code::BadParameter, "the range does not belong to a space");
        }
        // TiKV's clients ask for one Region at a time, and a single Region is already spread evenly.
        if let Some((start, _)) = self.state.scatters.iter().find(|(_, end)| **end == range.start) {
            range.start = start.clone();
        }
        self.put_scatter(range);
        if self.state.scatters.len() > MAX_SCATTERS {
            self.join_nearest_scatters();
        }
        Ok(())
    }

    /// Makes room by scattering the keys between two ranges as well, which only costs some moves.
    fn join_nearest_scatters(&mut self) {
        let scatters = &self.state.scatters;
        let nearness = |end: &Key, next: &Key| {
            (end >= next, end.iter().zip(next).take_while(|(a, b)| a == b).count())
        };
        let pairs = scatters.iter().zip(scatters.iter().skip(1));
        let Some(((start, _), (next, end))) =
            pairs.max_by_key(|((_, end), (next, _))| nearness(end, next))
        else {
            return;
        };
        let (joined, next) = (KeyRange::new(start.clone(), end.clone()), next.clone());
        self.state.scatters.remove(&next);
        self.writer.stage((scatter_key(&next), None));
        self.put_scatter(joined);
    }

    fn put_scatter(&mut self, KeyRange { start, end }: KeyRange) {
        let end = self.state.scatters.get(&start).map_or(&end, |other| other.max(&end)).clone();
        self.writer.stage(put(scatter_key(&start), &end));
        self.state.scatters.insert(start, end);
        self.controller.compare_stores_soon();
    }

    fn on_scattered(&mut self, start: &Key, reached: Key) {
        let Some(end) = self.state.scatters.remove(start) else { return };
        self.writer.stage((scatter_key(start), None));
        if reached < end {
            self.put_scatter(KeyRange::new(reached, end));
        }
    }
}

#[cfg(test)]
mod tests;
