//! Each kind of bad request gets a clear error.
mod batches;
mod gzip;

use super::*;
use kvrpcpb::*;
use troupe_actors::transport::tls::secrets::digest;
use troupe_grpc_api::proto::pdpb::{PlainRequest, RequestHeader};
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use troupe_types::access::{Access, Grant, Level, Limits, Role, Token, User};
use troupe_types::txn::session::{OneShot, TxnOp};

#[test]
fn a_bad_message_gets_a_status() {
    with_wire(async |wire| {
        let other_cluster =
            PlainRequest { header: Some(RequestHeader { cluster_id: 8 }) }.encode_to_vec();
        for (path, bytes, is_last, expected) in [
            ("/tikvpb.Tikv/RawPut", frame(b"\xff"), true, "failed to decode"),
            ("/tikvpb.Tikv/RawPut", frame(b"ab").slice(..6), true, "truncated"),
            ("/tikvpb.Tikv/RawPut", frame(b"ab").slice(..6), false, "too slowly"),
            ("/tikvpb.Tikv/RawPut", vec![0, 255, 0, 0, 0].into(), false, "TOO_LARGE"),
            ("/tikvpb.Tikv/RawPut", vec![1, 0, 0, 0, 0].into(), true, "compression"),
            ("/tikvpb.Tikv/KvPrewrite", frame(&[18, 0].repeat(3 << 20)), true, "too many fields"),
            (batches::BATCH, frame(&[24, 0].repeat(1 << 20)), true, "too many fields"),
            (batches::BATCH, frame(&[10, 0].repeat(1 << 20)), true, "at most 4096 requests"),
            (batches::BATCH, frame(&[10, 9, 0]), false, "truncated"),
            (batches::BATCH, frame(&[10, 0]).slice(..6), false, "too slowly"),
            ("/import_sstpb.ImportSST/Ingest", frame(&[18, 0].repeat(4097)), true, "4096 files"),
            ("/tikvpb.Tikv/KvGC", frame(b""), true, "does not serve"),
            (
                "/pdpb.PD/GetAllStores",
                frame(&other_cluster),
                true,
                "mismatch cluster id, need 7 but got 8",
            ),
        ] {
            let status = wire.open(N1, path, bytes, is_last).await.next::<()>().await.unwrap_err();
            assert!(status.message().contains(expected), "{status}");
        }
    });
}

#[test]
fn a_bad_request_gets_an_error_in_its_response() {
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        let (node, context) = wire.route(&key).await;
        let good =
            || RawPutRequest { context: context.clone(), key: key.clone(), ..Default::default() };
        for (request, expected) in [
            (RawPutRequest { key: raw_key(0, &[b'k'; 8193]), ..good() }, "limits.key"),
            (RawPutRequest { value: vec![0; 8 << 20].into(), ..good() }, "limits.value"),
            (RawPutRequest { key: "system".into(), ..good() }, "must start with"),
            (RawPutRequest { cf: "lock".into(), ..good() }, "column family"),
            (
                RawPutRequest {
                    context: context.clone().map(|it| Context { api_version: 0, ..it }),
                    ..good()
                },
                "the request needs v1-raw",
            ),
            (
                RawPutRequest {
                    context: context.clone().map(|it| Context { cluster_id: 8, ..it }),
                    ..good()
                },
                "mismatch cluster id",
            ),
        ] {
            let response: RawPutResponse =
                wire.call(node, "/tikvpb.Tikv/RawPut", &request).await.unwrap();
            assert!(response.error.contains(expected), "{response:?}");
        }
        let unreserved = raw_key(troupe_types::key::COORDINATOR_KEYSPACE, &[b'k'; 8193]);
        let response = tikv!(wire, unreserved, "RawPut", RawPutRequest { key: unreserved.clone() } -> RawPutResponse);
        assert!(response.error.contains("limits.key"), "only the transactional keyspace is exempt");
        let long = txn_key(0, &[b'k'; 8193]);
        for (key, primary_lock, bytes, expected) in [
            (long.clone(), long.clone(), 1, "limits.key"),
            (super::key(0), long, 1, "limits.key"),
            (super::key(0), super::key(0), 8 << 20, "limits.value"),
        ] {
            let mutations = vec![Mutation {
                key: key.clone(),
                value: vec![0; bytes].into(),
                ..Default::default()
            }];
            let response = tikv!(wire, key, "KvPrewrite", PrewriteRequest {
                mutations, primary_lock, start_version: wire.now().await
            } -> PrewriteResponse);
            assert!(response.errors[0].abort.contains(expected), "{:?}", response.errors);
        }
        let then =
            vec![TxnOp::Put { key: super::key(0), value: vec![0; 8 << 20].into(), ttl_ms: None }];
        let refused = wire.once(N1, OneShot { then, ..OneShot::default() }, SECOND).await;
        assert!(
            refused.unwrap_err().detail.contains("limits.value"),
            "the limit holds below the gateways"
        );
        let reserved = txn_key(troupe_types::key::COORDINATOR_KEYSPACE, b"lease/");
        assert!(tikv!(wire, reserved, "KvGet", GetRequest { key: reserved.clone(), version: u64::MAX } -> GetResponse).error.is_some());
    });
}

