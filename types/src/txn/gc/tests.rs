//! Tests of the fingerprint of key ranges.
use super::*;

fn is_complete(ranges: &[(&'static str, &'static str)]) -> bool {
    let mut sum = Coverage::default();
    for (start, end) in ranges {
        sum += Coverage::of(&KeyRange::new(*start, *end));
    }
    sum.is_complete()
}

#[test]
fn coverage_is_complete_only_without_gaps() {
    assert!(is_complete(&[("xm", ""), ("r", "s"), ("xc", "xm"), ("x", "xc")]));
    assert!(!is_complete(&[]));
    assert!(!is_complete(&[("x", "xc"), ("xm", "")]));
    // Two Stores that both claim a Region do not make up for one that nobody claims.
    assert!(!is_complete(&[("x", "xc"), ("x", "xc"), ("xm", "")]));
}
