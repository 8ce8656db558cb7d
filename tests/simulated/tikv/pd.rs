//! PD's calls that the tested clients rarely make, and health checks.
mod ctl;
mod diagnostics;
mod keyspaces;
mod rules;

use super::*;
use std::collections::BTreeSet;
use troupe_grpc_api::proto::grpc::health::v1::HealthCheckResponse;
use troupe_grpc_api::proto::pdpb::*;
use troupe_types::key::encode_ordered;

impl Wire {
    pub(super) async fn pd<R: Message + Default>(&self, method: &str, request: impl Message) -> R {
        self.call(N1, &format!("/pdpb.PD/{method}"), &request).await.expect(method)
    }

    pub(super) async fn pd_error(&self, method: &str, request: impl Message) -> String {
        let result = self.call::<()>(N1, &format!("/pdpb.PD/{method}"), &request).await;
        result.expect_err(method).message().to_owned()
    }
}

fn bound(i: u8) -> Bytes {
    encode_ordered(&raw_key(1, &[i]))
}

#[test]
fn new_regions_are_found_by_id_and_by_range() {
    with_wire(async |wire| {
        let starts = [10, 20, 30].map(bound);
        let request = SplitRegionsRequest { header: None, split_keys: starts.to_vec() };
        let split: SplitRegionsResponse = wire.pd("SplitRegions", request.clone()).await;
        assert_eq!(wire.pd::<SplitRegionsResponse>("SplitRegions", request).await, split);
        let ids: [u64; 3] = split.regions_id.try_into().unwrap();
        let by_id = async |region_id| -> GetRegionResponse {
            wire.pd("GetRegionByID", GetRegionByIdRequest { header: None, region_id }).await
        };
        for (id, start) in ids.into_iter().zip(starts) {
            let found = by_id(id).await;
            let region = found.region.unwrap();
            assert!(region.peers.contains(&found.leader.unwrap()));
            assert_eq!((region.id, region.start_key), (id, start));
        }
        assert_eq!(by_id(9999).await.region, None);
        assert_eq!(by_id(troupe_types::SYSTEM_REGION.get()).await.region, None);

        let ranges = [(11, 12), (13, 20), (31, 32)]
            .map(|(start, end)| KeyRange { start_key: bound(start), end_key: bound(end) });
        for (limit, expected) in [(0, vec![ids[0], ids[2]]), (1, vec![ids[0]])] {
            let request = BatchScanRegionsRequest { header: None, ranges: ranges.to_vec(), limit };
            let found: BatchScanRegionsResponse = wire.pd("BatchScanRegions", request).await;
            let found = found.regions.into_iter().map(|it| it.region.unwrap().id);
            assert_eq!(Vec::from_iter(found), expected);
        }
    });
}

#[test]
fn only_scattering_spreads_the_leaders_of_new_regions() {
    with_wire(async |wire| {
        let request = |keys: [u8; 3]| SplitRegionsRequest {
            header: None,
            split_keys: keys.map(bound).into(),
        };
        let plain: SplitRegionsResponse = wire.pd("SplitRegions", request([1, 2, 3])).await;
        let scattered: SplitAndScatterRegionsResponse =
            wire.pd("SplitAndScatterRegions", request([4, 5, 6])).await;
        sleep(15 * SECOND).await;
        let leader = |id| wire.newest_leader(troupe_types::RegionId(id)).unwrap();
        let nodes = |ids: Vec<u64>| BTreeSet::from_iter(ids.into_iter().map(leader)).len();
        assert_eq!((nodes(plain.regions_id), nodes(scattered.regions_id)), (1, 3));
    });
}

/// Regression: the Regions stayed together if PD finished each request before the next one arrived.
#[test]
fn regions_can_be_scattered_one_at_a_time() {
    with_wire(async |wire| {
        let request = SplitRegionsRequest { header: None, split_keys: [1, 2, 3].map(bound).into() };
        let ids = wire.pd::<SplitRegionsResponse>("SplitRegions", request).await.regions_id;
        sleep(15 * SECOND).await;
        for region_id in ids.clone() {
            wire.pd::<()>(
                "ScatterRegion",
                ScatterRegionRequest { region_id, ..Default::default() },
            )
            .await;
            sleep(3 * SECOND).await;
        }
        let leader = |id| wire.newest_leader(troupe_types::RegionId(id)).unwrap();
        assert_eq!(BTreeSet::from_iter(ids.iter().copied().map(leader)).len(), 3);
        let mut finished = 0;
        for region_id in ids {
            let last: GetOperatorResponse =
                wire.pd("GetOperator", GetOperatorRequest { header: None, region_id }).await;
            finished += u32::from(
                last.desc == "scatter-region" && last.status() == OperatorStatus::Success,
            );
        }
        assert!(finished >= 2, "only {finished} moves are reported");
    });
}

