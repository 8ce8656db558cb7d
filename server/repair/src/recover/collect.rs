//! Reads a stopped Store into a [`Report`].
use super::RecoverError;
use super::core::{NodeFiles, PdSummary, Replica, Report, Transaction};
use super::tail::{replay, replica_states};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use troupe_node::node::DataDirectory;
use troupe_node::node::guard::is_old_image;
use troupe_node::node::recovery::Progress;
use troupe_pd_actor::core::rows::State;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::mvcc::keys::{split, stored_key};
use troupe_storage::mvcc::{Lock, WriteRecord};
use troupe_storage::region_state::{ReplicaState, read_apply_state};
use troupe_types::raw_value::value_hash;
use troupe_types::txn::{LockKind, WriteKind};
use troupe_types::{
    KeyRange, RAFT_INIT_INDEX, RAFT_INIT_TERM, SYSTEM_REGION, Term, Timestamp, UnixMillis, codec,
};

/// Reports on a Store. This replays its logs, so `copy` must be thrown away afterwards.
pub fn collect(
    copy: &DataDirectory,
    files: NodeFiles,
    now: UnixMillis,
) -> Result<Report, RecoverError> {
    let engine = &*copy.disks.engine;
    let (fingerprint, progress) = (fingerprint(copy)?, Progress::load(engine)?);
    let mut replicas = replayed_replicas(copy)?;
    if progress.applying.is_some() {
        replicas.iter_mut().for_each(|replica| replica.is_settled = false);
    }
    if is_old_image(&*copy.disks.log, copy.ident.cluster)? {
        for replica in &mut replicas {
            (replica.is_settled, replica.is_stuck) = (false, true);
        }
    }
    add_transactions(engine, &mut replicas)?;
    let has_pd = replicas.iter().any(|replica| replica.region.id == SYSTEM_REGION);
    let pd = if has_pd { pd_state(engine)? } else { State::default() };
    let log = copy.disks.log.state(SYSTEM_REGION)?.unwrap_or_default();
    Ok(Report {
        ident: copy.ident.clone(),
        fingerprint,
        collected_at: now,
        is_interrupted: progress.applying.is_some(),
        former_clusters: progress.former_clusters,
        fenced: progress.fenced,
        replicas,
        pd: PdSummary {
            nodes: pd.nodes.into_values().collect(),
            stores: pd.stores.into_values().collect(),
            ids: pd.ids,
            tso_ms: pd.tso_ms,
        },
        system_log: (
            Term(log.hard_state.term).max(RAFT_INIT_TERM),
            log.last_index.max(RAFT_INIT_INDEX),
        ),
        files,
    })
}

/// See [`Report::fingerprint`].
pub(super) fn fingerprint(data: &DataDirectory) -> Result<u64, StorageError> {
    let (engine, log) = (&*data.disks.engine, &*data.disks.log);
    let mut bytes = codec::encode(&(&data.ident, Progress::load(engine)?));
    for (id, state) in replica_states(engine)? {
        bytes.extend(codec::encode(&(state, read_apply_state(engine, id)?)));
    }
    for id in log.regions() {
        let Some(state) = log.state(id)? else { continue };
        let last = (state.last_index, log.term(id, state.last_index).ok());
        bytes.extend(codec::encode(&(id, state.hard_state.term, state.hard_state.commit, last)));
    }
    Ok(value_hash(&bytes))
}

/// Loads the rows in the Store's replica of the system Region.
pub(super) fn pd_state(engine: &dyn KvEngine) -> Result<State, RecoverError> {
    let mut rows = Vec::new();
    scan(engine, Cf::Default, &KeyRange::system(), |key, value| {
        rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        Ok(())
    })?;
    Ok(State::load(&rows)?)
}

/// Returns the ranges that are in quarantine, or were before an interrupted recovery.
pub(super) fn quarantined_ranges(
    engine: &dyn KvEngine,
) -> Result<BTreeSet<KeyRange>, StorageError> {
    let mut ranges = Progress::load(engine)?.quarantined;
    for state in replica_states(engine)?.into_values() {
        if let ReplicaState::Quarantined { region, .. } = state {
            ranges.insert(region.range);
        }
    }
    Ok(ranges)
}

