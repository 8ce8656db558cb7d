//! Late-bound handles that break dependency cycles between a node's components during startup.
use futures::future::BoxFuture;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use troupe_actors::node::{LocalPd, RaftInbox, RegionService};
use troupe_actors::store::inbox::LocalStores;
use troupe_actors::transport::OutgoingSnapshot;
use troupe_pd_actor::PdHandle;
use troupe_types::pd::{PdError, PdRequest, PdResult};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{RegionRequest, RegionResult};
use troupe_types::{Moment, RegionError, StoreId, Timestamp, TraceTags};

/// This node's PD. Until it starts, calls fail with `NotLeader`.
#[derive(Clone, Default)]
pub(super) struct LatePd(Arc<OnceLock<PdHandle>>);

impl LatePd {
    pub(super) fn fill(&self, pd: PdHandle) {
        // A node starts only once, so the cell is always empty here.
        let _ = self.0.set(pd);
    }
}

impl LocalPd for LatePd {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        match self.0.get() {
            Some(pd) => pd.call(request, deadline),
            None => Box::pin(async { Err(PdError::NotLeader { leader: None }) }),
        }
    }

    fn take_timestamp(&self) -> Option<Timestamp> {
        self.0.get()?.take_timestamp()
    }
}

/// This node's Stores. Until they start, nothing is served.
#[derive(Clone, Default)]
pub(super) struct LateStores(Arc<OnceLock<LocalStores>>);

impl LateStores {
    pub(super) fn fill(&self, stores: LocalStores) {
        let _ = self.0.set(stores);
    }
}

impl RegionService for LateStores {
    fn has_store(&self, store: StoreId) -> bool {
        self.0.get().is_some_and(|stores| stores.has_store(store))
    }

    fn serve(&self, request: RegionRequest, deadline: Moment) -> BoxFuture<'static, RegionResult> {
        match self.0.get() {
            Some(stores) => stores.serve(request, deadline),
            None => Box::pin(async { Err(RegionError::WrongRecipient) }),
        }
    }
}

impl RaftInbox for LateStores {
    fn deliver(&self, to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags) {
        if let Some(stores) = self.0.get() {
            stores.deliver(to, messages, tags);
        }
    }

    fn deliver_snapshot(&self, to: StoreId, snapshot: OutgoingSnapshot) {
        if let Some(stores) = self.0.get() {
            stores.deliver_snapshot(to, snapshot);
        }
    }

    fn snapshot_folder(&self, to: StoreId) -> Option<PathBuf> {
        self.0.get().and_then(|stores| stores.snapshot_folder(to))
    }

    fn report_unreachable(&self, to: StoreId) {
        if let Some(stores) = self.0.get() {
            stores.report_unreachable(to);
        }
    }
}
