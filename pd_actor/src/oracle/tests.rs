//! Tests the window without a core, including concurrent use and revocation.
use super::*;
use std::collections::BTreeSet;
use std::sync::Arc;

const MS: u64 = 1_700_000_000_000;
const LEASE: Option<Term> = Some(Term(6));

fn open(persisted_ms: u64) -> TsoOracle {
    let oracle = TsoOracle::default();
    oracle.begin(MS);
    oracle.raise(persisted_ms);
    oracle.open(Term(6));
    oracle
}

#[test]
fn nothing_is_issued_at_or_above_the_persisted_bound() {
    let oracle = open(MS + 2);
    let take = |count| oracle.take(count, UnixMillis(MS), LEASE);
    assert_eq!(take(PER_MS), Ok(Timestamp::compose(MS, 262_143)));
    assert_eq!(take(1), Ok(Timestamp::compose(MS + 1, 0)));
    assert_eq!(take(PER_MS), Err(TakeError::Exhausted), "a batch cannot span milliseconds");
    assert_eq!(take(PER_MS - 1), Ok(Timestamp::compose(MS + 1, 262_143)));
    assert_eq!(take(1), Err(TakeError::Exhausted));
    oracle.raise(MS + 3);
    assert_eq!(take(1), Ok(Timestamp::compose(MS + 2, 0)));
}

#[test]
fn nothing_is_issued_without_a_lease_in_the_open_term() {
    let oracle = open(MS + 2);
    let take = |lease| oracle.take(1, UnixMillis(MS), lease);
    assert!(take(LEASE).is_ok());
    assert_eq!(take(None), Err(TakeError::Revoked));
    assert_eq!(
        take(Some(Term(8))),
        Err(TakeError::Revoked),
        "another node may have led in between"
    );
    oracle.revoke();
    assert_eq!(take(LEASE), Err(TakeError::Revoked));
}

#[test]
fn time_passes_up_to_the_persisted_bound_and_never_back() {
    let oracle = open(MS + 10);
    let take = || oracle.take(1, UnixMillis(MS), LEASE);
    oracle.pass(MS + 4);
    assert_eq!(take(), Ok(Timestamp::compose(MS + 4, 0)));
    oracle.pass(MS + 1);
    assert_eq!(take(), Ok(Timestamp::compose(MS + 4, 1)));
    oracle.pass(MS + 99);
    assert_eq!(take(), Err(TakeError::Exhausted));
    oracle.raise(MS + 11);
    assert_eq!(take(), Ok(Timestamp::compose(MS + 10, 0)));
}

#[test]
fn threads_never_share_a_timestamp() {
    let oracle = Arc::new(open(MS + 1000));
    let take_many = |oracle: Arc<TsoOracle>| {
        std::thread::spawn(move || {
            let take = |i: u64| oracle.take(3, UnixMillis(MS + i / 100), LEASE).unwrap();
            let lasts: Vec<u64> = (0..5000).map(|i| take(i).get()).collect();
            assert!(lasts.is_sorted_by(|a, b| a < b));
            lasts
        })
    };
    let threads: Vec<_> = (0..4).map(|_| take_many(oracle.clone())).collect();
    let mut all = BTreeSet::new();
    for thread in threads {
        for last in thread.join().unwrap() {
            assert!((0..3).all(|i| all.insert(last - i)), "issued twice");
        }
    }
}
