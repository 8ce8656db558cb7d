//! Tests which commands need free disk space.
use super::{RawChange, RawExpectation, WriteCommand};
use crate::UnixMillis;

/// Regression test: TTL updates filled a nearly full disk until even deletes no longer fit.
#[test]
fn a_raw_write_needs_space_unless_it_only_deletes() {
    let put = RawChange::Put { value: "v".into(), expires_at: None };
    for (change, stores) in
        [(put, true), (RawChange::Touch { expires_at: None }, true), (RawChange::Delete, false)]
    {
        let swap = WriteCommand::RawCompareAndSwap {
            key: "k".into(),
            expect: RawExpectation::Present,
            change: change.clone(),
            now: UnixMillis(1),
            max_copied: 0,
        };
        assert_eq!(swap.stores_values(), stores, "{change:?}");
        let write = WriteCommand::RawWrite { changes: vec![("k".into(), change)] };
        assert_eq!(write.stores_values(), stores, "{write:?}");
    }
}
