//! Tests of applying published locks to the reply to a read.
use super::txn::{BlockingLocks, Page};
use bytes::Bytes;
use troupe_types::key::{successor, txn_key};
use troupe_types::request::RegionReply;
use troupe_types::txn::{LockInfo, LockKind, ReadView, TxnRow, TxnValue};
use troupe_types::{Key, KeyRange, ReadCommand, ReadReply, Timestamp};

fn key(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

pub(super) fn lock(name: &str) -> LockInfo {
    LockInfo {
        key: key(name),
        primary: key(name),
        start_ts: Timestamp(5),
        kind: LockKind::Put,
        ttl_ms: 3000,
        txn_size: 1,
        for_update_ts: Timestamp(0),
        min_commit_ts: Timestamp(0),
        use_async_commit: true,
        secondaries: Vec::new(),
    }
}

fn page(names: &[&str], rest: Option<KeyRange>) -> Page {
    let row = |name: &&str| TxnRow {
        key: key(name),
        value: Bytes::new(),
        commit_ts: Timestamp(1),
        expires_at: None,
    };
    Page { rows: names.iter().map(row).collect(), rest, lock: None }
}

fn range(start: &str, end: &str) -> KeyRange {
    KeyRange::new(key(start), key(end))
}

fn names(page: &Page) -> Vec<Key> {
    page.rows.iter().map(|row| row.key.clone()).collect()
}

#[test]
fn a_page_is_truncated_at_a_published_lock() {
    let cut = page(&["b", "c", "d"], None).cut(&range("a", "z"), false, lock("c"));
    assert_eq!(names(&cut), [key("b")]);
    assert_eq!((cut.rest, cut.lock.unwrap().key), (Some(range("c", "z")), key("c")));
    // Between rows.
    let cut = page(&["b", "d"], Some(range("e", "z"))).cut(&range("a", "z"), false, lock("c"));
    assert_eq!((names(&cut), cut.rest), (vec![key("b")], Some(range("c", "z"))));
}

#[test]
fn a_page_that_ends_before_the_lock_is_unchanged() {
    let whole = page(&["b", "c"], Some(range("d", "z")));
    assert_eq!(
        page(&["b", "c"], Some(range("d", "z"))).cut(&range("a", "z"), false, lock("d")),
        whole
    );
    let whole = page(&["y", "x"], Some(range("a", "x")));
    assert_eq!(
        page(&["y", "x"], Some(range("a", "x"))).cut(&range("a", "z"), true, lock("w")),
        whole
    );
}

#[test]
fn a_reverse_page_is_truncated_in_scan_order() {
    let cut = page(&["y", "x", "w"], Some(range("a", "w"))).cut(&range("a", "z"), true, lock("x"));
    assert_eq!(names(&cut), [key("y")]);
    let rest = KeyRange::new(key("a"), successor(&key("x")));
    assert_eq!((cut.rest, cut.lock.unwrap().key), (Some(rest), key("x")));
}

fn merge(of_keys: Vec<(usize, LockInfo)>, reply: ReadReply) -> RegionReply {
    let view = ReadView::at(Timestamp(9));
    let get = ReadCommand::TxnGet { keys: Vec::new(), view, keys_only: false, max_bytes: 1 };
    BlockingLocks { of_keys, of_scan: None }.merge(&get, RegionReply::Read(reply))
}

/// Regression (seed 200802): a small read saw only the length and a large read only the lock, so the
/// reader alternated between them in a busy loop.
#[test]
fn a_published_lock_hides_the_length_of_its_value() {
    let too_long = || ReadReply::TooLong(1 << 20);
    let locked = ReadReply::TxnValues(vec![TxnValue::Locked(Box::new(lock("a")))]);
    assert_eq!(merge(vec![(0, lock("a"))], too_long()), RegionReply::Read(locked));
    assert_eq!(merge(vec![(1, lock("b"))], too_long()), RegionReply::Read(too_long()));
}

#[test]
fn published_locks_are_limited_in_bytes() {
    let locks = (0..100).map(|i| (i, lock(&"a".repeat(8_000)))).collect();
    let reply = merge(locks, ReadReply::TxnValues(vec![TxnValue::Row(None); 100]));
    assert!(matches!(reply, RegionReply::Read(ReadReply::TxnValues(values)) if values.len() == 3));
}
