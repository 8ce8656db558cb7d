//! Dropping ranges: what it costs, what it leaves alone, and crashes at every step.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use crate::ranges::next;
use crate::transactions::{key, lock, prewrite};
use futures::future::{FutureExt, join, join_all};
use std::cell::Cell;
use std::ops::Range;
use troupe_actors::client::kv_service::{CallOptions, ScanOptions, WatchOptions, WriteOutcome};
use troupe_tests::sim::checkers::state::{differences, have_converged};
use troupe_tests::sim::disk::DiskFault;
use troupe_tests::sim::plan::Plan;
use troupe_types::changes::ChangeId;
use troupe_types::key::txn_range;
use troupe_types::pd::PdRequest;
use troupe_types::request::Consistency;
use troupe_types::txn::gc::GcBarrier;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::txn::{Prewrite, TxnCommand};
use troupe_types::{Code, Key, KeyRange, NodeId, StoreId, Timestamp};

const NODE: NodeId = NodeId(1);

fn with_history(seed: u64) -> Plan {
    Plan { has_history: true, gc_life_time: 3600 * SECOND, records: false, ..plan(seed) }
}

/// Stale reads need the resolved timestamps that come with `balances`.
fn with_stale_reads() -> Plan {
    Plan { balances: true, ..with_history(1) }
}

/// All rows start out in the Region of `key(0)`.
fn row(number: u16) -> Key {
    [&key(0)[..], &number.to_be_bytes()].concat().into()
}

fn rows(numbers: Range<u16>) -> KeyRange {
    KeyRange::new(row(numbers.start), row(numbers.end))
}

/// Every other value is too long for its commit record.
async fn store(cluster: &Cluster, node: NodeId, numbers: Range<u16>) -> Timestamp {
    let value = |at: u16| vec![b'v'; 1 + 300 * usize::from(at % 2)].into();
    let then = numbers.map(|at| TxnOp::Put { key: row(at), value: value(at), ttl_ms: None });
    let request = OneShot { then: then.collect(), ..OneShot::default() };
    cluster.once(node, request, 30 * SECOND).await.unwrap().commit_ts
}

async fn present(cluster: &Cluster, numbers: Range<u16>, at: Option<Timestamp>) -> Vec<u16> {
    let (values, _) = cluster.values(NODE, &Vec::from_iter(numbers.clone().map(row)), at).await;
    numbers.zip(values).filter_map(|(number, value)| value.map(|_| number)).collect()
}

async fn try_drop(cluster: &Cluster, node: NodeId, range: KeyRange) -> Option<WriteOutcome> {
    cluster
        .world
        .call(node, 6 * SECOND, async |service, options| service.drop_range(range, options).await)
        .await
}

async fn drop_all(cluster: &Cluster, node: NodeId, range: KeyRange) -> u64 {
    let outcome = try_drop(cluster, node, range).await.unwrap();
    assert!(outcome.failed.is_empty(), "{:?}", outcome.failed);
    outcome.written
}

#[test]
fn a_drop_that_is_sent_to_every_node_takes_one_entry_per_region_with_rows() {
    in_cluster(with_history(1), |cluster| async move {
        let stored_at = store(&cluster, NODE, 0..1200).await;
        cluster.split(&row(1100)).await;
        let last_indexes = async || {
            cluster.converge().await;
            let replicas = cluster.world.replicas();
            [row(0), row(1100), key(1)].map(|it| replicas[&cluster.shape(&it).id][0].applied.get())
        };
        let [left, right, empty] = last_indexes().await;
        let range = KeyRange::new(row(1), txn_range(0, b"", b"").end);
        for _ in 0..2 {
            join_all(
                cluster.world.ids().into_iter().map(|id| drop_all(&cluster, id, range.clone())),
            )
            .await;
            assert_eq!(last_indexes().await, [left + 1, right + 1, empty]);
        }
        assert_eq!(present(&cluster, 0..1200, None).await, [0]);
        assert_eq!(present(&cluster, 0..1, Some(stored_at)).await, [0]);
    });
}

