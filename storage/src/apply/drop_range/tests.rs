//! Tests that a drop has the same effect however the entries around it are batched.
use super::*;
use crate::engine::memory::MemoryEngine;
use crate::engine::{Durability, KvEngine};
use crate::mvcc::keys::{Ordered, versioned};
use troupe_types::command::{TxnCf, TxnChange};
use troupe_types::key::txn_key;
use troupe_types::{Key, Timestamp, WriteCommand};

fn key(number: usize) -> Key {
    txn_key(0, &number.to_be_bytes())
}

fn change(cf: TxnCf, key: Key, value: Option<Bytes>) -> TxnChange {
    TxnChange { cf, key, value, if_present: false }
}

fn put(keys: std::ops::Range<usize>) -> WriteCommand {
    let rows = keys.map(|it| versioned(&key(it), Timestamp(5)));
    let changes = rows.flat_map(|row| {
        [TxnCf::Write, TxnCf::Default].map(|cf| change(cf, row.clone(), Some("v".into())))
    });
    WriteCommand::Txn { changes: changes.collect(), stores_values: true }
}

fn set_lock(number: usize, kind: Option<LockKind>) -> WriteCommand {
    let lock = kind.map(|kind| Lock {
        kind,
        primary: key(number),
        start_ts: Timestamp(7),
        ttl_ms: 1,
        short_value: None,
        expires_at: None,
        for_update_ts: Timestamp::ZERO,
        txn_size: 1,
        min_commit_ts: Timestamp::ZERO,
        use_async_commit: false,
        secondaries: Vec::new(),
        rollbacks: Vec::new(),
        generation: 0,
        locked_with_conflict: false,
        readers_wait_until: Timestamp::ZERO,
        is_shared: false,
    });
    let row = Ordered::of(&key(number)).bytes().clone();
    let changes = vec![change(TxnCf::Lock, row, lock.map(|it| it.encode(&[])))];
    WriteCommand::Txn { changes, stores_values: true }
}

fn drop_keys(from: usize, to: usize) -> WriteCommand {
    WriteCommand::DropRange { range: KeyRange::new(key(from), key(to)) }
}

/// Returns the positions of the rejected commands, the rows left in each of [`Cf::DATA`], and the number
/// of range tombstones.
fn run(commands: &[WriteCommand], per_batch: usize) -> (Vec<usize>, [usize; 3], usize) {
    let (engine, mut replies, mut tombstones) = (MemoryEngine::new(), Vec::new(), 0);
    let base = || engine.snapshot();
    for commands in commands.chunks(per_batch) {
        let mut batch = ApplyBatch::new(&base);
        replies.extend(commands.iter().map(|it| batch.apply(it).unwrap()));
        let batch = batch.finish();
        tombstones +=
            batch.changes.iter().filter(|it| matches!(it, Modify::DeleteRange(..))).count();
        engine.write(batch, Durability::Buffered).unwrap();
    }
    let left =
        Cf::DATA.map(|cf| few_rows(&*base(), cf, &KeyRange::default()).unwrap().unwrap().len());
    (
        (0..replies.len()).filter(|at| replies[*at] == WriteReply::Rejected).collect(),
        left,
        tombstones,
    )
}

#[test]
fn only_a_prewritten_change_in_the_range_stops_a_drop() {
    for end in [9, FEW_ROWS + 9] {
        let commands = [
            put(0..end + 1),
            set_lock(1, Some(LockKind::Put)),
            drop_keys(0, end),
            set_lock(2, Some(LockKind::Pessimistic)),
            set_lock(end, Some(LockKind::Put)),
            set_lock(1, None),
            drop_keys(1, end),
            put(3..4),
        ];
        for per_batch in 1..=commands.len() {
            let (rejected, left, _) = run(&commands, per_batch);
            assert_eq!(
                (rejected, left),
                (vec![2], [3, 2, 3]),
                "{end} rows, batches of {per_batch}"
            );
        }
    }
}

#[test]
fn small_and_repeated_drops_leave_no_range_tombstones() {
    let small = (0..1000).flat_map(|at| [put(at..at + 3), drop_keys(at, at + 3)]);
    assert_eq!(run(&Vec::from_iter(small), 1), (Vec::new(), [0; 3], 0));
    let large = [put(0..2000), drop_keys(0, 2000), drop_keys(0, 2000)];
    assert_eq!(run(&large, 1), (Vec::new(), [0; 3], 2));
}
