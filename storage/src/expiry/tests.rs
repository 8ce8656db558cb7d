//! Tests the scan for expired values.
use super::*;
use crate::engine::contract::buffered;
use crate::engine::memory::MemoryEngine;
use crate::engine::{KvEngine, Modify};

fn put(key: &'static str, end: Option<u64>) -> Modify {
    // The value's last bytes look like a TTL trailer.
    let value =
        RawValue { value: Bytes::from_static(b"12345678\x01"), expires_at: end.map(UnixMillis) };
    Modify::Put(Cf::Default, key.into(), value.encode())
}

#[test]
fn a_scan_finds_expired_values_and_the_next_expiry() {
    let engine = MemoryEngine::new();
    let rows = [
        put("a", Some(10)),
        put("b", None),
        put("c", Some(90)),
        put("d", Some(20)),
        put("e", Some(21)),
        put("f", Some(1)),
    ];
    buffered(&engine, rows.to_vec());
    let look = |start: &'static str, limits| {
        let range = KeyRange::new(start, "f");
        find_expired(&*engine.snapshot(), &range, UnixMillis(20), limits).unwrap()
    };
    let rest = |start: &'static str| Some(KeyRange::new(start, "f"));
    let keys = |keys: &[&'static str]| keys.iter().map(|key| Bytes::from(*key)).collect();
    let size = |key: &[u8]| key.len() + engine.get(Cf::Default, key).unwrap().unwrap().len();
    let all = Ended { keys: keys(&["a", "d"]), next: Some(UnixMillis(21)), rest: None };
    assert_eq!(look("a", (10, 1000)), all);
    let few_rows = Ended { keys: keys(&["a"]), next: Some(UnixMillis(90)), rest: rest("d") };
    assert_eq!(look("a", (10, size(b"a") + size(b"b") + 1)), few_rows);
    assert_eq!(look("a", (1, 1000)), Ended { keys: keys(&["a"]), next: None, rest: rest("b") });
    assert_eq!(look("b", (1, 1)), Ended { rest: rest("c"), ..Ended::default() });
}
