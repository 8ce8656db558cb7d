//! Limits how many of a user's requests run at once. Otherwise a flood of them would share the memory
//! until none could finish, and a short request would wait for a step of each.
//!
//! A request starts in the short lane, and moves to the long one unless it ends within a few cheap
//! batches. If that lane is full, the request drops its work, so that it holds no memory while it waits.
use super::busy;
use crate::call::Call;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::MemoryShare;

const SHORT_REQUESTS_PER_THREAD: usize = 8;
/// As many again may wait for a slow read outside their lane. They keep their memory.
const LONG_REQUESTS_PER_THREAD: usize = 2;
/// Beyond [`MIN_THREADS`], a thread widens the lanes only if `limits.in-flight-bytes` has this much for it.
const BYTES_PER_THREAD: usize = 8 << 20;
const MIN_THREADS: usize = 4;
const SLOW_READ: Duration = Duration::from_millis(50);
const STALLED_READ: Duration = Duration::from_secs(1);

/// By the name of the user, which is empty without TLS.
pub(crate) type LanesByUser = BTreeMap<String, Arc<Lanes>>;

pub(crate) struct Lanes {
    pub(super) short: Lane,
    pub(super) long: Lane,
}

pub(super) struct Lane {
    running: Semaphore,
    waiting: Semaphore,
}

impl Lane {
    fn new(running: usize, waiting: usize) -> Self {
        Self { running: Semaphore::new(running), waiting: Semaphore::new(waiting) }
    }
}

impl Lanes {
    fn new(threads: usize, in_flight_bytes: usize) -> Self {
        let threads = threads.min(in_flight_bytes / BYTES_PER_THREAD).max(MIN_THREADS);
        let long = threads * LONG_REQUESTS_PER_THREAD;
        Self {
            short: Lane::new(threads * SHORT_REQUESTS_PER_THREAD, Semaphore::MAX_PERMITS),
            long: Lane::new(long, long),
        }
    }

    pub(super) fn of(call: &Call) -> Arc<Self> {
        let user =
            if let Caller::User(account) = &call.options.caller { &account.name } else { "" };
        let mut all = call.shared().tikv.lanes.lock();
        all.retain(|name, lanes| name == user || Arc::strong_count(lanes) > 1);
        let budget = call.shared().parts.config.limits.in_flight_bytes.as_usize();
        let new = || Self::new(call.service().push_down_threads(), budget);
        all.entry(user.to_owned()).or_insert_with(|| new().into()).clone()
    }
}

/// A request's place in a lane.
pub(super) struct Place<'a> {
    lane: &'a Lane,
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> Place<'a> {
    pub(super) fn if_free(lane: &'a Lane) -> Option<Self> {
        Some(Self { lane, permit: Some(lane.running.try_acquire().ok()?) })
    }

    /// Waits for half of the call's time, so that the rest is enough to do something.
    pub(super) async fn wait_for(lane: &'a Lane, call: &Call) -> Result<Self, ServiceError> {
        match call.shared().env().timeout(call.time_left() / 2, lane.running.acquire()).await {
            Some(permit) => Ok(Self { lane, permit: permit.ok() }),
            None => Err(busy(
                "too many of this user's coprocessor requests are running; try again later".into(),
            )),
        }
    }

    /// Gives up the place while `read` is slow, so that a lock or a Region that is down does not block others.
    /// Once many requests are waiting, only a stalled read does so. Otherwise a slow disk would let all run at once.
    pub(super) async fn during<T>(
        &mut self,
        call: &Call,
        memory: &MemoryShare,
        read: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<T, ServiceError> {
        let mut read = pin!(read);
        if let Some(result) = call.shared().env().timeout(SLOW_READ, &mut read).await {
            return result;
        }
        let waiting = self.lane.waiting.try_acquire();
        if waiting.is_err()
            && let Some(result) = call.shared().env().timeout(STALLED_READ, &mut read).await
        {
            return result;
        }
        drop(self.permit.take());
        let result = read.await?;
        // The requests in the lane may all be waiting for this one's turn to end.
        if !memory.has_turn() {
            *self = Self::wait_for(self.lane, call).await?;
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests;
