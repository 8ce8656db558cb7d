//! Asks a Region's leader for a consistency check.
use super::KvService;
use crate::routing::{Causes, RetryAction, RetryBackoff};
use crate::{CallOptions, ServiceError};
use troupe_types::check::{CheckReply, CheckReport, CheckRequest};
use troupe_types::pd::{PdReply, PdRequest, RegionRoute};
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::{Code, Moment, RegionId};

impl KvService {
    /// Makes the replicas of `region` compare checksums, and quarantines a minority that differs.
    ///
    /// # Errors
    /// After `OUTCOME_UNKNOWN`, the check may still be running and may quarantine a replica.
    pub async fn check_region(
        &self,
        region: RegionId,
        options: &CallOptions,
    ) -> Result<CheckReport, ServiceError> {
        let (mut causes, mut backoff) = (Causes::default(), RetryBackoff::default());
        let (mut hint, mut attempts) = (None, 0);
        while self.env().now() < options.deadline {
            // Route by id rather than by key: a key may belong to another Region by now.
            let route = self.current_route(region, options.deadline).await?;
            let peers = &route.region.peers;
            let any = peers.get(attempts % peers.len().max(1)).copied();
            let Some(peer) = hint.take().or(route.leader).or(any) else { break };
            let target = RegionTarget { region, epoch: route.region.epoch };
            let body = RegionBody::Check(CheckRequest::Run);
            let request = RegionRequest { store: peer.store, target, body };
            let failure = match self.client.send_to_store(request, true, options).await {
                Ok(RegionReply::Check(CheckReply::Report(report))) => return Ok(*report),
                Ok(other) => return Err(ServiceError::unexpected(&other)),
                Err(failure) => failure,
            };
            let action = failure.record(region, peer.store, true, &mut causes);
            match &action {
                RetryAction::Fail(code) => return Err(failure.to_error(*code, &causes)),
                RetryAction::TryLeader(leader) => hint = Some(*leader),
                _ => attempts += 1,
            }
            self.client.back_off(backoff.next(&action), options.deadline).await;
        }
        Err(ServiceError::timed_out(&causes))
    }

    async fn current_route(
        &self,
        region: RegionId,
        deadline: Moment,
    ) -> Result<RegionRoute, ServiceError> {
        let missing =
            || ServiceError::new(Code::RegionNotFound, format!("there is no Region {region}"));
        match self.pd(PdRequest::RegionById { region }, deadline).await? {
            PdReply::Routes(routes) => routes.into_iter().next().ok_or_else(missing),
            other => Err(ServiceError::unexpected(&other)),
        }
    }
}
