//! Plans and files, from packed rows to what a reader sees.
use super::*;
use crate::apply::ApplyBatch;
use crate::engine::memory::MemoryEngine;
use crate::engine::rocks::{RocksEngine, RocksOptions};
use crate::engine::{Durability, KvEngine};
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_types::ingest::Terms;
use troupe_types::key::{raw_key, txn_key};
use troupe_types::raw_value::RawValue;
use troupe_types::txn::{PessimisticLock, TxnCommand, TxnResult, WriteKind};
use troupe_types::{UnixMillis, WriteCommand};

fn key(number: u32) -> Key {
    txn_key(0, &number.to_be_bytes())
}

fn put(number: u32, value: &str) -> IngestRow {
    IngestRow::put(key(number), value.to_owned().into())
}

fn dated(ts: u64, row: IngestRow) -> IngestRow {
    IngestRow { ts: Timestamp(ts), ..row }
}

/// Returns a piece that commits at `start + 2` unless there was a later read.
fn piece(rows: &[IngestRow], precedence: Precedence, start: u64) -> Piece {
    let (start_ts, attempt_ts) = (Timestamp(start), Timestamp(start + 1));
    let terms = Terms { precedence, start_ts, attempt_ts, max_commit_ts: Timestamp(1000) };
    Piece::pack(&Vec::from_iter(rows), terms)
}

struct Leader {
    engine: Box<dyn KvEngine>,
    memory: BTreeMap<Key, Lock>,
    max_ts: Timestamp,
    gc_safe_point: Timestamp,
    files: usize,
}

impl Leader {
    fn on(engine: impl KvEngine) -> Self {
        let (memory, max_ts, gc_safe_point, files) = Default::default();
        Self { engine: Box::new(engine), memory, max_ts, gc_safe_point, files }
    }

