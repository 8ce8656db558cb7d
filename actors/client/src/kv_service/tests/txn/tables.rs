//! Table-driven tests of the pure logic of the coordinator and the lock resolver.
use crate::transactions::coordinator::core::buffer::{Occupied, WriteBuffer};
use crate::transactions::coordinator::core::lock_wait::LockWaitBudget;
use crate::transactions::coordinator::core::plan::{Plan, ttl_ms, wait_limit_ms};
use crate::transactions::coordinator::core::read_set::{RangeRead, ReadSet, SnapshotReads};
use crate::transactions::resolver::core::outcome::{
    Secondaries, StatusVerdict, TxnOutcome, interpret_status, is_expired, resolve_command,
};
use bytes::Bytes;
use std::time::Duration;
use troupe_types::txn::command::StatusAction;
use troupe_types::txn::eval::{holds, sum};
use troupe_types::txn::session::{Comparison, Condition};
use troupe_types::txn::{Assertion, LockInfo, LockKind, MutationOp, TxnCommand, TxnRow, TxnStatus};
use troupe_types::{Key, KeyRange, Moment, Timestamp};

fn row(key: &'static str, text: &'static str) -> TxnRow {
    let (key, value) = (Key::from(key), Bytes::from(text));
    TxnRow { key, value, commit_ts: Timestamp(7), expires_at: None }
}

#[test]
fn buffered_writes_overlay_committed_rows() {
    let mut buffer = WriteBuffer::default();
    buffer.delete(Key::from("b"));
    buffer.put(Key::from("c"), Bytes::from("mine"), None);
    buffer.put(Key::from("z"), Bytes::from("outside"), None);
    let range = KeyRange::new(&b"a"[..], &b"d"[..]);
    let committed = [row("b", "1"), row("a", "1")].map(|row| (row.key.clone(), row)).into();
    let seen: Vec<TxnRow> = buffer.overlay(committed, &range, true).collect();
    let keys: Vec<&[u8]> = seen.iter().map(|row| row.key.as_ref()).collect();
    assert_eq!(keys, [b"c", b"a"]);
    assert_eq!(seen[0].commit_ts, Timestamp::ZERO);
}

#[test]
fn the_mutation_for_an_insert_depends_on_other_writes_to_its_key() {
    let mut buffer = WriteBuffer::default();
    for key in ["a", "b"] {
        buffer.insert(Key::from(key), Bytes::from("1"), None).unwrap();
    }
    assert_eq!(buffer.insert(Key::from("a"), Bytes::new(), None), Err(Occupied));
    buffer.delete(Key::from("b"));
    buffer.delete(Key::from("c"));
    buffer.insert(Key::from("c"), Bytes::from("1"), None).unwrap();
    let mutations = buffer.mutations(&|_| false, false);
    assert!(matches!(mutations[0].op, MutationOp::Insert { .. }));
    assert_eq!(mutations[1].op, MutationOp::Lock, "it must stay absent until the commit");
    assert_eq!(mutations[1].assertion, Assertion::NotExist);
    assert!(matches!(mutations[2].op, MutationOp::Put { .. }), "deleted by the same transaction");
    let plan = Plan::new(mutations, None).unwrap();
    assert_eq!(plan.primary, Key::from("a"));
    assert_eq!(plan.secondaries(), [Key::from("b"), Key::from("c")]);
}

#[test]
fn conditions_on_absent_keys_and_numbers() {
    let is = |condition: Condition, row: Option<&TxnRow>| holds(&condition, row);
    assert_eq!(is(Condition::Value(Comparison::Ne, Bytes::new()), None), Ok(true));
    assert_eq!(is(Condition::Value(Comparison::Eq, Bytes::new()), None), Ok(false));
    assert_eq!(is(Condition::Version(Comparison::Eq, Timestamp::ZERO), None), Ok(true));
    assert_eq!(is(Condition::Int(Comparison::Gt, 9), Some(&row("a", "10"))), Ok(true));
    assert!(is(Condition::Int(Comparison::Gt, 9), Some(&row("a", "ten"))).is_err());
    assert_eq!(sum(Some(&row("a", "-3")), 5), Ok(Bytes::from("2")));
    assert!(sum(Some(&row("a", "9223372036854775807")), 1).is_err());
}