#[test]
fn a_drop_keeps_the_rest_of_a_transaction_whose_primary_it_removes() {
    in_cluster(with_history(1), |cluster| async move {
        let (keys, start_ts) = ([row(1), key(1), row(2)], cluster.timestamp().await);
        for (place, key) in keys.iter().enumerate() {
            cluster
                .prewritten(
                    key,
                    Prewrite { lock_ttl_ms: 60_000, ..prewrite(&keys, place, start_ts) },
                )
                .await;
        }
        let refused = try_drop(&cluster, NODE, rows(0..9)).await.unwrap();
        assert_eq!((refused.written, refused.failed[0].1.code), (0, Code::LockWaitTimeout));
        let commit_ts = cluster.timestamp().await;
        let (service, options) = (cluster.service(NODE), cluster.options(NODE, SECOND));
        service
            .diff(&rows(5..9), (start_ts, commit_ts), &options)
            .await
            .expect("a refused drop leaves no mark");
        let commit = TxnCommand::Commit { keys: vec![row(1)], start_ts, commit_ts };
        cluster.execute(&row(1), commit).await.unwrap();
        let lock_row = async || {
            let ts = cluster.timestamp().await;
            cluster.execute(&row(3), lock(&row(3), &row(3), (ts, ts))).await.is_ok()
        };
        assert!(lock_row().await);
        drop_all(&cluster, NODE, rows(0..9)).await;
        assert!(!lock_row().await, "a pessimistic lock outlives the drop");
        let (values, _) = cluster.values(next(NODE), &keys, None).await;
        assert_eq!(values, [None, Some(("new".into(), commit_ts)), None]);
    });
}

#[test]
fn busy_stores_do_not_hide_a_transaction_from_a_drop() {
    in_cluster(with_history(1), |cluster| async move {
        let (keys, start_ts) = ([row(1), key(1)], cluster.timestamp().await);
        for (place, key) in keys.iter().enumerate() {
            cluster.prewritten(key, prewrite(&keys, place, start_ts)).await;
        }
        let commit_ts = cluster.timestamp().await;
        let commit = TxnCommand::Commit { keys: vec![row(1)], start_ts, commit_ts };
        cluster.execute(&row(1), commit).await.unwrap();
        let world = &cluster.world;
        world.ids().into_iter().for_each(|id| world.with_node(id, |it| it.holds.hold("read")));
        let release = async {
            // By then, the first request for locks has timed out.
            sleep(5 * SECOND).await;
            world
                .ids()
                .into_iter()
                .for_each(|id| world.with_node(id, |it| it.holds.release("read")));
        };
        let _ = join(try_drop(&cluster, NODE, rows(0..9)), release).await;
        drop_all(&cluster, NODE, rows(0..9)).await;
        let (values, _) = cluster.values(next(NODE), &keys, None).await;
        assert_eq!(values, [None, Some(("new".into(), commit_ts))]);
    });
}

#[test]
fn readers_of_dropped_history_are_told_and_others_go_on() {
    in_cluster(with_history(1), |cluster| async move {
        let (service, options) = (cluster.service(NODE), || cluster.options(NODE, SECOND));
        let watch_for_two_seconds = async |range, from| -> Result<(), Code> {
            let from = Some(ChangeId::after(from));
            let watch = WatchOptions { range, from, with_old: false, with_rows: false };
            let mut watch = service.watch(watch, &options()).await.unwrap();
            let end_ms = cluster.timestamp().await.physical_ms() + 2000;
            while watch.resolved().physical_ms() < end_ms {
                watch.ready(millis(100)).await;
                watch.next(&options()).await.map_err(|it| it.code)?;
            }
            Ok(())
        };
        let before = cluster.timestamp().await;
        store(&cluster, NODE, 0..9).await;
        let watch_both =
            |from| join_all([rows(4..9), rows(5..9)].map(|it| watch_for_two_seconds(it, from)));
        let drop_soon = async {
            sleep(SECOND).await;
            drop_all(&cluster, next(NODE), rows(0..5)).await
        };
        let told = [Err(Code::SnapshotGone), Ok(())];
        assert_eq!(join(watch_both(before), drop_soon).await.0, told);
        let after = cluster.timestamp().await;
        assert_eq!(watch_both(before).await, told);
        assert_eq!(drop_all(&cluster, NODE, rows(0..5)).await, 0);
        assert_eq!(watch_both(after).await, [Ok(()), Ok(())]);
        let diff = service.diff(&rows(0..9), (before, after), &options()).await;
        assert_eq!(diff.unwrap_err().code, Code::SnapshotGone);
        let copy = service.intact_rows_at(&rows(0..9), before, 1 << 20, &options()).await;
        assert_eq!(copy.unwrap_err().code, Code::SnapshotGone);
        let copy = service.intact_rows_at(&rows(0..9), after, 1 << 20, &options()).await;
        assert_eq!(copy.unwrap().changes.len(), 4);
    });
}

