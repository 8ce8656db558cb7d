//! Admission control: limits the number of concurrent requests and the memory they hold.
//!
//! Excess requests are rejected immediately, because a request that queues past its deadline costs
//! just as much and achieves nothing. Only bytes that have arrived are counted, and slow clients
//! are evicted in favour of others ([`super::waiting`]).
use super::waiting::Waiting;
use crate::error::Problem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use troupe_actors::client::memory::{MemoryLimit, MemoryShare};
use troupe_actors::runtime::env::Env;
use troupe_config::LimitsConfig;
use troupe_types::Code;

/// Retry delay suggested to a rejected client.
const RETRY_AFTER_MS: u64 = 100;

/// Enforces a node's request and memory limits.
pub struct Admission {
    max_requests: u64,
    max_bytes: u64,
    /// The memory budget shared by all requests.
    pub memory: Arc<MemoryLimit>,
    refused: AtomicU64,
    pub(crate) waiting: Arc<Waiting>,
    /// Held by the one import that may begin to merge its sorted rows while memory is scarce.
    pub(crate) merge_turn: tokio::sync::Mutex<()>,
    /// Limits the concurrency of expensive work, such as encoding a large response.
    pub(crate) offload_permits: Arc<Semaphore>,
}

impl Admission {
    /// Creates admission control for `limits`. Requests are charged to `memory`.
    #[must_use]
    pub fn new(limits: &LimitsConfig, memory: Arc<MemoryLimit>, env: Env) -> Self {
        let waiting = Arc::new(Waiting::default());
        let clients = waiting.clone();
        memory.when_full(move || clients.cut_off(env.now()));
        Self {
            max_requests: limits.in_flight_requests as u64,
            max_bytes: limits.in_flight_bytes.bytes(),
            memory,
            refused: AtomicU64::new(0),
            waiting,
            merge_turn: tokio::sync::Mutex::default(),
            offload_permits: Arc::new(Semaphore::new(
                std::thread::available_parallelism().map_or(1, usize::from),
            )),
        }
    }

    /// Returns the number of requests rejected since startup.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Admits a request. It counts as in flight until the returned share is dropped.
    ///
    /// # Errors
    /// `SERVER_BUSY`.
    pub fn admit(&self) -> Result<Arc<MemoryShare>, Problem> {
        // Count the request before checking. On rejection, dropping it undoes the count.
        let request = self.memory.request();
        if self.memory.requests() > self.max_requests {
            return Err(self.refuse("requests", self.max_requests));
        }
        Ok(request)
    }

    /// Counts a rejection for exceeding `limit` and returns the error.
    pub(crate) fn refuse(&self, what: &'static str, limit: u64) -> Problem {
        self.refused.fetch_add(1, Ordering::Relaxed);
        let detail = format!("the node has reached its limit of {limit} {what} in progress");
        let mut problem = Problem::new(Code::ServerBusy, detail).with("what", what);
        problem.retry_after_ms = Some(RETRY_AFTER_MS);
        problem.with("limit", limit)
    }

    /// Counts a rejection for lack of memory and returns the error.
    pub(crate) fn refuse_bytes(&self) -> Problem {
        self.refuse("bytes", self.max_bytes)
    }
}
