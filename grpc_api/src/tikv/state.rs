//! What the service keeps on this node between requests.
use super::coprocessor::lanes::LanesByUser;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use troupe_actors::runtime::env::Env;

pub(crate) struct TikvState {
    pub(super) lanes: Mutex<LanesByUser>,
    /// Starts at a random value, because it also identifies traces.
    pub(super) next_request_id: AtomicU64,
}

impl TikvState {
    pub(crate) fn new(env: &Env) -> Self {
        let first_id = env.rngs.rng("grpc").between(1, u64::MAX / 2);
        Self { lanes: Mutex::default(), next_request_id: first_id.into() }
    }
}
