//! The steps that create or join a cluster, before a node can start for the first time.
//! `boot/identity.rs` explains the order in which a server takes them.
use super::late_pd::LatePd;
use std::sync::Arc;
use troupe_actors::client::pd_client::{PdClient, PdClientParts};
use troupe_actors::node::SharedDirectory;
use troupe_actors::replica::store::{self, StoreDisks};
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::Transport;
use troupe_storage::StorageError;
use troupe_storage::engine::{Durability, KvEngine, WriteBatch};
use troupe_storage::region_state::{StoreIdent, ident_row};
use troupe_types::{KeyRange, Merge, Peer, PeerId, Region, RegionEpoch, SYSTEM_REGION, StoreId};

/// Creates the system Region's first replica on `disks`, which become Store 1 of a new cluster.
pub fn create_system_region(disks: &StoreDisks) -> Result<(), StorageError> {
    let region = Region {
        id: SYSTEM_REGION,
        range: KeyRange::system(),
        epoch: RegionEpoch::INITIAL,
        peers: vec![Peer::voter(PeerId(1), StoreId(1))],
        merge: Merge::None,
    };
    store::create_system_region(disks, StoreId(1), &region)
}

/// Returns a PD client for a node that has yet to join, and knows only the gRPC addresses `seeds`.
#[must_use]
pub fn joining_client(
    env: &Env,
    transport: Arc<dyn Transport>,
    seeds: Vec<String>,
    own_address: String,
) -> PdClient {
    PdClient::new(PdClientParts {
        env: env.clone(),
        transport,
        local: Arc::new(LatePd::default()),
        directory: SharedDirectory::default(),
        bootstrap: seeds,
        own_address,
    })
}

/// Durably writes a Store's identity.
pub fn write_ident(engine: &dyn KvEngine, ident: &StoreIdent) -> Result<(), StorageError> {
    let put = ident_row(ident);
    engine.write(WriteBatch { changes: vec![put] }, Durability::Synced)
}
