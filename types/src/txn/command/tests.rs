//! Tests which commands a Store accepts when low on disk space.
use super::*;
use crate::key::{COORDINATOR_KEYSPACE, txn_key};
use crate::txn::{Assertion, PessimisticAction};
use bytes::Bytes;

fn flush(op: MutationOp) -> TxnCommand {
    flush_at("k".into(), op)
}

fn flush_at(key: Key, op: MutationOp) -> TxnCommand {
    let (assertion, pessimistic) = (Assertion::None, PessimisticAction::Skip);
    let mutation = Mutation { key, op, assertion, pessimistic };
    TxnCommand::Flush {
        mutations: vec![mutation],
        primary: "k".into(),
        start_ts: Timestamp(5),
        lock_ttl_ms: 3000,
        generation: 1,
    }
}

/// Regression test: puts with empty values and keys of up to 8 KiB kept filling a nearly full disk.
#[test]
fn an_empty_value_is_stored_too() {
    let value = Bytes::new;
    let table = [
        (MutationOp::Put { value: value(), expires_at: None }, true),
        (MutationOp::Insert { value: value(), expires_at: None }, true),
        (MutationOp::Delete, false),
        (MutationOp::Lock, false),
        (MutationOp::CheckNotExists, false),
    ];
    for (op, stores) in table {
        assert_eq!(flush(op.clone()).stores_values(), stores, "{op:?}");
    }
    let rollback = TxnCommand::Rollback { keys: vec!["k".into()], start_ts: Timestamp(5) };
    assert!(!rollback.stores_values());
}

/// Regression test: with all disks nearly full, leases could not be kept alive, so every leased key
/// was deleted.
#[test]
fn leases_can_be_kept_alive_when_low_on_space() {
    let put = MutationOp::Put { value: "ttl".into(), expires_at: None };
    let insert = MutationOp::Insert { value: "ttl".into(), expires_at: None };
    let lease = |keyspace| txn_key(keyspace, b"lease/id/7");
    let table = [
        (lease(COORDINATOR_KEYSPACE), put.clone(), false),
        (lease(COORDINATOR_KEYSPACE), insert, true),
        (lease(0), put.clone(), true),
        (txn_key(COORDINATOR_KEYSPACE, b"leased/7/k"), put, true),
    ];
    for (key, op, stores) in table {
        assert_eq!(flush_at(key.clone(), op.clone()).stores_values(), stores, "{key:?} {op:?}");
    }
}
