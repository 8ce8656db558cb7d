//! Rejects timestamps that PD cannot have issued.
//!
//! A Store commits above every timestamp that it has served a read at, so one read far in the future would
//! make later commits invisible to new transactions. PD's timestamps follow the clock: the last one seen,
//! plus the time since, bounds what PD can have issued. Only a timestamp above that bound costs a request to
//! PD.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use troupe_runtime::env::Env;
use troupe_transport::node::PdCaller;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{Moment, Timestamp, to_millis};

/// Clock drift that is tolerated without querying PD. Also allows for commit timestamps, which may
/// be slightly above the last one that PD issued.
const SLACK_MS: u64 = 100;
/// Timeout for a request to PD.
const PD_TIMEOUT: Duration = Duration::from_secs(2);
const UNKNOWN: u64 = u64::MAX;

/// Whether PD has issued a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Issued {
    /// PD may have issued it.
    Possibly,
    /// PD has not issued it.
    Never,
    /// PD did not respond.
    Unknown,
}

/// A Store's estimate of PD's current time.
pub struct OracleTime {
    env: Env,
    pd: Arc<dyn PdCaller>,
    /// PD's time minus the local monotonic time, in milliseconds.
    ahead_ms: AtomicU64,
}

impl OracleTime {
    /// Starts without an estimate, so the first check queries PD.
    #[must_use]
    pub fn new(env: Env, pd: Arc<dyn PdCaller>) -> Self {
        Self { env, pd, ahead_ms: AtomicU64::new(UNKNOWN) }
    }

    /// Queries PD and updates the estimate. Returns PD's time in milliseconds, or `None` on failure.
    pub async fn ask(&self) -> Option<u64> {
        self.timestamp().await.map(Timestamp::physical_ms)
    }

    /// Like [`Self::ask`], but returns the new timestamp itself.
    pub async fn timestamp(&self) -> Option<Timestamp> {
        let asked = self.env.now();
        let request = PdRequest::Timestamps { count: 1 };
        let answer = self.pd.call(request, asked.after(PD_TIMEOUT)).await;
        let Ok(PdReply::Timestamps { last, .. }) = answer else { return None };
        let reached = last.physical_ms();
        let ahead = reached.saturating_sub(to_millis(asked.since(Moment(0))));
        self.ahead_ms.store(ahead, Ordering::Relaxed);
        Some(last)
    }

    /// Returns whether `ts` is within the estimate.
    pub(crate) fn is_expected(&self, ts: Timestamp) -> bool {
        let ahead = self.ahead_ms.load(Ordering::Relaxed);
        let here = to_millis(self.env.now().since(Moment(0)));
        ahead != UNKNOWN && is_within(ts, ahead.saturating_add(here))
    }

    /// Determines whether PD may have issued `ts`, querying it only if `ts` exceeds the estimate.
    pub async fn judge(&self, ts: Timestamp) -> Issued {
        if self.is_expected(ts) {
            return Issued::Possibly;
        }
        match self.ask().await {
            Some(reached) if is_within(ts, reached) => Issued::Possibly,
            Some(_) => Issued::Never,
            None => Issued::Unknown,
        }
    }
}

fn is_within(ts: Timestamp, reached_ms: u64) -> bool {
    ts.physical_ms() <= reached_ms.saturating_add(SLACK_MS)
}

#[cfg(test)]
mod tests;
