//! Recordings of replicas replay to the same steps, and to the same panic.
use crate::cluster::{SECOND, change, in_cluster, plan, sleep};
use troupe_repair::replay::report;
use troupe_storage::mutants::{Mutant, plant};
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::run::{RunOptions, run, try_run};
use troupe_types::NodeId;
use troupe_types::key::raw_key;

/// Set `REPLAY_SEEDS` for a longer run after a change to the core's state.
#[test]
fn every_replica_replays_exactly_under_random_faults() {
    let seeds = std::env::var("REPLAY_SEEDS").map_or(5, |text| text.parse().unwrap());
    for seed in 1..=seeds {
        let usual =
            if seed % 5 == 0 { RunOptions::mostly_idle(seed) } else { RunOptions::of_seed(seed) };
        let steps = run(RunOptions { checks_replays: true, ..usual }).replayed_steps;
        println!("seed {seed}: {steps} steps");
        assert!(steps > 10_000, "too few steps were replayed");
    }
}

#[test]
fn a_failing_seed_replays_to_its_panic_until_the_bug_is_fixed() {
    plant(Some(Mutant::OverwritePanics));
    let options = |seed| RunOptions { checks_replays: true, ..RunOptions::of_seed(seed) };
    let violation = (1..10).find_map(|seed| try_run(options(seed)).err()).unwrap();
    let file = violation.recording.expect("the crashed replica left a recording");

    let verdict = report(&file, false).unwrap().verdict.unwrap_err();
    let (_, panic) = verdict.split_once("panics, as recorded: ").expect(&verdict);
    assert!(panic.ends_with("is overwritten") && violation.verdict.contains(panic), "{verdict}");

    plant(None);
    let verdict = report(&file, false).unwrap().verdict.unwrap();
    assert!(verdict.ends_with("but does not in this build."), "{verdict}");

    plant(Some(Mutant::SendBeforePersist));
    let verdict = report(&file, false).unwrap().verdict.unwrap_err();
    assert!(verdict.contains("has a different result"), "{verdict}");
}

#[test]
fn only_a_sample_of_many_replicas_is_recorded() {
    let many = Plan { regions: 100, records: true, sleep_after: 600 * SECOND, ..plan(1) };
    in_cluster(many, |cluster| async move {
        // A replica has no tape until it is used.
        let node = NodeId(1);
        let (service, options) = (cluster.service(node), cluster.options(node, 30 * SECOND));
        let rows = (0..=u8::MAX).map(|first| (raw_key(0, &[first]), change(1))).collect();
        assert!(service.raw_write(rows, &options).await.failed.is_empty());
        sleep(SECOND).await;
        assert_eq!(service.env().observer.tapes(), 64);
    });
}
