//! Removes the data of a replica that has left its group. This blocks on the disk, so it runs on
//! the installer thread and delays only that Region's work.
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::region_state::{
    ReplicaState, apply_key, may_expire_key, read_replica_state, replica_key,
};
use troupe_types::{KeyRange, PeerId, RegionId, codec};

/// Removes the data of replica `peer` of `region` and writes a tombstone. Both are made durable,
/// because the Raft log is deleted next and a replica must never come back without its log.
///
/// Sets `range` to the replica's data range once it is known. Pass the same `range` to every retry:
/// the tombstone does not record the range, and its files may still exist.
///
/// # Errors
/// [`StorageError::DiskFull`]: try again later. Anything else is fatal for the Store.
pub fn remove(
    engine: &dyn KvEngine,
    region: RegionId,
    peer: PeerId,
    range: &mut Option<KeyRange>,
) -> Result<(), StorageError> {
    // On a full disk a flush fails, whereas a write would block.
    engine.make_durable()?;
    match read_replica_state(engine, region)? {
        Some(ReplicaState::Normal { region, .. } | ReplicaState::Quarantined { region, .. }) => {
            *range = Some(region.range.data_range());
        }
        Some(ReplicaState::Applying { manifest, .. }) => {
            *range = Some(manifest.region.range.data_range());
        }
        Some(ReplicaState::Uninitialised { .. } | ReplicaState::Tombstone { .. }) | None => {}
    }
    let tombstone = codec::encode(&ReplicaState::Tombstone { peer });
    let changes = vec![
        Modify::Delete(Cf::Raft, apply_key(region)),
        Modify::Delete(Cf::Raft, may_expire_key(region)),
        Modify::Put(Cf::Raft, replica_key(region), tombstone.into()),
    ];
    match range {
        Some(range) => engine.remove_range(range, changes),
        None => engine.write(WriteBatch { changes }, Durability::Synced),
    }
}