#[test]
fn a_web_page_cannot_use_the_port() {
    with_wire(async |wire| {
        for (path, (name, value), status) in [
            ("/pd/api/v1/regions", ("host", "127.0.0.1:20160"), 200),
            ("/pd/api/v1/regions", ("host", "evil.example:20160"), 403),
            ("/pd/api/v1/regions", ("origin", "http://localhost"), 403),
            ("/tikvpb.Tikv/RawGet", ("content-type", "application/grpc"), 404),
        ] {
            let request = http::Request::get(path).header(name, value).body(Body::empty()).unwrap();
            assert_eq!(
                wire.gateway(N1).call(request, Arc::default()).await.status(),
                status,
                "{value}"
            );
        }
    });
}

#[test]
fn a_token_limits_a_client_to_its_keys_and_to_issued_timestamps() {
    with_wire(async |wire| {
        let mut access = Access::default();
        access.roles.insert(
            "app".into(),
            Role { grants: vec![Grant { prefix: key(0), level: Level::Write }], ..Role::default() }
                .into(),
        );
        access.users.insert(
            "ann".into(),
            User {
                id: 1,
                roles: ["app".into()].into(),
                limits: Limits { connections: Some(9999), ..Limits::default() },
            },
        );
        access.tokens.insert(
            digest(b"troupe_ann"),
            Token { user: "ann".into(), created_at: wire.unix(N1), expires_at: None },
        );
        wire.access.advance(access.into());
        wire.token.set("troupe_eve");
        assert_eq!(
            wire.call::<()>(N1, "/pdpb.PD/GetMembers", &()).await.unwrap_err().code(),
            Code::Unauthenticated
        );
        wire.token.set("troupe_ann");
        for (written, primary, ahead_ms, expected) in [
            (4, 0, 0, "PREFIX_FORBIDDEN"),
            (0, 4, 0, "PREFIX_FORBIDDEN"),
            (0, 0, 90, "invalid max_ts update"),
            (0, 0, 0, ""),
        ] {
            let (mutations, start_version) = (
                vec![Mutation { key: key(written), ..Default::default() }],
                wire.now().await + (ahead_ms << 18),
            );
            let mut response = tikv!(wire, key(0), "KvPrewrite", PrewriteRequest {
                mutations, primary_lock: key(primary), start_version
            } -> PrewriteResponse);
            assert_eq!(
                response.errors.pop().unwrap_or_default().abort.split(':').next(),
                Some(expected)
            );
        }
        let elsewhere = txn_key(1, &key(0)[4..]);
        let refused = tikv!(wire, elsewhere, "KvGet", GetRequest { key: elsewhere.clone(), version: u64::MAX } -> GetResponse);
        assert!(
            refused.error.unwrap().abort.starts_with("PREFIX_FORBIDDEN"),
            "a grant covers one keyspace"
        );
        let _unread = wire.open(N1, "/pdpb.PD/GetClusterInfo", frame(b""), true).await;
        let open = |_| wire.open(N1, "/pdpb.PD/Tso", Bytes::new(), false);
        let mut streams = futures::future::join_all((0..1100).map(open)).await;
        assert_eq!(count_admitted(&streams), 1023, "an unread response counts too");
        let tso = troupe_grpc_api::proto::pdpb::TsoRequest { count: 1, ..Default::default() };
        for stream in &streams[..2] {
            stream.input.unbounded_send(frame(&tso.encode_to_vec())).unwrap();
            sleep(SECOND).await;
        }
        assert_eq!(streams[1].next::<()>().await.unwrap_err().code(), Code::ResourceExhausted);
        streams[0].next::<()>().await.unwrap();
    });
}

