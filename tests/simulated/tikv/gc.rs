//! Clients that drive garbage collection, or hold it back.
use super::*;
use troupe_grpc_api::proto::pdpb::*;
use troupe_tests::sim::node::Plan;
use troupe_types::Timestamp;
use troupe_types::pd::PdRequest;
use troupe_types::txn::gc::GcBarrier;

fn scope(keyspace_id: Option<u32>) -> Option<KeyspaceScope> {
    keyspace_id.map(|_| KeyspaceScope { keyspace_id })
}

/// Runs `test` with three ascending timestamps that the cluster's own collector does not reach.
fn with_history(test: impl AsyncFnOnce(&Wire, [u64; 3])) {
    in_cluster(Plan { gc_life_time: 600 * SECOND, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        test(&wire, [wire.now().await, wire.now().await, wire.now().await]).await
    });
}

impl Wire {
    async fn advance(&self, keyspace: Option<u32>, target: u64) -> AdvanceResponse {
        let request = AdvanceRequest { header: None, keyspace_scope: scope(keyspace), target };
        self.pd("AdvanceTxnSafePoint", request).await
    }

    /// Sets a service's safe point, and returns the lowest of all.
    async fn hold(&self, id: &'static str, safe_point: u64, ttl: i64) -> u64 {
        let request = UpdateServiceGcSafePointRequest {
            header: None,
            service_id: id.into(),
            safe_point,
            ttl,
        };
        let response: UpdateServiceSafePointV2Response =
            self.pd("UpdateServiceGCSafePoint", request).await;
        response.min_safe_point
    }

    async fn gc_state(&self) -> GcState {
        self.pd::<GetGcStateResponse>("GetGCState", ()).await.gc_state.unwrap()
    }

    async fn collects_by_itself(&self) -> bool {
        let now = self.now().await;
        sleep(15 * SECOND).await;
        self.gc_state().await.txn_safe_point > now
    }
}

#[test]
fn a_client_that_drives_collection_holds_the_safe_point() {
    with_wire(async |wire| {
        let (early, late) = (wire.now().await, wire.now().await);
        assert_eq!(wire.advance(Some(5), early).await.new_safe_point, early);
        assert_eq!(
            wire.advance(None, late).await.new_safe_point,
            early,
            "the keyspace holds the cluster back"
        );
        assert!(wire.advance(None, 1).await.header.unwrap().error.is_some());
        sleep(120 * SECOND).await;
        let state = wire.gc_state().await;
        assert_eq!((state.txn_safe_point, state.gc_safe_point), (early, early));
    });
}

#[test]
fn a_driver_that_keeps_more_history_takes_over_and_is_told_so() {
    with_wire(async |wire| {
        let first = wire.now().await;
        assert!(wire.collects_by_itself().await);
        let (second, refused) = (wire.now().await, wire.advance(None, first).await);
        assert!(!wire.collects_by_itself().await);
        assert_eq!(wire.advance(None, second).await.new_safe_point, second);

        let message = refused.header.unwrap().error.unwrap().message;
        assert!(message.contains("ErrDecreasingTxnSafePoint"), "{message}");
        assert!(message.contains("troupe ctl gc barrier remove gc_worker"), "{message}");
        let remove = troupe_types::pd::PdRequest::RemoveGcBarrier { service: "gc_worker".into() };
        wire.service(N1).pd(remove, wire.options(N1, SECOND).deadline).await.unwrap();
        assert!(wire.collects_by_itself().await);
    });
}

#[test]
fn an_update_to_zero_only_reads_the_safe_point() {
    with_wire(async |wire| {
        assert!(wire.collects_by_itself().await);
        for method in ["UpdateGCSafePoint", "UpdateGCSafePointV2"] {
            assert!(wire.pd::<SafePointResponse>(method, ()).await.safe_point > 0);
        }
        assert!(wire.collects_by_itself().await);
    });
}

