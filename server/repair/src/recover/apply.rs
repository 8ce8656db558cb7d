//! Carries out a plan on one stopped Store.
//!
//! | step | after a crash |
//! |---|---|
//! | 1. mark the Store as being recovered | it does not start, but takes this plan or a new one |
//! | 2. replay the logs, and fence the lost Stores | the same |
//! | 3. in one write: replace the Regions, PD's rows and the cluster id, and clear the mark | it is recovered |
//!
//! The Store deletes or resets the old logs when it starts, as after a merge or a snapshot.
use super::RecoverError;
use super::collect::{fingerprint, pd_state, quarantined_ranges};
use super::core::{Part, Plan, pd_rows};
use super::tail::{replay, replica_states};
use troupe_node::node::DataDirectory;
use troupe_node::node::guard::fence;
use troupe_node::node::recovery::Progress;
use troupe_pd_actor::core::rows::State;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::raft_log::{LogBatch, RegionLogWrite};
use troupe_storage::region_state::{
    ApplyState, ReplicaState, StoreIdent, apply_key, ident_row_at, initial_rows, read_apply_state,
    read_cluster_version, read_replica_state, tombstone_rows,
};
use troupe_types::support::Pledge;
use troupe_types::{KeyRange, Peer, PeerId, SYSTEM_REGION, codec};

/// Checks that `plan` was made for the Store as it is now, or has been begun on it. Changes nothing.
pub fn check(plan: &Plan, data: &DataDirectory) -> Result<(), RecoverError> {
    let StoreIdent { cluster, store, identity, .. } = data.ident;
    let survivor =
        plan.survivors.iter().find(|(it, _)| (it.store, it.identity) == (store, identity));
    let (_, expected) = survivor.ok_or(RecoverError::NotInPlan(store))?;
    let has_begun =
        Progress::load(&*data.disks.engine)?.applying.unwrap_or(cluster) == plan.cluster;
    if has_begun || fingerprint(data)? == *expected {
        Ok(())
    } else {
        Err(RecoverError::OutOfDate(store))
    }
}

/// Applies `plan`, unless the Store already has.
pub fn apply(plan: &Plan, data: &DataDirectory) -> Result<(), RecoverError> {
    check(plan, data)?;
    if data.ident.cluster == plan.cluster {
        return Ok(());
    }
    let engine = &*data.disks.engine;
    let quarantined = quarantined_ranges(engine)?;
    let begun = Progress { applying: Some(plan.cluster), quarantined, ..Progress::load(engine)? };
    engine.write(WriteBatch { changes: vec![begun.row()] }, Durability::Synced)?;
    replay(data, &plan.intact)?;
    plan.former_clusters.iter().try_for_each(|former| fence(&*data.disks.log, *former))?;
    let mut changes = end_old_replicas(plan, data)?;
    for part in &plan.parts {
        let Some(peer) = part.region.peer_on(data.ident.store) else { continue };
        check_source(part, data)?;
        changes.extend(initial_rows(&part.region, peer.id, true));
        if part.region.id == SYSTEM_REGION {
            changes.extend(system_rows(plan, part, engine)?);
            free_vote(peer, data)?;
        }
    }
    let ident = StoreIdent { cluster: plan.cluster, bootstrapped: true, ..data.ident.clone() };
    let done = Progress {
        former_clusters: plan.former_clusters.clone(),
        fenced: plan.fenced().collect(),
        ..Progress::default()
    };
    changes.extend([ident_row_at(&ident, read_cluster_version(engine)?), done.row()]);
    Ok(engine.write(WriteBatch { changes }, Durability::Synced)?)
}

/// The replay may end elsewhere than it did for the report, if a file has been damaged since.
fn check_source(part: &Part, data: &DataDirectory) -> Result<(), RecoverError> {
    let Some(source) = part.source else { return Ok(()) };
    let found = read_apply_state(&*data.disks.engine, source.region)?;
    let is_same = found.is_some_and(|it| (it.applied_term, it.applied) == source.applied);
    is_same.then_some(()).ok_or(RecoverError::OutOfDate(data.ident.store))
}

/// Returns the changes that end all replicas but the intact ones, and delete the keys that no part keeps here.
fn end_old_replicas(plan: &Plan, data: &DataDirectory) -> Result<Vec<Modify>, RecoverError> {
    let (engine, mut changes) = (&*data.disks.engine, Vec::new());
    let delete =
        |range: KeyRange| Cf::DATA.map(|cf| Modify::DeleteRange(cf, cf.rows(&range.data_range())));
    for (id, state) in replica_states(engine)?.into_iter().filter(|it| !plan.intact.contains(&it.0))
    {
        changes.extend(tombstone_rows(id, state.peer(), id != SYSTEM_REGION));
        if let ReplicaState::Normal { region, .. } = &state {
            let parts = plan.parts_in(&region.range).map(|part| &part.region);
            let elsewhere = parts.filter(|it| it.peer_on(data.ident.store).is_none());
            changes.extend(
                elsewhere.filter_map(|it| it.range.intersect(&region.range)).flat_map(delete),
            );
        } else {
            changes.extend(state.range().cloned().into_iter().flat_map(delete));
        }
    }
    for id in data.disks.log.regions().into_iter().filter(|id| !plan.intact.contains(id)) {
        if read_replica_state(engine, id)?.is_none() {
            changes.extend(tombstone_rows(id, PeerId(0), id != SYSTEM_REGION));
        }
    }
    Ok(changes)
}

/// The system Region keeps its log, and so its pledge to a leader that can no longer release it. A
/// pledge to oneself binds nothing.
fn free_vote(peer: Peer, data: &DataDirectory) -> Result<(), RecoverError> {
    let log = &*data.disks.log;
    let Some(old) = log.state(SYSTEM_REGION)?.and_then(|it| it.pledge) else { return Ok(()) };
    let pledge = Some(Pledge { leader: peer, ..old });
    let write = RegionLogWrite { pledge, ..Default::default() };
    Ok(log.append(LogBatch { regions: vec![(SYSTEM_REGION, write)] })?)
}

fn system_rows(
    plan: &Plan,
    part: &Part,
    engine: &dyn KvEngine,
) -> Result<Vec<Modify>, RecoverError> {
    let state = if part.source.is_some() { pd_state(engine)? } else { State::default() };
    let rows = pd_rows(plan, state).into_iter().map(|(key, value)| match value {
        Some(value) => Modify::Put(Cf::Default, key, value),
        None => Modify::Delete(Cf::Default, key),
    });
    let (applied_term, applied) = plan.system_log;
    let progress = codec::encode(&ApplyState { applied, applied_term, halted: None });
    Ok(rows.chain([Modify::Put(Cf::Raft, apply_key(SYSTEM_REGION), progress.into())]).collect())
}
