//! Watches and diffs in situations that random runs rarely reach.
mod protocol;

use crate::cluster::{Cluster, KEY, SECOND, in_cluster, number, plan, sleep};
use crate::transactions::{key, prewrite};
use futures::future::join_all;
use troupe_actors::client::kv_service::{Watch, WatchEvents, WatchOptions};
use troupe_tests::sim::plan::Plan;
use troupe_tests::sim::watchers::PROMISE;
use troupe_tests::sim::world::World;
use troupe_types::changes::{Change, ChangeId, ChangeKind};
use troupe_types::command::RawChange;
use troupe_types::key::{raw_key, raw_range, txn_key, txn_range};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, Key, KeyRange, NodeId, Timestamp, UnixMillis};

const NODE: NodeId = NodeId(1);

fn with_history() -> Plan {
    Plan { has_history: true, gc_life_time: 120 * SECOND, records: false, ..plan(1) }
}

fn put(key: Key, bytes: usize) -> TxnOp {
    TxnOp::Put { key, value: vec![b'v'; bytes].into(), ttl_ms: None }
}

impl Cluster {
    pub async fn open(&self, range: KeyRange, from: Option<Timestamp>) -> Watch {
        let watch = WatchOptions {
            range,
            from: from.map(ChangeId::after),
            with_old: true,
            with_rows: false,
        };
        let mut watch = self.service(NODE).watch(watch, &self.options(NODE, SECOND)).await.unwrap();
        if from.is_none() {
            assert_eq!(self.read_to(&mut watch, self.timestamp().await).await, Ok(Vec::new()));
        }
        watch
    }

    pub async fn read_to(&self, watch: &mut Watch, ts: Timestamp) -> Result<Vec<Change>, Code> {
        let mut all = Vec::new();
        while watch.resolved() < ts {
            watch.ready(SECOND / 10).await;
            if let WatchEvents::Changes(changes, _) =
                watch.next(&self.options(NODE, SECOND)).await.map_err(|it| it.code)?
            {
                all.extend(changes);
            }
        }
        Ok(all)
    }

    async fn commit_all(&self, then: impl IntoIterator<Item = TxnOp>) -> Timestamp {
        let request = OneShot { then: then.into_iter().collect(), ..OneShot::default() };
        self.once(NODE, request, 30 * SECOND).await.unwrap().commit_ts
    }

    async fn write_raw(&self, keys: impl IntoIterator<Item = Key>, change: RawChange) {
        let changes = keys.into_iter().map(|key| (key, change.clone())).collect();
        assert!(
            self.service(NODE)
                .raw_write(changes, &self.options(NODE, 9 * SECOND))
                .await
                .failed
                .is_empty()
        );
    }
}

/// A Store gets a change in a snapshot, and then leads its Region.
pub fn watch_across_a_snapshot() {
    in_cluster(with_history(), |cluster| async move {
        let (region, behind, range) =
            (cluster.region_of(KEY).await, NodeId(3), KeyRange::single(&World::key(KEY)));
        cluster.lead(region, NODE).await;
        let before = cluster.open(range.clone(), None).await.resolved();
        cluster.world.set_isolated(behind, true);
        cluster.put(NODE, KEY, 777).await;
        cluster.outrun(behind, KEY).await;
        cluster.world.set_isolated(behind, false);
        cluster.converge().await;
        cluster.lead(region, behind).await;
        let seen = cluster
            .read_to(&mut cluster.open(range, Some(before)).await, cluster.timestamp().await)
            .await
            .unwrap();
        assert_eq!(
            seen.first().map(|it| number(&it.new.as_ref().unwrap().value)),
            Some(777),
            "{PROMISE}"
        );
    });
}

#[test]
fn a_new_leader_serves_the_changes_that_it_got_in_a_snapshot() {
    watch_across_a_snapshot();
}

#[test]
fn large_commits_and_values_arrive_whole_on_every_path() {
    in_cluster(with_history(), |cluster| async move {
        let (all, before_journals) = (txn_range(0, b"", b""), cluster.timestamp().await);
        let mut unread = cluster.open(all.clone(), None).await;
        let after_journals = unread.resolved();
        cluster.commit_all((0..5000_u16).map(|i| put(txn_key(0, &i.to_le_bytes()), 9))).await;
        cluster.commit_all([put(key(1), 1 << 20), put(key(2), 1 << 20)]).await;
        let end = cluster
            .commit_all([TxnOp::Delete { key: key(1) }, TxnOp::Delete { key: key(3) }])
            .await;
        let changes = cluster.read_to(&mut unread, end).await.unwrap();
        assert!(changes.len() == 5003 && changes.is_sorted_by(|a, b| a.id < b.id));
        assert_eq!(changes[5002].old.as_ref().map(|it| it.value.len()), Some(1 << 20));
        for from in [before_journals, after_journals] {
            assert!(
                cluster
                    .read_to(&mut cluster.open(all.clone(), Some(from)).await, end)
                    .await
                    .unwrap()
                    == changes
            );
        }
    });
}

