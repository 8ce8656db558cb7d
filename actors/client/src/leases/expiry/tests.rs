//! Tests of what the expirer takes for a jump of the clock.
use super::*;

/// Makes a check every second with these oracle and wall times. Returns when the last grace period began.
fn grace_after(checks: &[(u64, u64)]) -> u64 {
    let mut rounds = LeaseRounds::new(LeaseList::Due);
    for (second, (oracle_ms, unix)) in (0..).zip(checks) {
        let moment = Moment(0).after(Duration::from_secs(second));
        rounds.record_check(*oracle_ms, (moment, UnixMillis(*unix)));
    }
    rounds.since_ms
}

#[test]
fn a_jump_during_a_check_starts_the_grace_period_after_it() {
    assert_eq!(grace_after(&[(10_000, 10_000), (11_000, 12_800), (13_800, 13_800)]), 13_800);
}

/// Regression: a node's clock jumped as it lost PD's leadership, and leases expired that much later.
#[test]
fn a_jump_that_the_oracle_does_not_follow_does_not_extend_leases() {
    let checks = [(10_000, 10_000), (11_000, 3_611_000), (12_000, 3_612_000), (13_000, 3_613_000)];
    assert_eq!(grace_after(&checks[..2]), 11_000);
    assert_eq!(grace_after(&checks), 12_000);
}

/// If they were jumps, long leases would never expire.
#[test]
fn the_steps_of_an_oracle_that_is_ahead_of_the_wall_clock_are_no_jumps() {
    assert_eq!(grace_after(&[(10_000, 1_000), (11_750, 2_000), (12_625, 3_000)]), 10_000);
}
