//! Attacks the lease protocol (`docs/internals/leases.md`). `LEASE_SEEDS=100000` runs a longer campaign, and
//! `LEASE_FIRST` chooses its first seed.
mod catch_up;
mod doze;
mod empty;
mod links;
mod many;
#[cfg(feature = "mutants")]
mod planted;
mod safe_stops;
mod scripts;
mod sleep;
mod stopping;

use troupe_tests::leases::{confirmed, lasting, random};

/// These seeds pass without a planted bug, so a failure with one is due to that bug.
const SEEDS: u64 = 2000;

fn every_seed_passes(run: fn(u64)) {
    let seeds = std::env::var("LEASE_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let first = std::env::var("LEASE_FIRST").map_or(1, |first| first.parse().unwrap());
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(*seed)).is_err();
    assert_eq!(
        (first..first + seeds).filter(fails).take(5).collect::<Vec<_>>(),
        [0; 0],
        "these seeds fail"
    );
}

#[test]
fn no_read_is_stale_and_the_group_recovers_under_random_faults() {
    every_seed_passes(|seed| random::run(seed, &[]));
}

#[test]
fn no_confirmed_read_is_stale_in_small_groups_that_change() {
    every_seed_passes(confirmed::run);
}

#[test]
fn a_healthy_majority_serves_under_random_faults_that_last() {
    every_seed_passes(lasting::run);
}
