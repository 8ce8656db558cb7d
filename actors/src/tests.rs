//! Tests that need both a client and a replica.
mod clients;
mod election;
mod hot;

use crate::testing::one_store::{FakePd, STORE, shape, start_store, until_led};
use crate::testing::{FakeTransport, InlineSpawner, create_replicas, run};
use std::sync::Arc;
use std::time::Duration;
use troupe_replica::store::StoreDisks;
use troupe_replica::store::inbox::LocalStores;
use troupe_runtime::env::Env;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_types::key::txn_key;
use troupe_types::{Key, KeyRange, RegionId, SYSTEM_REGION};

const REGION: RegionId = RegionId(7);

fn key(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

/// A Store that leads the system Region and one transactional Region.
struct World {
    env: Env,
    stores: LocalStores,
    pd: Arc<FakePd>,
    transport: Arc<FakeTransport>,
    _folder: tempfile::TempDir,
}

impl World {
    async fn start(env: Env) -> Self {
        let env = env.with(|it| it.spawner = Arc::new(InlineSpawner::default()));
        let regions =
            [shape(SYSTEM_REGION, KeyRange::system()), shape(REGION, KeyRange::txn_space())];
        let (engine, log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
        create_replicas(&*engine, STORE, &regions);
        let (folder, pd, transport) =
            (tempfile::tempdir().unwrap(), Arc::default(), Arc::default());
        let disks = StoreDisks { folder: folder.path().to_owned(), engine, log };
        let store = start_store(&env, disks, &pd, &transport);
        let stores = LocalStores::new([store.clone()]);
        until_led(&env, &store, REGION).await;
        Self { env, stores, pd, transport, _folder: folder }
    }
}

/// Every message is allocated at the size of its type's largest variant, so box rare large ones.
#[test]
fn message_types_stay_small() {
    use troupe_client::txn_session;
    use troupe_replica::{apply, log_writer, region_peer, snapshot, store, txn_scheduler};
    use troupe_transport::link::messages::LinkMessage;
    let sizes = [
        size_of::<region_peer::PeerMessage>(),
        size_of::<log_writer::LogMessage>(),
        size_of::<apply::ApplyMessage>(),
        size_of::<txn_scheduler::SchedulerMessage>(),
        size_of::<LinkMessage>(),
        size_of::<store::StoreMessage>(),
        size_of::<snapshot::SnapshotMessage>(),
        size_of::<txn_session::TxnMessage>(),
        size_of::<txn_session::SessionsMessage>(),
    ];
    assert!(sizes.iter().all(|size| *size <= 256), "{sizes:?}");
}
