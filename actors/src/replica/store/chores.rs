//! A Store's disk work, run on its worker thread. A full disk postpones most chores; any other disk
//! failure aborts the process.
use super::core::{Unrouted, unrouted};
use super::recovery;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::failure;
use troupe_storage::region_state::{
    ApplyState, ReplicaState, STORE_IDENT_KEY, StoreIdent, apply_key, replica_key,
};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::{LogIndex, PeerId, Region, RegionId, codec};

/// Unwraps `result`, aborting the process on an error.
pub fn or_fatal<T>(result: Result<T, StorageError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => failure::fatal(&error),
    }
}

/// Like [`or_fatal`], but returns `None` if the disk is full, so the chore can be retried later.
pub fn unless_full<T>(result: Result<T, StorageError>) -> Option<T> {
    match result {
        Err(StorageError::DiskFull) => None,
        other => Some(or_fatal(other)),
    }
}

/// Makes applied data durable and returns the durable applied index of each of `regions`, or `None`
/// if the disk is full.
pub fn durable_indexes(
    engine: &dyn KvEngine,
    regions: &[RegionId],
) -> Option<Vec<(RegionId, LogIndex)>> {
    unless_full(engine.make_durable())?;
    let durable = |region: &RegionId| {
        let row = or_fatal(engine.get_persisted(Cf::Raft, &apply_key(*region)))?;
        let state = codec::decode::<ApplyState>(&row);
        let state = state.map_err(|source| StorageError::Corrupt { what: "applied index", source });
        Some((*region, or_fatal(state).applied))
    };
    Some(regions.iter().filter_map(durable).collect())
}

/// Creates the initial replicas that PD requested and marks the Store as bootstrapped.
pub fn bootstrap(engine: &dyn KvEngine, ident: &StoreIdent, regions: &[Region]) -> Vec<RegionId> {
    let created = or_fatal(recovery::create_replicas(engine, ident.store, regions));
    let ident = StoreIdent { bootstrapped: true, ..ident.clone() };
    let put = Modify::Put(Cf::Raft, STORE_IDENT_KEY.into(), codec::encode(&ident).into());
    or_fatal(engine.write(WriteBatch { changes: vec![put] }, Durability::Synced));
    created
}

/// Decides how to handle a message for a replica that is not running here, and writes the replica's
/// state row if it is to be created.
pub fn decide_creation(engine: &dyn KvEngine, envelope: &RaftEnvelope) -> Unrouted {
    let region = envelope.region;
    let decision = unrouted(or_fatal(recovery::replica_state(engine, region)).as_ref(), envelope);
    if let Unrouted::Create(peer) = decision {
        create_uninitialised(engine, region, peer);
    }
    decision
}

/// Records a new replica that knows only its id. The write is not synced: if it is lost, the
/// leader's next message recreates the replica, and its votes are in the Raft log.
fn create_uninitialised(engine: &dyn KvEngine, region: RegionId, peer: PeerId) {
    let state = ReplicaState::Uninitialised { peer };
    let put = Modify::Put(Cf::Raft, replica_key(region), codec::encode(&state).into());
    or_fatal(engine.write(WriteBatch { changes: vec![put] }, Durability::Buffered));
}
