//! TiDB keeps a result together with a version, and a node tells it whether that still holds.
use super::*;
use std::ops::Range;
use troupe_actors::client::kv_service::IngestOptions;
use troupe_types::ingest::IngestRow;

/// More rows than a request reads without a worker.
const ROWS: u64 = 200;

impl Wire {
    async fn select_cached(&self, start_ts: u64, cache_if_match_version: u64) -> Response {
        let (node, context) = self.route(&row_key(0)).await;
        // As TiDB does.
        let resolved_locks = vec![start_ts];
        let request = Request {
            context: context.map(|it| kvrpcpb::Context { resolved_locks, ..it }),
            start_ts,
            is_cache_enabled: true,
            cache_if_match_version,
            ..scan(vec![rows(0..999)], false, u64::MAX)
        };
        self.call(node, "/tikvpb.Tikv/Coprocessor", &request).await.unwrap()
    }

    /// Checks that the result for version `old` no longer holds and that the new one has `handles`.
    /// Returns its version.
    async fn expect_new_version(&self, old: u64, handles: Range<u64>) -> u64 {
        sleep(SECOND).await;
        let miss = self.select_cached(self.now().await, old).await;
        assert_eq!((miss.is_cache_hit, miss.can_be_cached), (false, true));
        assert_eq!(handles_in(&miss), Vec::from_iter(handles));
        let hit = self.select_cached(self.now().await, miss.cache_last_version).await;
        assert!(hit.is_cache_hit && hit.data.is_empty(), "{hit:?}");
        miss.cache_last_version
    }

    async fn put_row(&self, handle: u64, ttl_ms: Option<u64>) {
        let put = TxnOp::Put { key: row_key(handle), value: vec![8, 4, 2, 0].into(), ttl_ms };
        self.once(N1, OneShot { then: vec![put], ..OneShot::default() }, 5 * SECOND).await.unwrap();
    }
}

#[test]
fn a_result_holds_until_a_write_an_ingestion_a_drop_or_an_election() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(ROWS, 10).await;
        let mut version = wire.expect_new_version(0, 0..ROWS).await;

        wire.put_row(ROWS, None).await;
        version = wire.expect_new_version(version, 0..ROWS + 1).await;

        let (service, options) = (wire.service(N1), wire.options(N1, 9 * SECOND));
        let (key, value) = (row_key(ROWS + 1), Some(vec![8, 4, 2, 0].into()));
        let row = IngestRow { key, value, expires_at: None, ts: Default::default() };
        let ingested = service.ingest(vec![row], IngestOptions::default(), &options).await;
        ingested.unwrap().or_refuse().unwrap();
        version = wire.expect_new_version(version, 0..ROWS + 2).await;

        let dropped = troupe_types::KeyRange::new(row_key(0), row_key(10));
        assert!(service.drop_range(dropped, &options).await.failed.is_empty());
        version = wire.expect_new_version(version, 10..ROWS + 2).await;

        let (region, leader) = wire.locate(&row_key(0)).await;
        wire.lead(region, wire.others(leader)[0]).await;
        wire.expect_new_version(version, 10..ROWS + 2).await;
    });
}

#[test]
fn a_result_that_time_alone_could_change_is_not_cached() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(ROWS, 10).await;
        sleep(SECOND).await;
        let can_be_cached = async |start_ts| {
            let response = wire.select_cached(start_ts, 0).await;
            assert!(handles_in(&response).len() as u64 >= ROWS);
            response.can_be_cached
        };
        let before = wire.now().await;
        assert!(can_be_cached(before).await);
        assert!(!can_be_cached(u64::MAX).await);

        let start_version = wire.now().await;
        wire.prewrite_key(&row_key(1000), &row_key(1000), start_version).await;
        assert!(can_be_cached(before).await, "the lock is outside the range");
        wire.prewrite_key(&row_key(500), &row_key(1000), start_version).await;
        assert!(!can_be_cached(before).await, "the lock is newer");
        assert!(!can_be_cached(wire.now().await).await, "the lock is pushed");
        wire.commit_key(&row_key(1000), start_version).await;
        wire.commit_key(&row_key(500), start_version).await;
        assert!(!can_be_cached(before).await, "a version is newer");
    });
}

#[test]
fn a_result_with_a_row_that_expires_is_not_cached() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(ROWS, 10).await;
        wire.put_row(ROWS, Some(2000)).await;
        let response = wire.select_cached(wire.now().await, 0).await;
        assert_eq!((handles_in(&response).len() as u64, response.can_be_cached), (ROWS + 1, false));
        sleep(2 * SECOND).await;
        wire.expect_new_version(0, 0..ROWS).await;
    });
}

/// A one-phase commit changes the applied index only after it has chosen its timestamp.
#[test]
fn a_hit_is_repeatable_while_commits_are_in_flight() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(ROWS, 10).await;
        for node in wire.world.ids() {
            wire.world.with_node(node, |node| node.disk.slow_ms.store(10, Ordering::Relaxed));
        }
        let (mut version, mut hits) = (0, 0);
        for (count, delay) in (ROWS..).zip(0..30) {
            version = wire.expect_new_version(version, 0..count).await;
            let racing = async {
                sleep(millis(delay)).await;
                let ts = wire.now().await;
                (ts, wire.select_cached(ts, version).await)
            };
            let ((), (ts, first)) = futures::join!(wire.put_row(count, None), racing);
            let seen = if first.is_cache_hit { count as usize } else { handles_in(&first).len() };
            assert_eq!(seen, handles_in(&wire.select_cached(ts, 0).await).len());
            hits += u32::from(first.is_cache_hit);
        }
        assert!((1..30).contains(&hits), "{hits} hits");
    });
}

/// Neither the client nor the gateway has heard of the split, and the node leads both Regions.
#[test]
fn a_result_from_a_child_is_not_cached_under_its_parent() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(2 * ROWS, 10).await;
        let version = wire.expect_new_version(0, 0..2 * ROWS).await;
        let (node, context) = wire.route(&row_key(0)).await;
        let (_, child) = wire.split(&row_key(ROWS)).await;
        wire.lead(child, node).await;
        sleep(SECOND).await;
        let request = Request {
            context,
            start_ts: wire.now().await,
            is_cache_enabled: true,
            cache_if_match_version: version,
            ..scan(vec![rows(ROWS..999)], false, u64::MAX)
        };
        let response: Response =
            wire.call(node, "/tikvpb.Tikv/Coprocessor", &request).await.unwrap();
        assert_eq!(response.region_error, None);
        assert!(!response.data.is_empty(), "{response:?}");
        assert_eq!((response.is_cache_hit, response.can_be_cached), (false, false));
    });
}