#[test]
fn secondaries_decide_together() {
    let all = |parts: &[(usize, u64)]| {
        parts.iter().fold(Secondaries::none(Timestamp(5)), |all, (asked, commit_ts)| {
            all.and(*asked, &[], Timestamp(*commit_ts))
        })
    };
    assert_eq!(all(&[(0, 0)]), Secondaries::Locked(Timestamp(5)));
    assert_eq!(all(&[(1, 0)]), Secondaries::Decided(Timestamp::ZERO));
    assert_eq!(all(&[(0, 0), (1, 9)]), Secondaries::Decided(Timestamp(9)));
}

#[test]
fn lock_ttl_scales_with_size_and_the_younger_transaction_yields() {
    assert_eq!([0, 1 << 20, 64 << 20].map(ttl_ms), [3_000, 6_000, 20_000]);
    assert_eq!(wait_limit_ms(Timestamp(9), Timestamp(3), 1_000, true), 60);
    assert_eq!(wait_limit_ms(Timestamp(3), Timestamp(9), 1_000, true), 1_000);
    assert_eq!(wait_limit_ms(Timestamp(9), Timestamp(3), 1_000, false), 1_000);
}

#[test]
fn a_read_set_names_the_key_that_differs() {
    let rows = |pairs: &[(&'static str, u64)]| {
        pairs.iter().map(|(key, ts)| (Key::from(*key), Timestamp(*ts))).collect::<Vec<_>>()
    };
    let read = rows(&[("a", 1), ("c", 1)]);
    assert_eq!(ReadSet::difference(&read, &read), None);
    let phantom = rows(&[("a", 1), ("b", 2), ("c", 1)]);
    assert_eq!(ReadSet::difference(&read, &phantom), Some(Key::from("b")));
    assert_eq!(ReadSet::difference(&read, &read[..1]), Some(Key::from("c")));
}

fn lock_of(start_ms: u64, ttl_ms: u64) -> LockInfo {
    LockInfo {
        key: Key::from("p"),
        primary: Key::from("p"),
        start_ts: Timestamp::compose(start_ms, 0),
        kind: LockKind::Put,
        ttl_ms,
        txn_size: 2,
        for_update_ts: Timestamp::ZERO,
        min_commit_ts: Timestamp::compose(start_ms, 9),
        use_async_commit: true,
        secondaries: vec![Key::from("s")],
    }
}

/// Storage uses the same rule: a lock is still alive in the millisecond in which its TTL runs out.
#[test]
fn a_lock_expires_only_after_its_last_millisecond() {
    let lock = lock_of(1_000, 500);
    for (now_ms, expected) in [(1_499, false), (1_500, false), (1_501, true)] {
        assert_eq!(is_expired(&lock, Timestamp::compose(now_ms, 7)), expected, "at {now_ms}");
    }
    assert!(is_expired(&lock_of(1_000, 0), Timestamp::compose(1_000, 0)), "a TTL of 0 is expired");
}

/// Any lock of the transaction triggers the check of its secondaries, even one that was still
/// pessimistic when the coordinator died: the other locks may never be encountered.
#[test]
fn the_secondaries_decide_an_expired_asynchronous_commit() {
    let alive =
        |lock: LockInfo| TxnStatus::Alive { lock: Box::new(lock), action: StatusAction::None };
    let ask = StatusVerdict::CheckSecondaries {
        keys: vec![Key::from("s")],
        min_commit_ts: Timestamp::compose(1_000, 9),
    };
    let status = alive(lock_of(1_000, 500));
    assert_eq!(interpret_status(&status, Timestamp::compose(1_501, 0)), ask);
    assert_eq!(
        interpret_status(&status, Timestamp::compose(1_500, 0)),
        StatusVerdict::TxnOutcome(TxnOutcome::Alive)
    );
    let ordinary = LockInfo { use_async_commit: false, ..lock_of(1_000, 500) };
    let alive_yet = interpret_status(&alive(ordinary), Timestamp::compose(1_501, 0));
    assert_eq!(
        alive_yet,
        StatusVerdict::TxnOutcome(TxnOutcome::Alive),
        "its Region would have rolled it back"
    );
    // The lock that triggered the check is then released.
    let met = LockInfo { kind: LockKind::Pessimistic, ..lock_of(1_000, 500) };
    let ended = resolve_command(&met, TxnOutcome::RolledBack);
    assert!(matches!(ended, Some(TxnCommand::PessimisticRollback { .. })), "{ended:?}");
}

#[test]
fn snapshot_reads_merge_adjacent_and_overlapping_ranges() {
    let mut seen = SnapshotReads::default();
    seen.add_key(&Key::from("m"));
    seen.add(KeyRange::new(&b"b"[..], &b"d"[..]));
    seen.add(KeyRange::new(&b"d"[..], &b"f"[..]));
    seen.add(KeyRange::new(&b"a"[..], &b"b\0"[..]));
    let known = |key: &'static str| seen.contains(&Key::from(key));
    assert!(["a", "b", "c", "d", "e", "m"].into_iter().all(known));
    assert!(!["", "f", "l", "m0", "z"].into_iter().any(known));
}

#[test]
fn snapshot_reads_stay_bounded_without_false_negatives() {
    let mut seen = SnapshotReads::default();
    let key = |i: u32| Key::from(format!("{i:01000}"));
    (0..5_000).map(|i| key(i * 2)).for_each(|key| seen.add_key(&key));
    assert!((0..5_000).all(|i| seen.contains(&key(i * 2))));
    let never_read = (0..5_000).filter(|i| !seen.contains(&key(i * 2 + 1))).count();
    assert!((100..4_999).contains(&never_read), "{never_read} of 5000 are known to be unread");
    assert!(!seen.contains(&key(10_000)));
}

#[test]
fn repeated_and_undone_reads_use_no_memory() {
    let mut reads = ReadSet::default();
    let range = |end: &'static str| RangeRead {
        range: KeyRange::new(&b"a"[..], end.as_bytes()),
        rows: vec![(Key::from("a"), Timestamp(7))],
    };
    reads.record_point(Key::from("k"), Some(&row("k", "1")));
    reads.record_range(range("c"));
    let before = reads.bytes();
    reads.set_savepoint();
    reads.record_point(Key::from("k"), Some(&row("k", "1")));
    reads.record_range(range("c"));
    assert_eq!(reads.bytes(), before);
    reads.record_point(Key::from("k"), None);
    reads.record_range(range("d"));
    assert!(reads.bytes() > before);
    reads.undo();
    assert_eq!((reads.bytes(), reads.points().count(), reads.ranges().count()), (before, 1, 1));
}