fn replayed_replicas(copy: &DataDirectory) -> Result<Vec<Replica>, StorageError> {
    let (engine, log) = (&*copy.disks.engine, &*copy.disks.log);
    let before = replica_states(engine)?;
    let quarantined = quarantined_ranges(engine)?;
    let ends = replay(copy, &BTreeSet::new())?;
    let mut replicas = Vec::new();
    for (id, state) in replica_states(engine)? {
        let is_unchanged = before.get(&id) == Some(&state);
        // A snapshot that cannot be installed has left a mix of old and new rows.
        let ReplicaState::Normal { peer, region } = state else { continue };
        let Some(progress) = read_apply_state(engine, id)? else { continue };
        let applied = (progress.applied_term, progress.applied);
        let is_stuck = ends.get(&id).is_some_and(|end| progress.applied < *end);
        // A log from before the latest snapshot says nothing.
        let fits = log.term(id, progress.applied).is_ok_and(|term| term == progress.applied_term);
        let last = match log.state(id)?.filter(|_| fits && !is_stuck) {
            Some(state) => (log.term(id, state.last_index)?, state.last_index),
            None => applied,
        };
        replicas.push(Replica {
            peer,
            applied,
            last,
            is_settled: is_unchanged && !is_stuck && last == applied,
            is_stuck,
            was_quarantined: quarantined.iter().any(|it| it.intersect(&region.range).is_some()),
            newest: Timestamp::ZERO,
            transactions: Vec::new(),
            region,
        });
    }
    Ok(replicas)
}

/// Reads all locks and commit records, for [`Replica::newest`] and [`Replica::transactions`].
fn add_transactions(engine: &dyn KvEngine, replicas: &mut [Replica]) -> Result<(), StorageError> {
    let mut open: BTreeMap<Timestamp, Transaction> = BTreeMap::new();
    let mut shares = vec![BTreeMap::<Timestamp, Transaction>::new(); replicas.len()];
    for (Replica { region, newest, .. }, shares) in replicas.iter_mut().zip(&mut shares) {
        scan(engine, Cf::Lock, &region.range, |_, stored| {
            for lock in Lock::decode_all(stored)? {
                let Lock { start_ts, primary, use_async_commit: is_async, .. } = lock;
                *newest = start_ts.max(lock.for_update_ts).max(*newest);
                if lock.kind != LockKind::Pessimistic {
                    let blank =
                        Transaction { start_ts, primary, is_async, ..Transaction::default() };
                    open.insert(start_ts, blank.clone());
                    shares.entry(start_ts).or_insert(blank).locked_keys += 1;
                }
            }
            Ok(())
        })?;
    }
    for (Replica { region, newest, transactions, .. }, mut shares) in
        replicas.iter_mut().zip(shares)
    {
        scan(engine, Cf::Write, &region.range, |row, stored| {
            let (key, commit_ts) = split(row)?;
            *newest = commit_ts.max(*newest);
            if open.is_empty() || region.range.is_raw() {
                return Ok(());
            }
            let record = WriteRecord::decode(stored)?;
            if let Some(blank) =
                open.get(&record.start_ts).filter(|_| record.kind != WriteKind::Rollback)
            {
                let share = shares.entry(record.start_ts).or_insert_with(|| blank.clone());
                share.committed_keys += 1;
                share.is_primary_committed |= stored_key(key)? == blank.primary;
            }
            Ok(())
        })?;
        transactions.extend(shares.into_values());
    }
    Ok(())
}

fn scan(
    engine: &dyn KvEngine,
    cf: Cf,
    range: &KeyRange,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut result = Ok(());
    engine.snapshot().scan(cf, &cf.rows(&range.data_range()), false, &mut |row, value| {
        result = visit(row, value);
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result
}
