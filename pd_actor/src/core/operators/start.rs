//! Checks requests for operators and starts them.
use super::{Intent, Operator, REQUESTED, members, time_to_copy};
use crate::core::plan::{PlanError, Step, plan};
use crate::core::serving::{Serving, refuse};
use crate::core::view::View;
use crate::core::{Output, Turn};
use std::time::Duration;
use troupe_types::pd::rules::Constraint;
use troupe_types::pd::schedule::{OperatorRecord, Origin};
use troupe_types::pd::{
    OperatorRequest, OperatorState, OperatorView, PdError, PdReply, PdResult, RegionReport,
    RegionRoute, StoreState,
};
use troupe_types::request::RegionTarget;
use troupe_types::{Code, PeerId, PeerRole, RegionId, StoreId, Term};

/// Maximum number of requested splits and merges under way. Automatic ones have their own limits.
const MAX_REQUESTED: usize = 32;

/// The most operators for which a tick asks for reports. Leaders report each change anyway.
const MAX_FOLLOWED: usize = 256;

/// Converts a route to a report, if its leader is known.
pub(in crate::core) fn as_report(route: &RegionRoute) -> Option<RegionReport> {
    Some(RegionReport {
        region: route.region.clone(),
        leader: route.leader?,
        term: Term(0),
        down: route.down.clone(),
        without_room: route.without_room.clone(),
        pending: route.pending.clone(),
        lacks_room: false,
        approximate_bytes: route.approximate_bytes,
        approximate_keys: route.approximate_keys,
        load: route.load,
        is_surveyed: false,
    })
}

impl Serving {
    /// Starts a requested operator. A retry after a lost reply returns the one already running.
    pub(in crate::core) fn on_add_operator(
        &mut self,
        region: RegionId,
        request: OperatorRequest,
        turn: &mut Turn<'_>,
    ) -> PdResult {
        let now = turn.now;
        if let Some(running) = self.operators.adopt(region, &request, now) {
            return Ok(PdReply::Operator(running));
        }
        let report = self.last_report(region)?;
        let started = match request {
            OperatorRequest::Split { keys, cause } => self.start_split(&report, keys, cause, turn),
            OperatorRequest::Merge { source } => {
                self.start_merge(region, source, Origin::Manual, turn)
            }
            request => {
                self.view(now).check_request(&report, &request)?;
                self.start_change(&report, Intent::manual(request), turn)
            }
        };
        started.map(PdReply::Operator)
    }

    /// Returns the operator that a request to change replicas or the leader would start.
    pub(in crate::core) fn on_plan_operator(
        &self,
        region: RegionId,
        request: OperatorRequest,
        turn: &Turn<'_>,
    ) -> Result<OperatorRecord, PdError> {
        let report = self.last_report(region)?;
        self.view(turn.now).check_request(&report, &request)?;
        self.operators.check_preemptable(&[region], Origin::Manual)?;
        let (_, record) =
            self.plan_operator(&report, Intent::manual(request), (0, Duration::ZERO), turn)?;
        Ok(record)
    }

    /// Starts a change to the replicas or the leader of the reported Region.
    pub(in crate::core) fn start_change(
        &mut self,
        report: &RegionReport,
        intent: Intent,
        turn: &mut Turn<'_>,
    ) -> Result<OperatorView, PdError> {
        // A request that is refused must not cancel another operator.
        self.operators.check_preemptable(&[report.region.id], intent.origin)?;
        self.view(turn.now).influence_of(report, &intent.request)?;
        self.operators.preempt(&[report.region.id], intent.origin)?;
        let started = self.make_operator(report, intent, self.options.operator_timeout, turn)?;
        self.request_report(report.region.id, turn);
        Ok(started)
    }

    /// Returns what PD knows about `region`, in the form of a report.
    pub(in crate::core) fn last_report(&self, region: RegionId) -> Result<RegionReport, PdError> {
        let Some(route) = self.route_of(region)? else {
            return refuse(Code::RegionNotFound, format!("there is no Region {region}"));
        };
        let Some(report) = as_report(route) else {
            let detail = format!("Region {region} has no known leader yet");
            return refuse(Code::RegionUnavailable, detail);
        };
        Ok(report)
    }

    /// Asks the leader of `region` to report now. An idle one would otherwise stay silent for long.
    pub(in crate::core) fn request_report(&self, region: RegionId, turn: &mut Turn<'_>) {
        if let Some(RegionRoute { region, leader: Some(leader), .. }) = self.routes.get(region) {
            let target = RegionTarget { region: region.id, epoch: region.epoch };
            turn.out.push(Output::RequestReport { store: leader.store, target });
        }
    }

    /// Keeps operators going, even if a command is lost or refused. Splits and merges block writes,
    /// so they cannot wait.
    pub(in crate::core) fn request_reports(&self, turn: &mut Turn<'_>) {
        let (operators, view) = (&self.operators, self.view(turn.now));
        let others = operators.by_deadline.values().filter(|region| {
            !operators.range_changes.contains(region) && !view.has_fresh_report(**region)
        });
        let others = others.take(MAX_FOLLOWED);
        for region in operators.range_changes.iter().chain(operators.targets.keys()).chain(others) {
            self.request_report(*region, turn);
        }
    }

