//! Limits the connections and gRPC requests that are open on this node, in total and for each user.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;

/// Maximum number of gRPC requests that are open, including streams.
const MAX_EXCHANGES: usize = 16_384;
/// Extra requests reserved for health checks, because clients take a failed one for a dead node.
const MAX_EXTRA_CHECKS: usize = 1024;
/// Maximum number of open gRPC requests of a user with limits, including streams.
const MAX_USER_EXCHANGES: usize = 1024;

/// What a user with limits has open on this node. Each `Client` and unsent response holds a clone.
#[derive(Default)]
pub(crate) struct Usage {
    /// Each `Call` holds a clone.
    pub(crate) calls: Arc<()>,
}

impl Usage {
    /// Fails if unread responses have taken the user over the limit.
    pub(crate) fn check(self: &Arc<Self>) -> Result<(), ServiceError> {
        // `Admission::users` holds one clone.
        if Arc::strong_count(self) - 1 > MAX_USER_EXCHANGES {
            let detail =
                format!("this user has over {MAX_USER_EXCHANGES} streams and unread responses");
            return Err(ServiceError::new(Code::RateLimited, detail));
        }
        Ok(())
    }
}

/// Hands out permits, each of which counts against its limit until it is dropped.
pub(crate) struct Admission {
    connections: Arc<Semaphore>,
    exchanges: Arc<Semaphore>,
    extra_checks: Arc<Semaphore>,
    users: Mutex<BTreeMap<String, Arc<Usage>>>,
}

impl Admission {
    pub(crate) fn new(max_connections: usize) -> Self {
        Self {
            connections: Semaphore::new(max_connections).into(),
            exchanges: Semaphore::new(MAX_EXCHANGES).into(),
            extra_checks: Semaphore::new(MAX_EXTRA_CHECKS).into(),
            users: Mutex::default(),
        }
    }

    pub(crate) fn admit_connection(&self) -> Result<OwnedSemaphorePermit, ServiceError> {
        let detail =
            "the node has too many connections (http.max-connections, or its limit on open files)";
        take(&self.connections).ok_or_else(|| ServiceError::new(Code::ServerBusy, detail))
    }

    pub(crate) fn admit_exchange(&self) -> Option<OwnedSemaphorePermit> {
        take(&self.exchanges)
    }

    /// Admits a health check that [`Self::admit_exchange`] has refused.
    pub(crate) fn admit_extra_check(&self) -> Option<OwnedSemaphorePermit> {
        take(&self.extra_checks)
    }

    /// Admits a gRPC request of a user with limits.
    pub(crate) fn admit_user(&self, user: &str) -> Result<Arc<Usage>, ServiceError> {
        let mut users = self.users.lock();
        if !users.contains_key(user) {
            users.retain(|_, usage| Arc::strong_count(usage) > 1);
        }
        let usage = users.entry(user.to_owned()).or_default();
        if Arc::strong_count(usage) > MAX_USER_EXCHANGES {
            let detail = format!(
                "user {user} has {MAX_USER_EXCHANGES} open requests, streams and unread responses"
            );
            return Err(ServiceError::new(Code::RateLimited, detail));
        }
        Ok(usage.clone())
    }
}

fn take(permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    permits.clone().try_acquire_owned().ok()
}