#[test]
fn an_index_or_an_old_node_has_a_range_deleted_row_by_row() {
    for outdated in [Vec::new(), [1, 2, 3].map(NodeId).to_vec()] {
        let has_index = outdated.is_empty();
        in_cluster(Plan { outdated, ..with_history(1) }, |cluster| async move {
            let stored_at = store(&cluster, NODE, 0..3).await;
            if has_index {
                let (fields, options) = (["json.n".to_owned()], cluster.options(NODE, SECOND));
                cluster
                    .service(NODE)
                    .create_index("n".into(), key(0), &fields, &options)
                    .await
                    .unwrap();
            }
            drop_all(&cluster, NODE, rows(0..2)).await;
            assert_eq!(present(&cluster, 0..3, None).await, [2]);
            assert_eq!(present(&cluster, 0..3, Some(stored_at)).await, [0, 1, 2]);
        });
    }
}

/// Reads `numbers` in each way through `node`. Returns the number of rows, on which all ways must agree.
async fn count_at(
    cluster: &Cluster,
    node: NodeId,
    numbers: Range<u16>,
    at: Timestamp,
) -> Result<usize, Code> {
    let (service, mut counts) = (cluster.service(node), Vec::new());
    let stale = Consistency::Stale { at, oldest: at };
    for consistency in [Consistency::Leader, Consistency::Follower, stale] {
        let options = &CallOptions { consistency, ..cluster.options(node, 20 * SECOND) };
        let keys = numbers.clone().map(row).collect();
        let found = service.txn_batch_get(keys, Some(at), options).await;
        counts.push(found.map(|(rows, _)| rows.iter().flatten().count()));
        for reverse in [false, true] {
            let scan = ScanOptions { limit: 100, max_bytes: 1 << 20, reverse, keys_only: true };
            let page = service.txn_scan(rows(numbers.clone()), scan, Some(at), options).await;
            counts.push(page.map(|page| page.rows.len()));
        }
    }
    let counts = Vec::from_iter(counts.into_iter().map(|it| it.map_err(|error| error.code)));
    assert!(counts.iter().all(|it| *it == counts[0]), "through node {node}: {counts:?}");
    counts[0]
}

/// Regression: such a read returned no rows and no error.
#[test]
fn every_replica_rejects_a_snapshot_from_before_a_drop_however_it_learned_of_it() {
    in_cluster(with_stale_reads(), |cluster| async move {
        store(&cluster, NODE, 0..9).await;
        let before = cluster.timestamp().await;
        let (world, (_, leader)) = (&cluster.world, cluster.locate(&row(0)).await);
        let (absent, restarted) = (next(leader), next(next(leader)));
        world.set_isolated(absent, true);
        sleep(10 * SECOND).await;
        drop_all(&cluster, leader, rows(3..6)).await;
        let replica = (cluster.shape(&row(0)).id, StoreId(absent.get()));
        while !world.left_behind().is_some_and(|all| all.contains(&replica)) {
            store(&cluster, leader, 20..21).await;
            sleep(millis(50)).await;
        }
        world.set_isolated(absent, false);
        cluster.converge().await;
        world.crash(restarted, 0);
        world.start(restarted);
        let after = cluster.timestamp().await;
        sleep(5 * SECOND).await;
        for node in world.ids() {
            assert_eq!(count_at(&cluster, node, 0..9, before).await, Err(Code::SnapshotGone));
            assert_eq!(count_at(&cluster, node, 5..6, before).await, Err(Code::SnapshotGone));
            assert_eq!(count_at(&cluster, node, 0..3, before).await, Ok(3));
            assert_eq!(count_at(&cluster, node, 6..9, before).await, Ok(3));
            assert_eq!(count_at(&cluster, node, 0..9, after).await, Ok(6));
        }
        for reverse in [false, true] {
            let scan = ScanOptions { limit: 3, max_bytes: 1 << 20, reverse, keys_only: true };
            let (service, options) = (cluster.service(NODE), cluster.options(NODE, SECOND));
            let page = service.txn_scan(rows(0..9), scan, Some(before), &options).await;
            assert_eq!(page.unwrap().rows.len(), 3, "it stops before the dropped rows");
        }
    });
}

#[test]
fn an_operators_barrier_keeps_the_history_of_a_range_that_is_dropped() {
    in_cluster(with_stale_reads(), |cluster| async move {
        for (name, holds) in [
            ("gc_worker", false),
            ("keyspace-7.gc_worker", false),
            ("job.feed.1", false),
            ("keyspace-move.1", true),
            ("rescue", true),
        ] {
            let (ts, service) = (store(&cluster, NODE, 0..3).await, cluster.service(NODE));
            let deadline = cluster.options(NODE, 20 * SECOND).deadline;
            let barrier = GcBarrier { service: name.into(), ts, expires_at: None };
            service.pd(PdRequest::SetGcBarrier(barrier), deadline).await.unwrap();
            drop_all(&cluster, NODE, rows(0..3)).await;
            assert_eq!(present(&cluster, 0..3, None).await, [0; 0]);
            sleep(5 * SECOND).await;
            let expected = if holds { Ok(3) } else { Err(Code::SnapshotGone) };
            assert_eq!(count_at(&cluster, NODE, 0..3, ts).await, expected, "{name}");
            service
                .pd(PdRequest::RemoveGcBarrier { service: name.into() }, deadline)
                .await
                .unwrap();
        }
    });
}

