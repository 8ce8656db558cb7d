//! Chooses the timestamp of a stale read.
use super::KvService;
use crate::client::kv_service::region_client::keep_memory;
use crate::client::kv_service::{CallOptions, ServiceError};
use std::time::Duration;
use troupe_types::request::Consistency;
use troupe_types::{Code, Timestamp};

/// After this many attempts, a read takes the oldest timestamp that its bound allows.
const MAX_ATTEMPTS: u32 = 4;
/// A replica that has just split or got a new leader is resolved again after a round or two.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How old a stale read may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staleness {
    Exactly(Timestamp),
    AtMost(Duration),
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
        let mut attempts = 0;
        loop {
            let consistency = Consistency::Stale { at, oldest };
            let error = match read(at, CallOptions { consistency, ..options.clone() }).await {
                Err(error) if error.code == Code::DataNotReady => error,
                result => return result.map(|value| (value, at)),
            };
            keep_memory(held, 0, options);
            attempts += 1;
            match error.resolved.filter(|resolved| *resolved < at) {
                Some(resolved) => at = if attempts < MAX_ATTEMPTS { resolved } else { oldest },
                None if self.client.now().after(RETRY_AFTER * 2) >= options.deadline => {
                    return Err(error);
                }
                None => {
                    self.client.back_off(RETRY_AFTER, options.deadline).await;
                    ((at, oldest), attempts) = (self.window(staleness, options).await?, 0);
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
            Staleness::AtMost(bound) => u64::try_from(bound.as_millis()).unwrap_or(u64::MAX),
        };
        let now = match self.oracle.latest_time() {
            Some(now) => now.get(),
            None => self.oracle.timestamp(options).await?.physical_ms(),
        };
        Ok((Timestamp::compose(now, 0), Timestamp::compose(now.saturating_sub(bound).max(1), 0)))
    }

    /// Takes note of a timestamp that PD has issued to another node.
    pub(crate) fn observe(&self, ts: Timestamp) {
        self.oracle.observe(ts);
    }

    /// Returns how long ago PD issued `ts`, without asking it.
    #[must_use]
    pub fn age_of(&self, ts: Timestamp) -> Duration {
        let now = self.oracle.latest_time().unwrap_or_else(|| self.cluster_time());
        Duration::from_millis(now.get().saturating_sub(ts.physical_ms()))
    }
}
