//! Tests that footprints cover the actual struct sizes.
use super::*;
use crate::{Timestamp, UnixMillis};

#[test]
fn an_empty_row_still_counts_its_overhead() {
    let key = Key::from_static(b"xkey");
    let row = TxnRow {
        key: key.clone(),
        value: Key::new(),
        commit_ts: Timestamp(1),
        expires_at: Some(UnixMillis(1)),
    };
    let rows = vec![row; 10_000];
    // Even a tiny allocation uses 32 bytes.
    assert!(rows.footprint() >= (rows.len() * (size_of::<TxnRow>() + 32)) as u64);
    assert!(ITEM_BYTES >= size_of::<RawRow>() as u64);
    assert!(ITEM_BYTES >= size_of::<MvccVersion>() as u64);
    assert!(ITEM_BYTES >= size_of::<TxnOpResult>() as u64);
}