#[test]
fn a_barrier_blocks_until_it_expires_or_is_deleted() {
    with_history(async |wire, [early, middle, late]| {
        let barrier = |id: &str, barrier_ts, ttl_seconds| SetGcBarrierRequest {
            barrier_id: id.into(),
            barrier_ts,
            ttl_seconds,
            ..Default::default()
        };
        wire.pd::<()>("SetGCBarrier", barrier("brief", early, 3)).await;
        let set: BarrierResponse =
            wire.pd("SetGCBarrier", barrier("lasting", middle, i64::MAX)).await;
        let blocked = wire.advance(None, late).await;
        assert_eq!((blocked.new_safe_point, &*blocked.blocker_description), (early, "brief"));
        sleep(5 * SECOND).await;
        assert_eq!(wire.advance(None, late).await.new_safe_point, middle);
        assert_eq!(wire.gc_state().await.gc_barriers, [set.barrier.clone().unwrap()]);

        for (id, ts, expected) in [
            ("old", early, "SNAPSHOT_GONE"),
            ("gc_worker", late, "reserved"),
            ("job.a", late, "reserved"),
        ] {
            assert!(wire.pd_error("SetGCBarrier", barrier(id, ts, 9)).await.contains(expected));
        }
        let driver = DeleteGcBarrierRequest {
            barrier_id: "keyspace-1.gc_worker".into(),
            ..Default::default()
        };
        assert!(wire.pd_error("DeleteGCBarrier", driver).await.contains("reserved"));
        let release = AdvanceRequest { target: late, ..Default::default() };
        assert!(wire.pd_error("AdvanceGCSafePoint", release).await.contains("cannot pass"));

        for expected in [set.barrier, None] {
            let delete =
                DeleteGcBarrierRequest { barrier_id: "lasting".into(), ..Default::default() };
            assert_eq!(
                wire.pd::<BarrierResponse>("DeleteGCBarrier", delete).await.barrier,
                expected
            );
        }
        assert_eq!(wire.advance(None, late).await.new_safe_point, late);
        assert_eq!(
            wire.pd::<AdvanceResponse>("AdvanceGCSafePoint", release).await.new_safe_point,
            late
        );
    });
}

#[test]
fn a_global_barrier_blocks_every_keyspace() {
    with_history(async |wire, [early, _, late]| {
        let set = SetGlobalGcBarrierRequest {
            header: None,
            barrier_id: "backup".into(),
            barrier_ts: early,
            ttl_seconds: i64::MAX,
        };
        let barrier = wire.pd::<BarrierResponse>("SetGlobalGCBarrier", set).await.barrier.unwrap();
        for keyspace in [None, Some(0)] {
            let blocked = wire.advance(keyspace, late).await;
            assert_eq!((blocked.new_safe_point, &*blocked.blocker_description), (early, "backup"));
        }
        let request = GetGcStateRequest { include_global_gc_barriers: true, ..Default::default() };
        let one: GetGcStateResponse = wire.pd("GetGCState", request).await;
        let all: AllGcStatesResponse = wire.pd("GetAllKeyspacesGCStates", ()).await;
        assert_eq!(one.global_gc_barriers.unwrap().barriers, all.global_gc_barriers);
        assert_eq!(all.global_gc_barriers, std::slice::from_ref(&barrier));

        let delete = DeleteGlobalGcBarrierRequest { header: None, barrier_id: "backup".into() };
        let deleted: BarrierResponse = wire.pd("DeleteGlobalGCBarrier", delete).await;
        assert_eq!(deleted.barrier, Some(barrier));
        wire.advance(Some(0), late).await;
        let all: AllGcStatesResponse = wire.pd("GetAllKeyspacesGCStates", ()).await;
        assert_eq!(
            Vec::from_iter(all.gc_states.iter().map(|it| (it.keyspace_scope, it.txn_safe_point))),
            [(scope(Some(0)), late), (scope(Some(u32::MAX)), early)]
        );
    });
}

