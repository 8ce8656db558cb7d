//! Attacks the lease protocol (`docs/LEASES.md`). `LEASE_SEEDS=100000` runs a longer campaign.
#![allow(clippy::unwrap_used, reason = "these are tests: they may panic")]
#[expect(dead_code, reason = "the tests of known bugs use the rest")]
#[path = "../known_bugs/cluster.rs"]
mod cluster;
#[cfg(feature = "mutants")]
mod planted;
mod scripts;
mod sleep;
#[expect(dead_code, reason = "the tests of known bugs use the rest")]
#[path = "../known_bugs/transactions.rs"]
mod transactions;

use troupe_tests::leases::random;

#[test]
fn no_read_is_stale_and_the_group_recovers_under_random_faults() {
    let seeds = std::env::var("LEASE_SEEDS").map_or(2000, |seeds| seeds.parse().unwrap());
    for seed in 1..=seeds {
        assert!(std::panic::catch_unwind(|| random::run(seed)).is_ok(), "seed {seed} fails");
    }
}
