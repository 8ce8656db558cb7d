//! Tests of which timestamps a Store serves, given the value and age of its safe point.
use super::*;

const TRUST: Duration = Duration::from_secs(60);

fn at(seconds: u64) -> Moment {
    Moment(0).after(Duration::from_secs(seconds))
}

#[test]
fn only_the_newest_version_is_served_until_pd_replies() {
    let cell = TxnSafePoint::unknown(TRUST);
    assert_eq!(cell.admit(Timestamp(5), at(10)), Err(SafePointRefusal::Unknown));
    assert_eq!(cell.admit(Timestamp::MAX, at(10)), Ok(()));
}

#[test]
fn the_trust_period_starts_when_the_request_is_sent() {
    let cell = TxnSafePoint::unknown(TRUST);
    cell.heard(Timestamp(5), at(10));
    assert_eq!(cell.admit(Timestamp(5), at(69)), Ok(()));
    assert_eq!(cell.admit(Timestamp(5), at(70)), Err(SafePointRefusal::Unknown));
    let gone = TxnError::SnapshotGone { ts: Timestamp(4), safe_point: Timestamp(5) };
    assert_eq!(cell.admit(Timestamp(4), at(70)), Err(SafePointRefusal::Gone(gone)));
    cell.heard(Timestamp(5), at(60));
    assert_eq!(cell.admit(Timestamp(5), at(119)), Ok(()));
}

#[test]
fn a_late_reply_does_not_lower_the_safe_point() {
    let cell = TxnSafePoint::unknown(TRUST);
    cell.heard(Timestamp(9), at(20));
    cell.heard(Timestamp(5), at(10));
    assert_eq!(cell.get(), Timestamp(9));
    assert!(cell.is_trusted(at(79)));
    assert!(cell.clone().admit(Timestamp(8), at(30)).is_err());
}

#[test]
fn without_pd_a_lane_is_served_only_by_a_leader_from_before_its_last_reply() {
    let (cell, in_lane) = (TxnSafePoint::unknown(TRUST), Timestamp::compose(7, 1 << 17));
    let admit = |ts, since: Option<u64>| cell.admit_at_leader(ts, at(1000), || since.map(at));
    assert_eq!(admit(in_lane, Some(0)), Err(SafePointRefusal::Unknown));
    cell.heard(Timestamp(5), at(10));
    assert_eq!(admit(in_lane, Some(9)), Ok(()));
    for (ts, since) in [(in_lane, Some(11)), (in_lane, None), (Timestamp(6), Some(9))] {
        assert_eq!(admit(ts, since), Err(SafePointRefusal::Unknown));
    }
    cell.heard(in_lane.next(), at(20));
    assert!(matches!(admit(in_lane, Some(9)), Err(SafePointRefusal::Gone(_))));
}
