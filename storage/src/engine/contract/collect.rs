//! The garbage collection contract: reads at or above the safe point are unaffected.
use super::*;

/// One step of a history over a few keys: a commit and the actions that follow it.
#[derive(Clone, Debug)]
struct HistoryStep {
    key: u8,
    kind: WriteKind,
    is_long: bool,
    expires_in: Option<u64>,
    /// Sets `protects_rollback` on the record written this many steps earlier.
    mark: Option<usize>,
    /// Random input for the [`Perturb`] hook.
    perturb: u64,
    /// Runs garbage collection with the safe point at this percentage of the history so far.
    collect_at: Option<u64>,
}

fn history_step_strategy() -> impl Strategy<Value = HistoryStep> {
    let kind = prop::sample::select(vec![
        WriteKind::Put,
        WriteKind::Put,
        WriteKind::Delete,
        WriteKind::Lock,
        WriteKind::Rollback,
    ]);
    let expires_in = prop::option::weighted(0.2, 1_u64..30);
    let collect_at = prop::option::weighted(0.2, 0_u64..100);
    let mark = prop::option::weighted(0.3, 0_usize..8);
    (0_u8..4, kind, any::<bool>(), expires_in, mark, any::<u64>(), collect_at).prop_map(
        |(key, kind, is_long, expires_in, mark, perturb, collect_at)| HistoryStep {
            key,
            kind,
            is_long: is_long && kind == WriteKind::Put,
            expires_in: expires_in.filter(|_| kind == WriteKind::Put),
            mark,
            perturb,
            collect_at,
        },
    )
}

/// Asserts that every long value referenced by a record exists, even if the record is invisible.
fn assert_no_value_is_missing(snapshot: &dyn KvSnapshot) {
    for (row, stored) in scan(snapshot, Cf::Write, &KeyRange::prefix(b"x"), false) {
        let record = WriteRecord::decode(&stored).unwrap();
        if record.kind == WriteKind::Put && record.short_value.is_none() {
            let mut at = row[..row.len() - 8].to_vec();
            at.extend_from_slice(&(!record.start_ts.get()).to_be_bytes());
            assert!(snapshot.get(Cf::Default, &at).unwrap().is_some(), "{record:?}");
        }
    }
}

fn versioned(key: u8, ts: Timestamp) -> Bytes {
    let mut row = encode_ordered(&txn_key(0, &[key])).to_vec();
    row.extend_from_slice(&(!ts.get()).to_be_bytes());
    row.into()
}

/// A minimal MVCC reader. Returns the value of `key` at `ts`.
fn read_at(snapshot: &dyn KvSnapshot, key: u8, ts: Timestamp) -> Option<Bytes> {
    let end = versioned(key, Timestamp::ZERO);
    let rows = scan(snapshot, Cf::Write, &KeyRange::new(versioned(key, ts), end), false);
    let record = rows
        .iter()
        .map(|(_, value)| WriteRecord::decode(value).unwrap())
        .find(|record| matches!(record.kind, WriteKind::Put | WriteKind::Delete))?;
    let has_ended = record.expires_at.is_some_and(|end| end.get() <= ts.physical_ms());
    if record.kind == WriteKind::Delete || has_ended {
        return None;
    }
    record.short_value.or_else(|| {
        let value = snapshot.get(Cf::Default, &versioned(key, record.start_ts)).unwrap();
        Some(value.expect("the value of a readable record exists"))
    })
}

/// A lagging replica may garbage-collect a record before applying a rollback mark to it.
pub(crate) fn a_mark_never_resurrects_a_collected_record(engine: &dyn KvEngine) {
    let at = |ms| Timestamp::compose(ms, 0);
    let record = |kind, start: u64| WriteRecord {
        kind,
        start_ts: at(start),
        short_value: (kind == WriteKind::Put).then(|| "v".into()),
        expires_at: None,
        protects_rollback: false,
        last_change: None,
    };
    let put = |row_at, record: &WriteRecord| {
        Modify::Put(Cf::Write, versioned(1, at(row_at)), record.encode())
    };
    let (old, end) = (record(WriteKind::Put, 9), record(WriteKind::Delete, 19));
    buffered(engine, vec![put(10, &old), put(20, &end)]);
    let marked = WriteRecord { protects_rollback: true, ..old };
    let mark = || vec![Modify::ReplaceRecord(versioned(1, at(10)), marked.encode())];
    buffered(engine, mark());
    let rows =
        |snapshot: &dyn KvSnapshot| scan(snapshot, Cf::Write, &KeyRange::prefix(b"x"), false);
    assert_eq!(rows(&*engine.snapshot())[1].1, marked.encode(), "an existing record is marked");
    engine.make_durable().unwrap();
    engine.set_gc_safe_point(at(30));
    while engine.collect_garbage().unwrap().has_more {}
    assert_eq!(rows(&*engine.snapshot()), []);
    buffered(engine, mark());
    assert_eq!(rows(&*engine.snapshot()), []);
    assert_eq!(read_at(&*engine.snapshot(), 1, at(40)), None);
    // Earlier changes in the same batch are taken into account.
    let row = versioned(1, at(10));
    let both = [vec![put(10, &old_put())], mark(), vec![Modify::Delete(Cf::Write, row)], mark()];
    buffered(engine, both.concat());
    assert_eq!(rows(&*engine.snapshot()), []);
}

