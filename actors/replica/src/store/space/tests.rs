//! Tests of when writes are rejected and when the reserve is released.
use super::Room::{Enough, Exhausted, Short};
use super::Step::{Keep, Release, Take};
use super::*;
use troupe_types::pd::snapshot_fits;

#[test]
fn the_reserve_is_released_and_recreated_with_hysteresis() {
    const RESERVE: u64 = 400;
    // (free, reserve held, previous state) → (state, step)
    let table = [
        ((5000, true, Enough), (Enough, Keep)),
        ((400, true, Enough), (Enough, Keep)),
        ((399, true, Enough), (Short, Keep)),
        // Hysteresis keeps the state from flapping with every write.
        ((450, true, Short), (Short, Keep)),
        ((500, true, Short), (Enough, Keep)),
        ((100, true, Short), (Short, Keep)),
        ((99, true, Short), (Short, Release)),
        ((0, true, Enough), (Short, Release)),
        ((499, false, Short), (Short, Keep)),
        ((99, false, Short), (Exhausted, Keep)),
        ((100, false, Exhausted), (Short, Keep)),
        ((899, false, Short), (Short, Keep)),
        ((900, false, Short), (Enough, Take)),
        // A new Store.
        ((5000, false, Enough), (Enough, Take)),
    ];
    for ((free, is_held, before), expected) in table {
        let decided = decide((free, 0), RESERVE, is_held, before);
        assert_eq!(decided, expected, "{free} free, held: {is_held}, before: {before:?}");
        assert_eq!(decide((free, 0), 0, is_held, before), (Enough, Keep), "reserve disabled");
    }
}

/// Regression: compactions stopped for lack of space, so deletes freed nothing and values were
/// rejected permanently.
#[test]
fn the_reserve_is_released_when_a_compaction_needs_it() {
    const RESERVE: u64 = 400;
    // (free, needed by the engine, reserve held, previous state) → (state, step)
    let table = [
        ((700, 700, true, Enough), (Enough, Keep)),
        ((699, 700, true, Enough), (Short, Release)),
        ((1099, 700, false, Short), (Short, Keep)),
        // Deletes and compactions have freed some space.
        ((1199, 700, false, Short), (Short, Keep)),
        ((1200, 700, false, Short), (Enough, Take)),
        ((799, 700, true, Short), (Short, Keep)),
        // The compaction still does not fit. Deletes continue until the disk is exhausted.
        ((100, 700, false, Short), (Short, Keep)),
        ((99, 700, false, Short), (Exhausted, Keep)),
    ];
    for ((free, wants, is_held, before), expected) in table {
        let decided = decide((free, wants), RESERVE, is_held, before);
        assert_eq!(decided, expected, "{free} free of {wants}, held: {is_held}");
    }
}

#[test]
fn a_real_disk_gets_a_reserve() {
    let folder = tempfile::tempdir().unwrap();
    let space = DiskSpace::new(folder.path().to_owned(), space_of, 8192);
    assert_eq!(space.disk_room(), DiskRoom::PLENTY, "not checked yet");
    let (capacity, free) = space.measure(0);
    assert!(capacity > 0 && free > 0);
    let largest = space.disk_room().snapshot;
    assert!(
        snapshot_fits(largest, (capacity, free)) && !snapshot_fits(largest + 1, (capacity, free))
    );
    let file = folder.path().join(RESERVE);
    assert_eq!(std::fs::metadata(&file).unwrap().len(), 8192);
    space.measure(capacity);
    assert_eq!((file.exists(), space.room()), (false, Short), "the engine needs it");
    space.measure(0);
    assert!(file.exists());
    assert_eq!(space.room(), Enough);
    assert!(!space.refuses(true) && !space.is_nearly_full());
    space.set_log_waits(true);
    assert!(!space.take_refused());
    assert!(space.refuses(true) && space.refuses(false));
    assert!(space.take_refused() && !space.take_refused(), "a rejection is reported once");
    make_room(folder.path()).unwrap();
    assert!(folder.path().join(RESERVE).exists(), "the disk has free space");
}

/// Regression: logs kept for snapshot receivers were not truncated until writes were being rejected.
#[test]
fn a_disk_is_nearly_full_before_values_are_rejected() {
    assert!(is_nearly_full(1599, 400) && !is_nearly_full(1600, 400));
    assert_eq!(decide((1599, 0), 400, true, Enough), (Enough, Keep));
}

#[test]
fn a_disk_with_unknown_free_space_accepts_writes() {
    let space = DiskSpace::new(PathBuf::from("/no/such/folder"), space_of, 8192);
    assert_eq!(space.measure(0), (0, 0));
    assert!(!space.refuses(true));
}

/// Regression: a file that a crash had left empty counted as the reserve.
#[test]
fn a_reserve_that_is_too_small_is_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(RESERVE);
    std::fs::write(&file, "").unwrap();
    DiskSpace::new(folder.path().to_owned(), space_of, 8192).measure(0);
    assert_eq!(std::fs::metadata(&file).unwrap().len(), 8192);
}