#[derive(Clone, Copy, Debug)]
enum Beside {
    Split,
    Merge,
    Snapshot,
}

/// Starts `change`, without waiting for it.
async fn begin(cluster: &Cluster, change: Beside, leader: NodeId) {
    let middle = row(6);
    match change {
        Beside::Split => {
            let command = cluster.split_command(&middle).await;
            cluster.world.order(&cluster.shape(&middle), command);
        }
        Beside::Merge => drop(cluster.begin_merge(&middle)),
        Beside::Snapshot => {
            let replica = (cluster.shape(&middle).id, StoreId(next(leader).get()));
            cluster.world.set_isolated(next(leader), true);
            while !cluster.world.left_behind().is_some_and(|all| all.contains(&replica)) {
                store(cluster, leader, 1..2).await;
                sleep(millis(50)).await;
            }
            cluster.world.set_isolated(next(leader), false);
        }
    }
}

/// Cuts a node's power after `writes` more writes to its disk. Returns whether it made that many.
async fn crash_during_drop(
    cluster: &Cluster,
    change: Beside,
    at_leader: bool,
    writes: u64,
) -> bool {
    match change {
        Beside::Merge => _ = cluster.split(&row(6)).await,
        Beside::Split | Beside::Snapshot => cluster.merge(&row(6)).await,
    }
    store(cluster, NODE, 0..12).await;
    let (world, (_, leader)) = (&cluster.world, cluster.locate(&row(0)).await);
    let victim = if at_leader { leader } else { next(leader) };
    begin(cluster, change, leader).await;
    let (disk, service) = (world.with_node(victim, |it| it.disk.clone()), cluster.service(victim));
    disk.plan(DiskFault::CrashBefore, writes);
    // A wider range each time, or the drop would wait for the mark that the last crash left.
    let range = KeyRange::new(row(1), [&row(10)[..], &writes.to_be_bytes()].concat());
    let has_returned = Cell::new(false);
    let attempt = try_drop(cluster, leader, range).inspect(|_| has_returned.set(true));
    let crash = async {
        let caught_up = async {
            cluster.until("the drop", 60 * SECOND, || has_returned.get()).await;
            sleep(millis(100)).await;
            cluster
                .until("equal replicas", 60 * SECOND, || have_converged(&world.replicas()))
                .await;
        };
        let is_cut = tokio::select! {
            biased;
            () = service.env().power.until_cut() => true,
            () = caught_up => false,
        };
        world.crash(victim, writes as usize % 3 * 50);
        sleep(millis(100)).await;
        world.start(victim);
        is_cut
    };
    let (outcome, is_cut) = join(attempt, crash).await;
    let case = format!("{change:?}, node {victim}, write {writes}");
    if outcome.is_none_or(|it| !it.failed.is_empty()) {
        cluster.converge().await;
        assert_eq!(differences(&world.replicas()), [""; 0], "{case}");
        // The read fails if a record has lost its value.
        assert!(matches!(present(cluster, 0..12, None).await[..], [0, .., 11]), "{case}");
        drop_all(cluster, leader, rows(1..11)).await;
    }
    // A replay of the drop must not take this row.
    store(cluster, leader, 7..8).await;
    cluster.converge().await;
    assert_eq!(differences(&world.replicas()), [""; 0], "{case}");
    assert_eq!(present(cluster, 0..12, None).await, [0, 7, 11], "{case}");
    is_cut
}

fn crash_at_every_write(change: Beside) {
    for at_leader in [true, false] {
        in_cluster(with_history(2), |cluster| async move {
            let (_deaths, mut writes) = (cluster.world.take_deaths(), 0);
            while crash_during_drop(&cluster, change, at_leader, writes).await {
                writes += 1;
            }
            assert!(writes >= 4, "only {writes} writes");
        });
    }
}

#[test]
fn a_crash_during_a_drop_and_a_split_leaves_replicas_equal() {
    crash_at_every_write(Beside::Split);
}

#[test]
fn a_crash_during_a_drop_and_a_merge_leaves_replicas_equal() {
    crash_at_every_write(Beside::Merge);
}

#[test]
fn a_crash_during_a_drop_and_a_snapshot_leaves_replicas_equal() {
    crash_at_every_write(Beside::Snapshot);
}
