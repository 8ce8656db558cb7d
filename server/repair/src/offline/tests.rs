//! Tests which value a locked key is exported with. `scenarios/offline.sh` covers real directories.
use super::rows::Rows;
use super::{Findings, latest};
use troupe_pd_actor::core::rows::SHIFT;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::mvcc::keys::versioned;
use troupe_storage::mvcc::{Lock, WriteRecord};
use troupe_types::key::{encode_ordered, txn_key, txn_range};
use troupe_types::pd::clock::TimestampShift;
use troupe_types::txn::{LockKind, WriteKind};
use troupe_types::{Key, Timestamp, UnixMillis, codec};

fn key(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

fn record(name: &str, kind: WriteKind, start: u64, commit: u64) -> Modify {
    let record: WriteRecord = WriteRecord {
        kind,
        start_ts: Timestamp(start),
        short_value: Some("old".into()),
        expires_at: Some(UnixMillis(900)),
        protects_rollback: false,
        last_change: None,
    };
    Modify::Put(Cf::Write, versioned(&key(name), Timestamp(commit)), record.encode())
}

/// Transaction 10 uses async commit if it has `secondaries`.
fn lock(name: &str, kind: LockKind, primary: &str, secondaries: &[&str]) -> Modify {
    let lock = Lock {
        kind,
        primary: key(primary),
        start_ts: Timestamp(10),
        ttl_ms: 1,
        short_value: Some("new".into()),
        expires_at: Some(UnixMillis(800)),
        for_update_ts: Timestamp::ZERO,
        txn_size: 2,
        min_commit_ts: Timestamp(11),
        use_async_commit: !secondaries.is_empty(),
        secondaries: secondaries.iter().copied().map(key).collect(),
        rollbacks: Vec::new(),
        generation: 0,
        locked_with_conflict: false,
        readers_wait_until: Timestamp::ZERO,
        is_shared: false,
    };
    Modify::Put(Cf::Lock, encode_ordered(&key(name)), lock.encode(&[]))
}

/// Exports the key `a` from a Store that lacks `z`.
fn exported(rows: &[Modify]) -> String {
    let (engine, mut changes) = (MemoryEngine::new(), rows.to_vec());
    changes.extend([record("a", WriteKind::Put, 1, 2), record("a", WriteKind::Put, 3, 4)]);
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
    let rows = Rows { snapshot: engine.snapshot(), held: vec![txn_range(0, b"", b"z")] };
    let (mut problems, mut values) = (Findings::default(), String::new());
    let locked = latest::values(&rows, &txn_range(0, b"a", b"b"), &mut problems, &mut |_, row| {
        values.push_str(std::str::from_utf8(&row.value).unwrap());
        Ok(())
    });
    [values, " locked".repeat(locked.unwrap().count), " unknown".repeat(problems.count)].concat()
}

#[test]
fn expiry_is_exported_as_a_date_when_timestamps_are_ahead() {
    let (engine, range) = (MemoryEngine::new(), txn_range(0, b"", b""));
    let shift = TimestampShift { ms: 500, since: UnixMillis(1) };
    let changes = vec![
        Modify::Put(Cf::Default, SHIFT.into(), codec::encode(&shift).into()),
        record("p", WriteKind::Put, 10, 12),
        lock("a", LockKind::Put, "p", &[]),
    ];
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
    let rows = Rows { snapshot: engine.snapshot(), held: vec![range.clone()] };
    let mut dates = Vec::new();
    let locked = latest::values(&rows, &range, &mut Findings::default(), &mut |_, row| {
        dates.push(row.expires_at.unwrap().get());
        Ok(())
    });
    assert_eq!((dates, locked.unwrap().count), (vec![400, 300], 0));
}

#[test]
fn a_locked_key_follows_its_primary() {
    let (own, commit) = (|kind| lock("a", kind, "p", &[]), || record("p", WriteKind::Put, 10, 12));
    assert_eq!(exported(&[own(LockKind::Put), commit()]), "new");
    assert_eq!(exported(&[own(LockKind::Delete), commit()]), "");
    assert_eq!(exported(&[own(LockKind::Pessimistic), commit()]), "old");
    for primary in [
        lock("p", LockKind::Put, "p", &[]),
        record("p", WriteKind::Rollback, 10, 10),
        record("p", WriteKind::Put, 11, 12),
    ] {
        assert_eq!(exported(&[own(LockKind::Put), primary]), "old locked");
    }
    assert_eq!(exported(&[lock("a", LockKind::Put, "z", &[])]), "old locked unknown");
}

#[test]
fn an_async_commit_counts_once_all_its_keys_are_locked() {
    let put = |name: &str, secondaries: &[&str]| lock(name, LockKind::Put, "a", secondaries);
    assert_eq!(exported(&[put("a", &["b"]), put("b", &["b"])]), "new");
    assert_eq!(exported(&[put("a", &["z", "b"]), record("b", WriteKind::Put, 10, 12)]), "new");
    assert_eq!(exported(&[put("a", &["b", "z"])]), "old locked");
    assert_eq!(exported(&[put("a", &["b"]), put("b", &[])]), "old locked");
    assert_eq!(exported(&[put("a", &["z", "b"]), put("b", &["b"])]), "old locked unknown");
}