/// Each watch needs several polls, and must wait for a turn.
#[test]
fn many_watches_catch_up_at_once() {
    in_cluster(with_history(), |cluster| async move {
        let all = txn_range(0, b"", b"");
        let from = cluster.open(all.clone(), None).await.resolved();
        let end =
            cluster.commit_all((0..12_000_u16).map(|i| put(txn_key(0, &i.to_le_bytes()), 1))).await;
        let count = async |_| {
            let mut watch = cluster.open(all.clone(), Some(from)).await;
            let changes = cluster.read_to(&mut watch, end).await.unwrap();
            assert!(changes.is_sorted_by(|a, b| a.id < b.id));
            changes.len()
        };
        assert_eq!(join_all((0..8).map(count)).await, [12_000; 8]);
    });
}

#[test]
fn a_watch_that_waits_for_a_lock_does_not_hold_up_the_others() {
    in_cluster(with_history(), |cluster| async move {
        let mut blocked = cluster.open(KeyRange::single(&key(1)), None).await;
        let mut other = cluster.open(KeyRange::single(&key(2)), None).await;
        let mut abandoned = prewrite(&[key(1), key(3)], 0, cluster.timestamp().await);
        (abandoned.lock_ttl_ms, abandoned.async_commit) = (15_000, Some(vec![key(3)]));
        cluster.prewritten(&key(1), abandoned).await;
        let (began, end) =
            (tokio::time::Instant::now(), cluster.commit_all([put(key(2), 1)]).await);
        assert_eq!(cluster.read_to(&mut other, end).await.unwrap().len(), 1);
        assert!(began.elapsed() < SECOND);

        // Regression: blocked watches held all turns for three seconds each.
        let crowd = join_all((0..160).map(async |_| {
            let mut watch = cluster.open(KeyRange::single(&key(1)), Some(end)).await;
            cluster.read_to(&mut watch, Timestamp::MAX).await
        }));
        let late = async {
            sleep(SECOND).await;
            assert!(
                cluster.service(NODE).memory().bytes() < 1 << 20,
                "waiting watches hold no memory"
            );
            let mut watch = cluster.open(KeyRange::single(&key(2)), Some(blocked.resolved())).await;
            cluster.read_to(&mut watch, end).await.unwrap().len()
        };
        assert_eq!(tokio::select! { biased; _ = crowd => 0, seen = late => seen }, 1);
        assert!(began.elapsed() < 3 * SECOND);
        assert_eq!(cluster.read_to(&mut blocked, cluster.timestamp().await).await, Ok(Vec::new()));
        assert!(began.elapsed() > 10 * SECOND);
    });
}

#[test]
fn a_watch_that_was_slow_to_catch_up_reads_again_before_it_joins_the_hub() {
    in_cluster(with_history(), |cluster| async move {
        let from = cluster.timestamp().await;
        let mut watch = cluster.open(KeyRange::single(&key(1)), Some(from)).await;
        sleep(20 * SECOND).await;
        cluster.read_to(&mut watch, from.next()).await.unwrap();
        assert!(!watch.is_behind());
        watch.next(&cluster.options(NODE, SECOND)).await.unwrap();
        assert!(watch.is_behind());
    });
}

#[test]
fn expiries_are_reported_and_collected_history_is_refused() {
    in_cluster(Plan { has_history: true, records: false, ..plan(1) }, |cluster| async move {
        let ranges = [txn_range(0, b"", b""), raw_range(0, b"", b"")];
        let watches = [
            cluster.open(ranges[0].clone(), None).await,
            cluster.open(ranges[1].clone(), None).await,
        ];
        let began = cluster
            .commit_all([TxnOp::Put { key: key(1), value: "v".into(), ttl_ms: Some(500) }])
            .await;
        let expires_at = Some(UnixMillis(began.physical_ms() + 500));
        cluster
            .write_raw([raw_key(0, b"k")], RawChange::Put { value: "v".into(), expires_at })
            .await;
        for (mut watch, range) in watches.into_iter().zip(ranges) {
            let seen = cluster
                .read_to(&mut watch, Timestamp::compose(began.physical_ms() + 90_000, 0))
                .await
                .unwrap();
            assert_eq!(
                Vec::from_iter(seen.iter().filter_map(Change::kind)),
                [ChangeKind::Put, ChangeKind::Expire],
                "{range:?}"
            );
            assert_eq!(
                cluster.read_to(&mut cluster.open(range, Some(began)).await, Timestamp::MAX).await,
                Err(Code::SnapshotGone)
            );
        }
    });
}