#[test]
fn a_service_holds_back_the_safe_point_of_the_cluster() {
    with_history(async |wire, [early, middle, late]| {
        assert!(wire.hold("backup", middle, 60).await <= middle);
        assert_eq!(wire.hold("gc_worker", late, i64::MAX).await, middle);
        assert_eq!(wire.hold("too-late", early, 60).await, middle);
        let listed = wire.pd_report("gc/safepoint").await["service_gc_safe_points"].take();
        let backup = listed.as_array().unwrap().iter().find(|it| it["service_id"] == "backup");
        assert_eq!(backup.unwrap()["safe_point"], middle, "{listed}");
        assert_eq!(wire.pd::<SafePointResponse>("GetGCSafePoint", ()).await.safe_point, middle);
        wire.hold("backup", 0, 0).await;
        for safe_point in [late, early] {
            let update = UpdateGcSafePointRequest { header: None, safe_point };
            assert_eq!(
                wire.pd::<SafePointResponse>("UpdateGCSafePoint", update).await.safe_point,
                late
            );
        }
    });
}

/// Regression: a job that waited for a lock held back the client that drives collection, and waited for
/// that client before it broke the lock.
#[test]
fn a_job_holds_back_the_collector_but_not_its_driver() {
    with_history(async |wire, [early, middle, late]| {
        let job =
            GcBarrier { service: "job.feed.1".into(), ts: Timestamp(early), expires_at: None };
        let deadline = wire.options(N1, 9 * SECOND).deadline;
        wire.service(N1).pd(PdRequest::SetGcBarrier(job), deadline).await.unwrap();
        assert_eq!(wire.hold("gc_worker", late, i64::MAX).await, late);
        // A service that is told that it comes too late must not leave a barrier behind.
        assert_eq!(wire.hold("too-late", middle, i64::MAX).await, late);
        let later = wire.now().await;
        assert_eq!(wire.hold("gc_worker", later, i64::MAX).await, later);
        // This barrier was set just as the driver passed it.
        let raced = GcBarrier { service: "raced".into(), ts: Timestamp(middle), expires_at: None };
        wire.service(N1).pd(PdRequest::SetGcBarrier(raced), deadline).await.unwrap();
        let renewal = SetGcBarrierRequest {
            barrier_id: "raced".into(),
            barrier_ts: middle,
            ttl_seconds: 60,
            ..Default::default()
        };
        wire.pd::<()>("SetGCBarrier", renewal).await;
        // Without a driver, the reply is the collector's own safe point.
        assert_eq!(wire.hold("gc_worker", 0, 0).await, early);
    });
}

#[test]
fn a_service_holds_back_the_safe_point_of_its_keyspace() {
    with_history(async |wire, [early, _, late]| {
        let hold = UpdateServiceSafePointV2Request {
            header: None,
            keyspace_id: 1,
            service_id: "backup".into(),
            safe_point: early,
            ttl: 60,
        };
        let held: UpdateServiceSafePointV2Response =
            wire.pd("UpdateServiceSafePointV2", hold).await;
        assert!(held.min_safe_point <= early);
        for (keyspace_id, expected) in [(1, early), (2, late)] {
            let update = UpdateGcSafePointV2Request { header: None, keyspace_id, safe_point: late };
            let updated: SafePointResponse = wire.pd("UpdateGCSafePointV2", update).await;
            let read: SafePointResponse =
                wire.pd("GetGCSafePointV2", SafePointRequest { header: None, keyspace_id }).await;
            assert_eq!((updated.safe_point, read.safe_point), (expected, expected));
        }
        assert!(
            wire.gc_state().await.txn_safe_point < early,
            "a keyspace cannot advance the cluster"
        );
    });
}

