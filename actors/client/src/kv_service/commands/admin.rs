//! Administrative requests to single replicas, nodes and PD. The gateway checks who may send them.
use super::KvService;
use crate::routing::{Causes, RequestOutcome};
use crate::{CallOptions, ServiceError};
use futures::StreamExt;
use std::sync::Arc;
use troupe_types::access::Access;
use troupe_types::pd::access::AccessRequest;
use troupe_types::pd::{NodeInfo, PdReply, PdRequest};
use troupe_types::request::{PeerStatus, RegionBody, RegionReply};
use troupe_types::{Key, Moment, NodeId, RegionId, StoreId, codec};

/// Limits the copies of the users, roles and tokens that are being sent at once.
const MAX_PUBLISH_BYTES: usize = 16 << 20;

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

    /// Returns whether another `node` has a connection to this one.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.client.directory.presence(node).is_some()
    }

    /// Gives `access` to every node but `own`. Returns those that have not confirmed by `deadline`.
    pub async fn publish_access(
        &self,
        access: &Arc<Access>,
        own: NodeId,
        deadline: Moment,
    ) -> Vec<NodeId> {
        let publish = async |node: NodeInfo| {
            if self.client.now() >= deadline {
                return Some(node.id);
            }
            let request = AccessRequest::Publish(access.clone()).into();
            let reply = self.client.transport.call_pd(&node.grpc_address, request, deadline).await;
            (!matches!(reply, Ok(Ok(_)))).then_some(node.id)
        };
        let others = self.nodes().into_iter().filter(|node| node.id != own);
        // As many as possible, because each silent node keeps its place until the deadline.
        let at_once = MAX_PUBLISH_BYTES.div_ceil(codec::encoded_bytes(access));
        let replies = futures::stream::iter(others).map(publish).buffer_unordered(at_once);
        replies.filter_map(std::future::ready).collect().await
    }

    /// Sends `request` to the PD leader.
    ///
    /// # Errors
    /// [`ServiceError`] with PD's own code, `PD_UNAVAILABLE`, or `OUTCOME_UNKNOWN`.
    pub async fn pd(&self, request: PdRequest, deadline: Moment) -> Result<PdReply, ServiceError> {
        self.client.call_pd(request, deadline).await
    }
}
