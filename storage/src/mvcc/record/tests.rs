//! Tests that the encoding of locks and commit records is stable and that decoding never panics.
use super::*;
use proptest::prelude::*;

fn lock() -> Lock {
    Lock {
        kind: LockKind::Put,
        primary: "p".into(),
        start_ts: Timestamp(5),
        ttl_ms: 3,
        short_value: Some("v".into()),
        expires_at: Some(UnixMillis(9)),
        for_update_ts: Timestamp(6),
        txn_size: 2,
        min_commit_ts: Timestamp(7),
        use_async_commit: true,
        secondaries: vec!["s".into()],
        rollbacks: vec![Timestamp(8)],
        generation: 1,
        locked_with_conflict: false,
        is_shared: false,
        readers_wait_until: Timestamp(4),
    }
}

fn record() -> WriteRecord {
    WriteRecord {
        kind: WriteKind::Lock,
        start_ts: Timestamp(5),
        short_value: Some("v".into()),
        expires_at: None,
        protects_rollback: true,
        last_change: Some(LastChange { commit_ts: Timestamp(4), distance: 2 }),
    }
}

#[test]
fn the_lock_encoding_is_stable() {
    let bytes = [2, 0, 1, b'p', 5, 3, 1, 1, b'v', 1, 9, 6, 2, 7, 1, 1, 1, b's', 1, 8, 1, 0, 4];
    assert_eq!(lock().encode(&[]), bytes[..]);
    assert_eq!(Lock::decode(&bytes).unwrap(), lock());
}

#[test]
fn the_commit_record_encoding_is_stable() {
    let bytes = [2, 2, 5, 1, 1, b'v', 0, 1, 1, 4, 2];
    assert_eq!(record().encode(), bytes[..]);
    assert_eq!(WriteRecord::decode(&bytes).unwrap(), record());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// Decoding never panics, either on random bytes or on a valid encoding with one byte changed.
    #[test]
    fn decoding_a_lock_or_record_never_panics(
        bytes in prop::collection::vec(any::<u8>(), 0..64), at in any::<usize>(), to in any::<u8>(),
    ) {
        for mut stored in [bytes, lock().encode(&[]).to_vec(), record().encode().to_vec()] {
            if !stored.is_empty() {
                let at = at % stored.len();
                stored[at] = to;
            }
            if let Ok(lock) = Lock::decode(&stored) {
                prop_assert_eq!(Lock::decode(&lock.encode(&[])).unwrap(), lock);
            }
            if let Ok(record) = WriteRecord::decode(&stored) {
                prop_assert_eq!(WriteRecord::decode(&record.encode()).unwrap(), record);
            }
        }
    }
}
