//! Tests seeks that keep their iterator.
use super::*;
use crate::engine::contract::{buffered, put, range};
use crate::engine::rocks::{RocksEngine, RocksOptions};
use crate::engine::{KvEngine, Modify};

/// Opens an engine with the even keys from `k00000` up to `end`.
fn with_keys(cf: Cf, end: u32, test: impl FnOnce(&RocksEngine)) {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    buffered(&engine, (0..end).step_by(2).map(|i| put(cf, &format!("k{i:05}"), "")).collect());
    test(&engine);
}

/// Returns the numbers of the keys that a scan sees if it jumps by `stride` after every second one.
fn seen(
    scan: impl FnOnce(&mut Seeker<'_>) -> Result<(), StorageError>,
    stride: i64,
    limit: usize,
) -> Vec<i64> {
    let mut numbers = Vec::new();
    let scanned = scan(&mut |key, _| {
        let number: i64 = std::str::from_utf8(&key[1..]).unwrap().parse().unwrap();
        numbers.push(number);
        Ok(match numbers.len() {
            count if count == limit => Move::Stop,
            count if count % 2 == 1 => Move::Next,
            _ => Move::Seek(format!("k{:05}", (number + stride).max(0)).into()),
        })
    });
    scanned.unwrap();
    numbers
}

#[test]
fn one_iterator_sees_what_a_series_of_scans_sees() {
    with_keys(Cf::Write, 100, |engine| {
        let (snapshot, rows) = (engine.snapshot(), range("k00010", "k00081"));
        let by_seeks = |stride: i64, limit| {
            seen(|it| snapshot.seeking_scan(Cf::Write, &rows, stride < 0, it), stride, limit)
        };
        assert_eq!(by_seeks(30, 99), [10, 12, 42, 44, 74, 76]);
        assert_eq!(by_seeks(-30, 99), [80, 78, 46, 44, 12, 10]);
        for stride in (-90..90).filter(|it| *it != 0) {
            for limit in [3, 99] {
                let plain =
                    |it: &mut Seeker<'_>| by_scans(&*snapshot, Cf::Write, &rows, stride < 0, it);
                assert_eq!(by_seeks(stride, limit), seen(plain, stride, limit), "{stride}");
            }
        }
    });
}

/// A large transaction leaves a tombstone for each of its locks.
#[test]
fn an_in_memory_view_gives_up_on_a_long_run_of_tombstones() {
    with_keys(Cf::Lock, 20_000, |engine| {
        let delete = |i| Modify::Delete(Cf::Lock, format!("k{i:05}").into());
        buffered(engine, (0..20_000).step_by(2).map(delete).collect());
        let snapshot = engine.snapshot();
        let scan = |view: &dyn KvSnapshot, end| {
            view.scan(Cf::Lock, &range("k", end), false, &mut |_, _| ControlFlow::Continue(()))
        };
        let memory = snapshot.in_memory().unwrap();
        assert!(scan(&*snapshot, "l").is_ok() && scan(&*memory, "k00200").is_ok());
        assert!(matches!(scan(&*memory, "l"), Err(StorageError::NotInMemory)));
    });
}