#[test]
fn an_unknown_store_has_the_text_that_clients_match() {
    with_wire(async |wire| {
        let response: GetStoreResponse =
            wire.pd("GetStore", GetStoreRequest { header: None, store_id: 999 }).await;
        let error = response.header.unwrap().error.unwrap();
        assert_eq!(error.message, "invalid store ID 999, not found");
    });
}

#[test]
fn pd_issues_ids_and_timestamps() {
    with_wire(async |wire| {
        let one: AllocIdResponse = wire.pd("AllocID", ()).await;
        let five: AllocIdResponse =
            wire.pd("AllocID", AllocIdRequest { header: None, count: 5 }).await;
        assert_eq!((one.count, five.count, five.id), (1, 5, one.id + 5));
        let config: GetClusterConfigResponse = wire.pd("GetClusterConfig", ()).await;
        assert_eq!(config.cluster.unwrap().max_peer_count, 3);
        assert!(wire.pd::<IsBootstrappedResponse>("IsBootstrapped", ()).await.bootstrapped);

        let before = wire.now().await;
        let min = wire.pd::<GetMinTsResponse>("GetMinTS", ()).await.timestamp.unwrap();
        let min = ((min.physical << 18) + min.logical) as u64;
        assert!(before < min && min < wire.now().await);

        let set = |timestamp| SetExternalTimestampRequest { header: None, timestamp };
        wire.pd::<()>("SetExternalTimestamp", set(min)).await;
        for wrong in [before, u64::MAX] {
            assert!(wire.pd_error("SetExternalTimestamp", set(wrong)).await.contains("neither"));
        }
        let external: GetExternalTimestampResponse = wire.pd("GetExternalTimestamp", ()).await;
        assert_eq!(external.timestamp, min);
    });
}

#[test]
fn a_watcher_on_another_node_sees_changes_to_the_global_configuration() {
    with_wire(async |wire| {
        let mut watch = wire.open(NodeId(2), "/pdpb.PD/WatchGlobalConfig", frame(b""), true).await;
        let item = |name: &str, kind: EventType| GlobalConfigItem {
            name: name.into(),
            kind: kind.into(),
            payload: "1".into(),
            ..Default::default()
        };
        for (kind, revision) in [(EventType::Put, 3), (EventType::Delete, 5)] {
            for path in ["/elsewhere", ""] {
                let request = StoreGlobalConfigRequest {
                    changes: vec![item("a", kind)],
                    config_path: path.into(),
                };
                wire.pd::<()>("StoreGlobalConfig", request).await;
            }
            let seen: WatchGlobalConfigResponse = watch.next().await.unwrap();
            assert_eq!(
                (seen.changes, seen.revision),
                (vec![item("/global/config/a", kind)], revision)
            );
        }
    });
}

#[test]
fn a_node_reports_that_it_serves_until_it_stops() {
    with_wire(async |wire| {
        let checked: HealthCheckResponse =
            wire.call(N1, "/grpc.health.v1.Health/Check", &()).await.unwrap();
        assert_eq!(checked.status().as_str_name(), "SERVING");
        let mut watch = wire.open(N1, "/grpc.health.v1.Health/Watch", frame(b""), true).await;
        assert_eq!(watch.next::<HealthCheckResponse>().await.unwrap(), checked);
        wire.gateway(N1).stop().await;
        assert_eq!(watch.next::<()>().await.unwrap_err().code(), Code::Unavailable);
    });
}

#[test]
fn one_stream_answers_batches_of_lookups() {
    with_wire(async |wire| {
        let request = SplitRegionsRequest { header: None, split_keys: [10, 20].map(bound).into() };
        let ids = wire.pd::<SplitRegionsResponse>("SplitRegions", request).await.regions_id;
        sleep(SECOND).await;
        let other = wire.shape(&key(0)).id.get();
        let query = QueryRegionRequest {
            header: None,
            ids: vec![other, 9999],
            keys: [25, 10, 19].map(bound).into(),
            prev_keys: vec![Bytes::new(), bound(25)],
        };
        let query = frame(&query.encode_to_vec());
        let mut stream = wire.open(N1, "/pdpb.PD/QueryRegion", query.clone(), false).await;
        for _ in 0..2 {
            let found: QueryRegionResponse = stream.next().await.unwrap();
            assert_eq!(found.key_id_map, [ids[1], ids[0], ids[0]]);
            assert_eq!(found.prev_key_id_map, [0, ids[0]]);
            assert_eq!(Vec::from_iter(found.regions_by_id.keys()), [&other, &ids[0], &ids[1]]);
            let Region { region, leader } = found.regions_by_id[&ids[0]].clone();
            let region = region.unwrap();
            assert!(region.peers.contains(&leader.unwrap()));
            assert_eq!((region.start_key, region.end_key), (bound(10), bound(20)));
            stream.input.unbounded_send(query.clone()).unwrap();
        }
        let many = QueryRegionRequest { ids: vec![1; 20_000], ..Default::default() };
        assert!(wire.pd_error("QueryRegion", many).await.starts_with("TOO_LARGE"));
    });
}

