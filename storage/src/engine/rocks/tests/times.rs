//! Tests that a search for changes reads only the files that may have some, and misses none.
use super::filters::count;
use super::*;
use crate::changes;
use crate::mvcc::WriteRecord;
use crate::mvcc::keys::versioned;
use rocksdb::PerfMetric;
use troupe_types::changes::{ChangeId, HistoryQuery, HistoryRead, HistoryReply};
use troupe_types::key::txn_key;
use troupe_types::txn::{ReadView, WriteKind};

const KEYS: u64 = 20_000;

fn row(number: u64, ts: u64) -> (Bytes, Bytes) {
    let record = WriteRecord {
        kind: WriteKind::Put,
        start_ts: Timestamp(ts - 1),
        short_value: Some(Bytes::from(ts.to_string())),
        expires_at: None,
        protects_rollback: false,
        last_change: None,
    };
    (versioned(&txn_key(0, format!("{number:08}").as_bytes()), Timestamp(ts)), record.encode())
}

fn commit(engine: &RocksEngine, keys: impl IntoIterator<Item = u64>, ts: u64) {
    let rows = keys.into_iter().map(|number| row(number, ts));
    buffered(engine, rows.map(|(key, record)| Modify::Put(Cf::Write, key, record)).collect());
}

/// Returns the timestamps of the changes that `query` finds up to `upto`, and the bytes that it reads.
fn search(snapshot: &dyn KvSnapshot, query: HistoryQuery, upto: u64) -> (Vec<u64>, u64) {
    let (range, view) = (KeyRange::txn_space(), ReadView::at(Timestamp(upto)));
    let (read, mut found) = (HistoryRead { range, view, query, max_bytes: 1 << 20 }, Vec::new());
    let bytes = count(PerfMetric::IterReadBytes, || {
        found = match changes::read(snapshot, &read, None).unwrap() {
            HistoryReply::Listed { listing, rest: None } => {
                listing.ids().map(|id| id.ts.get()).collect()
            }
            HistoryReply::Changes { changes, rest: None } => {
                changes.iter().map(|it| it.id.ts.get()).collect()
            }
            other => panic!("{other:?}"),
        };
    });
    (found, bytes)
}

fn list(snapshot: &dyn KvSnapshot, after: u64, upto: u64) -> (Vec<u64>, u64) {
    let window = ChangeId::after(Timestamp(after))..ChangeId::after(Timestamp(upto));
    search(snapshot, HistoryQuery::List(window), upto)
}

fn open_large() -> (RocksEngine, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap(), dir)
}

#[test]
fn a_search_skips_older_and_newer_files() {
    let (engine, _dir) = open_large();
    commit(&engine, 0..KEYS, 10);
    engine.make_durable().unwrap();
    commit(&engine, [7], 11);
    commit(&engine, [KEYS - 1], 20);
    engine.make_durable().unwrap();
    let newer = |add: &mut crate::engine::AddRow<'_>| {
        (0..KEYS).map(|number| row(number, 31)).try_for_each(|(key, it)| add(&key, Some(&it)))
    };
    let file = engine.build_file(Cf::Write, &newer).unwrap();
    engine.ingest_file(&engine.stage_file(Cf::Write, file).unwrap(), None).unwrap();
    commit(&engine, [8], 30);

    let snapshot = engine.snapshot();
    let (found, bytes) = list(&*snapshot, 10, 30);
    assert_eq!(found, [11, 20, 30]);
    assert!(bytes < 1000, "{bytes}");
    assert_eq!(list(&*snapshot, 19, 20).0, [20]);
    assert_eq!(list(&*snapshot, 10, 11).0, [11]);
    let (found, bytes) = search(&*snapshot, HistoryQuery::Diff { from: Timestamp(10) }, 30);
    assert_eq!(found.len(), 3);
    assert!(bytes < 1000, "{bytes}");
}

#[test]
fn a_search_keeps_to_its_snapshot_and_finds_no_deleted_record() {
    let (engine, _dir) = open_large();
    commit(&engine, [1], 20);
    commit(&engine, [2], 21);
    engine.make_durable().unwrap();
    // The file with this tombstone has no times, so the search skips it.
    buffered(&engine, vec![Modify::Delete(Cf::Write, row(1, 20).0)]);
    engine.make_durable().unwrap();
    let snapshot = engine.snapshot();
    engine.remove_range(&KeyRange::txn_space().data_range(), Vec::new()).unwrap();
    assert_eq!(list(&*snapshot, 10, 30).0, [21]);
    assert_eq!(list(&*engine.snapshot(), 10, 30).0, [0; 0]);
}

#[test]
fn a_search_reads_the_files_of_earlier_releases() {
    let (engine, dir) = open_large();
    let (options, path) = (rocksdb::Options::default(), dir.path().join("old"));
    let (mut file, (key, record)) = (rocksdb::SstFileWriter::create(&options), row(1, 20));
    file.open(&path).and_then(|()| file.put(key, record)).and_then(|()| file.finish()).unwrap();
    engine.db.ingest_external_file_cf(engine.cf(Cf::Write), vec![path]).unwrap();
    assert_eq!(list(&*engine.snapshot(), 10, 30).0, [20]);
}
