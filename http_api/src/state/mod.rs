//! State shared by a node's handlers. Nothing is global, because a process can host several nodes.
pub(crate) mod recent;
pub mod survey;

use self::recent::{Publication, Scrapes, SignIns, Surveys};
use crate::limits::admission::Admission;
use crate::limits::connection::Connections;
use crate::limits::host::HostRule;
use crate::limits::{MAX_JOINS, MAX_LISTS, MAX_STREAMS, MAX_UNREAD_BYTES, max_waiting_takes};
use crate::metrics::{Metrics, Sample};
use crate::operation::{Operation, Wrap};
use crate::profile::Profiler;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Semaphore, watch};
use troupe_actors::client::access::{SharedAccess, Strangers};
use troupe_actors::client::kv_service::KvService;
use troupe_actors::client::scratch::ScratchDisk;
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::Tls;
use troupe_config::{Config, Layers};
use troupe_types::pd::NodeInfo;
use troupe_types::{ClusterId, Moment};
use utoipa::openapi::OpenApi;

/// Runs the readiness checks and returns the name and result of each.
pub type ReadyChecks = Arc<dyn Fn() -> Vec<(String, Result<(), String>)> + Send + Sync>;

/// Collects samples from the rest of the node for `/metrics`.
pub type ExtraMetrics = Arc<dyn Fn() -> Vec<Sample> + Send + Sync>;

/// Takes a trace in OpenTelemetry's JSON. Returns `false` if its queue is full.
pub type Exporter = Arc<dyn Fn(serde_json::Value) -> bool + Send + Sync>;

/// The gateway's dependencies.
#[derive(Clone)]
pub struct HttpParts {
    /// Clock, randomness, registry, traces.
    pub env: Env,
    pub service: KvService,
    pub jobs: troupe_jobs::Jobs,
    /// The gateway reads the `limits`, `http`, `node`, `actors` and `pd` sections.
    pub config: Arc<Config>,
    /// The node's own sources of `config`, without the cluster's settings.
    pub layers: Arc<Layers>,
    pub node: NodeInfo,
    pub cluster: ClusterId,
    /// If set, connections are encrypted and clients must sign in.
    pub tls: Option<Tls>,
    pub access: SharedAccess,
    pub ready: ReadyChecks,
    pub extra_metrics: ExtraMetrics,
    pub exporter: Option<Exporter>,
    pub profiler: Profiler,
}

/// The API that a server offers. The server hands it in, so that lower layers need not know the routes.
pub(crate) struct Api {
    /// In the order in which paths are matched.
    pub(crate) operations: Vec<&'static Operation>,
    /// Builds the OpenAPI document from the operations, the server's version and whether it has TLS.
    pub(crate) document: fn(&[&'static Operation], &str, bool) -> OpenApi,
    pub(crate) wrap: Wrap,
}

/// State shared by all of a node's HTTP workers.
pub struct HttpState {
    pub parts: HttpParts,
    pub(crate) api: Api,
    pub metrics: Metrics,
    pub(crate) scrapes: Scrapes,
    pub(crate) surveys: Surveys,
    /// Limits the requests for lists that PD is working on.
    pub(crate) pd_lists: Arc<Semaphore>,
    /// Likewise for users and roles. Separate, so that monitors cannot delay a revocation.
    pub(crate) pd_access: Arc<Semaphore>,
    pub(crate) publication: tokio::sync::Mutex<Publication>,
    pub(crate) joins: Semaphore,
    pub(crate) streams: Arc<Semaphore>,
    /// The bytes of events that their clients have yet to read.
    pub(crate) stream_bytes: Arc<Semaphore>,
    /// A large trace takes seconds and many times its size to render, so they take turns.
    pub(crate) trace_views: Arc<Semaphore>,
    pub(crate) profiles: Arc<Semaphore>,
    pub(crate) waiting_takes: Semaphore,
    /// Where imports sort their rows.
    pub(crate) scratch: Arc<ScratchDisk>,
    /// Becomes true when the server stops, which ends its streams.
    pub(crate) stopping: watch::Sender<bool>,
    pub admission: Arc<Admission>,
    pub connections: Arc<Connections>,
    pub hosts: HostRule,
    pub(crate) strangers: Strangers,
    pub(crate) sign_ins: SignIns,
    /// The document at `/openapi.json`, built for the first request.
    pub(crate) openapi: OnceLock<bytes::Bytes>,
    seed: u64,
    requests: AtomicU64,
}

impl HttpState {
    /// Builds the state of a server that offers `api`.
    pub(crate) fn serving(api: Api, parts: HttpParts) -> Result<Arc<Self>, prometheus::Error> {
        let limits = &parts.config.limits;
        let admission =
            Admission::new(limits, parts.service.memory().clone(), parts.env.clone()).into();
        let anonymous =
            if parts.tls.is_some() { parts.config.http.anonymous_per_second } else { 0 };
        let certified = parts.tls.as_ref().map(|tls| tls.certificate().key.hosts.clone());
        parts.env.observer.to_gather.is_exported.store(parts.exporter.is_some(), Ordering::Relaxed);
        Ok(Arc::new(Self {
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            stream_bytes: Arc::new(Semaphore::new(MAX_UNREAD_BYTES)),
            trace_views: Arc::new(Semaphore::new(1)),
            profiles: Arc::new(Semaphore::new(1)),
            waiting_takes: Semaphore::new(max_waiting_takes(&parts.config)),
            // An import can do with less, so it leaves room for the Raft log and for compactions too.
            scratch: ScratchDisk::new(&parts.config, 2),
            stopping: watch::Sender::new(false),
            scrapes: Scrapes::default(),
            surveys: Surveys::default(),
            pd_lists: Arc::new(Semaphore::new(MAX_LISTS)),
            pd_access: Arc::new(Semaphore::new(MAX_LISTS)),
            publication: tokio::sync::Mutex::default(),
            joins: Semaphore::new(MAX_JOINS),
            metrics: Metrics::of(&api.operations)?,
            api,
            admission,
            connections: Connections::new(&parts.config.http, parts.env.clone()).into(),
            hosts: HostRule::new(&parts.config, &parts.node, &certified.unwrap_or_default()),
            strangers: Strangers::new(anonymous, parts.env.clock.clone()),
            sign_ins: SignIns::default(),
            openapi: OnceLock::new(),
            seed: parts.env.rngs.rng("http").next_u64(),
            requests: AtomicU64::new(0),
            parts,
        }))
    }

    /// Returns a new request id. Ids are non-zero, look random and do not repeat.
    #[must_use]
    pub fn next_request(&self) -> u64 {
        let count = self.requests.fetch_add(1, Ordering::Relaxed);
        mix(self.seed.wrapping_add(count.wrapping_mul(0x9e37_79b9_7f4a_7c15))).max(1)
    }

    /// Returns whether this request id is sampled for tracing.
    #[must_use]
    pub fn is_sampled(&self, request: u64) -> bool {
        let sample = u64::from(self.parts.config.actors.trace_sample);
        sample > 0 && request.is_multiple_of(sample)
    }

    /// Returns whether to trace a data request that arrives `now`, because others were slow.
    #[must_use]
    pub fn wants_trace(&self, now: Moment) -> bool {
        self.parts.config.actors.trace_sample > 0
            && self.parts.env.observer.requests.wants_trace(now)
    }
}

/// The SplitMix64 finaliser: a bijection that mixes all bits.
fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
