//! Locates the deadlock detector, which runs on the Store that leads the system Region.
use crate::store::inbox::WeakStores;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use troupe_runtime::env::Env;
use troupe_transport::Transport;
use troupe_transport::node::{RegionService, SharedDirectory};
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::deadlock::{DetectReply, DetectRequest};
use troupe_types::{Moment, RegionEpoch, RegionError, SYSTEM_REGION, StoreId};

/// Sends requests to the deadlock detector, wherever it runs.
pub trait DetectorCaller: Send + Sync + 'static {
    /// Returns the detector's reply, or `None` if it could not be reached before `deadline`.
    /// Ongoing waits are reported again later.
    fn detect(
        &self,
        request: DetectRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Option<DetectReply>>;
}

/// A [`DetectorCaller`] that searches the Stores and caches the leader. Cheap to clone.
#[derive(Clone)]
pub struct DetectorClient(Arc<Inner>);

struct Inner {
    env: Env,
    transport: Arc<dyn Transport>,
    directory: SharedDirectory,
    local: WeakStores,
    leader: Mutex<Option<StoreId>>,
}

enum StoreReply {
    Answer(DetectReply),
    /// Try another Store. Carries the leader hint, if there is one.
    Elsewhere(Option<StoreId>),
}

impl DetectorClient {
    /// Creates a client that reaches local Stores through `local` and others through `transport`.
    #[must_use]
    pub fn new(
        env: Env,
        transport: Arc<dyn Transport>,
        directory: SharedDirectory,
        local: WeakStores,
    ) -> Self {
        Self(Arc::new(Inner { env, transport, directory, local, leader: Mutex::default() }))
    }
}

impl DetectorCaller for DetectorClient {
    fn detect(
        &self,
        request: DetectRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Option<DetectReply>> {
        let inner = self.0.clone();
        async move { inner.search(request, deadline).await }.boxed()
    }
}

impl Inner {
    /// Tries the cached leader, then each other Store once, following leader hints.
    async fn search(&self, request: DetectRequest, deadline: Moment) -> Option<DetectReply> {
        let mut left: Vec<StoreId> = self.directory.load().stores.keys().rev().copied().collect();
        left.extend(self.remembered());
        let mut asked = Vec::new();
        while let Some(store) = left.pop() {
            if asked.contains(&store) {
                continue;
            }
            if self.env.now() >= deadline {
                // The last Store may be hung, so the next search starts with another.
                if !asked.is_empty() {
                    self.remember(Some(store));
                }
                return None;
            }
            asked.push(store);
            match self.ask(store, request.clone(), deadline).await {
                StoreReply::Answer(answer) => {
                    self.remember(Some(store));
                    return Some(answer);
                }
                StoreReply::Elsewhere(hint) => left.extend(hint),
            }
        }
        self.remember(None);
        None
    }

    async fn ask(&self, store: StoreId, request: DetectRequest, deadline: Moment) -> StoreReply {
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let body = RegionBody::Detect(request);
        let request = RegionRequest { store, target, body };
        let local = self.local.get().filter(|stores| stores.has_store(store));
        let answer = match local {
            Some(stores) => stores.serve(request, deadline).await,
            None => match self.transport.call_region(request, deadline).await {
                Ok(answer) => answer,
                Err(_) => return StoreReply::Elsewhere(None),
            },
        };
        match answer {
            Ok(RegionReply::Detected(answer)) => StoreReply::Answer(answer),
            Err(RegionError::NotLeader { leader, .. }) => {
                StoreReply::Elsewhere(leader.map(|leader| leader.store))
            }
            Ok(_) | Err(_) => StoreReply::Elsewhere(None),
        }
    }

    fn remembered(&self) -> Option<StoreId> {
        *self.leader.lock()
    }

    fn remember(&self, store: Option<StoreId>) {
        *self.leader.lock() = store;
    }
}
