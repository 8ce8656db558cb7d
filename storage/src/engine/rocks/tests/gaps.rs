//! Tests that a load between the rows of one file does not rewrite them again and again.
use super::*;
use crate::engine::AddRow;
use rocksdb::WaitForCompactOptions;
use std::collections::BTreeSet;

const PIECES: usize = 40;
const ROWS: usize = 10;

/// Returns an engine whose last level has one file, with the keys `a` and `z`.
fn with_one_file(cf: Cf) -> (RocksEngine, tempfile::TempDir) {
    let (engine, dir) = open();
    buffered(&engine, vec![put(cf, "a", "old"), put(cf, "z", "old")]);
    engine.compact_to_last_level(cf, b"a", b"zz");
    (engine, dir)
}

fn files_of(engine: &RocksEngine, cf: Cf) -> Vec<LiveFile> {
    let files = engine.list_files().unwrap().into_iter();
    files.filter(|it| it.column_family_name == cf.name()).collect()
}

fn load(engine: &RocksEngine, cf: Cf, piece: usize) {
    let key = |row: usize| format!("m{:06}", piece * 100 + row);
    let rows = |add: &mut AddRow<'_>| {
        (0..ROWS).try_for_each(|row| add(key(row).as_bytes(), Some(b"loaded")))
    };
    engine.expect_file(cf, &range(&key(0), &key(ROWS)));
    let file = engine.stage_file(cf, engine.build_file(cf, &rows).unwrap()).unwrap();
    engine.ingest_file(&file, None).unwrap();
    engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
}

#[test]
fn a_load_rewrites_the_rows_around_it_once() {
    let orders: [fn(usize) -> usize; 3] =
        [|step| step, |step| PIECES - step, |step| step % 3 * PIECES + step / 3];
    for (cf, piece_at) in layout::BULKY.into_iter().flat_map(|cf| orders.map(|it| (cf, it))) {
        let (engine, _dir) = with_one_file(cf);
        let (mut with_a, mut with_z) = (BTreeSet::new(), BTreeSet::new());
        for step in 0..PIECES {
            load(&engine, cf, piece_at(step));
            let has_z = |file: &LiveFile| file.end_key.as_deref() == Some(b"z");
            with_z.extend(files_of(&engine, cf).into_iter().filter(has_z).map(|it| it.name));
            let has_a = |file: &LiveFile| file.start_key.as_deref() == Some(b"a");
            with_a.extend(files_of(&engine, cf).into_iter().filter(has_a).map(|it| it.name));
        }
        assert_eq!(with_z.len(), 2, "{cf:?}: {with_z:?}");
        assert_eq!(with_a.len(), 2, "{cf:?}: {with_a:?}");
        assert!(files_of(&engine, cf).iter().all(|it| it.level > 0));
        assert_eq!(scan(&*engine.snapshot(), cf, &range("b", "y"), false).len(), PIECES * ROWS);
    }
}

#[test]
fn the_files_of_a_recent_load_can_be_merged() {
    let (engine, _dir) = with_one_file(Cf::Default);
    (0..8).for_each(|piece| load(&engine, Cf::Default, piece));
    assert_eq!(files_of(&engine, Cf::Default).len(), 10);
    engine.compact_to_last_level(Cf::Default, b"a", b"zz");
    assert_eq!(files_of(&engine, Cf::Default).len(), 1);
}
