//! Client fixtures for the test Store: a gateway, and a PD that routes to the Store.
use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use tokio::time::Instant;
use troupe_client::access::Caller;
use troupe_client::kv_service::{CallOptions, KvService, ServiceParts};
use troupe_client::testing::route;
use troupe_replica::testing::one_store::directory;
use troupe_runtime::env::Env;
use troupe_transport::node::{LocalPd, PdCaller, RegionService};
use troupe_types::pd::{PdReply, PdRequest, PdResult};
use troupe_types::request::{Consistency, RegionRequest, RegionResult};
use troupe_types::version::ClusterVersion;
use troupe_types::{Moment, StoreId, Timestamp, TraceTags, UnixMillis};

/// Network latency of a request.
const TRIP: Duration = Duration::from_millis(2);

/// The Store behind a network with latency. A single CPU receives the requests sequentially.
struct Distant {
    stores: LocalStores,
    /// CPU time per request.
    work: Duration,
    free_at: Mutex<Instant>,
}

impl RegionService for Distant {
    fn has_store(&self, store: StoreId) -> bool {
        self.stores.has_store(store)
    }

    fn serve(&self, request: RegionRequest, deadline: Moment) -> BoxFuture<'static, RegionResult> {
        let stores = self.stores.clone();
        let mut free_at = self.free_at.lock().unwrap();
        *free_at = (*free_at).max(Instant::now()) + self.work;
        let arrival = *free_at + TRIP;
        async move {
            tokio::time::sleep_until(arrival).await;
            stores.serve(request, deadline).await
        }
        .boxed()
    }
}

/// Adds routes to the Store's PD, and makes its timestamps follow the test clock.
pub(super) struct RoutingPd {
    inner: Arc<FakePd>,
    env: Env,
}

impl RoutingPd {
    pub(super) fn new(world: &World) -> Self {
        Self { inner: world.pd.clone(), env: world.env.clone() }
    }

    fn answer(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        let UnixMillis(now_ms) = self.env.clock.unix();
        self.inner.clock.fetch_max(Timestamp::compose(now_ms, 0).get(), Ordering::SeqCst);
        if matches!(request, PdRequest::Timestamps { .. }) {
            return self.inner.call(request, deadline);
        } else if request == PdRequest::Catalog {
            return std::future::ready(Ok(PdReply::Catalog(Default::default()))).boxed();
        }
        let region = shape(REGION, KeyRange::txn_space());
        let leader = region.peers.first().copied();
        std::future::ready(Ok(PdReply::Routes(vec![route(region, leader)]))).boxed()
    }
}

impl PdCaller for RoutingPd {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        self.answer(request, deadline)
    }
}

impl LocalPd for RoutingPd {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        self.answer(request, deadline)
    }
}

/// Creates a gateway whose requests each occupy the Store's CPU for `work`.
pub(super) fn service(world: &World, work: Duration) -> KvService {
    let free_at = Mutex::new(Instant::now());
    let directory = directory();
    directory.raise_cluster_version(ClusterVersion::LATEST);
    KvService::new(ServiceParts {
        env: world.env.clone(),
        local: Arc::new(Distant { stores: world.stores.clone(), work, free_at }),
        transport: world.transport.clone(),
        pd: Arc::new(RoutingPd::new(world)),
        directory,
        read_bytes: 16 << 20,
        row_limits: troupe_client::kv_service::RowLimits::NONE,
        in_flight_bytes: 256 << 20,
    })
}

pub(super) fn options(service: &KvService) -> CallOptions {
    CallOptions {
        deadline: service.env().now().after(Duration::from_secs(60)),
        consistency: Consistency::Leader,
        tags: TraceTags::NONE,
        memory: service.memory().request(),
        caller: Caller::Trusted,
    }
}
