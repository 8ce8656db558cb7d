//! Tests what garbage collection reads, writes and frees in an engine too large to scan.
use super::*;
use crate::gc::forecast::DAY_MS;
use crate::mvcc::keys::versioned;
use bytes::Bytes;

const DATA_BYTES: usize = 20 << 20;
/// Sizes of values that are stored in their records, and apart from them.
const SHORT: usize = 248;
const LONG: usize = 4000;

/// An engine with incompressible values of one size.
struct Store {
    engine: RocksEngine,
    dir: tempfile::TempDir,
    value_bytes: usize,
    keys: u32,
}

impl Store {
    fn empty(value_bytes: usize) -> Self {
        let (engine, dir) = open();
        Self { engine, dir, value_bytes, keys: u32::try_from(DATA_BYTES / value_bytes).unwrap() }
    }

    fn loaded(value_bytes: usize) -> Self {
        let store = Self::empty(value_bytes);
        store.put(0..store.keys, 10, None);
        store.compact();
        store
    }

    fn noise(&self, seed: u64) -> Bytes {
        let (mut value, mut state) = (vec![0; self.value_bytes], seed);
        for word in value.as_chunks_mut().0 {
            state = (state ^ state >> 29).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
            *word = state.to_le_bytes();
        }
        value.into()
    }

    fn put(&self, keys: impl Iterator<Item = u32>, ms: u64, expires_ms: Option<u64>) {
        for number in keys {
            let key = txn_key(0, &number.to_be_bytes());
            let (value, is_long) =
                (self.noise(ms << 32 | u64::from(number)), self.value_bytes > SHORT);
            let record = WriteRecord {
                kind: WriteKind::Put,
                start_ts: at(ms - 1),
                short_value: (!is_long).then(|| value.clone()),
                expires_at: expires_ms.map(UnixMillis),
                protects_rollback: false,
                last_change: None,
            };
            let mut changes =
                vec![Modify::Put(Cf::Write, versioned(&key, at(ms)), record.encode())];
            changes.extend(
                is_long.then(|| Modify::Put(Cf::Default, versioned(&key, at(ms - 1)), value)),
            );
            contract::buffered(&self.engine, changes);
        }
        self.engine.make_durable().unwrap();
    }

    fn compact(&self) {
        BULKY.into_iter().for_each(|cf| self.engine.compact_to_last_level(cf, b"a", b"z"));
    }

    fn restart(self) -> Self {
        drop(self.engine);
        let engine = RocksEngine::open(&self.dir.path().join("kv"), &RocksOptions::default());
        Self { engine: engine.unwrap(), ..self }
    }

    /// Returns the bytes that collection at `ms` reads and writes.
    fn collect(&self, ms: u64) -> [u64; 2] {
        let costs = &self.engine.garbage.costs;
        let take = || [&costs.read, &costs.written].map(|it| it.swap(0, Ordering::Relaxed));
        take();
        self.engine.set_gc_safe_point(at(ms));
        while self.engine.collect_garbage().unwrap().has_more {}
        take()
    }

    fn bytes(&self) -> u64 {
        self.engine.property_sum(rocksdb::properties::LIVE_SST_FILES_SIZE).unwrap()
    }

    fn install(&self, from: &Self, range: &KeyRange) {
        let dir = tempfile::tempdir().unwrap();
        let files = from.engine.export(&*from.engine.snapshot(), range, dir.path()).unwrap();
        self.engine.replace_range(range, &files).unwrap();
    }
}

fn rows(from: u32, to: u32) -> KeyRange {
    KeyRange::new(txn_key(0, &from.to_be_bytes()), txn_key(0, &to.to_be_bytes())).data_range()
}

#[test]
fn inserts_and_scattered_updates_cost_one_sample() {
    for value_bytes in [SHORT, LONG] {
        let store = Store::loaded(value_bytes);
        let is_a_sample = |[read, written]: [u64; 2], all: u64| {
            assert!((1..all / 20).contains(&read) && written == 0, "{read}, {written} of {all}");
        };
        is_a_sample(store.collect(15), store.bytes());
        store.put((0..store.keys).step_by(100), 20, None);
        let store = store.restart();
        is_a_sample(store.collect(30), store.bytes());
        store.put(0..1, 40, None);
        let [read, written] = store.collect(3 * DAY_MS);
        assert!(read < 64 << 10 && written == 0, "{read}, {written}");
    }
}

