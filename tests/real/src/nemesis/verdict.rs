//! Checks on each history window and on the final state of the Stores.
use super::cluster::Cluster;
use super::load::Window;
use super::lost::{fate, is_acknowledged};
use super::text::is_large;
use std::collections::BTreeMap;
use troupe_storage::engine::KvEngine;
use troupe_storage::engine::rocks::{RocksEngine, RocksOptions};
use troupe_tests::sim::checkers::linear::{Verdict, check_key};
use troupe_tests::sim::checkers::state::{Replica, differences, replicas};
use troupe_tests::workload::{Op, Record};
use troupe_types::{RegionId, SYSTEM_REGION, StoreId};

/// Result of checking a window.
#[derive(Clone, Debug, Default)]
pub struct WindowVerdict {
    /// Keys with a linearizable history.
    pub linearizable: u64,
    /// Keys whose search space was too large. Never counted as passing.
    pub undecided: u64,
    /// Acknowledged writes.
    pub acknowledged: u64,
    /// Acknowledged writes that were lost.
    pub lost: u64,
    /// Acknowledged writes of large values.
    pub large: u64,
    /// Highest number of operations on any key.
    pub busiest: u64,
    /// Descriptions of the violations found.
    pub wrong: Vec<String>,
}

/// Checks every key of a window.
#[must_use]
pub fn check_window(window: &Window) -> WindowVerdict {
    let mut keys: BTreeMap<u32, Vec<Record>> = BTreeMap::new();
    for record in window.records() {
        keys.entry(record.key).or_default().push(record);
    }
    let mut all = WindowVerdict::default();
    for (key, records) in keys {
        let name = format!("key {key} of window {}", window.number);
        all.busiest = all.busiest.max(records.len() as u64);
        match check_key(&records) {
            Verdict::Linearizable => all.linearizable += 1,
            Verdict::Violation(why) => all.wrong.push(format!("{name} is not linearizable: {why}")),
            Verdict::Undecided => all.undecided += 1,
        }
        let fate = fate(&records);
        all.acknowledged += fate.acknowledged;
        all.lost += fate.lost.len() as u64;
        all.large += records.iter().filter(|record| is_large_write(record)).count() as u64;
        if fate.is_ghost {
            all.wrong.push(format!("{name} has a value that was never written"));
        }
        if let Some(first) = fate.lost.first() {
            let count = fate.lost.len();
            all.wrong.push(format!("{name} lost {count} acknowledged writes, first: {first}"));
        }
    }
    all
}

fn is_large_write(record: &Record) -> bool {
    match record.op {
        Op::Get | Op::Delete => false,
        Op::Put(value) | Op::Cas { new: value, .. } => is_large(value) && is_acknowledged(record),
    }
}

/// Opens the Stores of a stopped cluster and summarises their replicas.
///
/// # Panics
/// Panics if a Store cannot be opened.
#[must_use]
pub fn stored(cluster: &Cluster) -> BTreeMap<RegionId, Vec<Replica>> {
    let open = |node| {
        let folder = cluster.data(node).join("kv");
        let engine = RocksEngine::open_encrypted(
            &folder,
            &RocksOptions::default(),
            &cluster.encryption(node),
        );
        (StoreId(node as u64 + 1), engine.expect("a stopped Store opens"))
    };
    let engines: Vec<_> = (0..cluster.size()).map(open).collect();
    let borrowed: Vec<(StoreId, &dyn KvEngine)> =
        engines.iter().map(|(store, engine)| (*store, engine as &dyn KvEngine)).collect();
    replicas(&borrowed)
}

/// Returns the inconsistencies among the replicas on `nodes` Stores. All client writes must have
/// been applied everywhere before shutdown.
///
/// Leader transfers during shutdown append empty entries and persist in-memory locks, so applied
/// indexes may differ, but all data other than locks must match. The system Region, which the
/// nodes write themselves, is compared only at equal indexes.
#[must_use]
pub fn check_replicas(all: &BTreeMap<RegionId, Vec<Replica>>, nodes: usize) -> Vec<String> {
    let mut wrong = differences(all);
    for (region, replicas) in all {
        if replicas.len() != nodes {
            wrong.push(format!("region {region}: expected {nodes} replicas, found {replicas:?}"));
        }
        let is_equal =
            replicas.windows(2).all(|pair| pair[0].without_locks == pair[1].without_locks);
        if *region != SYSTEM_REGION && !is_equal {
            wrong.push(format!("replicas of region {region} have diverged: {replicas:?}"));
        }
    }
    wrong
}

/// Counts the pairs of replicas with the same applied index.
#[must_use]
pub fn level_pairs(all: &BTreeMap<RegionId, Vec<Replica>>) -> usize {
    let pairs = all.values().flat_map(|replicas| {
        (0..replicas.len()).flat_map(move |i| (0..i).map(move |j| (&replicas[i], &replicas[j])))
    });
    pairs.filter(|(one, other)| one.applied == other.applied).count()
}
