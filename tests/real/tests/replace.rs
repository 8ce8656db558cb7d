//! Runs four real nodes and kills one while it is receiving a replica. `make replace GIB=4` does the
//! same with a large Region and also checks write latency. No write may fail, so this test has a
//! binary to itself.
use std::time::Duration;
use troupe_real::nemesis::cluster::built_troupe;
use troupe_real::replace::run::{RunOptions, run};

#[test]
fn a_replica_is_replaced_although_its_receiver_is_killed() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let options = RunOptions {
        gib: 0.02,
        rate: 100,
        normal: Duration::from_secs(1),
        kills: 4,
        // A snapshot then takes two thirds of a second, long enough to kill the receiver midway.
        settings: vec!["snapshot.rate-per-second=30MiB".to_owned()],
        fourth: None,
        troupe: built_troupe(),
        folder: folder.path().join("run"),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let report = runtime.expect("a runtime").block_on(run(options));
    println!("{report}");
    if !report.wrong.is_empty() {
        panic!("data and logs: {}", folder.keep().display());
    }
    assert_eq!(report.killed.len(), 4);
    let failed = report.replacement.iter().map(|part| part.latency.failed);
    assert_eq!(failed.sum::<usize>(), 0, "moving a replica must not fail any write");
}