#[test]
fn a_lock_wait_ends_even_if_each_holder_has_just_committed() {
    let (early, end) = (Moment(1), Moment(9));
    let mut budget = LockWaitBudget::new(Some(0), end, Timestamp::ZERO);
    let (one, other) = (lock_of(1, 500), LockInfo { key: Key::from("q"), ..lock_of(1, 500) });
    assert!(!budget.record_lock(&one, true, early) && !budget.record_lock(&one, false, early));
    // Both keys may have been left locked by dead transactions.
    assert!(!budget.record_lock(&one, false, end) && !budget.record_lock(&other, false, end));
    assert!(budget.record_lock(&lock_of(2, 500), false, end));
    assert!(LockWaitBudget::new(Some(0), end, Timestamp::ZERO).record_lock(&one, true, end));
}

/// Regression: hundreds of waiters for a contended key each resent their request every second.
#[test]
fn a_waiter_in_a_moving_queue_polls_less_often() {
    let mut budget = LockWaitBudget::new(Some(60_000), Moment(0), Timestamp(5));
    let held_since =
        |ts| LockInfo { start_ts: Timestamp(1), for_update_ts: Timestamp(ts), ..lock_of(1, 500) };
    let mut wait_after = |ts| {
        budget.record_lock(&held_since(ts), true, Moment(1));
        budget.max_request_wait()
    };
    let (short, long) = (Duration::from_secs(1), Duration::from_secs(3));
    assert_eq!([4, 6, 6, 8].map(&mut wait_after), [short, long, short, long]);
}

/// Regression: 4,096 conditions on six megabytes of zeros kept an HTTP worker parsing for a minute.
#[test]
fn a_long_value_is_not_an_integer() {
    let padded = |width| TxnRow { value: format!("{:0width$}", 7).into(), ..row("a", "") };
    assert_eq!(sum(Some(&padded(64)), 1).unwrap(), "8");
    assert!(sum(Some(&padded(65)), 1).is_err());
}
