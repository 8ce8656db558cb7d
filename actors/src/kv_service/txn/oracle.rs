//! Fetches timestamps and tracks the oracle's clock.
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, KvService, ServiceError};
use crate::trace;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{Code, Moment, Timestamp, UnixMillis};

/// Timeout for querying the oracle to decide whether a value has expired.
const EXPIRY_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest timestamp that this node received. TTLs use the oracle's clock, from which the local
/// clock may differ arbitrarily.
#[derive(Clone, Copy, Debug)]
pub(super) struct Newest {
    ts: Timestamp,
    /// The oracle issued `ts` between `asked` and `answered`.
    asked: Moment,
    answered: Moment,
}

fn ms_between(start: Moment, end: Moment) -> u64 {
    u64::try_from(end.since(start).as_millis()).unwrap_or(u64::MAX)
}

impl Newest {
    /// Returns whether the oracle's clock has reached `end`, or `None` if uncertain. Allows for drift.
    fn has_reached(&self, end: UnixMillis, now: Moment) -> Option<bool> {
        let reached = self.ts.physical_ms();
        let most_passed = ms_between(self.asked, now).saturating_mul(5) / 4;
        let at_most = reached.saturating_add(most_passed);
        if end.get() <= reached { Some(true) } else { (end.get() > at_most).then_some(false) }
    }
}

impl KvService {
    /// Estimates the oracle's time, by which values and leases expire. May lag by the latency of a
    /// timestamp request. Uses the local clock until the first timestamp arrives.
    #[must_use]
    pub fn cluster_time(&self) -> UnixMillis {
        self.0.cluster_time()
    }
}

impl Inner {
    fn newest(&self) -> MutexGuard<'_, Option<Newest>> {
        self.txn.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster_time(&self) -> UnixMillis {
        let env = &self.parts.env;
        match *self.newest() {
            Some(newest) => {
                UnixMillis(newest.ts.physical_ms() + ms_between(newest.answered, env.now()))
            }
            None => env.clock.unix(),
        }
    }

    /// Returns whether the oracle's clock has reached `end`, or `None` if only the oracle can tell.
    pub(super) fn has_reached(&self, end: UnixMillis) -> Option<bool> {
        self.newest().and_then(|newest| newest.has_reached(end, self.parts.env.now()))
    }

    /// Returns whether the expiry time `end` has passed. Queries the oracle only if `end` is near,
    /// and falls back to an estimate if the oracle does not reply.
    pub(super) async fn has_ended(self: &Arc<Self>, end: UnixMillis, o: &CallOptions) -> bool {
        if let Some(has_ended) = self.has_reached(end) {
            return has_ended;
        }
        let now = self.parts.env.now();
        let o =
            CallOptions { deadline: o.deadline.min(now.after(EXPIRY_CHECK_TIMEOUT)), ..o.clone() };
        match self.timestamp(&o).await {
            Ok(now) => end.get() <= now.physical_ms(),
            Err(_) => end <= self.cluster_time(),
        }
    }

    /// Returns a timestamp greater than any that the oracle has issued before.
    pub(super) async fn timestamp(
        self: &Arc<Self>,
        o: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let asked = self.parts.env.now();
        let request = PdRequest::Timestamps { count: 1 };
        let service = KvService(self.clone());
        match trace::scoped(o.tags.clone(), service.pd(request, o.deadline)).await? {
            PdReply::Timestamps { last, .. } => {
                let mut newest = self.newest();
                if newest.is_none_or(|newest| newest.ts < last) {
                    *newest = Some(Newest { ts: last, asked, answered: self.parts.env.now() });
                }
                Ok(last)
            }
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns `at`, which must not be in the future, or the current timestamp if `at` is `None`.
    pub(super) async fn read_ts(
        self: &Arc<Self>,
        at: Option<Timestamp>,
        o: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let Some(at) = at else { return self.timestamp(o).await };
        // A read at a future timestamp would not be repeatable.
        let is_past = self.newest().is_some_and(|newest| at <= newest.ts);
        if is_past || at <= self.timestamp(o).await? {
            return Ok(at);
        }
        let detail =
            format!("timestamp {at} is in the future; leave out `at` to read the current data");
        Err(ServiceError::new(Code::BadParameter, detail, &Causes::default()))
    }
}
