//! Ingestion with a crash at each step, and under random faults.
use super::{NODE, patient, sevens};
use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, sleep};
use crate::transactions::key;
use std::cell::Cell;
use troupe_tests::sim::checkers::state::have_converged;
use troupe_tests::sim::disk::DiskFault;
use troupe_tests::sim::run::{RunOptions, run};
use troupe_tests::sim::world::World;
use troupe_types::ingest::IngestRow;
use troupe_types::key::txn_range;
use troupe_types::{Code, KeyRange, NodeId};

const LEADER: NodeId = NodeId(2);
const FOLLOWER: NodeId = NodeId(3);

/// Ingests `rows`, while `victim` loses power after one more than `writes` writes to its disk. Returns
/// the events up to the crash, or `None` if the ingestion has fewer writes.
async fn ingest_and_crash(
    cluster: &Cluster,
    rows: &[IngestRow],
    victim: NodeId,
    writes: u64,
) -> Option<String> {
    let (world, mut deaths) = (&cluster.world, cluster.world.take_deaths());
    world.with_node(victim, |node| node.disk.plan(DiskFault::CrashAfter, writes));
    let restart = async {
        let death = tokio::time::timeout(millis(300), deaths.recv()).await;
        world.with_node(victim, |node| node.disk.mend());
        let events = death.ok().map(|_| world.log.tail(20))?;
        world.crash(victim, 0);
        world.start(victim);
        Some(events)
    };
    let (mut outcome, events) = futures::join!(cluster.ingest_rows(rows), restart);
    if outcome == Err(Code::OutcomeUnknown) && KeyRange::raw_space().contains(&rows[0].key) {
        outcome = cluster.ingest_rows(rows).await;
    }
    assert_eq!(outcome, Ok(()));
    sleep(SECOND).await;
    cluster.until("replicas to catch up", 30 * SECOND, || have_converged(&world.replicas())).await;
    cluster.settle().await;
    events
}

/// Repeats the same run with a later crash each time, until it has crashed after each of `files` files
/// and after the applied index.
fn crash_at_every_step(rows: &[IngestRow], files: usize, check: impl AsyncFn(&Cluster)) {
    for victim in [LEADER, FOLLOWER] {
        let (ingested, is_over, check) = (&Cell::new(0), &Cell::new(false), &check);
        for writes in (0..).take_while(|_| !is_over.get()) {
            in_cluster(patient(20), |cluster| async move {
                cluster.lead(cluster.locate(&rows[0].key).await.0, LEADER).await;
                sleep(SECOND).await;
                // An earlier entry, which the crash takes from the engine.
                cluster.put(NODE, KEY + 4, 1).await;
                let events = ingest_and_crash(&cluster, rows, victim, writes).await;
                let events = events.expect("the node applies all files");
                is_over.set(ingested.get() == files);
                ingested.set(ingested.get() + usize::from(events.contains("(file ingestion)")));
                check(&cluster).await;
            });
        }
    }
}

#[test]
fn a_crash_at_any_step_leaves_equal_replicas_with_one_version() {
    let rows = sevens(&[key(0), key(4)]);
    crash_at_every_step(&rows, 2, async |cluster| {
        assert_eq!(cluster.count_visible(&rows, None).await, 2);
        let now = cluster.timestamp().await;
        let earlier = troupe_types::Timestamp::compose(now.physical_ms() - 60_000, 0);
        let mut watch = cluster.open(txn_range(0, b"", b""), Some(earlier)).await;
        assert_eq!(cluster.read_to(&mut watch, now).await.unwrap().len(), 2);
    });
}

#[test]
fn a_crash_at_any_step_leaves_equal_raw_replicas() {
    crash_at_every_step(&sevens(&[World::key(KEY)]), 1, async |cluster| {
        assert_eq!(cluster.raw_number(5000).await, Some(7));
    });
}

#[test]
fn ingestion_survives_random_faults() {
    let runs = [RunOptions::of_seed(7), RunOptions::of_seed(11), RunOptions::watched(5)];
    let reports =
        runs.map(|base| run(RunOptions { ingests: true, fault_phase: 12 * SECOND, ..base }));
    assert!(reports.iter().map(|report| report.ingestions).sum::<usize>() >= 5, "{reports:?}");
}
