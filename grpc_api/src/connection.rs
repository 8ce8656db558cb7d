//! Counts a client's connection against the limits, and closes it if the client stops reading or
//! loses its credentials.
use crate::admission::Usage;
use crate::shared::Shared;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use troupe_actors::client::access::{Caller, Credential, Exceeded, Seat};
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::{MemoryShare, SMALL};
use troupe_actors::transport::clients::Remote;
use troupe_config::LimitsConfig;
use troupe_types::Code;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A socket drains in bursts, so it takes this long to tell that a client is slow.
const MIN_PATIENCE: Duration = Duration::from_secs(3);
/// A large backlog gets the time that it takes at this many bytes per second.
const BULK_RATE: u64 = 256 << 10;

pub(crate) struct Connection {
    /// The size of the responses since the last check that have not been written to the socket.
    unsent: Mutex<Arc<AtomicU64>>,
    _place: OwnedSemaphorePermit,
    _seat: Option<Seat>,
}

pub(crate) fn rate_limited(exceeded: Exceeded) -> ServiceError {
    ServiceError::new(Code::RateLimited, exceeded.to_string())
}

impl Connection {
    pub(crate) fn of(remote: &Remote) -> Option<Arc<Self>> {
        remote.state.get()?.clone().downcast().ok()
    }

    /// Admits a connection on behalf of the `caller` of its first request.
    pub(crate) fn open(
        shared: &Arc<Shared>,
        remote: &Arc<Remote>,
        credential: &Credential,
        caller: &Caller,
    ) -> Result<Arc<Self>, ServiceError> {
        let _place = shared.admission.admit_connection()?;
        let _seat = match caller {
            Caller::User(account) => Some(Seat::take(account).map_err(rate_limited)?),
            Caller::Trusted | Caller::Anonymous => None,
        };
        if remote.state.set(Arc::new(Self { unsent: Mutex::default(), _place, _seat })).is_ok() {
            remote.admit();
            actix_rt::spawn(watch(
                Arc::downgrade(shared),
                Arc::downgrade(remote),
                credential.clone(),
            ));
        }
        Ok(Self::of(remote).expect("invariant: the state has just been set"))
    }

    /// Returns `data`, which holds `memory` and counts towards `usage` until it has been sent.
    pub(crate) fn track(
        &self,
        data: Vec<u8>,
        memory: Arc<MemoryShare>,
        usage: Option<Arc<Usage>>,
    ) -> Bytes {
        memory.hold(data.len() as u64);
        let total = self.unsent.lock().clone();
        total.fetch_add(data.len() as u64, Ordering::Relaxed);
        Bytes::from_owner(Unsent { data, _memory: memory, _usage: usage, total })
    }
}

struct Unsent {
    data: Vec<u8>,
    _memory: Arc<MemoryShare>,
    _usage: Option<Arc<Usage>>,
    total: Arc<AtomicU64>,
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.total.fetch_sub(self.data.len() as u64, Ordering::Relaxed);
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The time between two checks of a connection.
struct Interval {
    /// The size of its responses that are still unsent.
    unsent: Arc<AtomicU64>,
    /// The bytes that the connection had written by its end.
    written: u64,
}

/// The intervals since the oldest unsent response.
#[derive(Default)]
struct Backlog(VecDeque<Interval>);

impl Backlog {
    /// Returns whether a response has stayed unsent for too long. A slow client gets `limits.body-base`,
    /// or less with a large backlog once half of the node's memory for requests is `in_use`. Any other
    /// gets twice that, or up to `limits.deadline-max` for many megabytes.
    fn is_stalled(&mut self, written: u64, in_use: u64, limits: &LimitsConfig) -> bool {
        let unsent = |interval: &Interval| interval.unsent.load(Ordering::Relaxed);
        while self.0.pop_front_if(|interval| unsent(interval) == 0).is_some() {}
        let Some(oldest) = self.0.front() else { return false };
        let waited = CHECK_INTERVAL * self.0.len() as u32;
        let expected = limits.body_min_rate.bytes().saturating_mul(waited.as_secs());
        let is_slow = written - oldest.written < expected;
        let bytes: u64 = self.0.iter().map(unsent).sum();
        let is_memory_short = in_use > limits.in_flight_bytes.bytes() / 2;
        let patience = match is_slow {
            true if bytes > SMALL && is_memory_short => MIN_PATIENCE.min(limits.body_base),
            true => limits.body_base,
            false => Duration::from_secs(bytes / BULK_RATE)
                .min(limits.deadline_max)
                .max(limits.body_base.saturating_mul(2)),
        };
        waited >= patience
    }
}

/// Closes the connection if its client stops reading, or its credentials become invalid.
async fn watch(shared: Weak<Shared>, remote: Weak<Remote>, credential: Credential) -> Option<()> {
    let (env, mut backlog) = (shared.upgrade()?.env().clone(), Backlog::default());
    loop {
        env.spawner.sleep(CHECK_INTERVAL).await;
        let (shared, remote) = (shared.upgrade()?, remote.upgrade().filter(|it| !it.is_closed())?);
        let (parts, written) = (&shared.parts, remote.traffic.written.load(Ordering::Relaxed));
        if backlog.is_stalled(written, parts.service.memory().bytes(), &parts.config.limits)
            || parts.access.caller(&credential, || env.clock.unix()).is_err()
        {
            remote.close();
            return None;
        }
        let unsent = std::mem::take(&mut *Connection::of(&remote)?.unsent.lock());
        backlog.0.push_back(Interval { unsent, written });
    }
}
