//! Replays the part of each Raft log that may hold acknowledged writes.
//!
//! A follower learns of a commit only after the client does, so entries beyond its commit index
//! count. The exception is a step of a split or merge that may never have committed: its version
//! would outrank a replica with later writes. Leaving it out loses nothing. Had it committed, any
//! write after it would either have failed or carry the new version, which confirms the step.
use crate::offline::replay_until;
use std::collections::{BTreeMap, BTreeSet};
use troupe_actors::replica::store::find_replicas;
use troupe_node::node::DataDirectory;
use troupe_storage::StorageError;
use troupe_storage::engine::{Durability, KvEngine, WriteBatch};
use troupe_storage::raft_log::RaftLog;
use troupe_storage::region_state::{
    ReplicaState, read_apply_state, read_replica_state, replica_row,
};
use troupe_types::command::EntryPayload;
use troupe_types::{LogIndex, RegionId, codec};

const READ_BYTES: u64 = 4 << 20;

/// Returns the state of each replica that holds keys.
pub(super) fn replica_states(
    engine: &dyn KvEngine,
) -> Result<BTreeMap<RegionId, ReplicaState>, StorageError> {
    let (found, mut states) = (find_replicas(engine)?, BTreeMap::new());
    for id in found.replicas.into_iter().chain(found.quarantined.into_iter().map(|it| it.0)) {
        states.extend(read_replica_state(engine, id)?.map(|state| (id, state)));
    }
    Ok(states)
}

/// Replays all Regions except the `intact` ones. Returns the index that each should have reached.
pub(super) fn replay(
    data: &DataDirectory,
    intact: &BTreeSet<RegionId>,
) -> Result<BTreeMap<RegionId, LogIndex>, StorageError> {
    let (engine, log) = (&*data.disks.engine, &*data.disks.log);
    for (id, state) in replica_states(engine)? {
        if let ReplicaState::Quarantined { peer, region, .. } = state {
            let changes = vec![replica_row(id, &ReplicaState::Normal { peer, region })];
            engine.write(WriteBatch { changes }, Durability::Buffered)?;
        }
    }
    let mut ends = BTreeMap::new();
    for id in log.regions().into_iter().filter(|id| !intact.contains(id)) {
        let applied = read_apply_state(engine, id)?.map(|it| it.applied).unwrap_or_default();
        ends.insert(id, last_to_replay(log, id, applied)?);
    }
    replay_until(data, &|id| ends.get(&id).copied().unwrap_or_default())?;
    Ok(ends)
}

fn last_to_replay(
    log: &dyn RaftLog,
    region: RegionId,
    applied: LogIndex,
) -> Result<LogIndex, StorageError> {
    let state = log.state(region)?.unwrap_or_default();
    let mut read = LogIndex(state.hard_state.commit).max(applied).max(state.truncated.0);
    // The index before the unconfirmed step, and the version there.
    let mut unconfirmed: Option<(LogIndex, u64)> = None;
    while read < state.last_index {
        for entry in log.entries(region, read.next(), state.last_index.next(), READ_BYTES)? {
            match codec::decode::<EntryPayload>(&entry.data) {
                // A leader proposes a step only after applying the previous one.
                Ok(EntryPayload::Range { epoch, .. }) => unconfirmed = Some((read, epoch.version)),
                Ok(EntryPayload::Writes { epoch, .. }) => {
                    unconfirmed = unconfirmed.filter(|(_, version)| epoch.version <= *version);
                }
                // Raft's own entries do not decode, and the replay stops at a damaged one.
                Ok(_) | Err(_) => {}
            }
            read = LogIndex(entry.index);
        }
    }
    Ok(unconfirmed.map_or(state.last_index, |(before, _)| before))
}
