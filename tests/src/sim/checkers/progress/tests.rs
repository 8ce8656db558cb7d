//! Tests for the checkers of progress.
use super::{Claim, Elections, Sample, check};
use troupe_types::{NodeId, PeerId, RegionId, StoreId, Term};

fn took(began_ms: u64, ms: u64) -> Sample {
    Sample { kind: "put", node: NodeId(1), began_ms, ended_ms: began_ms + ms, error: None }
}

fn failed(began_ms: u64, ms: u64) -> Sample {
    Sample { error: Some("no leader".to_owned()), ..took(began_ms, ms) }
}

#[test]
fn requests_must_succeed_in_time_once_progress_is_due() {
    let complaints = |samples: &[Sample]| check(&[took(0, 10)], samples, 1_000, 0).len();
    assert_eq!(complaints(&[took(1_000, 80), took(100, 980), failed(999, 1)]), 0);
    assert_eq!(complaints(&[took(1_000, 81)]), 1, "too slow");
    assert_eq!(complaints(&[failed(1_000, 1)]), 1, "a quick failure");
    assert_eq!(complaints(&[took(100, 981)]), 1, "still waiting");
    assert_eq!(complaints(&vec![took(1_000, 30); 20]), 0);
    assert_eq!(complaints(&vec![took(1_000, 31); 20]), 1, "all are somewhat slow");
}

#[test]
fn a_tolerated_delay_counts_once_for_each_step() {
    let complaints = |ms| check(&[took(0, 10)], &[took(1_000, ms)], 1_000, 20).len();
    assert_eq!((complaints(140), complaints(141)), (0, 1));
}

#[test]
fn a_bad_measurement_of_normal_latency_is_no_pass() {
    assert_eq!(check(&[], &[took(1_000, 1)], 1_000, 0).len(), 1);
    assert_eq!(check(&[failed(0, 10_000)], &[took(1_000, 1)], 1_000, 0).len(), 1);
}

#[test]
fn only_new_leaders_count_as_changes() {
    let leader = |number| {
        let (peer, store, term) = (PeerId(number), StoreId(number), Term(number));
        Claim { region: RegionId(1), peer, store, term, leads: true, has_lease: false }
    };
    let mut elections = Elections::default();
    elections.look(10, &[leader(1)]);
    elections.look(20, &[leader(1), leader(2)]);
    elections.look(30, &[leader(1), leader(2)]);
    assert_eq!(elections.more_than(0, 0).len(), 1);
    assert_eq!(elections.more_than(1, 0).len(), 0);
    assert_eq!(elections.more_than(0, 20).len(), 0);
}
