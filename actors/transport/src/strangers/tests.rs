//! Tests of the limits by address.
use super::*;
use troupe_runtime::real_env::SystemClock;
use troupe_runtime::testing::PausedClock;
use troupe_types::Moment;

const NOW: Moment = Moment(100_000_000_000);

#[tokio::test(start_paused = true)]
async fn an_address_pays_only_for_its_own_unproven_attempts() {
    let strangers = Strangers::new(1, Arc::new(PausedClock::starting_at(NOW, SystemClock.unix())));
    let admitted =
        |address: &str| (0..100).filter(|_| strangers.admit(address.parse().unwrap())).count();
    assert_eq!(
        [admitted("10.0.0.1"), admitted("::ffff:10.0.0.1"), admitted("10.0.0.2")],
        [11, 0, 11]
    );
    assert_eq!([admitted("fd00::1"), admitted("fd00::2"), admitted("fd00:0:0:1::1")], [11, 0, 11]);
    strangers.forgive("10.0.0.1".parse().unwrap());
    assert_eq!(admitted("10.0.0.1"), 1);
}
