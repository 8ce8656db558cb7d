//! What clients see of Regions, and how they are told of changes.
use super::*;
use kvrpcpb::*;
use troupe_grpc_api::proto::pdpb::*;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};

impl Wire {
    async fn region(&self, node: NodeId, method: &str, region_key: Bytes) -> GetRegionResponse {
        self.call(
            node,
            &format!("/pdpb.PD/{method}"),
            &GetRegionRequest { header: None, region_key },
        )
        .await
        .unwrap()
    }
}

#[test]
fn regions_cover_all_keys_in_every_api_version() {
    with_wire(async |wire| {
        for key in [
            raw_key(1, b""),
            txn_key(1, b"a"),
            txn_key(troupe_types::key::COORDINATOR_KEYSPACE, b"m"),
        ] {
            wire.split(&key).await;
        }
        sleep(SECOND).await;
        for api in [TikvApi::V2, TikvApi::V1Raw, TikvApi::V1Txn] {
            let wire = Wire::new(&wire.cluster, api);
            let all: ScanRegionsResponse =
                wire.call(N1, "/pdpb.PD/ScanRegions", &()).await.unwrap();
            let mut previous = None::<metapb::Region>;
            assert!(all.region_metas.len() > 1);
            for region in all.region_metas {
                assert_ne!(region.id, troupe_types::SYSTEM_REGION.get());
                assert_eq!(
                    region.start_key,
                    previous.clone().unwrap_or_default().end_key,
                    "{api:?}"
                );
                assert_eq!(
                    wire.region(N1, "GetPrevRegion", region.start_key.clone()).await.region,
                    previous
                );
                previous = wire.region(N1, "GetRegion", region.start_key.clone()).await.region;
                assert_eq!(previous, Some(region));
            }
            assert!(previous.unwrap().end_key.is_empty());
        }
    });
}

#[test]
fn a_client_with_an_old_route_learns_the_new_one() {
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        let (leader, context) = wire.route(&key).await;
        let get = RawGetRequest { context, key: key.clone(), cf: String::new() };
        let error = async |node| {
            wire.call::<RawGetResponse>(node, "/tikvpb.Tikv/RawGet", &get)
                .await
                .unwrap()
                .region_error
        };
        let hint = error(wire.others(leader)[0]).await.unwrap().not_leader.unwrap().leader.unwrap();
        assert_eq!(hint.id, wire.peer(leader, wire.shape(&key).id).id.get());
        assert_eq!(error(leader).await, None);
        wire.split(&key).await;
        assert_eq!(error(leader).await, None, "the node finds the new Region on the way");
        assert_eq!(error(leader).await.unwrap().epoch_not_match.unwrap().current_regions.len(), 1);
    });
}

#[test]
fn a_lookup_replaces_the_dead_leader_of_an_idle_region() {
    with_wire(async |wire| {
        sleep(60 * SECOND).await;
        let (region, leader) = wire.locate(&key(0)).await;
        wire.cut_off(leader);
        let found = wire
            .region(wire.others(leader)[0], "GetRegion", troupe_types::key::encode_ordered(&key(0)))
            .await;
        assert_ne!(found.leader.unwrap().id, wire.peer(leader, region).id.get());
    });
}

/// Regression: a node that had cached the route before the split named the parent's leader for both halves.
#[test]
fn a_lookup_after_a_split_finds_the_leader_of_the_new_region() {
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        let look_up = async || {
            let found = wire.region(N1, "GetRegion", troupe_types::key::encode_ordered(&key)).await;
            found.leader.unwrap().id
        };
        look_up().await;
        wire.split(&key).await;
        let child = wire.shape(&key).id;
        let old = wire.wait_for_leader(child).await;
        let new = wire.others(old)[0];
        sleep(SECOND).await;
        wire.transfer(child, old, new).await.unwrap();
        wire.wait_for_other_leader(child, old).await;
        assert_eq!(look_up().await, wire.peer(new, child).id.get());
    });
}

