//! Tests how long failures are remembered.
use super::*;

#[test]
fn failures_expire_even_if_no_other_follows() {
    let (mut troubles, region) = (Troubles::default(), RegionId(7));
    let (first, second) = (Moment(1), Moment(2));
    troubles.note_failure(region, StoreId(1), first);
    troubles.note_failure(region, StoreId(2), second);
    let stores = |now: Moment| troubles.failures(region, now).into_keys().collect::<Vec<_>>();
    assert_eq!(stores(second), [StoreId(1), StoreId(2)]);
    assert_eq!(stores(first.after(FAILURE_RETENTION)), [StoreId(2)]);
    assert!(stores(second.after(FAILURE_RETENTION)).is_empty());

    // Any later failure frees their memory.
    troubles.note_failure(RegionId(8), StoreId(1), second.after(FAILURE_RETENTION));
    assert_eq!(troubles.failed.len(), 1);
}
