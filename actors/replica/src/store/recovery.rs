//! Recovers the state that a replica starts from.
//!
//! That state lives in two places that are not written atomically: the Raft log, and the engine
//! (data, applied index and descriptor). After a crash they are reconciled as follows:
//!
//! | state on disk | cause | action |
//! |---|---|---|
//! | applied index inside the log, same term | the usual case | replay the log from there |
//! | no log, or it ends before the applied index, or has another term there | a snapshot (or initial replica) was installed, but the log was not yet reset; or a leader applied committed entries before it had synced them | reset the log to the applied index |
//! | the log starts after the applied index | impossible: logs are truncated only up to durable data | fail |
//! | a tombstone, and a log with commits | an earlier replica was destroyed, but its log was not yet deleted | ignore that log |
//! | a new child, and a log with commits | a crash undid the split, which was then repeated | continue with that log |
//! | `Applying` row | a snapshot was being installed | finish the installation first; if that fails, the replica does not start |
use crate::ranges::RangeMap;
use crate::region_peer::core::Delegate;
use crate::region_peer::core::sleep::{Sleeper, Slot};
use crate::region_peer::core::storage::DurableState;
use raft::eraftpb::HardState;
use std::sync::Arc;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::raft_log::{LogState, RaftLog, RegionLogWrite};
use troupe_storage::region_state::{ApplyState, ReplicaState, apply_key, replica_key};
use troupe_types::{
    KeyRange, LogIndex, Merge, Moment, Peer, PeerId, RAFT_INIT_INDEX, Region, RegionEpoch,
    RegionId, StoreId, Term, codec,
};

/// A replica's recovered state.
#[derive(Clone, Debug)]
pub struct Recovered {
    pub peer: Peer,
    pub state: DurableState,
    /// Resets the log, if needed. Must precede the replica's other writes; until it is written, a
    /// restart recovers the same state.
    pub new_log: Option<RegionLogWrite>,
}

fn inconsistent(detail: String) -> StorageError {
    StorageError::Inconsistent { detail }
}

/// Reads and decodes a row of [`Cf::Raft`]. `what` names the row in a decoding error.
pub fn row<T: serde::de::DeserializeOwned>(
    engine: &dyn KvEngine,
    key: &[u8],
    what: &'static str,
) -> Result<Option<T>, StorageError> {
    let Some(bytes) = engine.get(Cf::Raft, key)? else { return Ok(None) };
    codec::decode(&bytes).map(Some).map_err(|source| StorageError::Corrupt { what, source })
}

/// Returns the stored state of the replica of `region`, if any.
pub fn replica_state(
    engine: &dyn KvEngine,
    region: RegionId,
) -> Result<Option<ReplicaState>, StorageError> {
    row(engine, &replica_key(region), "replica state")
}

/// Recovers the initial state of the replica of `region` on `store`. `empty` is its id if it was
/// created by a message, and so may have no state yet.
///
/// # Errors
/// Fails on a disk error, or if the stored state is inconsistent.
pub fn recover(
    region: RegionId,
    (store, empty): (StoreId, Option<PeerId>),
    engine: &dyn KvEngine,
    log: &dyn RaftLog,
) -> Result<Recovered, StorageError> {
    let log_state = log.state(region)?;
    let state = replica_state(engine, region)?;
    let is_empty = |peer: &PeerId| {
        state.as_ref().is_none_or(|state| state.range().is_none() && !state.has_ended(*peer))
    };
    if let Some(peer) = empty.filter(is_empty) {
        return Ok(uninitialised(region, Peer::voter(peer, store), log_state.unwrap_or_default()));
    }
    match state {
        Some(ReplicaState::Normal { peer, region: shape }) => {
            let apply = row::<ApplyState>(engine, &apply_key(region), "applied index")?;
            let apply = apply
                .ok_or_else(|| inconsistent(format!("region {region} has no applied index")))?;
            let me = shape.peer(peer).unwrap_or(Peer::learner(peer, store));
            let (state, new_log) = reconcile(&shape, &apply, log_state, log)?;
            Ok(Recovered { peer: me, state, new_log })
        }
        Some(ReplicaState::Applying { manifest, .. }) => {
            let index = manifest.index;
            Err(inconsistent(format!(
                "region {region} cannot start: its data was being replaced by the snapshot at {index}, whose \
                 files are missing or damaged"
            )))
        }
        other => Err(inconsistent(format!("region {region} cannot start from {other:?}"))),
    }
}