    fn with_context<T>(&self, may_remember: bool, run: impl FnOnce(&TxnContext<'_>) -> T) -> T {
        let Self { ref memory, max_ts, gc_safe_point, .. } = *self;
        let snapshot = self.engine.snapshot();
        run(&TxnContext { snapshot: &*snapshot, memory, max_ts, may_remember, gc_safe_point })
    }

    fn apply(&mut self, command: WriteCommand) {
        let WriteCommand::Ingest(sorted) = command else {
            let base = || self.engine.snapshot();
            let mut batch = ApplyBatch::new(&base);
            batch.apply(&command).unwrap();
            return self.engine.write(batch.finish(), Durability::Buffered).unwrap();
        };
        for file in sorted.files {
            let staged = self.engine.stage_file(file.cf.into(), file.content).unwrap();
            self.engine.ingest_file(&staged, None).unwrap();
            self.files += 1;
        }
    }

    fn run(&mut self, command: &TxnCommand, may_remember: bool) {
        let done = self.with_context(may_remember, |it| crate::txn::execute(command, it)).unwrap();
        self.memory.extend(done.remembered);
        self.apply(WriteCommand::Txn { changes: done.changes, stores_values: false });
    }

    fn send(&mut self, piece: &Piece) -> TxnResult {
        let rows = piece.unpack().unwrap();
        let plan = self.with_context(false, |it| IngestPlan::new(piece, &rows, it)).unwrap()?;
        if let Some(command) = plan.command(&*self.engine).unwrap() {
            self.apply(command);
        }
        Ok(plan.reply())
    }

    /// Returns the positions of the deferred rows.
    fn ingest(&mut self, rows: &[IngestRow], precedence: Precedence, start: u64) -> Vec<u32> {
        match self.send(&piece(rows, precedence, start)) {
            Ok(TxnReply::Ingested { deferred, .. }) => deferred,
            other => panic!("{other:?}"),
        }
    }

    /// Returns an empty value if the key has none.
    fn read(&self, number: u32, ts: u64) -> Bytes {
        let (snapshot, key) = (self.engine.snapshot(), Ordered::of(&key(number)));
        let reader = Reader::new(&*snapshot);
        let found = reader.newest_change(&key, Timestamp(ts)).unwrap();
        let put = found.filter(|it| it.record.kind == WriteKind::Put);
        put.map(|it| reader.value(&key, &it.record).unwrap()).unwrap_or_default()
    }

    fn record(&self, number: u32, ts: u64) -> Option<WriteRecord> {
        let stored = self.engine.get(Cf::Write, &versioned(&key(number), Timestamp(ts))).unwrap();
        stored.map(|it| WriteRecord::decode(&it).unwrap())
    }
}

#[test]
fn files_cover_buffered_rows_and_spare_older_snapshots() {
    let (dir, long) = (tempfile::tempdir().unwrap(), "v".repeat(300_000));
    let rocks = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    for mut leader in [Leader::on(MemoryEngine::new()), Leader::on(rocks)] {
        let raw = |row: &IngestRow| IngestRow { key: raw_key(0, &row.key), ..row.clone() };
        let old = [put(1, "old"), put(2, "old"), put(3, "old")];
        let expiring = IngestRow { expires_at: Some(UnixMillis(7)), ..put(3, "new") };
        let new = [put(1, &long), IngestRow::delete(key(2)), expiring];
        let mut before = leader.engine.snapshot();
        for (rows, start, files) in [(&old, 10, 0), (&new, 20, 3)] {
            before = leader.engine.snapshot();
            leader.ingest(&rows.each_ref().map(raw), Precedence::Overwrite, start);
            leader.ingest(rows, Precedence::Overwrite, start);
            assert_eq!(leader.files, files);
        }
        assert_eq!([1, 2, 3].map(|it| leader.read(it, 21)), ["old"; 3]);
        assert_eq!([1, 2, 3].map(|it| leader.read(it, 22)), [long.as_str(), "", "new"]);
        assert_eq!(leader.record(3, 22).unwrap().expires_at, Some(UnixMillis(7)));
        for IngestRow { key, value, expires_at, .. } in new.iter().map(raw) {
            let stored = value.map(|it| RawValue::encode_parts(&it, expires_at));
            assert_eq!(leader.engine.get_persisted(Cf::Default, &key).unwrap(), stored);
            assert_eq!(before.get(Cf::Default, &key).unwrap().unwrap(), "old\0");
        }
    }
}

#[test]
fn staged_files_are_removed_when_dropped_and_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let open = || RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let names = || dir.path().read_dir().unwrap().map(|it| it.unwrap().file_name());
    let staged = || names().filter(|it| it.to_string_lossy().starts_with("staged")).count();
    let engine = open();
    let [kept, dropped] = ["a", "b"].map(|it| engine.stage_file(Cf::Default, it.into()).unwrap());
    drop((dropped, engine));
    assert_eq!(staged(), 1);
    drop(open());
    assert_eq!(staged(), 0);
    drop(kept);
}

#[test]
fn a_piece_commits_above_all_reads_and_below_its_limit() {
    let mut leader = Leader { max_ts: Timestamp(50), ..Leader::on(MemoryEngine::new()) };
    leader.ingest(&[dated(3, put(1, "a"))], Precedence::ByTimestamp, 10);
    assert_eq!([leader.read(1, 50), leader.read(1, 51)], ["", "a"]);
    assert_eq!(leader.ingest(&[put(0, "b"), put(1, "b")], Precedence::Overwrite, 20), [1]);
    leader.max_ts = Timestamp(1000);
    let late = leader.send(&piece(&[put(2, "c")], Precedence::Overwrite, 60));
    assert!(matches!(late, Err(TxnError::CommitTsExpired { .. })), "{late:?}");
}

#[test]
fn a_repeat_does_not_undo_a_later_write() {
    let mut leader = Leader::on(MemoryEngine::new());
    for (value, start) in [("first", 10), ("second", 20), ("first", 10)] {
        assert!(leader.ingest(&[put(1, value)], Precedence::Overwrite, start).is_empty());
        leader.max_ts.0 += 100;
    }
    assert_eq!(leader.read(1, 999), "second");
}

#[test]
fn an_attempt_that_a_reader_has_rolled_back_is_refused() {
    let mut leader = Leader::on(MemoryEngine::new());
    leader.run(&TxnCommand::Rollback { keys: vec![key(1)], start_ts: Timestamp(11) }, false);
    let refused = leader.send(&piece(&[put(1, "a")], Precedence::Overwrite, 10));
    assert!(matches!(refused, Err(TxnError::RolledBack { .. })), "{refused:?}");
}

