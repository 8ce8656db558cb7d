//! Tests of the sample of shared transactions.
use super::*;
use crate::split_check::sharing::Sampler;
use troupe_types::pd::schedule::sharing::{MAX_SAMPLE_BYTES, MAX_SAMPLES};
use troupe_types::txn::{Mutation, MutationOp, Prewrite};
use troupe_types::{StoreId, Timestamp};

fn prewrite(key: Key, primary: Key) -> Prewrite {
    let (op, assertion, pessimistic) = (MutationOp::Delete, Default::default(), Default::default());
    Prewrite {
        mutations: vec![Mutation { key, op, assertion, pessimistic }],
        primary,
        start_ts: Timestamp::ZERO,
        lock_ttl_ms: 0,
        txn_size: 2,
        for_update_ts: Timestamp::ZERO,
        for_update_ts_checks: Vec::new(),
        min_commit_ts: Timestamp::ZERO,
        max_commit_ts: Timestamp::ZERO,
        async_commit: None,
        try_one_pc: false,
    }
}

#[test]
fn a_sample_is_bounded_and_covers_the_whole_period_and_every_step_of_a_cycle() {
    let sampler = Sampler::default();
    for number in 0..40_000 {
        sampler.note(RegionId(number % 4), &prewrite(key(9), key(number / 10_000)));
    }
    let report = sampler.take(StoreId(1));
    assert_eq!(report.prewrites, 40_000);
    assert!((MAX_SAMPLES / 3..=MAX_SAMPLES).contains(&report.samples.len()));
    for quarter in 0..4 {
        let of_step = report.samples.iter().filter(|it| it.0 == RegionId(quarter)).count();
        let of_period = report.samples.iter().filter(|it| it.1 == key(quarter)).count();
        assert!(of_step.min(of_period) * 8 > report.samples.len(), "{of_step}, {of_period}");
    }

    sampler.note(REGION, &prewrite(key(1), vec![b'x'; 8000].into()));
    let report = sampler.take(StoreId(1));
    assert_eq!(report.samples, [(REGION, vec![b'x'; MAX_SAMPLE_BYTES].into())]);
    assert_eq!(report.prewrites, 1);
}

#[test]
fn reports_are_rarer_without_shared_transactions_and_in_a_large_cluster() {
    let sampler = Sampler::default();
    let pauses = || [3, 300, 3000].map(|stores| sampler.pause(stores).as_secs());
    sampler.note(REGION, &prewrite(key(1), key(1)));
    assert_eq!(pauses(), [5, 5, 5]);
    sampler.note(REGION, &prewrite(key(1), key(2)));
    assert_eq!(pauses(), [1, 3, 5]);
}
