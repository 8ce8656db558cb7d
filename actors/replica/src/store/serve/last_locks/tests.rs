//! Tests of the scan for a Store's old locks.
use super::*;
use crate::txn_scheduler::tests::new_lock;
use std::cell::Cell;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::mvcc::scan::MAX_SKIPPED;
use troupe_types::key::encode_ordered;
use troupe_types::txn::LockKind;

#[test]
fn a_scan_past_young_locks_ends_once_nobody_waits() {
    let lock = |number: u64, start_ts| {
        let key = [&KeyRange::txn_space().start[..], &number.to_be_bytes()[..]].concat();
        let lock = new_lock(LockKind::Put, Timestamp(start_ts), Timestamp::ZERO);
        Modify::Put(Cf::Lock, encode_ordered(&key), lock.encode(&[]))
    };
    let young = (0..=MAX_SKIPPED).map(|number| lock(number, 9));
    let changes = young.chain([lock(MAX_SKIPPED + 1, 1)]).collect();
    let engine = MemoryEngine::new();
    engine.write(WriteBatch { changes }, Durability::Buffered).unwrap();
    let snapshot = engine.snapshot();

    let found = first_locks(&*snapshot, Timestamp(5), || true).unwrap().unwrap();
    assert_eq!(found.iter().map(|it| it.start_ts).collect::<Vec<_>>(), [Timestamp(1)]);

    let waits = Cell::new(true);
    assert_eq!(first_locks(&*snapshot, Timestamp(5), || waits.replace(false)).unwrap(), None);
}
