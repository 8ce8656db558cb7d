//! Administrative requests to single replicas and to PD.
use super::KvService;
use crate::client::kv_service::region_client::{Causes, RequestOutcome};
use crate::client::kv_service::{CallOptions, ServiceError};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::{PeerStatus, RegionBody, RegionReply};
use troupe_types::{Key, Moment, RegionId, StoreId};

impl KvService {
    /// Returns the status of the replica of `region` on `store`. Makes a single attempt, because no
    /// other replica can reply in its place.
    pub async fn status(
        &self,
        region: RegionId,
        store: StoreId,
        options: &CallOptions,
    ) -> Result<PeerStatus, ServiceError> {
        match self.client.send_to_replica(region, store, RegionBody::Status, options).await? {
            RegionReply::Status(status) => Ok(*status),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns the quarantined replica of `region` on `store` to service. A replica that failed a
    /// consistency check is released only with `force`.
    pub async fn release(
        &self,
        region: RegionId,
        store: StoreId,
        force: bool,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let body = RegionBody::Release { force };
        match self.client.send_to_replica(region, store, body, options).await? {
            RegionReply::Released => Ok(()),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns a stored key that divides the data of the Region containing `key` roughly in half,
    /// or `None` if the Region holds fewer than two keys.
    pub async fn middle_key(
        &self,
        key: &Key,
        options: &CallOptions,
    ) -> Result<Option<Key>, ServiceError> {
        let (body, mut causes) = (RegionBody::MiddleKey, Causes::default());
        match self.client.send_to_leader(key, &body, options, &mut causes).await? {
            RequestOutcome::Reply(RegionReply::MiddleKey(middle), _) => Ok(middle),
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => unreachable!("a request without keys fits any Region"),
        }
    }

    /// Sends `request` to the PD leader.
    ///
    /// # Errors
    /// [`ServiceError`] with PD's own code, `PD_UNAVAILABLE`, or `OUTCOME_UNKNOWN`.
    pub async fn pd(&self, request: PdRequest, deadline: Moment) -> Result<PdReply, ServiceError> {
        self.client.call_pd(request, deadline).await
    }
}
