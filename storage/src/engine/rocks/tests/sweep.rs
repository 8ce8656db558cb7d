//! Tests that a sweep reads what single reads do, and that neighbouring keys share its seeks.
use super::filters::count;
use super::*;
use crate::mvcc::keys::{Ordered, rows_of};
use proptest::prelude::*;
use rocksdb::PerfMetric;
use std::ops::ControlFlow;
use troupe_types::Key;
use troupe_types::key::txn_key;

fn key(number: u64) -> Key {
    txn_key(0, format!("{number:08}").as_bytes())
}

fn record(number: u64, ts: u64) -> Bytes {
    Ordered::of(&key(number)).at(Timestamp(ts))
}

fn lock(number: u64) -> Bytes {
    Ordered::of(&key(number)).bytes().clone()
}

fn rows(first: u64, end: u64) -> KeyRange {
    rows_of(&KeyRange::new(key(first), key(end)))
}

/// Returns the key's lock, and up to `limit` of its records from `newest` down.
fn read(snapshot: &dyn KvSnapshot, (number, newest, limit): (u64, u64, usize)) -> Vec<Bytes> {
    let (ordered, mut records) = (Ordered::of(&key(number)), Vec::new());
    let mut visit = |row: &[u8], _: &[u8]| {
        records.push(Bytes::copy_from_slice(row));
        if records.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    snapshot.scan_versions(&ordered, Timestamp(newest), &mut visit).unwrap();
    records.extend(snapshot.get(Cf::Lock, ordered.bytes()).unwrap());
    records
}

#[test]
fn neighbouring_keys_share_their_seeks() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let old = |n| [(Cf::Write, record(n, 5)), (Cf::Lock, lock(n))];
    let old = (0..500).flat_map(old).map(|(cf, row)| Modify::Put(cf, row.clone(), row));
    buffered(&engine, old.collect());
    let snapshot = engine.snapshot();
    let sweep = snapshot.sweep(rows(0, 1000)).unwrap();
    let seeks = count(PerfMetric::SeekOnMemtableCount, || {
        for n in 0..1000 {
            let expected = if n < 500 { vec![record(n, 5), lock(n)] } else { Vec::new() };
            assert_eq!(read(&*sweep, (n, 9, 1)), expected);
        }
    });
    assert_eq!(seeks, 2);
}

#[test]
fn many_tombstones_hide_no_row() {
    let (engine, _dir) = open();
    let dead = (2..2000).flat_map(|n| [(Cf::Write, record(1, n)), (Cf::Lock, lock(n))]);
    buffered(&engine, dead.map(|(cf, row)| Modify::Delete(cf, row)).collect());
    let live = [(Cf::Write, record(1, 2000)), (Cf::Write, record(1, 1)), (Cf::Lock, lock(2000))];
    buffered(&engine, live.map(|(cf, row)| Modify::Put(cf, row.clone(), row)).into());
    let snapshot = engine.snapshot();
    let sweep = snapshot.sweep(rows(0, 3000)).unwrap();
    assert_eq!(read(&*sweep, (1, 3000, 9)), [record(1, 2000), record(1, 1)]);
    assert_eq!(read(&*sweep, (2000, 3000, 9)), [lock(2000)]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 40,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_sweep_reads_what_single_reads_do(
        writes in prop::collection::vec((0..60_u64, 0..12_u64, prop::bool::weighted(0.8)), 0..400),
        moves in prop::collection::vec((-1..4_i64, 1..13_u64, 1..5_usize), 1..60),
    ) {
        let (engine, _dir) = open();
        for part in writes.chunks(150) {
            engine.make_durable().unwrap();
            let change = |&(n, ts, is_put): &(u64, u64, bool)| {
                let (cf, row) = if ts == 0 { (Cf::Lock, lock(n)) } else { (Cf::Write, record(n, ts)) };
                if is_put { Modify::Put(cf, row.clone(), row) } else { Modify::Delete(cf, row) }
            };
            buffered(&engine, part.iter().map(change).collect());
        }
        let (snapshot, mut number) = (engine.snapshot(), 0_u64);
        let sweep = snapshot.sweep(rows(3, 50)).unwrap();
        for (step, newest, limit) in moves {
            number = number.saturating_add_signed(step);
            let asked = (number, newest, limit);
            prop_assert_eq!(read(&*sweep, asked), read(&*snapshot, asked));
        }
    }
}
