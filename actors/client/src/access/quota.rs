//! Enforces the limits of users and roles on this node.
use super::caller::Account;
use crate::memory::MemoryShare;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use troupe_runtime::meter::Meter;
use troupe_types::Moment;
use troupe_types::access::Limits;
pub use troupe_types::report::service::Exceeded;

/// A second's worth of requests or bytes may be used at once.
const BURST: Duration = Duration::from_secs(1);

/// Number of a user's imports and exports that may pause at once. Each keeps a connection from others.
pub(super) const MAX_PAUSES: usize = 16;

/// What one user, or all holders of one role, are using.
#[derive(Debug)]
pub(super) struct Quota {
    /// Such as `role reports`.
    holder: String,
    pub(super) limits: Limits,
    requests: Option<Meter>,
    bytes: Option<Meter>,
    connections: AtomicU64,
}

impl Quota {
    pub(super) fn new(holder: String, limits: Limits) -> Arc<Self> {
        let meter = |limit: Option<u64>| limit.map(|limit| Meter::new(limit.max(1), BURST));
        let (requests, bytes) = (meter(limits.requests_per_second), meter(limits.bytes_per_second));
        Arc::new(Self { holder, limits, requests, bytes, connections: AtomicU64::new(0) })
    }

    fn exceeded(&self, what: &'static str, limit: Option<u64>, wait: Duration) -> Exceeded {
        Exceeded { holder: self.holder.clone(), what, limit: limit.unwrap_or_default(), wait }
    }

    fn check_rates(&self, now: Moment) -> Result<(), Exceeded> {
        for (meter, what, limit) in [
            (&self.requests, "requests per second", self.limits.requests_per_second),
            (&self.bytes, "bytes per second", self.limits.bytes_per_second),
        ] {
            if let Some(wait) = meter.as_ref().map(|it| it.wait(now)).filter(|wait| !wait.is_zero())
            {
                return Err(self.exceeded(what, limit, wait));
            }
        }
        Ok(())
    }
}

impl Account {
    /// Counts a request, unless a limit has been reached.
    pub fn admit(&self, now: Moment) -> Result<(), Exceeded> {
        self.quotas.iter().try_for_each(|quota| quota.check_rates(now))?;
        self.quotas.iter().flat_map(|quota| &quota.requests).for_each(|it| it.charge(1, now));
        Ok(())
    }

    /// Returns whether the user or one of its roles has a limit.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        !self.quotas.is_empty()
    }

    /// Counts the memory of a new request against the user, if it has limits.
    pub fn charge_memory(&self, request: &MemoryShare) {
        if self.is_limited() {
            request.count_towards(self.memory.clone());
        }
    }

    /// Counts bytes that have been sent or received.
    pub fn charge_bytes(&self, bytes: u64, now: Moment) {
        self.quotas.iter().flat_map(|quota| &quota.bytes).for_each(|it| it.charge(bytes, now));
    }

    /// Returns how long an import or export must pause to stay within the limits on bytes.
    #[must_use]
    pub fn pause(&self, now: Moment) -> Duration {
        let meters = self.quotas.iter().flat_map(|quota| &quota.bytes);
        meters.map(|it| it.wait(now)).max().unwrap_or_default()
    }

    /// Counts a pause until the permit is dropped.
    pub fn start_pause(&self) -> Result<OwnedSemaphorePermit, Exceeded> {
        self.pauses.clone().try_acquire_owned().map_err(|_| Exceeded {
            holder: format!("user {}", self.name),
            what: "throttled imports and exports",
            limit: MAX_PAUSES as u64,
            wait: BURST,
        })
    }
}

/// Counts one connection against a user's limits until it is dropped.
#[derive(Debug)]
pub struct Seat(Arc<Account>);

impl Seat {
    /// Takes a seat, unless a limit on connections has been reached.
    pub fn take(account: &Arc<Account>) -> Result<Self, Exceeded> {
        let seat = Self::force(account);
        let is_over = |quota: &&Arc<Quota>| {
            quota
                .limits
                .connections
                .is_some_and(|limit| quota.connections.load(Ordering::Relaxed) > limit)
        };
        let full = account.quotas.iter().find(is_over);
        full.map_or(Ok(seat), |quota| {
            Err(quota.exceeded("connections", quota.limits.connections, BURST))
        })
    }

    /// Takes a seat regardless of the limits.
    #[must_use]
    pub fn force(account: &Arc<Account>) -> Self {
        for quota in &account.quotas {
            quota.connections.fetch_add(1, Ordering::Relaxed);
        }
        Self(account.clone())
    }

    /// Returns whose seat it is.
    #[must_use]
    pub fn account(&self) -> &Arc<Account> {
        &self.0
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        for quota in &self.0.quotas {
            quota.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
