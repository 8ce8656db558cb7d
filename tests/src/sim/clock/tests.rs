//! Tests for clock drift, freezes and jumps.
use super::*;

const SECOND: Duration = Duration::from_secs(1);

async fn shown(clock: &SimClock, during: Duration) -> Duration {
    let before = clock.now();
    tokio::time::sleep(during).await;
    clock.now().since(before)
}

#[tokio::test(start_paused = true)]
async fn a_fast_clock_gains_time_and_fires_timers_early() {
    let clock = SimClock::new(Instant::now());
    assert_eq!(shown(&clock, SECOND).await, SECOND);
    clock.set_drift(250_000);
    assert_eq!(shown(&clock, SECOND).await, Duration::from_millis(1250));
    assert_eq!(clock.true_time(SECOND), Duration::from_millis(800));
}

#[tokio::test(start_paused = true)]
async fn a_frozen_clock_resumes_from_the_same_reading() {
    let clock = SimClock::new(Instant::now());
    clock.freeze(SECOND * 3);
    assert_eq!(shown(&clock, SECOND * 2).await, Duration::ZERO);
    // Changing the drift does not unfreeze the clock.
    clock.set_drift(100_000);
    assert_eq!(shown(&clock, SECOND).await, Duration::ZERO);
    assert_eq!(shown(&clock, SECOND).await, Duration::from_millis(1100));
}

#[tokio::test(start_paused = true)]
async fn wall_clock_faults_do_not_affect_the_monotonic_clock() {
    let clock = SimClock::new(Instant::now());
    let (unix, now) = (clock.unix(), clock.now());
    clock.step_unix(-5_000);
    assert_eq!(clock.unix().0, unix.0 - 5_000);
    clock.freeze_unix(SECOND * 2);
    tokio::time::sleep(SECOND).await;
    assert_eq!(clock.unix().0, unix.0 - 5_000);
    tokio::time::sleep(SECOND).await;
    assert_eq!(clock.unix().0, unix.0 - 3_000);
    assert_eq!(clock.now().since(now), SECOND * 2);
}
