//! Scans that jump over deleted keys return what other scans do, and their cost stays flat.
use crate::engine::counting::CountingSnapshot;
use crate::engine::memory::MemoryEngine;
use crate::engine::rocks::{RocksEngine, RocksOptions};
use crate::engine::{Cf, DeadView, Durability, KvEngine, KvSnapshot, Modify, Visit, WriteBatch};
use crate::error::StorageError;
use crate::mvcc::keys::{Ordered, versioned};
use crate::mvcc::locks::scan_locks;
use crate::mvcc::scan::{Scan, scan};
use crate::mvcc::{Lock, WriteRecord};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use troupe_types::key::txn_key;
use troupe_types::txn::{LockKind, ReadIsolation, ReadView, WriteKind};
use troupe_types::{Key, KeyRange, ReadReply, Timestamp};

fn job(n: u64) -> Key {
    txn_key(0, format!("q/{n:08}").as_bytes())
}

fn from(n: u64) -> KeyRange {
    KeyRange::new(job(n), txn_key(0, b"q0"))
}

fn encoded(kind: WriteKind, ts: u64) -> Bytes {
    let short_value = (kind == WriteKind::Put).then(|| Bytes::from("v"));
    let (start_ts, expires_at, last_change) = (Timestamp(ts - 1), None, None);
    WriteRecord { kind, start_ts, short_value, expires_at, protects_rollback: false, last_change }
        .encode()
}

fn record(n: u64, kind: WriteKind, ts: u64) -> Modify {
    Modify::Put(Cf::Write, versioned(&job(n), Timestamp(ts)), encoded(kind, ts))
}

fn lock_row(n: u64) -> Bytes {
    Ordered::of(&job(n)).bytes().clone()
}

fn lock(n: u64, ts: u64) -> Modify {
    let lock = Lock {
        kind: LockKind::Put,
        primary: job(n),
        start_ts: Timestamp(ts),
        ttl_ms: 1,
        short_value: Some("v".into()),
        expires_at: None,
        for_update_ts: Timestamp::ZERO,
        txn_size: 1,
        min_commit_ts: Timestamp::ZERO,
        use_async_commit: false,
        secondaries: Vec::new(),
        rollbacks: Vec::new(),
        generation: 0,
        locked_with_conflict: false,
        readers_wait_until: Timestamp::ZERO,
        is_shared: false,
    };
    Modify::Put(Cf::Lock, lock_row(n), lock.encode(&[]))
}

fn write(engine: &dyn KvEngine, changes: impl IntoIterator<Item = Modify>) {
    let batch = WriteBatch { changes: changes.into_iter().collect() };
    engine.write(batch, Durability::Buffered).unwrap();
}

fn page(snapshot: &dyn KvSnapshot, range: &KeyRange, view: &ReadView, limit: u32) -> ReadReply {
    let asked = Scan { range, view, limit, max_bytes: 1 << 20, reverse: false, keys_only: false };
    scan(snapshot, &asked).unwrap()
}

/// Returns the first key of the queue, reading as many pages as that takes.
fn head(snapshot: &dyn KvSnapshot, ts: u64) -> Option<Key> {
    let (mut range, view) = (from(0), ReadView::at(Timestamp(ts)));
    loop {
        let ReadReply::TxnRows { rows, rest, lock: None } = page(snapshot, &range, &view, 1) else {
            panic!("the queue has no locks")
        };
        if let Some(row) = rows.first() {
            return Some(row.key.clone());
        }
        range = rest?;
    }
}

fn rocks() -> (RocksEngine, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (RocksEngine::open(&dir.path().join("kv"), &RocksOptions::default()).unwrap(), dir)
}

/// Counts the rows that scans visit.
struct Metered(Arc<dyn KvSnapshot>, AtomicU64);

impl KvSnapshot for Metered {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.get(cf, key)
    }

    fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.scan(cf, range, reverse, &mut |key, value| {
            self.1.fetch_add(1, Relaxed);
            visit(key, value)
        })
    }

    fn dead_spans(&self) -> Option<&DeadView> {
        self.0.dead_spans()
    }
}

#[test]
fn the_head_of_a_queue_costs_the_same_however_many_jobs_are_done() {
    const JOBS: u64 = 3000;
    // In key order, and scattered as with random ids.
    for stride in [1, 1237] {
        let (engine, mut rows) = (MemoryEngine::new(), 0);
        for (ts, n) in (0..JOBS).map(|i| (10 + 4 * i, i * stride % JOBS)) {
            write(&engine, [record(n, WriteKind::Put, ts)]);
            let snapshot = Metered(engine.snapshot(), AtomicU64::new(0));
            assert_eq!(head(&snapshot, ts), Some(job(n)));
            rows += snapshot.1.load(Relaxed);
            drop(snapshot);
            write(&engine, [record(n, WriteKind::Delete, ts + 2)]);
        }
        assert!(rows < 40 * JOBS, "{rows} rows with stride {stride}");
    }
}

#[test]
fn rocksdb_does_not_step_over_the_removed_locks_of_finished_jobs() {
    let (engine, _dir) = rocks();
    write(&engine, (0..10_000).flat_map(|n| [lock(n, 1), record(n, WriteKind::Delete, 5)]));
    write(&engine, (0..10_000).map(|n| Modify::Delete(Cf::Lock, lock_row(n))));
    write(&engine, [record(10_000, WriteKind::Put, 5)]);
    assert_eq!(head(&*engine.snapshot(), 9), Some(job(10_000)));

    rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::EnableCount);
    let mut perf = rocksdb::PerfContext::default();
    perf.reset();
    assert_eq!(head(&*engine.snapshot(), 9), Some(job(10_000)));
    scan_locks(&*engine.snapshot(), &from(0), Timestamp::MAX, 1).unwrap();
    assert!(perf.metric(rocksdb::PerfMetric::InternalDeleteSkippedCount) < 10);
    assert!(perf.metric(rocksdb::PerfMetric::InternalKeySkippedCount) < 10);
}