/// Returns what replica `me` of `region` publishes, and its slot, while it has not been recovered.
/// This reads one row, and nothing of the Raft log that is not in memory.
pub fn unrecovered(
    (me, region): (PeerId, Arc<Region>),
    now: Moment,
    engine: &dyn KvEngine,
    log: &dyn RaftLog,
) -> Result<(Delegate, Slot), StorageError> {
    let log = log.state(region.id)?.unwrap_or_default();
    // The row is read again when the replica wakes, which quarantines it if the row is damaged.
    let apply = row::<ApplyState>(engine, &apply_key(region.id), "applied index").ok().flatten();
    let applied = apply.filter(|it| it.halted.is_none()).map(|it| it.applied);
    let term = Term(log.hard_state.term);
    let leader = log.pledge.filter(|it| it.term == term).and_then(|it| region.peer(it.leader.id));
    let has_led = leader.is_some_and(|leader| leader.id == me);
    let is_quiet =
        applied == Some(log.last_index) && !region.merge.is_under_way() && !region.is_joint();
    let leader = leader.filter(|_| is_quiet && !has_led);
    let must_replay = applied.is_none_or(|applied| applied.get() < log.hard_state.commit);
    let stored = Sleeper::Stored { since: now, has_led, must_replay };
    let role = leader.map_or(stored, |leader| Sleeper::Follower(leader.store));
    let delegate = Delegate { region, term, leader, may_serve: false, halted: false };
    Ok((delegate, Slot { role, last_used: Moment(0), cut: None }))
}

fn uninitialised(region: RegionId, peer: Peer, log: LogState) -> Recovered {
    let region = Region {
        id: region,
        range: KeyRange::default(),
        epoch: RegionEpoch::default(),
        peers: Vec::new(),
        merge: Merge::None,
    };
    // A log with commits belongs to an earlier replica that was durably destroyed before its log was
    // deleted. Its term and vote bind only that replica.
    let is_own = log.hard_state.commit == 0;
    let state = DurableState {
        region,
        hard_state: if is_own { log.hard_state } else { HardState::default() },
        pledge: None,
        truncated: (LogIndex(0), Term(0)),
        last_index: LogIndex(0),
        applied: LogIndex(0),
        applied_term: Term(0),
    };
    Recovered { peer, state, new_log: None }
}

fn reconcile(
    shape: &Region,
    apply: &ApplyState,
    log_state: Option<LogState>,
    log: &dyn RaftLog,
) -> Result<(DurableState, Option<RegionLogWrite>), StorageError> {
    let applied = apply.applied;
    let is_forgotten = planted!(ChildLogReset) && applied == RAFT_INIT_INDEX;
    let found = log_state.filter(|_| !is_forgotten).unwrap_or_default();
    if found.truncated.0 > applied {
        let first = found.truncated.0.next();
        let id = shape.id;
        return Err(inconsistent(format!(
            "the log of region {id} starts at {first}, after the applied index {applied}"
        )));
    }
    let fits = applied <= found.last_index && log.term(shape.id, applied)? == apply.applied_term;
    let mut state = DurableState {
        region: shape.clone(),
        hard_state: found.hard_state,
        pledge: found.pledge,
        truncated: found.truncated,
        last_index: found.last_index,
        applied,
        applied_term: apply.applied_term,
    };
    let new_log = (!fits).then(|| reset_log(&mut state));
    if planted!(VoteForgotten) {
        state.hard_state.vote = 0;
    }
    let commit = state.hard_state.commit.max(applied.get());
    state.hard_state.commit = commit.min(state.last_index.get());
    Ok((state, new_log))
}

/// Resets the log to the applied index. A vote from an older term is dropped with that term. No
/// vote can have been cast in the applied term then, since that term was never made durable.
fn reset_log(state: &mut DurableState) -> RegionLogWrite {
    let start = (state.applied, state.applied_term);
    if state.hard_state.term < start.1.get() {
        state.hard_state = HardState { term: start.1.get(), vote: 0, ..HardState::default() };
    }
    state.hard_state.commit = start.0.get();
    state.truncated = start;
    state.last_index = start.0;
    RegionLogWrite {
        entries: Vec::new(),
        hard_state: Some(state.hard_state.clone()),
        pledge: None,
        reset_to: Some(start),
    }
}

/// Returns the Regions whose replica was destroyed but whose log remains, because the process
/// exited before deleting it. Nothing else would remove such a log, and it would pin its files.
pub fn logs_of_destroyed(
    engine: &dyn KvEngine,
    log: &dyn RaftLog,
    ranges: &RangeMap,
) -> Result<Vec<RegionId>, StorageError> {
    let mut left = Vec::new();
    for region in log.regions().into_iter().filter(|region| ranges.get(*region).is_none()) {
        let state = replica_state(engine, region)?;
        let is_destroyed = matches!(state, Some(ReplicaState::Tombstone { .. }));
        // A log without commits may hold the vote of a newer replica that has no data yet.
        if is_destroyed && log.state(region)?.is_some_and(|found| found.hard_state.commit > 0) {
            left.push(region);
        }
    }
    Ok(left)
}