/// Regression: the stream's task never yielded, which froze the gateway.
#[test]
fn a_stream_of_empty_messages_lets_others_run() {
    with_wire(async |wire| {
        let stream = wire.open(N1, "/tikvpb.Tikv/BatchCommands", frame(b""), false).await;
        (0..10_000).for_each(|_| stream.input.unbounded_send(frame(b"")).unwrap());
        wire.call::<()>(N1, "/grpc.health.v1.Health/Check", &()).await.unwrap();
        assert!(!stream.input.is_empty(), "the check waited for the whole stream");
    });
}

#[test]
fn a_stalled_stream_leaves_room_for_other_clients() {
    with_wire(async |wire| {
        let batch = |count| {
            let requests = vec![Request { cmd: Some(Cmd::RawGet(Default::default())) }; count];
            frame(&BatchCommandsRequest { requests, request_ids: vec![1; count] }.encode_to_vec())
        };
        let mut stream = wire.open(N1, "/tikvpb.Tikv/BatchCommands", batch(1), false).await;
        sleep(SECOND).await;
        stream.input.unbounded_send(batch(4096)).unwrap();
        sleep(SECOND).await;
        wire.call::<()>(N1, "/pdpb.PD/GetMembers", &()).await.unwrap();
        assert!(wire.service(N1).memory().bytes() > 1 << 20, "the responses are counted");
        stream.next::<()>().await.unwrap();
        let refused: BatchCommandsResponse = stream.next().await.unwrap();
        assert_eq!(refused.responses.len(), 1024, "a quarter is left for the JSON API");
    });
}

#[test]
fn even_small_calls_are_refused_far_beyond_the_memory_limit() {
    with_wire(async |wire| {
        let unread = [(); 1024].map(|()| wire.service(N1).memory().share());
        for (mib, expected) in [(300, Ok(())), (600, Err(Code::Unavailable))] {
            unread.iter().for_each(|it| it.hold(mib << 10));
            let result = wire.call::<()>(N1, "/pdpb.PD/GetClusterInfo", &()).await;
            assert_eq!(result.map_err(|it| it.code()), expected);
        }
        let batch = wire.call::<()>(N1, "/tikvpb.Tikv/BatchCommands", &()).await;
        assert_eq!(batch.unwrap_err().code(), Code::Unavailable);
    });
}

