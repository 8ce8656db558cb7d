//! Tests of the verdict on what the witnesses saw.
use super::*;

#[test]
fn one_failure_or_many_slow_requests_break_the_promise() {
    let ms = Duration::from_millis;
    let seen = |slow: usize, failures: usize| Seen {
        latencies: (0..100).map(|n| ms(if n < slow { 80 } else { 10 })).collect(),
        failures: vec!["a write".to_owned(); failures],
    };
    assert!(seen(5, 0).compare(ms(10)).is_ok());
    assert!(seen(30, 0).compare(ms(10)).unwrap_err().contains("clients are slow"));
    assert!(seen(30, 0).compare(ms(40)).is_ok());
    assert!(seen(0, 1).compare(ms(10)).unwrap_err().contains("1 requests failed, first a write"));
}
