//! Tests of the bandwidth limit.
use super::*;

const START: Moment = Moment(3_600_000_000_000);

#[test]
fn an_idle_bucket_allows_a_burst_and_then_its_rate() {
    let mut bucket = TokenBucket::new(1000, START);
    assert_eq!(bucket.take(START, 250), Duration::ZERO);
    assert_eq!(bucket.take(START, 500), Duration::from_millis(500));
    assert_eq!(bucket.take(START, 500), Duration::from_secs(1), "later callers wait longer");
    let later = START.after(Duration::from_secs(60));
    assert_eq!(bucket.take(later, 250), Duration::ZERO, "an idle minute saves only the burst");
    assert_eq!(bucket.take(later, 100), Duration::from_millis(100));
}

#[test]
fn an_unlimited_bucket_never_waits() {
    let mut bucket = TokenBucket::new(0, START);
    assert_eq!(bucket.take(START, u64::MAX), Duration::ZERO);
}