#[test]
fn a_client_that_does_not_read_is_disconnected_and_sooner_if_memory_is_short() {
    with_wire(async |wire| {
        let (large, missing) = (raw_key(0, b"k"), raw_key(0, b"k2"));
        tikv!(wire, large, "RawPut", RawPutRequest { key: large.clone(), value: vec![0; 100 << 10].into() } -> RawPutResponse);
        let huge = raw_key(0, b"k3");
        tikv!(wire, huge, "RawPut", RawPutRequest { key: huge.clone(), value: vec![0; 5632 << 10].into() } -> RawPutResponse);
        let (node, context) = wire.route(&large).await;
        let others = wire.service(node).memory().share();
        // The memory in use, the bytes read each second, and whether those include the response.
        for (key, mib, bytes, is_read, expected) in [
            (&large, 0, 0, false, 11),
            (&large, 200, 0, false, 4),
            (&missing, 200, 0, false, 11),
            (&large, 200, 64 << 10, false, 21),
            (&huge, 0, 64 << 10, false, 23),
            (&large, 200, 0, true, 25),
        ] {
            others.hold(mib << 20);
            let remote = wire.remote.borrow().clone();
            let get =
                RawGetRequest { context: context.clone(), key: key.clone(), ..Default::default() };
            let response =
                wire.open(node, "/tikvpb.Tikv/RawGet", frame(&get.encode_to_vec()), true).await;
            let (_unread, mut seconds) = ((!is_read).then_some(response), 0);
            sleep(SECOND / 2).await;
            while !remote.is_closed() && seconds < 25 {
                remote.traffic.written.fetch_add(bytes, std::sync::atomic::Ordering::Relaxed);
                sleep(SECOND).await;
                seconds += 1;
            }
            assert_eq!(seconds, expected, "{key:?}, {mib} MiB, {bytes} bytes");
        }
    });
}

#[test]
fn a_health_check_succeeds_when_all_streams_are_taken() {
    with_wire(async |wire| {
        let (mut streams, remote) = (Vec::new(), Arc::<Remote>::default());
        for _ in 0..16_385 {
            wire.remote.replace(remote.clone());
            streams.push(wire.open(N1, "/grpc.health.v1.Health/Watch", frame(b""), true).await);
        }
        assert_eq!(count_admitted(&streams), 16_384);
        wire.call::<()>(N1, "/grpc.health.v1.Health/Check", &()).await.unwrap();
    });
}

#[test]
fn a_stream_with_one_request_buffers_no_more_input() {
    with_wire(async |wire| {
        for path in ["/grpc.health.v1.Health/Watch", "/pdpb.PD/WatchGlobalConfig"] {
            assert!(wire.open(N1, path, frame(b""), false).await.input.is_closed(), "{path}");
        }
    });
}

#[test]
fn a_bad_message_does_not_hide_the_outcome_of_earlier_writes() {
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        let (node, context) = wire.route(&key).await;
        let cmd = Some(Cmd::RawPut(RawPutRequest { context, key, ..Default::default() }));
        let put = BatchCommandsRequest { requests: vec![Request { cmd }], request_ids: vec![7] };
        let input = Bytes::from([frame(&put.encode_to_vec()), frame(b"\xff")].concat());
        let open = || wire.open(node, "/tikvpb.Tikv/BatchCommands", input.clone(), false);
        let mut stream = open().await;
        assert_eq!(stream.next::<BatchCommandsResponse>().await.unwrap().request_ids, [7]);
        assert_eq!(stream.next::<()>().await.unwrap_err().code(), Code::InvalidArgument);
        wire.world.set_isolated(node, true);
        assert_eq!(open().await.next::<()>().await.unwrap_err().code(), Code::Unknown);
    });
}

#[test]
fn watchers_have_a_memory_limit() {
    use troupe_grpc_api::proto::pdpb::WatchGlobalConfigRequest;
    with_wire(async |wire| {
        let request = WatchGlobalConfigRequest { config_path: "a".repeat(1_000_000), revision: 0 };
        let open =
            |_| wire.open(N1, "/pdpb.PD/WatchGlobalConfig", frame(&request.encode_to_vec()), true);
        let streams = futures::future::join_all((0..10).map(open)).await;
        assert_eq!(count_admitted(&streams), 8, "each keeps both ends of its range");
    });
}

fn count_admitted(streams: &[Stream]) -> usize {
    streams.iter().filter(|it| !it.output.headers().contains_key("grpc-status")).count()
}