fn old_put() -> WriteRecord {
    WriteRecord {
        kind: WriteKind::Put,
        start_ts: Timestamp(9),
        short_value: Some("v".into()),
        expires_at: None,
        protects_rollback: false,
        last_change: None,
    }
}

/// Bug B21 in other systems: a filter that saw only some of a key's records dropped a live value.
pub(crate) fn garbage_collection_never_drops_a_live_value(engine: &dyn KvEngine) {
    assert_gc_preserves_reads(engine, 32, &|_, _| {});
}

/// Perturbs the engine. Takes a random number and a function that maps random numbers to row keys.
pub(crate) type Perturb<'a> = &'a dyn Fn(u64, &dyn Fn(u64) -> Bytes);

/// Runs random histories on `engine` and on a reference engine without garbage collection, and
/// checks that reads at or above the safe point agree. Calls `perturb` after each commit.
pub(crate) fn assert_gc_preserves_reads(engine: &dyn KvEngine, cases: u32, perturb: Perturb<'_>) {
    let config = ProptestConfig { cases, failure_persistence: None, ..Default::default() };
    // The safe point never moves back, so each case uses later timestamps than the previous one.
    let begin = Cell::new(1_u64);
    proptest!(config, |(moves in prop::collection::vec(history_step_strategy(), 1..40))| {
        let base = begin.get();
        begin.set(base + 1000);
        let twin = MemoryEngine::new();
        let mut safe_point = Timestamp::ZERO;
        let everything = range("", "");
        buffered(engine, Cf::ALL.map(|cf| Modify::DeleteRange(cf, everything.clone())).to_vec());
        let mut records: Vec<(Bytes, WriteRecord)> = Vec::new();
        for (i, moved) in (0_u64..).zip(&moves) {
            let start_ts = Timestamp::compose(base + 2 * i, 0);
            let commit_ts = match moved.kind {
                WriteKind::Rollback => start_ts,
                WriteKind::Put | WriteKind::Delete | WriteKind::Lock => {
                    Timestamp::compose(base + 2 * i + 1, 0)
                }
            };
            let is_short = moved.kind == WriteKind::Put && !moved.is_long;
            let value = Bytes::from(format!("{i}"));
            let record = WriteRecord {
                kind: moved.kind,
                start_ts,
                short_value: is_short.then(|| value.clone()),
                expires_at: moved.expires_in.map(|ms| UnixMillis(commit_ts.physical_ms() + ms)),
                protects_rollback: false,
                last_change: None,
            };
            let row = versioned(moved.key, commit_ts);
            let mut changes = vec![Modify::Put(Cf::Write, row.clone(), record.encode())];
            records.push((row, record));
            if moved.is_long {
                changes.push(Modify::Put(Cf::Default, versioned(moved.key, start_ts), value));
            }
            if let Some((row, record)) = moved.mark.and_then(|back| records.iter().rev().nth(back))
                && record.kind != WriteKind::Rollback
            {
                let marked = WriteRecord { protects_rollback: true, ..record.clone() };
                changes.push(Modify::ReplaceRecord(row.clone(), marked.encode()));
            }
            buffered(&twin, changes.clone());
            buffered(engine, changes);
            let some_row = |random: u64| {
                let at = Timestamp::compose(base + random % (2 * i + 2), 0);
                versioned(u8::try_from(random / 7 % 4).unwrap(), at)
            };
            perturb(moved.perturb, &some_row);
            assert_no_value_is_missing(&*engine.snapshot());
            if let Some(percent) = moved.collect_at {
                engine.make_durable().unwrap();
                let reached = Timestamp::compose(base + 2 * i * percent / 100, 0);
                safe_point = safe_point.max(reached);
                engine.set_gc_safe_point(safe_point);
                while engine.collect_garbage().unwrap().has_more {}
            }
        }
        let (now, expected) = (engine.snapshot(), twin.snapshot());
        assert_no_value_is_missing(&*now);
        let last = base + 2 * moves.len() as u64 + 40;
        for at in safe_point.physical_ms().max(base)..last {
            for key in 0..4 {
                let at = Timestamp::compose(at, 0);
                prop_assert_eq!(read_at(&*now, key, at), read_at(&*expected, key, at));
            }
        }
        let all = KeyRange::prefix(b"x");
        let visible = |snapshot: &dyn KvSnapshot| visible_rows(snapshot, &all, safe_point).unwrap();
        prop_assert_eq!(visible(&*now), visible(&*expected));
    });
}
