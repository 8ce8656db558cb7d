//! Checks requests for operators and starts them.
use super::{MAX_FOLLOWED, Operator, Origin, members, time_to_copy};
use crate::core::plan::{PlanError, Step, plan};
use crate::core::serving::{Serving, refuse};
use crate::core::{Output, Turn};
use std::time::Duration;
use troupe_types::pd::{
    OperatorRequest, OperatorState, OperatorView, PdError, PdReply, PdResult, RegionReport,
    RegionRoute, StoreState,
};
use troupe_types::request::RegionTarget;
use troupe_types::{Code, Moment, PeerId, RegionId, StoreId, Term};

/// Maximum number of requested splits and merges under way. Automatic ones have their own limits.
const MAX_REQUESTED: usize = 32;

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
        match request {
            OperatorRequest::AddPeer { store } => self.check_target(&report, store, None, now)?,
            // Only placement may rebuild a replica in place, because it checks the free space first.
            OperatorRequest::MovePeer { from, to } if from == to => {
                let error = PlanError::HasReplica(to);
                return refuse(Code::OperatorConflict, error.to_string());
            }
            OperatorRequest::MovePeer { from, to } => {
                self.check_target(&report, to, Some(from), now)?;
            }
            OperatorRequest::RemovePeer { .. } | OperatorRequest::TransferLeader { .. } => {}
            OperatorRequest::Split { keys, cause } => {
                return self.start_split(&report, keys, cause, turn).map(PdReply::Operator);
            }
            OperatorRequest::Merge { source } => {
                let started = self.start_merge(region, source, Origin::Manual, turn);
                return started.map(PdReply::Operator);
            }
        }
        self.operators.make_way(&[region], Origin::Manual)?;
        let started = self.make_operator(&report, request, Origin::Manual, now)?;
        self.request_report(region, turn);
        Ok(PdReply::Operator(started))
    }

    /// Returns what PD knows about `region`, in the form of a report.
    pub(in crate::core) fn last_report(&self, region: RegionId) -> Result<RegionReport, PdError> {
        let Some(route) = self.routes.get(region) else {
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
        let (operators, now) = (&self.operators, turn.now);
        let others = operators.by_deadline.values().take(MAX_FOLLOWED).filter(|region| {
            !operators.range_changes.contains(region) && !self.has_fresh_report(**region, now)
        });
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

    /// Checks that `to` can take a replica of the Region, replacing the one on `from` if given.
    pub(in crate::core) fn check_target(
        &self,
        report: &RegionReport,
        to: StoreId,
        from: Option<StoreId>,
        now: Moment,
    ) -> Result<(), PdError> {
        let region = &report.region;
        let target = self.live_store(to)?;
        if !self.heard.is_alive(to, now, self.options.silent_after) {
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
        if let Some(other) = self.other_on_node(region, target, from) {
            let detail = format!("Store {other} on the same node already has a replica");
            return refuse(Code::OperatorConflict, detail);
        }
        Ok(())
    }

    /// Plans and starts a change to the replicas of the reported Region, which has no operator.
    ///
    /// # Errors
    /// `OPERATOR_CONFLICT` with the reason.
    pub(in crate::core) fn make_operator(
        &mut self,
        report: &RegionReport,
        request: OperatorRequest,
        origin: Origin,
        now: Moment,
    ) -> Result<OperatorView, PdError> {
        let deadline = now.after(self.options.operator_timeout);
        self.make_operator_until(deadline, report, request, origin, now)
    }

    /// Like [`Serving::make_operator`], for any request. The time to copy the Region, if needed, is
    /// added to `deadline`.
    pub(in crate::core) fn make_operator_until(
        &mut self,
        deadline: Moment,
        report: &RegionReport,
        request: OperatorRequest,
        origin: Origin,
        now: Moment,
    ) -> Result<OperatorView, PdError> {
        let region = report.region.id;
        debug_assert!(self.operators.get(region).is_none(), "Region {region} has an operator");
        let ids = self.take_ids(2);
        let steps = plan(&request, report, PeerId(ids + 1))?;
        let is_copied = steps.iter().any(|step| matches!(step, Step::CatchUp(_)));
        let copying =
            if is_copied { time_to_copy(report.approximate_bytes) } else { Duration::ZERO };
        let operator = Operator {
            id: ids,
            region,
            origin,
            request,
            epoch: report.region.epoch,
            is_sent: false,
            merge_cause: None,
            steps,
            done: 0,
            members: members(&report.region),
            made: now,
            deadline: deadline.after(copying),
            state: OperatorState::Running,
            reason: None,
        };
        Ok(self.operators.add(operator, now))
    }
}

impl From<PlanError> for PdError {
    fn from(error: PlanError) -> Self {
        Self::Refused { code: Code::OperatorConflict, detail: error.to_string() }
    }
}