#[test]
fn the_oldest_transaction_of_any_tidb_holds_the_safe_point_that_etcd_shows() {
    use troupe_grpc_api::proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
    with_history(async |wire, [early, middle, late]| {
        for (listener, keyspace, root) in [
            (Some(TikvListener::Tidb), None, ""),
            (None, Some(4), "/keyspaces/tidb/4"),
            (None, None, ""),
        ] {
            wire.listener.set(listener);
            for (server, start, expected) in
                [("b", early, early), ("a", middle, early), ("b", late, middle), ("a", 0, late)]
            {
                let key = format!("{root}/tidb/server/minstartts/{server}").into();
                let put = PutRequest { key, value: start.to_string().into(), ..Default::default() };
                wire.etcd::<()>(2, "KV/Put", put).await.unwrap();
                let moved = wire.advance(keyspace, late).await;
                assert_eq!(moved.new_safe_point, expected);
                assert_eq!(moved.blocker_description.contains("minstartts"), expected < late);
                let key = format!("{root}/tidb/store/gcworker/saved_safe_point").into();
                let get = RangeRequest { key, ..Default::default() };
                let saved: RangeResponse = wire.etcd(3, "KV/Range", get).await.unwrap();
                assert_eq!(saved.kvs[0].value, expected.to_string());
            }
        }
    });
}

#[test]
fn another_application_cannot_move_the_safe_point_of_tidb() {
    with_history(async |wire, [early, _, late]| {
        wire.listener.set(Some(TikvListener::Tidb));
        wire.advance(None, early).await;
        assert_eq!(wire.gc_state().await.keyspace_scope, scope(Some(u32::MAX)));
        wire.listener.set(Some(TikvListener::V1Txn));
        assert!(wire.gc_state().await.txn_safe_point < early);
        assert_eq!(wire.advance(None, late).await.new_safe_point, early);
    });
}

/// Regression: TiDB passed the barrier, and destroyed the table that it was set to rescue.
#[test]
fn an_operators_barrier_blocks_the_driver_on_every_port() {
    with_history(async |wire, [early, _, late]| {
        let rescue = GcBarrier { service: "rescue".into(), ts: Timestamp(early), expires_at: None };
        let deadline = wire.options(N1, 9 * SECOND).deadline;
        wire.service(N1).pd(PdRequest::SetGcBarrier(rescue), deadline).await.unwrap();
        for listener in [Some(TikvListener::Tidb), Some(TikvListener::V1Txn), None] {
            wire.listener.set(listener);
            for keyspace in [Some(5), None] {
                let blocked = wire.advance(keyspace, late).await;
                assert_eq!(
                    (blocked.new_safe_point, &*blocked.blocker_description),
                    (early, "rescue")
                );
            }
            assert_eq!(wire.hold("gc_worker", late, i64::MAX).await, early);
        }
    });
}

#[test]
fn a_scan_from_before_a_drop_fails_once_it_reaches_the_dropped_keys() {
    use troupe_grpc_api::proto::kvrpcpb::{ScanRequest, ScanResponse, UnsafeDestroyRangeRequest};
    with_history(async |wire, _| {
        let name = |last: &[u8]| Bytes::from([&key(0)[..], last].concat());
        let (first, keys) = (name(b""), [b"a", b"m", b"z"].map(|it| name(it)));
        wire.store(&keys, 1, None).await;
        let version = wire.now().await;
        tikv!(wire, first, "UnsafeDestroyRange", UnsafeDestroyRangeRequest { start_key: name(b"m"), end_key: name(b"n") } -> ());
        for (reverse, start_key, end_key) in
            [(false, &first, &name(b"~")), (true, &name(b"~"), &first)]
        {
            for limit in [1, 2, 9] {
                let (start_key, end_key) = (start_key.clone(), end_key.clone());
                let page = tikv!(wire, first, "KvScan", ScanRequest { start_key, end_key, limit, reverse, version } -> ScanResponse);
                let [pair] = &page.pairs[..] else { panic!("{reverse} {limit}: {page:?}") };
                let is_gone =
                    pair.error.as_ref().is_some_and(|it| it.abort.contains("SNAPSHOT_GONE"));
                assert_eq!(is_gone, limit > 1, "{reverse} {limit}: {page:?}");
            }
        }
    });
}

#[test]
fn a_service_at_the_end_of_time_holds_nothing_back() {
    with_wire(async |wire| {
        wire.hold("tikvcdc", wire.now().await, 86_400).await;
        assert!(!wire.collects_by_itself().await);
        wire.hold("tikvcdc", u64::MAX - 1, 86_400).await;
        assert!(wire.collects_by_itself().await);
    });
}
