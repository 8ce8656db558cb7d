//! Chooses the timestamp of a stale read.
use super::KvService;
use crate::routing::keep_memory;
use crate::{CallOptions, ServiceError};
use std::time::Duration;
use troupe_types::request::{Consistency, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::resolved::ResolvedRequest;
use troupe_types::{
    Code, Moment, RegionEpoch, SYSTEM_REGION, StoreId, Timestamp, TraceTags, to_millis,
};

/// Each attempt finds only one Region that lags. After this many, a read steps back further than it
/// has to: by this many milliseconds, then by twice as many, and so on.
const EXACT_ATTEMPTS: u32 = 3;
const FIRST_STEP_MS: u64 = 500;
/// A replica that has just split or got a new leader is resolved again after a round or two.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How old a stale read may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staleness {
    Exactly(Timestamp),
    AtMost(Duration),
}

fn step_back(resolved: Timestamp, attempts: u32) -> Timestamp {
    let Some(steps) = attempts.checked_sub(EXACT_ATTEMPTS + 1) else { return resolved };
    Timestamp::compose(resolved.physical_ms().saturating_sub(FIRST_STEP_MS << steps.min(32)), 0)
}

impl KvService {
    /// Runs `read` at the newest timestamp that the nearest replicas of all its Regions have resolved, and
    /// returns that timestamp too. A raw read sees at least the writes that were acknowledged by then.
    ///
    /// # Errors
    /// `DATA_NOT_READY` if no replica meets the bound before the deadline, or an error from `read`.
    pub async fn read_stale<T>(
        &self,
        staleness: Staleness,
        options: &CallOptions,
        read: impl AsyncFn(Timestamp, CallOptions) -> Result<T, ServiceError>,
    ) -> Result<(T, Timestamp), ServiceError> {
        let held = options.memory.bytes();
        let (mut at, mut oldest) = self.window(staleness, options).await?;
        let (mut attempts, mut collected) = (0, Timestamp::ZERO);
        loop {
            let consistency = Consistency::Stale { at, oldest };
            let error = match read(at, CallOptions { consistency, ..options.clone() }).await {
                Err(error) if error.code == Code::DataNotReady => error,
                // The nearest replica lags behind the safe point, but others may not.
                Err(error) if error.code == Code::SnapshotGone && attempts > 0 => {
                    collected = at;
                    error
                }
                result => return result.map(|value| (value, at)),
            };
            keep_memory(held, 0, options);
            attempts += 1;
            match error.resolved.filter(|resolved| *resolved < at) {
                Some(resolved) => at = step_back(resolved, attempts).max(oldest),
                None if self.client.now().after(RETRY_AFTER * 2) >= options.deadline => {
                    return Err(error);
                }
                None => {
                    self.client.back_off(RETRY_AFTER, options.deadline).await;
                    ((at, oldest), attempts) = (self.window(staleness, options).await?, 0);
                    oldest = oldest.max(Timestamp(collected.get() + 1)).min(at);
                }
            }
        }
    }

    /// Returns the newest and the oldest timestamp that `staleness` allows.
    async fn window(
        &self,
        staleness: Staleness,
        options: &CallOptions,
    ) -> Result<(Timestamp, Timestamp), ServiceError> {
        let bound = match staleness {
            Staleness::Exactly(at) => return Ok((at, at)),
            Staleness::AtMost(bound) => to_millis(bound),
        };
        let now = match self.oracle.latest_time() {
            Some(now) => now.get(),
            None => self.oracle.timestamp(options).await?.physical_ms(),
        };
        Ok((Timestamp::compose(now, 0), Timestamp::compose(now.saturating_sub(bound).max(1), 0)))
    }

    /// Returns a recent timestamp at which this node can serve stale reads, unless a replica lags. 0 means none.
    #[must_use]
    pub fn resolved_ts(&self) -> Timestamp {
        self.client.local.resolved_ts()
    }

    /// Fetches the timestamp for a round of this node's Stores.
    pub async fn timestamp_to_resolve(&self, deadline: Moment) -> Option<Timestamp> {
        self.timestamp(&self.client.internal_options(deadline, TraceTags::NONE)).await.ok()
    }

    /// Asks `store` for the results of its rounds, without retrying.
    pub async fn fetch_resolved(
        &self,
        store: StoreId,
        request: ResolvedRequest,
        deadline: Moment,
    ) -> Option<RegionReply> {
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let request = RegionRequest { store, target, body: RegionBody::Resolved(request) };
        let options = self.client.internal_options(deadline, TraceTags::NONE);
        self.client.send_to_store(request, false, &options).await.ok()
    }

    /// Takes note of a timestamp that PD has issued to another node.
    pub fn observe(&self, ts: Timestamp) {
        self.oracle.observe(ts);
    }

    /// Returns how long ago PD issued `ts`, without asking it.
    #[must_use]
    pub fn age_of(&self, ts: Timestamp) -> Duration {
        let now = self.oracle.latest_time().unwrap_or_else(|| self.cluster_time());
        Duration::from_millis(now.get().saturating_sub(ts.physical_ms()))
    }
}
