//! Replicas that applied the same entries hold the same data.
use super::ranges::Holder;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use troupe_pd_actor::core::rows::GC;
use troupe_storage::engine::{Cf, KvEngine};
use troupe_storage::gc::visible_rows;
use troupe_storage::region_state::{ReplicaState, read_apply_state, read_replica_state};
use troupe_types::txn::gc::GcState;
use troupe_types::{KeyRange, LogIndex, RegionId, StoreId, Timestamp, codec};
use xxhash_rust::xxh3::Xxh3;

/// Summary of a replica's applied state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub store: StoreId,
    /// Last applied entry.
    pub applied: LogIndex,
    /// Hash of the descriptor and all visible rows in its range.
    pub data: u64,
    /// The hash excluding locks, since a leader transfer persists in-memory locks.
    pub without_locks: u64,
    /// Number of visible rows.
    pub rows: u64,
}

/// Summarises all replicas that have data in `engines`, grouped by Region.
///
/// Stores garbage-collect at their own pace, so only rows still visible after the latest GC safe
/// point are included.
#[must_use]
pub fn replicas(engines: &[(StoreId, &dyn KvEngine)]) -> BTreeMap<RegionId, Vec<Replica>> {
    let collected = engines.iter().map(|(_, engine)| gc_safe_point(*engine)).max();
    let collected = collected.unwrap_or_default();
    let mut all: BTreeMap<RegionId, Vec<Replica>> = BTreeMap::new();
    for (store, engine) in engines {
        for region in regions(*engine) {
            if let Some(replica) = replica(*store, *engine, region, collected) {
                all.entry(region).or_default().push(replica);
            }
        }
    }
    all
}

/// Returns the Store's Region ids in order.
pub(crate) fn regions(engine: &dyn KvEngine) -> Vec<RegionId> {
    let mut found = Vec::new();
    let scanned =
        engine.snapshot().scan(Cf::Raft, &KeyRange::prefix(b"R"), false, &mut |key, _| {
            let id: [u8; 8] = key[1..].try_into().expect("key ends with the Region id");
            found.push(RegionId(u64::from_be_bytes(id)));
            ControlFlow::Continue(())
        });
    scanned.expect("in-memory reads succeed");
    found
}

/// Returns the replicas that hold keys in `engine`.
#[must_use]
pub fn holders(engine: &dyn KvEngine) -> Vec<Holder> {
    let holder = |region| {
        let state = read_replica_state(engine, region).expect("the row decodes")?;
        let range = state.range()?.clone();
        let shape = match state {
            ReplicaState::Normal { region, .. } | ReplicaState::Quarantined { region, .. } => {
                Some(region)
            }
            _ => None,
        };
        Some(Holder { region, range, shape })
    };
    regions(engine).into_iter().filter_map(holder).collect()
}

/// Returns whether [`replicas`] would list a replica of `region` in `engine`, without hashing it.
pub(crate) fn has_data(engine: &dyn KvEngine, region: RegionId) -> bool {
    let state = read_replica_state(engine, region).expect("the row decodes");
    matches!(state, Some(ReplicaState::Normal { .. }))
}

/// Reads the GC safe point from PD's rows. Returns zero if this Store does not have them.
fn gc_safe_point(engine: &dyn KvEngine) -> Timestamp {
    let row = engine.get(Cf::Default, GC).expect("read GC state");
    row.map_or(Timestamp::ZERO, |row| {
        codec::decode::<GcState>(&row).expect("the row decodes").gc_safe_point
    })
}

fn replica(
    store: StoreId,
    engine: &dyn KvEngine,
    region: RegionId,
    collected: Timestamp,
) -> Option<Replica> {
    let state = read_replica_state(engine, region).expect("the row decodes")?;
    let ReplicaState::Normal { region: shape, .. } = state else { return None };
    let applied = read_apply_state(engine, region).expect("the row decodes")?.applied;
    let mut hash = Xxh3::new();
    hash.update(&codec::encode(&shape));
    let mut without_locks = hash.clone();
    // Transactional rows are stored under encoded keys.
    let range = shape.range.data_range();
    let rows = visible_rows(&*engine.snapshot(), &range, collected);
    let rows = rows.expect("in-memory reads succeed");
    for (cf, key, value) in &rows {
        for part in [cf.name().as_bytes(), key, value] {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
            if *cf != Cf::Lock {
                without_locks.update(&(part.len() as u64).to_be_bytes());
                without_locks.update(part);
            }
        }
    }
    let (data, without_locks) = (hash.digest(), without_locks.digest());
    Some(Replica { store, applied, data, without_locks, rows: rows.len() as u64 })
}

/// Describes each pair of replicas with the same applied index but different data.
#[must_use]
pub fn differences(all: &BTreeMap<RegionId, Vec<Replica>>) -> Vec<String> {
    let mut wrong = Vec::new();
    for (region, replicas) in all {
        for (i, one) in replicas.iter().enumerate() {
            let differs = |other: &&Replica| other.applied == one.applied && other.data != one.data;
            let others = replicas[i + 1..].iter().filter(differs);
            wrong.extend(others.map(|other| format!("region {region}: {one:?} and {other:?}")));
        }
    }
    wrong
}

/// Returns whether all replicas of each Region have the same applied index.
#[must_use]
pub fn have_converged(all: &BTreeMap<RegionId, Vec<Replica>>) -> bool {
    all.values().all(|replicas| replicas.windows(2).all(|pair| pair[0].applied == pair[1].applied))
}

/// Returns whether all replicas have applied what any replica of their Region had applied `before`.
#[must_use]
pub fn have_reached(
    all: &BTreeMap<RegionId, Vec<Replica>>,
    before: &BTreeMap<RegionId, Vec<Replica>>,
) -> bool {
    all.iter().all(|(region, replicas)| {
        let goal = before.get(region).into_iter().flatten().map(|replica| replica.applied).max();
        replicas.iter().all(|replica| Some(replica.applied) >= goal)
    })
}

#[cfg(test)]
mod tests;