#[test]
fn raw_rows_and_differences_are_exact_across_pages_and_splits() {
    in_cluster(with_history(), |cluster| async move {
        let (service, options) = (cluster.service(NODE), || cluster.options(NODE, 9 * SECOND));
        let key = |i: u16| raw_key(0, &i.to_be_bytes());
        let value = |text: &'static str| RawChange::Put { value: text.into(), expires_at: None };
        cluster.write_raw((0..3000).map(key), value("old")).await;
        let then = cluster.timestamp().await;
        assert!(
            service
                .raw_delete_range(KeyRange::new(key(100), key(1600)), &options())
                .await
                .failed
                .is_empty()
        );
        cluster.write_raw((1500..1600).map(key), value("old")).await;
        cluster.write_raw((2900..3100).map(key), value("new")).await;
        // The history of this key sorts after the boundary unless the boundary is encoded too.
        cluster.split(&troupe_types::key::successor(&key(200))).await;
        let now = cluster.timestamp().await;
        for (is_diff, expected) in
            [(false, Vec::from_iter(0..3000)), (true, (100..1500).chain(2900..3100).collect())]
        {
            let (mut rest, mut found) = (Some(raw_range(0, b"", b"")), Vec::new());
            while let Some(range) = rest {
                let page = if is_diff {
                    service.diff(&range, (then, now), &options()).await
                } else {
                    service.rows_at(&range, then, 1, &options()).await
                };
                rest = page
                    .map(|page| {
                        found.extend(page.changes);
                        page.rest
                    })
                    .unwrap();
            }
            assert!(found.iter().map(|it| it.id.key.clone()).eq(expected.into_iter().map(key)));
            assert!(
                found
                    .iter()
                    .flat_map(|it| &it.new)
                    .all(|it| it.value == if is_diff { "new" } else { "old" })
            );
        }
    });
}

/// Regression: a Region counted only after its last page, so the error said that nothing was deleted.
#[test]
fn a_raw_range_deletion_that_runs_out_of_time_admits_what_it_deleted() {
    in_cluster(with_history(), |cluster| async move {
        let (range, value) = (raw_range(0, b"a", b"b"), vec![0; 300 << 10].into());
        for key in (0..20).map(|i| raw_key(0, &[b'a', i])) {
            let value = bytes::Bytes::clone(&value);
            cluster.write_raw([key], RawChange::Put { value, expires_at: None }).await;
        }
        let (service, patient) = (cluster.service(NODE), || cluster.options(NODE, 9 * SECOND));
        let rows = async || service.raw_checksum(range.clone(), &patient()).await.unwrap().rows;
        let mut interrupted = 0;
        for ms in (0..12).map(|power| 1 << power) {
            let before = rows().await;
            let hurried = cluster.options(NODE, crate::cluster::millis(ms));
            let outcome = service.raw_delete_range(range.clone(), &hurried).await;
            if outcome.failed.is_empty() {
                break;
            }
            sleep(SECOND).await;
            // One page may have been deleted by the write whose outcome is unknown.
            if rows().await + 1 < before {
                assert_eq!(outcome.written, 1, "after {ms} ms");
                interrupted += 1;
            }
        }
        assert!(interrupted > 0);
    });
}

/// Regression: one entry copied all values of a Region into the history.
#[test]
fn a_raw_range_is_deleted_a_page_at_a_time() {
    in_cluster(with_history(), |cluster| async move {
        let (range, value) = (raw_range(0, b"a", b"b"), vec![0; 300 << 10].into());
        cluster
            .write_raw(
                [b"a1", b"a2", b"a3"].map(|key| raw_key(0, key)),
                RawChange::Put { value, expires_at: None },
            )
            .await;
        let mut watch = cluster.open(range.clone(), None).await;
        assert!(
            cluster
                .service(NODE)
                .raw_delete_range(range, &cluster.options(NODE, 9 * SECOND))
                .await
                .failed
                .is_empty()
        );
        let seen = cluster.read_to(&mut watch, cluster.timestamp().await).await.unwrap();
        assert!(seen.len() == 3 && seen.is_sorted_by(|a, b| a.id.ts < b.id.ts));
    });
}