#[test]
fn only_locked_rows_are_deferred() {
    let mut leader = Leader::on(MemoryEngine::new());
    for (number, is_in_memory) in [(1, true), (2, false), (3, false)] {
        let lock = PessimisticLock {
            keys: vec![(key(number), false)],
            primary: key(1),
            start_ts: Timestamp(5),
            for_update_ts: Timestamp(5),
            lock_ttl_ms: 100,
            wait_ms: None,
            return_values: false,
            check_existence: false,
            lock_only_if_exists: false,
            allow_conflict: false,
            unchanged_since: None,
            min_commit_ts: Timestamp::ZERO,
        };
        leader.run(&TxnCommand::PessimisticLock(lock), is_in_memory);
    }
    let numbers = [0, 1, 3, 4];
    assert_eq!(leader.ingest(&numbers.map(|it| put(it, "a")), Precedence::Overwrite, 10), [1, 2]);
    assert_eq!(numbers.map(|it| leader.read(it, 99)), ["a", "", "", "a"]);
}

#[test]
fn timestamps_order_rows_however_they_arrive() {
    let mut leader = Leader::on(MemoryEngine::new());
    let steps = [
        (dated(5, put(1, "five")), "five"),
        (dated(3, put(1, "three")), "five"),
        (dated(3, put(1, "three")), "five"),
        (dated(4, IngestRow::delete(key(1))), "five"),
        (dated(6, put(1, "six")), "six"),
        (dated(7, IngestRow::delete(key(1))), ""),
    ];
    for ((row, expected), start) in steps.into_iter().zip((10..).step_by(10)) {
        leader.ingest(&[row], Precedence::ByTimestamp, start);
        assert_eq!(leader.read(1, 999), expected);
    }
    assert_eq!(leader.record(1, 22).unwrap().short_value.unwrap(), "three");
    assert_eq!(leader.record(1, 32), None);
}

#[test]
fn a_row_from_below_the_safe_point_shares_no_value() {
    let (mut leader, long) = (Leader::on(MemoryEngine::new()), "v".repeat(1000));
    leader.ingest(&[dated(5, put(1, &long))], Precedence::ByTimestamp, 10);
    leader.ingest(&[IngestRow::delete(key(1))], Precedence::Overwrite, 20);
    // The next leader has collected both records, and this replica does so later.
    let next = Leader { gc_safe_point: Timestamp(30), ..Leader::on(MemoryEngine::new()) };
    let again = piece(&[dated(5, put(1, &long))], Precedence::ByTimestamp, 40);
    let again = TxnCommand::Ingest(again.into());
    let changes = next.with_context(false, |it| crate::txn::execute(&again, it)).unwrap().changes;
    leader.apply(WriteCommand::Txn { changes, stores_values: true });
    leader.engine.set_gc_safe_point(Timestamp(30));
    assert_eq!(leader.engine.collect_garbage().unwrap().records, 2);
    assert_eq!(leader.read(1, 99), long);
}

#[test]
fn changed_keys_are_found_among_many_other_records() {
    let mut leader = Leader::on(MemoryEngine::new());
    let all: Vec<_> = (0..50).map(|it| put(it, "old")).collect();
    for start in (10..=200).step_by(10) {
        leader.ingest(&all, Precedence::Overwrite, start);
    }
    leader.ingest(&[put(1, "changed"), IngestRow::delete(key(40))], Precedence::Overwrite, 300);
    let (numbers, since) = ([0, 1, 20, 40, 49], Precedence::UnlessChangedSince(Timestamp(202)));
    leader.ingest(&numbers.map(|it| put(it, "new")), since, 400);
    assert_eq!(numbers.map(|it| leader.read(it, 999)), ["new", "changed", "new", "", "new"]);
}

#[test]
fn only_unflushed_rows_in_its_range_make_a_file_wait() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = Leader::on(RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap());
    leader.ingest(&[put(1, "flushed")], Precedence::Overwrite, 10);
    leader.engine.make_durable().unwrap();
    leader.ingest(&[put(2, "buffered")], Precedence::Overwrite, 20);
    let ranges = [1, 2, 3].map(|it| troupe_types::KeyRange::single(&key(it)).data_range());
    assert_eq!(
        ranges.map(|it| leader.engine.has_buffered_rows(Cf::Write, &it)),
        [false, true, false]
    );
}
