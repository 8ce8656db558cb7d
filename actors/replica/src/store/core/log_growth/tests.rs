//! Which patterns of writes lead to an early truncation.
use super::*;

/// Returns the checks that lead to a truncation, given the KiB written before each.
fn cuts(kibibytes: &[u64]) -> Vec<usize> {
    let (mut growth, mut written, mut cuts) = (LogGrowth::default(), 0, Vec::new());
    for (check, more) in kibibytes.iter().enumerate() {
        written += more << 10;
        if growth.check(written) {
            growth.cut(written);
            cuts.push(check);
        }
    }
    cuts
}

#[test]
fn a_load_is_truncated_as_it_goes_and_once_when_it_ends() {
    assert_eq!(cuts(&[[100_000; 7], [10; 7]].concat()), [2, 5, 7]);
}

#[test]
fn a_minute_of_steady_writes_or_a_small_burst_waits_for_the_timetable() {
    for writes in [&[250; 60][..], &[4000; 60], &[10_000, 0, 0]] {
        assert!(cuts(writes).is_empty(), "{writes:?}");
    }
}
