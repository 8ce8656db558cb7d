//! What the service keeps on this node between requests.
use super::coprocessor::backlog::Backlog;
use super::coprocessor::lanes::LanesByUser;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::observe::methods::MethodCounters;
use troupe_config::LimitsConfig;

pub(crate) struct TikvState {
    pub(super) backlog: Backlog,
    pub(super) lanes: Mutex<LanesByUser>,
    /// Starts at a random value, because it also identifies traces.
    pub(super) next_request_id: AtomicU64,
    /// In the order of [`super::METHODS`].
    pub(super) counters: Vec<Arc<MethodCounters>>,
}

impl TikvState {
    pub(crate) fn new(env: &Env, limits: &LimitsConfig) -> Self {
        let first_id = env.rngs.rng("grpc").between(1, u64::MAX / 2);
        Self {
            backlog: Backlog::new(limits),
            lanes: Mutex::default(),
            next_request_id: first_id.into(),
            counters: super::METHODS.iter().map(|it| env.observer.methods.counters(it)).collect(),
        }
    }
}
