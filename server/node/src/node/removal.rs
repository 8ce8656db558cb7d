//! Notices that a Store was removed from the cluster while it was away.
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use troupe_actors::node::PdCaller;
use troupe_types::pd::{PdError, PdRequest, PdResult};
use troupe_types::{Code, Moment, StoreId};

/// Passes the Stores' requests on to PD.
pub(super) struct RemovalWatch {
    pub pd: Arc<dyn PdCaller>,
    /// A Store that PD no longer knows, but that still has replicas. An empty one does no harm.
    pub removed: Arc<OnceLock<StoreId>>,
}

impl PdCaller for RemovalWatch {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        let store = match &request {
            PdRequest::StoreHeartbeat { store, stats, .. } if stats.regions > 0 => *store,
            _ => return self.pd.call(request, deadline),
        };
        let removed = self.removed.clone();
        let note = move |result: &PdResult| {
            if matches!(result, Err(PdError::Refused { code: Code::StoreNotFound, .. })) {
                let _ = removed.set(store);
            }
        };
        self.pd.call(request, deadline).inspect(note).boxed()
    }
}