#[test]
fn a_job_that_arrives_in_a_file_or_a_snapshot_is_found() {
    let ((rocks, dir), (rocks_peer, _dir)) = (rocks(), rocks());
    let (memory, memory_peer) = (MemoryEngine::new(), MemoryEngine::new());
    let pairs: [(&dyn KvEngine, &dyn KvEngine); 2] =
        [(&rocks, &rocks_peer), (&memory, &memory_peer)];
    for (engine, peer) in pairs {
        write(engine, (0..100).map(|n| record(n, WriteKind::Delete, 5)));
        assert_eq!(head(&*engine.snapshot(), 9), None);
        let (row, put) = (versioned(&job(50), Timestamp(7)), encoded(WriteKind::Put, 7));
        let content = engine.build_file(Cf::Write, &|add| add(&row, Some(&put[..]))).unwrap();
        engine.ingest_file(&engine.stage_file(Cf::Write, content).unwrap(), None).unwrap();
        assert_eq!(head(&*engine.snapshot(), 9), Some(job(50)));

        write(peer, [record(20, WriteKind::Put, 7)]);
        let (range, files) = (from(0).data_range(), tempfile::tempdir_in(&dir).unwrap());
        let exported = peer.export(&*peer.snapshot(), &range, files.path()).unwrap();
        engine.make_durable().unwrap();
        engine.replace_range(&range, &exported).unwrap();
        assert_eq!(head(&*engine.snapshot(), 9), Some(job(20)));
    }
}

#[test]
fn a_deletion_that_a_crash_undoes_is_forgotten() {
    let engine = MemoryEngine::new();
    write(&engine, (0..100).map(|n| record(n, WriteKind::Put, 3)));
    engine.make_durable().unwrap();
    write(&engine, (0..100).map(|n| record(n, WriteKind::Delete, 5)));
    assert_eq!(head(&*engine.snapshot(), 9), None);
    engine.crash();
    assert_eq!(head(&*engine.snapshot(), 9), Some(job(0)));
}

#[derive(Clone, Debug)]
enum Step {
    /// A record for some successive keys, committed this long ago if no record of the key is newer.
    Commit(WriteKind, u64, u64, u64),
    Lock(u64),
    Unlock,
    Snapshot,
    /// From a key on, this long ago, in one of the snapshots, and whether locks block.
    Scan(u64, u64, usize, bool),
}

const KEYS: u64 = 120;

fn step() -> impl Strategy<Value = Step> {
    let commit = |kind, most: u64| {
        (0..KEYS, 1..=most, 0..30_u64)
            .prop_map(move |(n, len, ago)| Step::Commit(kind, n, len, ago))
    };
    let start = prop_oneof![Just(0), 0..KEYS];
    let ago = prop_oneof![Just(0), 0..200_u64];
    let snapshot = prop_oneof![Just(0), 0..4_usize];
    prop_oneof![
        4 => commit(WriteKind::Delete, 60),
        3 => commit(WriteKind::Put, 2),
        1 => commit(WriteKind::Rollback, 20),
        1 => (0..KEYS).prop_map(Step::Lock),
        1 => Just(Step::Unlock),
        5 => Just(Step::Snapshot),
        10 => (start, ago, snapshot, any::<bool>()).prop_map(|(a, b, c, d)| Step::Scan(a, b, c, d)),
    ]
}

fn compare(engine: &dyn KvEngine, steps: &[Step]) {
    let (mut snapshots, mut newest) = (vec![engine.snapshot()], [0; KEYS as usize]);
    for (now, step) in (1000_u64..).step_by(10).zip(steps) {
        match *step {
            Step::Commit(kind, first, len, ago) => {
                let records = (first..KEYS.min(first + len)).map(|n| {
                    newest[n as usize] = (now - ago).max(newest[n as usize] + 1);
                    record(n, kind, newest[n as usize])
                });
                write(engine, records);
            }
            Step::Lock(n) => write(engine, [lock(n, now - 20)]),
            Step::Unlock => write(engine, (0..KEYS).map(|n| Modify::Delete(Cf::Lock, lock_row(n)))),
            Step::Snapshot => snapshots.insert(0, engine.snapshot()),
            Step::Scan(first, ago, snapshot, blocks) => {
                let jumping = &snapshots[snapshot % snapshots.len()];
                // It hides the spans.
                let stepping = CountingSnapshot::new(jumping.clone());
                let isolation =
                    if blocks { ReadIsolation::Snapshot } else { ReadIsolation::ReadCommitted };
                let view = ReadView { isolation, ..ReadView::at(Timestamp(now - ago)) };
                let read = |snapshot: &dyn KvSnapshot| {
                    let locks = scan_locks(snapshot, &from(first), Timestamp::MAX, 9).unwrap();
                    (page(snapshot, &from(first), &view, 5), locks)
                };
                assert_eq!(read(&**jumping), read(&stepping), "{step:?} at {now}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn jumps_change_no_page(steps in prop::collection::vec(step(), 300)) {
        compare(&MemoryEngine::new(), &steps);
        compare(&rocks().0, &steps);
    }
}
