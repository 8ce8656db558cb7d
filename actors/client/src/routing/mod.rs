//! The Region client: finds the Region and leader for a key, sends the request, and retries.
//!
//! ```text
//! request ─► route of the key (cache, else PD) ─► its leader ─┬─ this node: RegionService
//!    ▲                                                        └─ another: Transport
//!    └── on error: try a new leader or descriptor, back off, or give up ◄─────┘
//! ```
//! A request is retried until its deadline, but never once it *may* have taken effect: a write
//! whose outcome is unknown fails with `OUTCOME_UNKNOWN`. Every other error guarantees that the
//! write had no effect.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure logic: Region cache, retry decisions, final error codes |
//! | `routes` | looks up routes and groups keys by Region |
//! | `pd` | requests to PD |
//! | `send` | sends one request to one Region, retrying until the deadline |
//! | `txn` | sends transaction commands to one or many Regions |
//! | `read` | reads from a leader or a follower |
//! | `stale` | reads from the nearest replica, below its resolved timestamp |
//! | `snapshot` | borrows a snapshot from this node's replica |
//! | `bulk` | turns for bulk writes |
//! | `paging` | reads of many keys or large values, within the memory limit |
mod bulk;
pub(crate) mod core;
mod paging;
mod pd;
mod read;
mod routes;
mod send;
mod snapshot;
mod stale;
mod txn;

pub(crate) use self::core::causes::Causes;
pub(crate) use self::core::retry::{RetryAction, RetryBackoff};
pub(crate) use self::core::rounds::{Group, MAX_CONCURRENT_COMMANDS, Quota};
pub use bulk::BulkTurn;
pub(crate) use paging::{ScanPart, keep_memory};
pub(crate) use read::{Read, remaining_range};
pub(crate) use send::{Failure, RequestOutcome};
pub(crate) use snapshot::Borrowed;
pub(crate) use txn::CommandOutcome;

use self::core::cache::RegionCache;
use self::core::pacer::Pacer;
use crate::access::Caller;
use crate::lane::Lane;
use crate::memory::MemoryLimit;
use crate::{CallOptions, ServiceParts};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::env::{Env, Rng};
use troupe_transport::Transport;
use troupe_transport::node::{PdCaller, RegionService, SharedDirectory};
use troupe_types::request::Consistency;
use troupe_types::{Moment, StoreId, TraceTags};

/// Timeout for background work.
pub(crate) const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends requests to Regions and to PD. Every other component reaches the cluster through it.
pub(crate) struct RegionClient {
    pub(crate) env: Env,
    pub(crate) local: Arc<dyn RegionService>,
    pub(crate) transport: Arc<dyn Transport>,
    pd: Arc<dyn PdCaller>,
    pub(crate) directory: SharedDirectory,
    /// See [`ServiceParts::read_bytes`].
    pub(crate) read_bytes: u64,
    pub(crate) memory: Arc<MemoryLimit>,
    /// Read by every request, written when a route changes. Uses a lock rather than copy-on-write
    /// because a crash changes thousands of leaders at the same time.
    pub(crate) cache: RwLock<RegionCache>,
    pub(crate) lane: Lane,
    jitter: Mutex<Box<dyn Rng>>,
    /// How long recent reads from other nodes' replicas took.
    distances: Mutex<BTreeMap<StoreId, Duration>>,
    pacer: Arc<Mutex<Pacer>>,
}

impl RegionClient {
    pub(crate) fn new(parts: ServiceParts) -> Arc<Self> {
        let ServiceParts { env, local, transport, pd, directory, read_bytes, .. } = parts;
        let jitter = Mutex::new(env.rngs.rng("kv_service"));
        let memory = MemoryLimit::new(parts.in_flight_bytes, "limits.in-flight-bytes");
        let (cache, distances) = Default::default();
        Arc::new(Self {
            lane: Lane::new(&env),
            env,
            local,
            transport,
            pd,
            directory,
            read_bytes,
            memory,
            cache,
            jitter,
            distances,
            pacer: Arc::default(),
        })
    }

    pub(crate) fn now(&self) -> Moment {
        self.env.now()
    }

    /// Returns the round trip to PD's leader if that is far.
    pub(crate) fn distance_to_pd(&self) -> Option<Duration> {
        self.pd.distance()
    }

    pub(crate) fn random(&self) -> u64 {
        self.jitter.lock().next_u64()
    }

    /// Sleeps for `wait`, with jitter, but not past `deadline`.
    pub(crate) async fn back_off(&self, wait: Duration, deadline: Moment) {
        if wait.is_zero() {
            return;
        }
        let nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX).max(2);
        let spread = {
            let mut jitter = self.jitter.lock();
            Duration::from_nanos(nanos / 2 + jitter.between(0, nanos))
        };
        let env = &self.env;
        env.spawner.sleep(spread.min(deadline.since(env.now()))).await;
    }

    /// Runs `work` in a task that may outlive the caller. The task stops if the node's power is cut.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + 'static) {
        // Unboxed, `work` would take up room in the task twice, and be copied several times.
        let (work, until_cut) = (Box::pin(work), self.env.power.until_cut());
        self.env.spawner.spawn_local(Box::pin(async move {
            tokio::select! {
                biased;
                () = until_cut => {}
                () = work => {}
            }
        }));
    }

    /// Returns the options for work that the node does on its own behalf.
    pub(crate) fn internal_options(&self, deadline: Moment, tags: TraceTags) -> CallOptions {
        let (consistency, memory) = (Consistency::Leader, self.memory.own_share());
        CallOptions { deadline, consistency, tags, memory, caller: Caller::Trusted }
    }

    /// Returns the options for background work.
    pub(crate) fn background_options(&self) -> CallOptions {
        self.internal_options(self.now().after(BACKGROUND_TIMEOUT), TraceTags::NONE)
    }

    /// Returns a copy of `options` whose deadline is at most `timeout` away.
    pub(crate) fn with_timeout(&self, timeout: Duration, options: &CallOptions) -> CallOptions {
        let deadline = self.now().after(timeout).min(options.deadline);
        CallOptions { deadline, ..options.clone() }
    }
}
