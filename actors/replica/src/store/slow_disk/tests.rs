//! Tests which disks count as slow, and how soon.
use super::*;
use troupe_types::pd::schedule::SLOW_SCORE;

fn at(millis: u64) -> Moment {
    Moment(millis * 1_000_000)
}

/// Runs one sync of `bytes` per second, and returns the score after each.
fn scores(bytes: u64, sync_millis: &[u64]) -> Vec<u8> {
    let disk = SlowDisk::default();
    let second = |(number, millis): (u64, &u64)| {
        disk.begin(bytes, at(number * 1000));
        disk.end(at(number * 1000 + millis));
        disk.sample(at(number * 1000 + 1000))
    };
    (0..).zip(sync_millis).map(second).collect()
}

#[test]
fn three_slow_seconds_make_a_disk_slow_but_hiccups_do_not() {
    assert_eq!(scores(100, &[300, 300, 300, 1]), [50, 75, 87, 43]);
    assert!(scores(100, &[900, 1, 900, 1, 900, 1]).iter().all(|score| *score < SLOW_SCORE));
}

#[test]
fn a_large_write_may_take_longer() {
    assert_eq!(scores(16 << 20, &[800, 800, 800]), [0, 0, 0]);
}

#[test]
fn a_sync_that_hangs_counts_before_it_ends() {
    let disk = SlowDisk::default();
    disk.begin(100, at(0));
    assert_eq!([1000, 2000, 3000].map(|millis| disk.sample(at(millis))), [50, 75, 87]);
    disk.end(at(3001));
    let idle = (4..40).map(|second| disk.sample(at(second * 1000)));
    assert_eq!(idle.last(), Some(0));
}
