//! Ingestion of sorted files: what other clients see of it, and what it refuses.
mod faults;
mod protocol;

use crate::cluster::{Cluster, KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::{key, lock, prewrite};
use bytes::Bytes;
use futures::join;
use troupe_actors::client::kv_service::{IngestOptions, Ingested, ScanOptions};
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::ingest::{IngestRow, Piece, Precedence, Terms};
use troupe_types::key::{raw_key, txn_key, txn_range};
use troupe_types::request::{Consistency, RegionBody};
use troupe_types::txn::TxnCommand;
use troupe_types::{Code, Key, KeyRange, NodeId, Timestamp};

const NODE: NodeId = NodeId(1);

fn patient(seed: u64) -> Plan {
    Plan { gc_life_time: 120 * SECOND, records: false, ..plan(seed) }
}

/// Returns rows that set `keys` to 7. Leading zeros make the first one large enough for a file.
fn sevens(keys: &[Key]) -> Vec<IngestRow> {
    let mut rows = Vec::from_iter(keys.iter().map(|key| IngestRow::put(key.clone(), "7".into())));
    rows[0].value = Some(("0".repeat(256 << 10) + "7").into());
    rows
}

impl Cluster {
    async fn ingest_with(&self, rows: &[IngestRow], how: IngestOptions) -> Result<(), Code> {
        let outcome = self.service(NODE).ingest(rows, how, &self.options(NODE, 20 * SECOND)).await;
        outcome.and_then(Ingested::or_refuse).map_err(|error| error.code)
    }

    async fn ingest_rows(&self, rows: &[IngestRow]) -> Result<(), Code> {
        self.ingest_with(rows, IngestOptions::default()).await
    }

    /// Returns how many of the transactional `rows` a snapshot shows.
    async fn count_visible(&self, rows: &[IngestRow], at: Option<Timestamp>) -> usize {
        let keys = Vec::from_iter(rows.iter().map(|row| row.key.clone()));
        let found = self.values(NODE, &keys, at).await.0.into_iter().map(|it| it.map(|it| it.0));
        found.zip(rows).filter(|(value, row)| *value == row.value).count()
    }

    async fn raw_number(&self, patience_ms: u64) -> Option<u64> {
        self.get(NODE, KEY, (Consistency::Leader, millis(patience_ms))).await.ok()
    }
}

#[test]
fn rows_with_old_timestamps_reach_watches_and_change_no_snapshot() {
    in_cluster(patient(1), |cluster| async move {
        let mut watch = cluster.open(txn_range(0, b"", b""), None).await;
        let (before, mut rows) = (cluster.timestamp().await, sevens(&[0, 4, 1, 2].map(key)));
        rows.iter_mut().for_each(|row| row.ts = Timestamp(5));
        let how = IngestOptions { precedence: Precedence::ByTimestamp, not_after: None };
        for _ in 0..2 {
            assert_eq!(cluster.ingest_with(&rows, how).await, Ok(()));
        }
        assert_eq!(cluster.count_visible(&rows, Some(before)).await, 0);
        assert_eq!(cluster.count_visible(&rows, None).await, 4);
        assert_eq!(cluster.read_to(&mut watch, cluster.timestamp().await).await.unwrap().len(), 4);
    });
}

#[test]
fn only_the_readers_of_its_rows_wait_for_an_ingestion() {
    in_cluster(patient(2), |cluster| async move {
        let (rows, raw) = (sevens(&[key(0), key(8)]), sevens(&[World::key(KEY)]));
        for key in [key(0), World::key(KEY), World::key(1)] {
            cluster.lead(cluster.locate(&key).await.0, NODE).await;
        }
        let mut watch = cluster.open(KeyRange::single(&key(8)), None).await;
        let holds = cluster.world.with_node(NODE, |node| node.holds.clone());
        holds.hold("bulk");
        let (txn, raw, ()) = join!(cluster.ingest_rows(&rows), cluster.ingest_rows(&raw), async {
            sleep(2 * SECOND).await;
            cluster.try_put(NODE, (1, 1), SECOND).await.unwrap();
            let (between, now) = cluster.values(NODE, &[key(4)], None).await;
            assert_eq!(between, [None]);
            assert_eq!(cluster.raw_number(300).await, None, "followers already show the row");
            let (visible, changes, ()) = join!(
                cluster.count_visible(&rows[1..], Some(now)),
                cluster.read_to(&mut watch, now),
                async {
                    sleep(millis(300)).await;
                    holds.release("bulk");
                },
            );
            assert_eq!((visible, changes.unwrap().len()), (1, 1));
        });
        assert_eq!((txn, raw, cluster.raw_number(1000).await), (Ok(()), Ok(()), Some(7)));
        cluster.wait_for_leader(cluster.region_of(KEY).await).await;
    });
}

/// The pieces of one call had the same lock. A scan that had waited for one then read past the others.
#[test]
fn a_scan_that_has_waited_for_one_region_also_waits_for_the_next() {
    in_cluster(patient(10), |cluster| async move {
        let (rows, leaders) =
            ([sevens(&[key(0)]), sevens(&[key(1)])].concat(), [NodeId(2), NodeId(3)]);
        let holds = leaders.map(|id| cluster.world.with_node(id, |node| node.holds.clone()));
        for (row, leader) in rows.iter().zip(leaders) {
            cluster.lead(cluster.locate(&row.key).await.0, leader).await;
        }
        holds.iter().for_each(|it| it.hold("bulk"));
        let (outcome, ()) = join!(cluster.ingest_rows(&rows), async {
            sleep(SECOND).await;
            let (service, options) = (cluster.service(NODE), cluster.options(NODE, 20 * SECOND));
            let scan =
                ScanOptions { limit: 9, max_bytes: 1 << 20, reverse: false, keys_only: true };
            let (page, ()) =
                join!(service.txn_scan(txn_range(0, b"", b""), scan, None, &options), async {
                    for holds in &holds {
                        sleep(millis(500)).await;
                        holds.release("bulk");
                    }
                });
            assert_eq!(page.unwrap().rows.len(), 2);
        });
        assert_eq!(outcome, Ok(()));
    });
}

#[test]
fn a_lock_holds_up_only_its_own_row() {
    in_cluster(patient(3), |cluster| async move {
        let rows = sevens(&[0, 4, 8].map(key));
        cluster.prewritten(&key(4), prewrite(&[key(4)], 0, cluster.timestamp().await)).await;
        let ts = cluster.timestamp().await;
        cluster.execute(&key(8), lock(&key(8), &key(8), (ts, ts))).await.unwrap();
        let (service, options) = (cluster.service(NODE), cluster.options(NODE, SECOND));
        let (written, outcome) =
            service.ingest_counted(&rows[..], IngestOptions::default(), &options).await;
        assert_eq!(Vec::from_iter(written.into_iter().flatten()), [0, 1]);
        assert_eq!(outcome.unwrap_err().code, Code::LockWaitTimeout);
        assert_eq!(cluster.count_visible(&rows, None).await, 2);
        assert_eq!(cluster.ingest_rows(&rows).await, Ok(()), "the lock expires");
        assert_eq!(cluster.count_visible(&rows, None).await, 3);
    });
}

#[test]
fn a_call_that_is_refused_changes_nothing() {
    in_cluster(patient(4), |cluster| async move {
        let system = Key::from_static(b"s/claim");
        for keys in
            [[key(1), key(0)], [key(0), key(0)], [raw_key(0, b"a"), key(0)], [system, key(0)]]
        {
            assert_eq!(cluster.ingest_rows(&sevens(&keys)).await, Err(Code::BadParameter));
        }
        let mut rows = sevens(&[key(0), txn_key(0, b"q1")]);
        (rows[0].ts, rows[1].ts) = (Timestamp(1), Timestamp::MAX);
        let dated = IngestOptions { precedence: Precedence::ByTimestamp, not_after: None };
        assert_eq!(cluster.ingest_with(&rows, dated).await, Err(Code::BadParameter));
        let late =
            IngestOptions { not_after: Some(cluster.timestamp().await), ..Default::default() };
        assert_eq!(cluster.ingest_with(&rows, late).await, Err(Code::DeadlineExceeded));
        cluster.build_index("n").await;
        assert_eq!(cluster.ingest_rows(&rows).await, Err(Code::NotSupported));
        assert_eq!(cluster.count_visible(&rows, None).await, 0);
    });
}

#[test]
fn a_leader_does_not_propose_a_damaged_piece() {
    in_cluster(patient(5), |cluster| async move {
        sleep(2 * SECOND).await;
        let (rows, now) = (sevens(&[0, 4, 1].map(key)), cluster.timestamp().await);
        let (precedence, max_commit_ts) = (Precedence::Overwrite, Timestamp::MAX);
        let terms = Terms { precedence, start_ts: now, attempt_ts: now, max_commit_ts };
        let pack =
            |at: &[usize]| Piece::pack(&Vec::from_iter(at.iter().map(|at| &rows[*at])), terms);
        let (region, leader) = cluster.locate(&key(0)).await;
        let last_index = cluster.last_index(leader, region);
        for (piece, expected) in [
            (Piece { packed: Bytes::from_static(b"torn"), ..pack(&[0]) }, "checksum"),
            (pack(&[0, 2, 1]), "ascending order"),
            (Piece { span: KeyRange::single(&key(0)), ..pack(&[0, 2]) }, "declared range"),
            (pack(&[0, 2]), "KeyNotInRegion"),
        ] {
            let body = RegionBody::Txn(TxnCommand::Ingest(piece.into()).into());
            let error = cluster.serve(leader, (region, body), SECOND).await.unwrap_err();
            assert!(format!("{error:?}").contains(expected), "{error:?}");
        }
        assert_eq!(cluster.last_index(leader, region), last_index);
    });
}

#[test]
fn no_file_is_sent_while_a_node_is_old() {
    in_cluster(Plan { outdated: vec![NodeId(1)], ..patient(6) }, |cluster| async move {
        cluster
            .world
            .ids()
            .into_iter()
            .for_each(|id| cluster.world.with_node(id, |it| it.holds.hold("bulk")));
        assert_eq!(cluster.ingest_rows(&sevens(&[key(0)])).await, Err(Code::NotSupported));
        assert_eq!(cluster.ingest_rows(&sevens(&[World::key(KEY)])).await, Ok(()));
        assert_eq!(cluster.raw_number(1000).await, Some(7));
    });
}

#[test]
fn raw_rows_keep_their_history() {
    in_cluster(Plan { has_history: true, ..patient(7) }, |cluster| async move {
        let mut watch = cluster.open(KeyRange::single(&World::key(KEY)), None).await;
        assert_eq!(cluster.ingest_rows(&sevens(&[World::key(KEY)])).await, Ok(()));
        assert_eq!(cluster.read_to(&mut watch, cluster.timestamp().await).await.unwrap().len(), 1);
    });
}

#[test]
fn a_load_of_several_pieces_follows_its_splits() {
    in_cluster(patient(8), |cluster| async move {
        let value = Bytes::from(vec![1; 100_000]);
        let rows =
            Vec::from_iter((0..50).map(|it| IngestRow::put(txn_key(0, &[1, it]), value.clone())));
        // The node now knows a route that the splits outdate.
        assert_eq!(cluster.count_visible(&rows, None).await, 0);
        let (keys, options) =
            ([40, 10].map(|at| rows[at].key.clone()), cluster.options(NODE, 20 * SECOND));
        cluster.service(NODE).prepare_ingest(keys.to_vec(), &options).await.unwrap();
        assert!(keys.iter().all(|key| cluster.is_boundary(key)));
        assert_eq!(cluster.ingest_rows(&rows).await, Ok(()));
        assert_eq!(cluster.count_visible(&rows, None).await, 50);
    });
}

#[test]
fn the_regions_of_a_load_do_not_wait_for_each_other() {
    in_cluster(patient(9), |cluster| async move {
        let (rows, (_, leader)) = (sevens(&[0, 1, 2, 3].map(key)), cluster.locate(&key(0)).await);
        let holds = cluster.world.with_node(leader, |node| node.holds.clone());
        holds.hold("bulk");
        let (outcome, ()) = join!(cluster.ingest_rows(&rows), async {
            sleep(2 * SECOND).await;
            assert_eq!(cluster.count_visible(&rows[1..], None).await, 3);
            holds.release("bulk");
        });
        assert_eq!(outcome, Ok(()));
    });
}