#[test]
fn a_write_that_may_still_commit_is_not_a_region_error() {
    with_wire(async |wire| {
        let (start_version, (leader, context)) = (wire.now().await, wire.route(&key(0)).await);
        tikv!(wire, key(0), "KvGet", GetRequest { key: key(0), version: start_version } -> GetResponse);
        wire.cut_off(leader);
        let mutations = vec![Mutation { key: key(0), ..Default::default() }];
        let prewrite = PrewriteRequest {
            context,
            mutations,
            primary_lock: key(0),
            start_version,
            ..Default::default()
        };
        let requests = vec![Request {
            cmd: Some(Cmd::Prewrite(PrewriteRequest {
                mutations: vec![Mutation { key: key(4), ..Default::default() }],
                ..prewrite.clone()
            })),
        }];
        let batch = BatchCommandsRequest { requests, request_ids: vec![1] };
        let (result, batched) = futures::join!(
            wire.call::<()>(leader, "/tikvpb.Tikv/KvPrewrite", &prewrite),
            wire.call::<BatchCommandsResponse>(leader, "/tikvpb.Tikv/BatchCommands", &batch)
        );
        assert_eq!(result.unwrap_err().code(), Code::Unknown);
        assert_eq!(batched.unwrap().responses[0].cmd, None);
    });
}

#[test]
fn a_large_batch_of_timestamps_overlaps_no_other() {
    with_wire(async |wire| {
        let (before, request) =
            (wire.now().await, TsoRequest { count: 20_000, ..Default::default() });
        let response: TsoResponse = wire.call(N1, "/pdpb.PD/Tso", &request).await.unwrap();
        let last = response.timestamp.unwrap();
        assert!(response.count == 20_000 && last.logical >= 19_999, "{last:?}");
        let last = ((last.physical << 18) + last.logical) as u64;
        assert!(before <= last - 20_000 && last < wire.now().await);
    });
}

#[test]
fn reflection_lists_the_services() {
    with_wire(async |wire| {
        // Field 7 of the request is `list_services`.
        let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        let mut stream = wire.open(N1, path, frame(&[7 << 3 | 2, 0]), true).await;
        let listed = stream.output.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(String::from_utf8_lossy(&listed).contains("tikvpb.Tikv"));
    });
}

#[test]
fn the_puts_in_a_batch_share_a_write_but_not_their_errors() {
    use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
    with_wire(async |wire| {
        let name = |i: u64| raw_key(0, format!("k{i}").as_bytes());
        let (node, context) = wire.route(&name(0)).await;
        for (value, bad_key) in
            [("a", None), ("b", Some(raw_key(0, &[b'k'; 8193]))), ("c", Some(raw_key(0, b"\xff")))]
        {
            let keys = (0..3).map(name).chain(bad_key);
            let put = |(ttl, key)| {
                let put = RawPutRequest {
                    context: context.clone(),
                    key,
                    value: value.into(),
                    ttl,
                    ..Default::default()
                };
                (ttl, Request { cmd: Some(Cmd::RawPut(put)) })
            };
            let (request_ids, requests): (Vec<_>, _) = (0..).zip(keys).map(put).unzip();
            let (count, batch) =
                (request_ids.len(), BatchCommandsRequest { request_ids, requests });
            let mut stream = wire
                .open(node, "/tikvpb.Tikv/BatchCommands", frame(&batch.encode_to_vec()), true)
                .await;
            let replies: BatchCommandsResponse = stream.next().await.unwrap();
            assert_eq!(
                replies.request_ids.len(),
                count,
                "a separate call would be refused at once"
            );
            for (id, reply) in replies.request_ids.into_iter().zip(replies.responses) {
                assert_eq!(
                    reply.cmd == Some(Reply::RawPut(Default::default())),
                    id < 3,
                    "{reply:?}"
                );
            }
            let options = wire.options(node, SECOND);
            let rows = wire
                .service(node)
                .raw_batch_get((0..3).map(name).collect(), &options)
                .await
                .unwrap();
            let found = Vec::from_iter(
                rows.into_iter().flatten().map(|row| (row.value, row.expires_at.is_some())),
            );
            assert_eq!(found, [false, true, true].map(|expires| (value.into(), expires)));
        }
    });
}

#[test]
fn only_one_of_many_puts_with_an_old_route_gets_the_new_one() {
    use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        let (node, mut context) = wire.route(&key).await;
        context.iter_mut().for_each(|it| it.region_epoch.get_or_insert_default().version += 9);
        let put = Request {
            cmd: Some(Cmd::RawPut(RawPutRequest { context, key, ..Default::default() })),
        };
        let batch = BatchCommandsRequest { request_ids: vec![1, 2, 3], requests: vec![put; 3] };
        let replies: BatchCommandsResponse =
            wire.call(node, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        let regions = replies.responses.into_iter().map(|reply| match reply.cmd {
            Some(Reply::RawPut(it)) => {
                it.region_error.unwrap().epoch_not_match.unwrap().current_regions.len()
            }
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(regions), [1, 0, 0]);
    });
}