#[test]
fn only_the_files_with_much_garbage_are_rewritten() {
    for value_bytes in [SHORT, LONG, 1 << 20] {
        let store = Store::loaded(value_bytes);
        let (keys, one_file) = (store.keys, store.bytes());
        store.put(keys..2 * keys, 10, None);
        for cf in BULKY {
            store.engine.compact_to_last_level(cf, &rows(keys, keys).start, b"z");
        }
        store.collect(15);
        store.put(0..keys * 3 / 4, 20, None);
        assert_eq!(store.collect(19)[1], 0, "nothing is garbage yet");
        let [_, written] = store.collect(30);
        assert!((one_file / 2..one_file * 5 / 4).contains(&written), "{value_bytes}: {written}");
        assert!(store.bytes() < one_file * 21 / 10, "{value_bytes}: {}", store.bytes());
        assert_eq!(records_left(&store.engine), 2 * keys as usize);
    }
}

#[test]
fn values_from_a_snapshot_leave_the_disk_when_they_expire() {
    for value_bytes in [SHORT, LONG] {
        let (source, store) = (Store::empty(value_bytes), Store::empty(value_bytes));
        source.put(0..source.keys, 10, Some(20 * DAY_MS));
        store.collect(5);
        store.install(&source, &rows(0, u32::MAX));
        assert_eq!(store.collect(20 * DAY_MS - 1)[1], 0);
        store.collect(20 * DAY_MS);
        assert!(store.bytes() < source.bytes() / 50, "{} bytes are left", store.bytes());
    }
}

#[test]
fn sparse_garbage_goes_as_it_ages() {
    let store = Store::loaded(LONG);
    let extra = || records_left(&store.engine) - store.keys as usize;
    store.put((0..store.keys).step_by(8), 20, None);
    assert_eq!(store.collect(30)[1], 0);
    store.collect(DAY_MS + 30);
    assert_eq!(extra(), 0, "an eighth waits for a day");

    store.put((0..store.keys).step_by(100), 2 * DAY_MS, None);
    for (day, is_removed) in [(3, false), (10, true)] {
        store.engine.set_gc_safe_point(at(day * DAY_MS));
        store.compact();
        store.collect(day * DAY_MS);
        assert_eq!(extra() == 0, is_removed, "a hundredth waits for a compaction after a week");
    }
}

#[test]
fn sparse_garbage_goes_at_once_when_space_is_short() {
    let store = Store::loaded(LONG);
    store.put((0..store.keys).step_by(8), 20, None);
    store.collect(30);
    assert!(records_left(&store.engine) > store.keys as usize);
    assert!(store.engine.reclaim_space().unwrap());
    store.collect(30);
    assert_eq!(records_left(&store.engine), store.keys as usize);
}

#[test]
fn a_few_expired_values_leave_within_days() {
    let store = Store::empty(LONG);
    store.put((0..store.keys).filter(|key| key % 50 != 0), 10, None);
    let lasting = records_left(&store.engine);
    store.put((0..store.keys).step_by(50), 10, Some(100));
    assert_eq!(store.collect(DAY_MS)[1], 0);
    store.collect(3 * DAY_MS);
    assert_eq!(records_left(&store.engine), lasting);
}

#[test]
fn deleted_raw_values_leave_the_disk() {
    let store = Store::empty(64 << 10);
    let key = |number| Bytes::from(format!("r{number:04}"));
    let puts = (0..100).map(|n| Modify::Put(Cf::Default, key(n), store.noise(n)));
    contract::buffered(&store.engine, puts.collect());
    store.compact();
    let before = store.bytes();
    contract::buffered(
        &store.engine,
        (0..60).map(|n| Modify::Delete(Cf::Default, key(n))).collect(),
    );
    store.engine.make_durable().unwrap();
    store.collect(30);
    assert!(store.bytes() < before / 2, "{} of {before} bytes are left", store.bytes());
}

#[test]
fn small_ingested_files_are_merged_once_they_are_old() {
    let (source, store) = (Store::empty(LONG), Store::empty(LONG));
    source.put(0..200, 10, None);
    (0..20).for_each(|n| store.install(&source, &rows(10 * n, 10 * n + 10)));
    let written = store.dir.path().metadata().unwrap().modified().unwrap();
    let now = written.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() * 1000;
    for (ms, files) in [(now, 40), (now + DAY_MS, 2)] {
        assert_eq!(store.collect(ms)[1], 0, "merges are counted separately");
        assert_eq!(store.engine.list_files().unwrap().len(), files);
    }
    assert_eq!(records_left(&store.engine), 200);
}
