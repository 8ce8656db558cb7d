//! Administrative requests to single replicas and to PD.
use super::api::{CallOptions, Inner, KvService, ServiceError};
use super::ask::Failure;
use super::core::{Causes, Reaction, on_region_error, on_transport_error};
use troupe_types::pd::{PdError, PdReply, PdRequest};
use troupe_types::request::{PeerStatus, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::{Code, Moment, RegionEpoch, RegionId, StoreId};

impl KvService {
    /// Returns the status of the replica of `region` on `store`. Makes a single attempt, because no
    /// other replica can reply in its place.
    pub async fn status(
        &self,
        region: RegionId,
        store: StoreId,
        o: &CallOptions,
    ) -> Result<PeerStatus, ServiceError> {
        match self.0.ask_replica(region, store, RegionBody::Status, o).await? {
            RegionReply::Status(status) => Ok(*status),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns the quarantined replica of `region` on `store` to service.
    pub async fn release(
        &self,
        region: RegionId,
        store: StoreId,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        match self.0.ask_replica(region, store, RegionBody::Release, o).await? {
            RegionReply::Released => Ok(()),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Sends `request` to the PD leader.
    ///
    /// # Errors
    /// [`ServiceError`] with PD's own code, `PD_UNAVAILABLE`, or `OUTCOME_UNKNOWN`.
    pub async fn pd(&self, request: PdRequest, deadline: Moment) -> Result<PdReply, ServiceError> {
        self.0.ask_pd(request, deadline).await.map_err(|error| {
            let mut causes = Causes::default();
            match error {
                PdError::Refused { code, detail } => ServiceError::new(code, detail, &causes),
                PdError::Unknown { .. } => {
                    ServiceError::new(Code::OutcomeUnknown, error.to_string(), &causes)
                }
                error @ (PdError::NotLeader { .. } | PdError::Unavailable { .. }) => {
                    causes.pd_error(&error);
                    ServiceError::new(Code::PdUnavailable, error.to_string(), &causes)
                }
            }
        })
    }
}

impl Inner {
    async fn ask_replica(
        &self,
        region: RegionId,
        store: StoreId,
        body: RegionBody,
        o: &CallOptions,
    ) -> Result<RegionReply, ServiceError> {
        let mut causes = Causes::default();
        let is_known = self.parts.local.has_store(store)
            || self.parts.directory.load().stores.contains_key(&store);
        if !is_known {
            let detail = format!("there is no Store {store}");
            return Err(ServiceError::new(Code::StoreNotFound, detail, &causes));
        }
        // Query the replica even if PD does not know its Region: that is when it matters most.
        let shape = self.route_by_id(region, o.deadline, &mut causes).await.ok().flatten();
        let epoch = shape.map_or(RegionEpoch::default(), |shape| shape.epoch);
        let is_write = super::ask::is_write(&body);
        let target = RegionTarget { region, epoch };
        let request = RegionRequest { store, target, body };
        let failure = match self.dispatch(request, is_write, o).await {
            Ok(reply) => return Ok(reply),
            Err(failure) => failure,
        };
        let reaction = match &failure {
            Failure::Region(error) => {
                causes.region_error(region, error);
                on_region_error(error, is_write)
            }
            Failure::Transport(error) => {
                causes.transport_error(region, store.get(), error);
                on_transport_error(error, is_write)
            }
        };
        let code = match reaction {
            Reaction::Fail(code) => code,
            Reaction::RefreshRoute => Code::RegionNotFound,
            Reaction::BackOff { .. } => Code::ServerBusy,
            Reaction::AskLeader(_) | Reaction::NextReplica | Reaction::NewDescriptor(_) => {
                Code::RegionUnavailable
            }
        };
        Err(self.failed(code, &failure, &causes))
    }
}
