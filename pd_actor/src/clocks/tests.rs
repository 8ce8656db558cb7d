//! Tests when a node may skip a comparison of clocks.
use super::*;
use troupe_config::Config;

#[test]
fn only_slower_settings_skip_rounds() {
    for config in [Config::default(), Config::default().fast_clock()] {
        assert_eq!(max_skipped(config.pd.store_silent_after), 0);
    }
    assert_eq!([60, 900, 86_400].map(Duration::from_secs).map(max_skipped), [1, 29, 29]);
}

#[test]
fn a_wrong_silent_or_guessed_clock_is_no_agreement() {
    let voters = Voters { has_this_node: true, others: vec![NodeId(2)], old: 0 };
    let agree = |trust, own_offset_ms, other: Option<i64>| {
        let offsets_ms = other.into_iter().map(|ms| (NodeId(2), ms)).collect();
        all_agree(&ClockStatus { trust, own_offset_ms, offsets_ms }, &voters)
    };
    assert!(agree(ClockTrust::Confirmed, 499, Some(-499)));
    assert!(!agree(ClockTrust::Confirmed, 500, Some(0)));
    assert!(!agree(ClockTrust::Confirmed, 0, Some(-500)));
    assert!(!agree(ClockTrust::Confirmed, 0, None));
    assert!(!agree(ClockTrust::Guessed, 0, Some(0)));
}
