//! The survey contract: estimates follow the live data, and split keys divide it evenly.
use super::*;
use crate::engine::RangeSize;
use crate::mvcc::keys;
use troupe_types::Key;
use troupe_types::key::raw_key;

/// Enough rows that RocksDB has to extrapolate.
const ROWS: u64 = 12_000;
const VALUE_BYTES: u64 = 1000;

fn key(n: u64) -> Key {
    raw_key(0, format!("a/prefix/that/all/keys/share/{n:08}").as_bytes())
}

/// Writes values that compress to about a quarter.
fn fill(engine: &dyn KvEngine, rows: impl Iterator<Item = (u64, Key)>) {
    let value = |n: u64| -> Bytes {
        let words =
            (0..VALUE_BYTES / 8).map(|i| (n * 32 + i % 32).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        words.flat_map(u64::to_be_bytes).collect::<Vec<_>>().into()
    };
    buffered(engine, rows.map(|(n, key)| Modify::Put(Cf::Default, key, value(n))).collect());
}

#[track_caller]
fn assert_holds(engine: &dyn KvEngine, range: &KeyRange, rows: u64) {
    let bytes = rows * (VALUE_BYTES + key(0).len() as u64);
    let is_near = |found: u64, expected: u64| found.abs_diff(expected) <= expected / 7;
    for size in [engine.survey(range), engine.survey_roughly(range)].map(|it| it.unwrap().size()) {
        assert!(is_near(size.keys, rows) && is_near(size.bytes, bytes), "{size:?} for {rows} rows");
    }
}

pub(crate) fn a_survey_follows_writes_and_deletes(engine: &dyn KvEngine) {
    let all = KeyRange::raw_space();
    assert_holds(engine, &all, 0);
    fill(engine, (0..ROWS).map(|n| (n, key(n))));
    assert_holds(engine, &all, ROWS);
    engine.make_durable().unwrap();
    assert_holds(engine, &all, ROWS);
    assert_holds(engine, &KeyRange::new(key(1000), key(9000)), 8000);

    // Unflushed rows in one spot, which the files know nothing about.
    let spot = KeyRange::new(key(11_000), key(11_001));
    fill(engine, (0..5000_u64).map(|n| (n, [&spot.start[..], &n.to_be_bytes()].concat().into())));
    assert_holds(engine, &all, ROWS + 5000);

    let rest = KeyRange::new(key(6000), all.end.clone());
    buffered(engine, vec![Modify::DeleteRange(Cf::Default, rest)]);
    assert_holds(engine, &all, 6000);
    let delete = |n| Modify::Delete(Cf::Default, key(n));
    buffered(engine, (0..6000).filter(|n| n % 3 > 0).map(delete).collect());
    assert_holds(engine, &all, 2000);
    buffered(engine, (0..6000).step_by(3).map(delete).collect());
    assert_holds(engine, &all, 0);
    assert!(engine.survey(&all).unwrap().split_keys(2, |size| size.bytes).is_empty());
}

pub(crate) fn split_keys_make_similar_parts(engine: &dyn KvEngine) {
    // Each flush covers the whole range, so that files overlap.
    for round in 0..3 {
        fill(engine, (round..ROWS).step_by(3).map(|n| (n, key(n))));
        engine.make_durable().unwrap();
    }
    let survey = engine.survey(&KeyRange::raw_space()).unwrap();
    assert!(survey.pieces.len() < 500, "{} pieces", survey.pieces.len());
    let found = survey.split_keys(4, |size| size.bytes);
    assert_eq!(found.len(), 3);
    for (found, quarter) in found.iter().zip(1..) {
        let exact = ROWS * quarter / 4;
        assert!((key(exact * 6 / 7)..key(exact * 8 / 7)).contains(found), "{found:?}");
    }
}

/// Commits a put with a long value, or a delete.
fn commit(engine: &dyn KvEngine, name: &str, ts: u64, kind: WriteKind) {
    let (key, start_ts) = (txn_key(0, name.as_bytes()), Timestamp(ts - 1));
    let record = WriteRecord {
        kind,
        start_ts,
        short_value: None,
        expires_at: None,
        protects_rollback: false,
        last_change: None,
    };
    let record = Modify::Put(Cf::Write, keys::versioned(&key, Timestamp(ts)), record.encode());
    let value = Modify::Put(Cf::Default, keys::versioned(&key, start_ts), vec![7; 1000].into());
    buffered(
        engine,
        [record].into_iter().chain((kind == WriteKind::Put).then_some(value)).collect(),
    );
}

pub(crate) fn a_survey_keeps_versions_together_until_they_are_collected(engine: &dyn KvEngine) {
    let survey = || engine.survey(&KeyRange::txn_space()).unwrap();
    (1..=50).for_each(|n| commit(engine, "hot", 2 * n, WriteKind::Put));
    assert!(survey().size().bytes > 50_000);
    assert!(survey().split_keys(8, |size| size.bytes).is_empty());

    commit(engine, "a", 2, WriteKind::Put);
    commit(engine, "z", 2, WriteKind::Put);
    commit(engine, "z", 4, WriteKind::Lock);
    assert_eq!((survey().size().keys, survey().size().old_versions), (3, 50));
    let boundaries = [txn_key(0, b"hot"), txn_key(0, b"z")];
    assert_eq!(survey().split_keys(8, |size| size.bytes), boundaries);

    let before = survey().size();
    assert_eq!(before.deleted_bytes, 0);
    ["a", "hot", "z"].iter().for_each(|name| commit(engine, name, 200, WriteKind::Delete));
    assert_eq!((survey().size().keys, survey().size().old_versions), (0, 56));
    assert!(survey().size().bytes - survey().size().deleted_bytes < before.bytes);
    engine.set_gc_safe_point(Timestamp(300));
    while engine.collect_garbage().unwrap().has_more {}
    assert_eq!(survey().size(), RangeSize::default());
}