#[test]
fn a_split_returns_only_its_own_parts() {
    with_wire(async |wire| {
        wire.pd_http("POST", "v2/keyspaces", br#"{"name":"first"}"#).await;
        let (node, context) = wire.route(&raw_key(1, b"")).await;
        let split = async |keys: &[u8]| -> kvrpcpb::SplitRegionResponse {
            let request = kvrpcpb::SplitRegionRequest {
                context: context.clone(),
                split_keys: keys.iter().map(|it| raw_key(1, &[*it])).collect(),
                ..Default::default()
            };
            wire.call(node, "/tikvpb.Tikv/SplitRegion", &request).await.unwrap()
        };
        let (one, two) = futures::join!(split(&[30, 10]), split(&[20, 40]));
        let parent = context.as_ref().unwrap().region_id;
        for (response, [first, last]) in [(one, [10, 30]), (two, [20, 40])] {
            let [a, b, c] = response.regions.try_into().unwrap();
            assert_eq!([a.end_key, b.end_key], [first, last].map(bound));
            // Lightning needs the parent, even if the other split has cut it off.
            assert!(if a.id == parent { c.start_key == bound(last) } else { c.id == parent });
        }
        let outdated = split(&[10]).await;
        assert!(outdated.region_error.unwrap().epoch_not_match.is_some());
    });
}

#[test]
fn only_the_first_table_of_tidb_splits_the_region_of_etcd() {
    with_wire(async |wire| {
        wire.listener.set(Some(TikvListener::Tidb));
        let etcd = txn_key(troupe_types::key::COORDINATOR_KEYSPACE, troupe_types::key::ETCD_ROWS);
        let create = async |table: &[u8]| {
            let split_keys = vec![encode_ordered(table)];
            wire.pd::<()>("SplitRegions", SplitRegionsRequest { header: None, split_keys }).await;
            sleep(SECOND).await;
            wire.shape(&etcd).epoch.version
        };
        assert_eq!(create(b"t1").await, create(b"t2").await);
    });
}

#[test]
fn long_keys_are_split_at_and_scattered() {
    with_wire(async |wire| {
        let long = |i| encode_ordered(&raw_key(1, &[i; 8192]));
        wire.timeout.set(Some(60 * SECOND));
        let request =
            SplitRegionsRequest { header: None, split_keys: (1..=40).map(long).collect() };
        let split: SplitAndScatterRegionsResponse =
            wire.pd("SplitAndScatterRegions", request).await;
        assert_eq!((split.regions_id.len(), split.scatter_finished_percentage), (40, 100));
    });
}

#[test]
fn an_interrupted_split_pins_nothing_even_during_an_upgrade() {
    use troupe_types::pd::{PdReply, PdRequest};
    for outdated in [Vec::new(), vec![NodeId(1)]] {
        in_cluster(troupe_tests::sim::plan::Plan { outdated, ..plan(1) }, |cluster| async move {
            let (wire, key) = (Wire::new(&cluster, TikvApi::V2), raw_key(1, &[10]));
            // This leaves no time to wait for the split.
            wire.timeout.set(Some(millis(22)));
            for _ in 0..5 {
                let request = SplitRegionsRequest { header: None, split_keys: vec![bound(10)] };
                let _ = wire.call::<()>(N1, "/pdpb.PD/SplitRegions", &request).await;
                sleep(SECOND).await;
            }
            assert_eq!(wire.shape(&key).range.start, key);
            let range = troupe_types::KeyRange::prefix(&key);
            let service = wire.service(N1);
            let deadline = service.env().now().after(10 * SECOND);
            let pins = service.pd(PdRequest::Pins { range, limit: 9 }, deadline).await;
            assert_eq!(pins.unwrap(), PdReply::Pins(Vec::new()));
        });
    }
}
