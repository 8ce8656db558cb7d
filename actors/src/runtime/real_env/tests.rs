//! Tests of the system clock.
use super::*;

/// Regression test: `std::time::Instant` stops during suspend, so a resumed leader used its old lease
/// and issued stale timestamps. Run under `unshare --time --boottime 1000000` to see the difference.
#[test]
fn the_clock_includes_time_spent_suspended() {
    let since_boot = || Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap();
    let before = since_boot();
    let now = SystemClock.now().since(Moment(0).after(OFFSET));
    assert!((before..=since_boot()).contains(&now), "{now:?} since boot");
}