    /// Checks that another split or merge of this `origin` may start.
    pub(in crate::core) fn check_range_changes(&self, origin: Origin) -> Result<(), PdError> {
        let automatic = self.operators.automatic_range_changes().count();
        if origin != Origin::Manual
            || self.operators.range_changes.len() - automatic < MAX_REQUESTED
        {
            return Ok(());
        }
        let detail =
            format!("{MAX_REQUESTED} requested splits and merges are under way; try again");
        refuse(Code::ServerBusy, detail)
    }

    /// Plans and starts an operator for the reported Region, which has none. The time to copy the
    /// Region, if needed, is added to `timeout`.
    ///
    /// # Errors
    /// `OPERATOR_CONFLICT` with the reason.
    pub(in crate::core) fn make_operator(
        &mut self,
        report: &RegionReport,
        intent: Intent,
        timeout: Duration,
        turn: &Turn<'_>,
    ) -> Result<OperatorView, PdError> {
        let region = report.region.id;
        debug_assert!(self.operators.get(region).is_none(), "Region {region} has an operator");
        let id = self.take_ids(2);
        let (operator, record) = self.plan_operator(report, intent, (id, timeout), turn)?;
        let view = record.operator.clone();
        if let Some((new, _)) = operator.new_replica() {
            self.controller.note_arrival(new.store, turn.now);
        }
        self.operators.add(operator);
        self.record_start(record);
        Ok(view)
    }

    /// Any new replica gets the id after the operator's.
    fn plan_operator(
        &self,
        report: &RegionReport,
        Intent { request, origin, purpose }: Intent,
        (id, timeout): (u64, Duration),
        turn: &Turn<'_>,
    ) -> Result<(Operator, OperatorRecord), PdError> {
        let voters = self.view(turn.now).rule(&report.region).count(PeerRole::Voter);
        let steps = plan(&request, report, PeerId(if id == 0 { 0 } else { id + 1 }), voters)?;
        let is_copied = steps.iter().any(|step| matches!(step, Step::CatchUp(_)));
        let copying =
            if is_copied { time_to_copy(report.approximate_bytes) } else { Duration::ZERO };
        let final_deadline = turn.now.after(timeout).after(copying);
        let mut operator = Operator {
            id,
            region: report.region.id,
            origin,
            is_requested: origin == Origin::Manual,
            request,
            epoch: report.region.epoch,
            is_sent: false,
            merge_cause: None,
            steps,
            done: 0,
            members: members(&report.region),
            created: turn.now,
            deadline: final_deadline,
            final_deadline,
            first_leader: report.leader.store,
            figures: self.routes.figures(report.region.id),
            influence: Vec::new(),
            state: OperatorState::Running,
            reason: None,
        };
        if operator.is_limited() {
            // A Region without a leader never reports, so set the short deadline now.
            operator.deadline = final_deadline.min(turn.now.after(self.options.step_timeout()));
        }
        let view = operator.view(turn.now);
        Ok((
            operator,
            OperatorRecord { operator: view, origin, purpose, started: turn.unix, ended: None },
        ))
    }
}

impl Intent {
    fn manual(request: OperatorRequest) -> Self {
        Self { request, origin: Origin::Manual, purpose: REQUESTED.to_owned() }
    }
}

impl View<'_> {
    /// Checks the Stores that a manual request names.
    fn check_request(
        self,
        report: &RegionReport,
        request: &OperatorRequest,
    ) -> Result<(), PdError> {
        match *request {
            OperatorRequest::AddPeer { store } | OperatorRequest::AddLearner { store } => {
                self.check_target(report, store, None)
            }
            // Only a checker may rebuild a replica in place, because it checks the free space first.
            OperatorRequest::MovePeer { from, to } if from == to => {
                Err(PlanError::HasReplica(to).into())
            }
            OperatorRequest::MovePeer { from, to } => self.check_target(report, to, Some(from)),
            _ => Ok(()),
        }
    }

    /// Checks that `to` can take a replica of the Region, replacing the one on `from` if given.
    pub(in crate::core) fn check_target(
        self,
        report: &RegionReport,
        to: StoreId,
        from: Option<StoreId>,
    ) -> Result<(), PdError> {
        let region = &report.region;
        let target = self.state.live_store(to)?;
        if self.is_silent(to) {
            return refuse(Code::OperatorConflict, format!("Store {to} is down"));
        }
        if !self.fits(report, to) {
            let detail =
                format!("Store {to} has too little free disk space for Region {}", region.id);
            return refuse(Code::OperatorConflict, detail);
        }
        if target.state != StoreState::Up {
            let detail = format!("Store {to} is being drained");
            return refuse(Code::OperatorConflict, detail);
        }
        if !Constraint::all_hold(&self.border(&region.range), &target.labels) {
            let detail =
                format!("Store {to} is outside of the strict home of Region {}", region.id);
            return refuse(Code::OperatorConflict, detail);
        }
        if let Some(other) = self.other_on_node(region, target, from) {
            let detail = format!("Store {other} on the same node already has a replica");
            return refuse(Code::OperatorConflict, detail);
        }
        Ok(())
    }
}

impl From<PlanError> for PdError {
    fn from(error: PlanError) -> Self {
        Self::Refused { code: Code::OperatorConflict, detail: error.to_string() }
    }
}
