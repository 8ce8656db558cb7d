//! Multi-Region listings with short deadlines.
use super::session_client::meanwhile;
use super::*;
use crate::{ScanOptions, StoppedBy};

/// Makes each of the three Regions take longer than a request's timeout.
fn get_slow(world: &World) {
    world.engine.lock().unwrap().takes = |_, _| 300;
}

/// Regression: scans continued through Regions until the deadline, then failed and lost their rows.
#[actix::test]
async fn a_slow_scan_returns_partial_results() {
    let world = World::new();
    meanwhile(&world, vec![store("a", "1")]).await;
    get_slow(&world);
    let service = world.service();
    let scan = ScanOptions { limit: 100, max_bytes: 8 << 20, reverse: false, keys_only: false };
    let (mut left, mut found) = (Some(KeyRange::txn_space()), Vec::new());
    while let Some(range) = left {
        let page = service.txn_scan(range, scan, None, &options(&service, 200)).await.unwrap();
        assert_eq!(page.rest.is_none(), page.stopped_by == StoppedBy::End);
        found.push(page.rows.len());
        left = page.rest;
    }
    assert_eq!(found, [1, 0, 0]);
}

#[actix::test]
async fn a_slow_lock_listing_returns_partial_results() {
    let world = World::new();
    world.prewrite_only(&["a"]);
    get_slow(&world);
    let service = world.service();
    let (mut left, mut found) = (Some(KeyRange::txn_space()), Vec::new());
    while let Some(range) = left {
        let o = options(&service, 200);
        let (locks, rest) = service.txn_locks(range, None, 100, &o).await.unwrap();
        found.push(locks.len());
        left = rest;
    }
    assert_eq!(found, [1, 0, 0]);
}

/// Regression: a Region skips a few thousand deleted rows at a time. The scan did not count that as
/// progress, and failed.
#[actix::test]
async fn a_scan_over_deleted_rows_ends_in_time() {
    let world = World::new();
    let name = |i: usize| format!("a{i:05}");
    for part in 0..9 {
        let keys = || (part * 1000..(part + 1) * 1000).map(name);
        meanwhile(&world, keys().map(|key| store(&key, "1")).collect()).await;
        meanwhile(&world, keys().map(|key| TxnOp::Delete { key: k(&key) }).collect()).await;
    }
    get_slow(&world);
    let service = world.service();
    let scan = ScanOptions { limit: 100, max_bytes: 8 << 20, reverse: false, keys_only: false };
    let (mut left, mut pages) = (Some(KeyRange::txn_space()), 0);
    while let Some(range) = left {
        let page = service.txn_scan(range, scan, None, &options(&service, 200)).await.unwrap();
        pages += 1;
        left = page.rest;
    }
    assert!(pages >= 4, "{pages}");
}

/// Regression: the waits of all Stores were gathered in memory, however many there were.
#[actix::test]
async fn the_list_of_lock_waits_is_limited_in_bytes() {
    use crate::kv_service::tests::fake::Fake;
    use futures::FutureExt;
    use troupe_types::pd::NodeInfo;
    use troupe_types::txn::deadlock::{LockWait, WaitEdge};
    use troupe_types::txn::session::SessionReply;
    let key = Key::from(vec![b'k'; 4096]);
    let edge = WaitEdge { waiter: Timestamp(2), holder: Timestamp(1), key };
    let transport = troupe_transport::testing::FakeTransport::to_regions(move |request, _| {
        let waits = vec![LockWait { store: request.store, edge: edge.clone(), waited_ms: 0 }; 100];
        let reply = RegionReply::Session(Box::new(Ok(SessionReply::Waits(waits))));
        std::future::ready(Ok(Ok(reply))).boxed()
    });
    let parts = ServiceParts { transport: Arc::new(transport), ..Fake::one_region().parts() };
    let (grpc_address, http_address, version) = Default::default();
    let node = NodeInfo { id: troupe_types::NodeId(2), grpc_address, http_address, version };
    parts.directory.update(&[(node, (2..50).map(troupe_types::StoreId).collect())]);
    let service = KvService::new(parts);
    let (waits, has_more) = service.lock_waits(&options(&service, 5000)).await.unwrap();
    assert_eq!((waits.len(), has_more), (300, true));
}
