//! Checks forecasts and span boundaries against every short history of a key.
use super::super::super::reclaim::Table;
use super::*;
use crate::engine::memory::MemoryEngine;
use crate::gc::forecast::Fates;
use bytes::Bytes;

/// Returns all histories of four records, each in an engine and as rows.
fn histories() -> impl Iterator<Item = (MemoryEngine, Vec<(Bytes, Bytes)>)> {
    (0..5_u64.pow(4)).map(|number| {
        let change = |step: u32| {
            let ms = 2 + 2 * u64::from(step);
            match number / 5_u64.pow(step) % 5 {
                0 => record(1, WriteKind::Put, ms),
                1 => record(1, WriteKind::Delete, ms),
                2 => record(1, WriteKind::Rollback, ms),
                3 => expiring(1, WriteKind::Put, ms, Some(UnixMillis(ms))),
                _ => expiring(1, WriteKind::Put, ms, Some(UnixMillis(ms + 3))),
            }
        };
        let engine = MemoryEngine::new();
        contract::buffered(&engine, (0..4).map(change).collect());
        let rows = contract::scan(&*engine.snapshot(), Cf::Write, &KeyRange::default(), false);
        (engine, rows)
    })
}

fn removes(engine: &MemoryEngine, range: &KeyRange, ms: u64, row: &Bytes) -> bool {
    let found = gc::find(&*engine.snapshot(), range, at(ms), usize::MAX).unwrap();
    found.garbage.concat().contains(&Modify::Delete(Cf::Write, row.clone()))
}

#[test]
fn a_record_is_garbage_from_the_safe_point_that_was_forecast() {
    for (engine, rows) in histories() {
        let mut fates = Fates::default();
        for (row, value) in &rows {
            let due = fates.of(row, value).due;
            for ms in 1..13 {
                assert_eq!(
                    removes(&engine, &gc::all_records(), ms, row),
                    due <= at(ms),
                    "{rows:?}"
                );
            }
        }
    }
}

/// Returns whether cleaning only `first_span` can uncover a value, wherever a second file begins.
fn uncovers_a_value(first_span: impl Fn(&[Table]) -> KeyRange) -> bool {
    let table = |rows: &[(Bytes, Bytes)]| {
        let (first, last) = (rows[0].0.to_vec(), rows[rows.len() - 1].0.to_vec());
        Table { name: String::new(), level: 6, first, last, bytes: 1, rows: 1, tombstones: 0 }
    };
    (1..4).any(|cut| {
        histories().any(|(engine, rows)| {
            let visible = || gc::visible_rows(&*engine.snapshot(), &KeyRange::txn_space(), at(20));
            let before = visible().unwrap();
            let span = first_span(&[table(&rows[..cut]), table(&rows[cut..])]);
            let found = gc::find(&*engine.snapshot(), &span, at(20), usize::MAX).unwrap();
            contract::buffered(&engine, found.garbage.concat());
            visible().unwrap() != before
        })
    })
}

#[test]
fn a_delete_outlives_what_it_hides_in_the_next_file() {
    assert!(!uncovers_a_value(|tables| spans::divide(tables, 1).remove(0).range));
    let at_the_file = |tables: &[Table]| KeyRange::new(Bytes::new(), tables[1].first.clone());
    assert!(uncovers_a_value(at_the_file), "the model notices a span that divides a key");
}
