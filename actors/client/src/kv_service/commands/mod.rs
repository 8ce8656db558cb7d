//! [`KvService`] and its commands, which are all that gateways see of the service layer.
//!
//! Raw commands need only the Region client, so they are implemented here. Transactional commands
//! open a trace span and call the component that does the work.
//! Every command for keys first checks the permissions of `CallOptions::caller`.
//!
//! | file | subject |
//! |---|---|
//! | `raw_get`, `raw_write`, `raw_cas`, `raw_range` | the raw key space |
//! | `txn` | timestamps, snapshot reads, queries, transactions |
//! | `sessions` | interactive transactions, and whose they are |
//! | `drop_range` | removes a range with its history |
//! | `pacing` | turns for bulk writes |
//! | `external` | for clients that route requests and coordinate transactions themselves |
//! | `permissions` | what the steps of a transaction require |
//! | `sizes` | the limits on keys and values |
//! | `stale` | reads of either space that may be somewhat old |
//! | `changes` | watches, and other reads of the history of keys |
//! | `queues` | takes that wait for rows |
//! | `ingest` | bulk writes of sorted rows |
//! | `leases` | keys that expire together |
//! | `indexes`, `modules` | secondary indexes and WASM modules, for queries |
//! | `locks` | locks, versions and lock waits, for operators |
//! | `gc` | the steps of garbage collection |
//! | `admin` | replica status and requests to PD |
//! | `census` | replicas that lag, and whether a node can stop |
//! | `check` | consistency checks |
//! | `lost` | gives up ranges that have no replica left |
//! | `traces` | records spans and gathers traces from all nodes |
mod admin;
mod census;
mod changes;
mod check;
mod drop_range;
mod external;
mod gc;
mod indexes;
mod ingest;
mod leases;
mod locks;
mod lost;
mod modules;
mod pacing;
mod permissions;
mod queues;
mod raw_cas;
mod raw_get;
mod raw_range;
mod raw_write;
mod sessions;
mod sizes;
mod stale;
mod traces;
mod txn;

pub use external::{ExternalScan, LocalScan, Location, OpenScan};
pub(crate) use gc::ROWS_PER_SCAN;
pub use locks::{LockHolder, OldLocks};
pub use lost::Loss;
pub use sizes::RowLimits;
pub use stale::Staleness;

use crate::ServiceParts;
use crate::changes::{History, Hub};
use crate::ingest::Ingester;
use crate::leases::Leases;
use crate::memory::MemoryLimit;
use crate::queries::indexes::CatalogCache;
use crate::queries::modules::Modules;
use crate::queries::query::Queries;
use crate::routing::RegionClient;
use crate::transactions::coordinator::Coordinator;
use crate::transactions::oracle::Oracle;
use crate::transactions::reader::SnapshotReader;
use crate::transactions::remote::Remote;
use crate::transactions::resolver::LockResolver;
use crate::transactions::session_gateway::SessionGateway;
use crate::txn_session::Payers;
use std::sync::Arc;
use tokio::sync::Semaphore;
use troupe_runtime::env::Env;

/// Maximum number of traces that a node fetches concurrently. Each may take tens of MiB.
const MAX_CONCURRENT_TRACES: usize = 2;

/// The service layer. Cheap to clone.
#[derive(Clone)]
pub struct KvService {
    pub(crate) client: Arc<RegionClient>,
    limits: RowLimits,
    oracle: Arc<Oracle>,
    resolver: Arc<LockResolver>,
    reader: Arc<SnapshotReader>,
    catalog: Arc<CatalogCache>,
    modules: Arc<Modules>,
    queries: Arc<Queries>,
    pub(crate) coordinator: Arc<Coordinator>,
    ingester: Arc<Ingester>,
    leases: Arc<Leases>,
    pub(crate) history: Arc<History>,
    pub(crate) hub: Arc<Hub>,
    gateway: Arc<SessionGateway>,
    pub(crate) remote: Arc<Remote>,
    pub(crate) payers: Payers,
    /// Limits concurrent trace fetches.
    pub(super) trace_permits: Arc<Semaphore>,
}

impl KvService {
    /// Creates a service with an empty route cache.
    #[must_use]
    pub fn new(parts: ServiceParts) -> Self {
        let limits = parts.row_limits;
        let client = RegionClient::new(parts);
        let oracle = Oracle::new(&client);
        let resolver = LockResolver::new(&client, &oracle);
        let reader = SnapshotReader::new(&client, &oracle, &resolver);
        let catalog = CatalogCache::new(&client);
        let coordinator =
            Coordinator::new(&client, &oracle, &resolver, &reader, &catalog, limits.value_bytes);
        let modules = Modules::new(&client, &reader, &coordinator);
        let queries = Queries::new(&client, &resolver, &reader, &catalog, &modules);
        let ingester = Ingester::new(&client, &oracle, &resolver, &catalog);
        let leases = Leases::new(&client, &oracle, &resolver, &reader, &coordinator);
        let history = History::new(&client, &resolver);
        let hub = Hub::new(&history, &oracle);
        let gateway = SessionGateway::new(&client, &coordinator);
        let remote = Remote::new(&client, &oracle, &reader, &coordinator);
        let trace_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_TRACES));
        Self {
            client,
            limits,
            oracle,
            resolver,
            reader,
            catalog,
            modules,
            queries,
            coordinator,
            ingester,
            leases,
            gateway,
            remote,
            history,
            hub,
            payers: Payers::default(),
            trace_permits,
        }
    }

    /// Returns the memory limit shared by all requests.
    #[must_use]
    pub fn memory(&self) -> &Arc<MemoryLimit> {
        &self.client.memory
    }

    /// Returns the environment that the service runs in.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.client.env
    }
}
