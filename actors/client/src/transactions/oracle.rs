//! Fetches timestamps and tracks the oracle's clock.
use crate::routing::RegionClient;
use crate::{CallOptions, ServiceError};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cluster_clock::{ADVICE, MAX_OFFSET_MS};
use troupe_runtime::trace;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::Consistency;
use troupe_types::{Code, Moment, Timestamp, UnixMillis, to_millis};

/// Timeout for querying the oracle to decide whether a value has expired.
const EXPIRY_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How far a node with a lane expects its clock to drift from the oracle's.
const MAX_DRIFT_MS: u64 = 1000;
/// How often a request looks whether the clock has been checked.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// This node's view of the timestamp oracle in PD.
pub(crate) struct Oracle {
    client: Arc<RegionClient>,
    newest: Mutex<Option<Newest>>,
    /// The physical time of a timestamp that was ahead of the estimate, and when it was seen.
    observed: Mutex<Option<(u64, Moment)>>,
}

impl Oracle {
    pub(crate) fn new(client: &Arc<RegionClient>) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            newest: Mutex::default(),
            observed: Mutex::default(),
        })
    }

    /// Returns a timestamp greater than any that the oracle has issued before.
    pub(crate) async fn timestamp(&self, options: &CallOptions) -> Result<Timestamp, ServiceError> {
        let requested_at = self.client.now();
        let request = PdRequest::Timestamps { count: 1 };
        match trace::scoped(options.tags.clone(), self.client.call_pd(request, options.deadline))
            .await?
        {
            PdReply::Timestamps { last, .. } => {
                self.client.lane.observe(last);
                let mut newest = self.newest.lock();
                if newest.is_none_or(|newest| newest.ts < last) {
                    *newest =
                        Some(Newest { ts: last, requested_at, received_at: self.client.now() });
                    *self.observed.lock() = None;
                }
                Ok(last)
            }
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns `at`, which must not be in the future, or the current timestamp if `at` is `None`.
    pub(crate) async fn read_ts(
        &self,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let Some(at) = at else { return self.timestamp(options).await };
        // A read at a future timestamp would not be repeatable.
        // No replica has resolved one, so a stale read need not ask.
        let is_past = matches!(options.consistency, Consistency::Stale { .. })
            || self.newest.lock().is_some_and(|newest| at <= newest.ts);
        if is_past || at <= self.timestamp(options).await? {
            return Ok(at);
        }
        let detail =
            format!("timestamp {at} is in the future; leave out `at` to read the current data");
        Err(ServiceError::new(Code::BadParameter, detail))
    }

    /// Returns how far `ts` is behind the oracle's clock, in milliseconds. Errs on the high side.
    pub(crate) fn lag_ms(&self, ts: Timestamp) -> u64 {
        self.latest_time().map_or(0, |now| now.get().saturating_sub(ts.physical_ms()))
    }

    /// Waits until a node that has just started has checked its clock. Fails if the clock was wrong,
    /// because the caller has computed an expiry from it.
    pub(crate) async fn wait_for_clock(&self, options: &CallOptions) -> Result<(), ServiceError> {
        let env = &self.client.env;
        if env.is_clock_checked() {
            return Ok(());
        }
        let (began, before) = (env.now(), env.clock.unix());
        while !env.is_clock_checked() && env.now() < options.deadline {
            env.spawner.sleep(CLOCK_POLL_INTERVAL).await;
        }
        let expected = before.get() + ms_between(began, env.now());
        if env.is_clock_checked() && env.clock.unix().get().abs_diff(expected) <= MAX_OFFSET_MS {
            return Ok(());
        }
        let detail = format!(
            "this node has just started, and did not know the cluster's time; retry. {ADVICE}"
        );
        Err(ServiceError::new(Code::NotReady, detail))
    }

    /// Estimates the oracle's time from the latest timestamp received.
    pub(crate) fn cluster_time(&self) -> UnixMillis {
        let env = &self.client.env;
        match *self.newest.lock() {
            Some(newest) => {
                UnixMillis(newest.ts.physical_ms() + ms_between(newest.received_at, env.now()))
            }
            None => UnixMillis(env.clock.unix().get().saturating_add(env.clock.shift().ms)),
        }
    }

    /// Like [`Oracle::cluster_time`], but errs on the late side. Returns `None` before the first timestamp.
    pub(crate) fn latest_time(&self) -> Option<UnixMillis> {
        let own = self.newest.lock().map(|it| (it.ts.physical_ms(), it.requested_at))?;
        let advance = |(ms, at): (u64, Moment)| ms + ms_between(at, self.client.now());
        Some(UnixMillis(advance(own).max(self.observed.lock().map_or(0, advance))))
    }

    /// Takes note of `ts`, which another node has received. It reveals a jump of the oracle's clock.
    pub(crate) fn observe(&self, ts: Timestamp) {
        if self.latest_time().is_some_and(|now| now.get() < ts.physical_ms()) {
            *self.observed.lock() = Some((ts.physical_ms(), self.client.now()));
        }
    }

    /// Returns whether the oracle's clock has reached `end`, or `None` if only the oracle can tell.
    pub(crate) fn has_reached(&self, end: UnixMillis) -> Option<bool> {
        self.newest.lock().and_then(|newest| newest.has_reached(end, self.client.now()))
    }

    /// Returns whether `end` is still ahead, for a node with a lane. The allowance for drift in
    /// [`Self::has_reached`] would grow for as long as its region is cut off.
    pub(crate) fn is_ahead(&self, end: UnixMillis) -> bool {
        self.has_reached(end) == Some(false)
            || self.latest_time().is_some_and(|now| now.get() + MAX_DRIFT_MS < end.get())
    }

    /// Returns whether the expiry time `end` has passed. Queries the oracle only if `end` is near,
    /// and falls back to an estimate if the oracle does not reply.
    pub(crate) async fn has_expired(&self, end: UnixMillis, options: &CallOptions) -> bool {
        if let Some(has_ended) = self.has_reached(end) {
            return has_ended;
        }
        let now = self.client.now();
        let options = CallOptions {
            deadline: options.deadline.min(now.after(EXPIRY_CHECK_TIMEOUT)),
            ..options.clone()
        };
        match self.timestamp(&options).await {
            Ok(now) => end.get() <= now.physical_ms(),
            Err(_) => end <= self.cluster_time(),
        }
    }
}

/// The latest timestamp that this node received. TTLs use the oracle's clock, from which the local
/// clock may differ arbitrarily.
#[derive(Clone, Copy, Debug)]
struct Newest {
    ts: Timestamp,
    /// The oracle issued `ts` between `requested_at` and `received_at`.
    requested_at: Moment,
    received_at: Moment,
}

impl Newest {
    /// Returns whether the oracle's clock has reached `end`, or `None` if uncertain. Allows for drift.
    fn has_reached(&self, end: UnixMillis, now: Moment) -> Option<bool> {
        let reached = self.ts.physical_ms();
        let max_elapsed = ms_between(self.requested_at, now).saturating_mul(5) / 4;
        let at_most = reached.saturating_add(max_elapsed);
        if end.get() <= reached { Some(true) } else { (end.get() > at_most).then_some(false) }
    }
}

fn ms_between(start: Moment, end: Moment) -> u64 {
    to_millis(end.since(start))
}
