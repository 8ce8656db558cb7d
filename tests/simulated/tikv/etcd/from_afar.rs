//! What etcd's calls cost a node that is far from the leader of etcd's rows.
use super::*;
use crate::far::{BESIDE, FAR, LEADER, trips, with_a_far_node};
use troupe_tests::sim::net::CallVerdict;

/// Runs `test` once the far node has learnt where etcd's rows are.
fn from_afar(test: impl AsyncFnOnce(&Wire)) {
    with_a_far_node(8_630, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.etcd::<()>(FAR.get(), "KV/Put", put("first")).await.unwrap();
        test(&wire).await;
    });
}

impl Wire {
    /// Returns the response to a call through the far node, which must take one long round trip.
    async fn in_one_trip<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        let (response, trips) = trips(self.etcd(FAR.get(), method, request)).await;
        assert_eq!(trips, 1, "{method}");
        response
    }
}

#[test]
fn a_far_call_takes_one_round_trip_although_near_nodes_write_too() {
    from_afar(async |wire| {
        let _watch = wire.watch_from(FAR.get(), 0).await;
        let calls = async {
            let grant = LeaseGrantRequest { id: 0, ttl: 30 };
            let lease: LeaseGrantResponse =
                wire.in_one_trip("Lease/LeaseGrant", grant).await.unwrap();
            let (id, leased) = (lease.id, PutRequest { lease: lease.id, ..put("far") });
            let renewal = wire.in_one_trip("Lease/LeaseKeepAlive", LeaseKeepAliveRequest { id });
            assert!(matches!(renewal.await, Ok(LeaseKeepAliveResponse { ttl: 30, .. })));
            wire.in_one_trip::<()>("KV/Put", leased.clone()).await.unwrap();
            let found: RangeResponse = wire.in_one_trip("KV/Range", get(0)).await.unwrap();
            assert_eq!((&found.kvs[0].value[..], found.kvs[0].lease), (&b"far"[..], id));
            let request = Some(request_op::Request::RequestPut(put("txn")));
            let txn = TxnRequest { success: vec![RequestOp { request }], ..Default::default() };
            assert!(wire.in_one_trip::<TxnResponse>("KV/Txn", txn).await.unwrap().succeeded);
            let delete = DeleteRangeRequest { key: "k".into(), ..Default::default() };
            let deleted = wire.in_one_trip("KV/DeleteRange", delete).await;
            assert!(matches!(deleted, Ok(DeleteRangeResponse { deleted: 1, .. })));
            wire.in_one_trip::<()>("Lease/LeaseRevoke", LeaseRevokeRequest { id }).await.unwrap();
            let refused = wire.in_one_trip::<()>("KV/Put", leased).await.unwrap_err();
            assert_eq!(
                (refused.code(), refused.message()),
                (Code::NotFound, "etcdserver: requested lease not found")
            );
        };
        let rival = async {
            loop {
                let other = PutRequest { key: "other".into(), ..put("") };
                wire.etcd::<()>(LEADER.get(), "KV/Put", other).await.unwrap();
                sleep(millis(30)).await;
            }
        };
        tokio::select! {
            biased;
            () = calls => {}
            () = rival => {}
        }
    });
}

#[test]
fn a_far_watcher_needs_the_notice_and_one_round_trip() {
    from_afar(async |wire| {
        let mut watch = wire.watch_from(FAR.get(), 0).await;
        // The watcher's own first read must have ended.
        sleep(millis(100)).await;
        wire.etcd::<()>(BESIDE.get(), "KV/Put", put("near")).await.unwrap();
        let (seen, trips) = trips(watch.next::<WatchResponse>()).await;
        assert_eq!(seen.unwrap().events[0].kv.as_ref().unwrap().value, "near");
        assert_eq!(trips, 1);
    });
}

#[test]
fn a_far_change_goes_to_the_leader_even_if_pd_is_elsewhere() {
    from_afar(async |wire| {
        wire.lead(troupe_types::SYSTEM_REGION, FAR).await;
        sleep(2 * SECOND).await;
        let handed_over = wire.watch_whole_requests(CallVerdict::Deliver);
        wire.etcd::<()>(FAR.get(), "KV/Put", put("second")).await.unwrap();
        let found: RangeResponse = wire.etcd(FAR.get(), "KV/Range", get(0)).await.unwrap();
        assert_eq!((found.kvs[0].version, handed_over()), (2, 1));
    });
}

#[test]
fn a_far_change_takes_effect_once_if_its_response_is_large_or_lost() {
    from_afar(async |wire| {
        let version = async || {
            let found = wire.etcd::<RangeResponse>(FAR.get(), "KV/Range", get(0)).await;
            found.unwrap().kvs[0].version
        };
        let large = put(vec![1; 100_000]);
        wire.etcd::<()>(FAR.get(), "KV/Put", large.clone()).await.unwrap();
        let swap = PutRequest { prev_kv: true, ..put("") };
        let swapped: PutResponse = wire.etcd(FAR.get(), "KV/Put", swap).await.unwrap();
        assert_eq!((swapped.prev_kv.unwrap().value, version().await), (large.value, 3));

        let _ = wire.watch_whole_requests(CallVerdict::LoseAnswer);
        let lost = wire.etcd::<()>(FAR.get(), "KV/Put", put("")).await.unwrap_err();
        assert_eq!((lost.code(), version().await), (Code::Unknown, 4));
    });
}

#[test]
fn a_far_call_comes_back_if_the_leaders_gateway_has_stopped() {
    from_afar(async |wire| {
        wire.gateway(LEADER).stop().await;
        wire.etcd::<()>(FAR.get(), "KV/Put", put("second")).await.unwrap();
        let found: RangeResponse = wire.etcd(FAR.get(), "KV/Range", get(0)).await.unwrap();
        assert_eq!(found.kvs[0].version, 2);
    });
}
