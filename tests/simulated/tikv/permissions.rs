//! Calls for administrators, rate limits and the audit log.
use super::*;
use kvrpcpb::*;
use std::sync::Mutex;
use troupe_actors::client::kv_service::{KvService, RowLimits, ServiceParts};
use troupe_actors::runtime::env::EnvParts;
use troupe_actors::runtime::observe::Observer;
use troupe_actors::runtime::observe::audit::{AuditEvent, AuditKind, AuditLog};
use troupe_actors::testing::FakeTransport;
use troupe_actors::transport::tls::secrets::digest;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use troupe_types::access::{Access, ClusterLevel, Grant, Level, Limits, Role, Token, User};

/// The calls that refuse other users with a status, by service.
const ADMIN_CALLS: [(&str, &str); 9] = [
    ("tikvpb.Tikv", "UnsafeDestroyRange GetLockWaitInfo"),
    (
        "pdpb.PD",
        "AllocID SplitRegions GetOperator ScatterRegion SplitAndScatterRegions UpdateGCSafePoint
         UpdateGCSafePointV2 UpdateServiceGCSafePoint UpdateServiceSafePointV2 AdvanceTxnSafePoint
         AdvanceGCSafePoint SetGCBarrier DeleteGCBarrier SetGlobalGCBarrier DeleteGlobalGCBarrier
         GetAllKeyspacesGCStates LoadGlobalConfig StoreGlobalConfig WatchGlobalConfig
         SetExternalTimestamp",
    ),
    ("keyspacepb.Keyspace", "GetAllKeyspaces"),
    ("meta_storagepb.MetaStorage", "Get Put Delete Watch"),
    (
        "resource_manager.ResourceManager",
        "ListResourceGroups GetResourceGroup AddResourceGroup ModifyResourceGroup DeleteResourceGroup
         AcquireTokenBuckets",
    ),
    ("etcdserverpb.KV", "Range Put DeleteRange Txn Compact"),
    ("etcdserverpb.Lease", "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases"),
    ("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo"),
    ("grpc.reflection.v1alpha.ServerReflection", "ServerReflectionInfo"),
];

/// Creates users whose tokens are `troupe_` and their name.
pub(super) fn create_users(wire: &Wire) {
    let role = |level| Role {
        cluster: ClusterLevel::Monitor,
        grants: vec![Grant { prefix: txn_key(0, b""), level }],
        ..Role::default()
    };
    let limits = Limits { requests_per_second: Some(2), ..Limits::default() };
    let slow = Limits { bytes_per_second: Some(10_000), ..Limits::default() };
    let mut access = Access::default();
    for (id, name, role) in [
        (1, "chief", Role { cluster: ClusterLevel::Admin, ..Role::default() }),
        (2, "owner", role(Level::Admin)),
        (3, "limited", Role { limits, ..role(Level::Write) }),
        (4, "nobody", Role::default()),
        (5, "slow", Role { limits: slow, ..role(Level::Write) }),
    ] {
        let user = User { id, roles: [name.into()].into(), ..User::default() };
        let token = Token { user: name.into(), created_at: wire.unix(N1), expires_at: None };
        access.roles.insert(name.into(), role.into());
        access.users.insert(name.into(), user);
        access.tokens.insert(digest(format!("troupe_{name}").as_bytes()), token);
    }
    wire.access.advance(access.into());
}

#[test]
fn the_owner_of_a_keyspace_cannot_administer_the_cluster() {
    with_wire(async |wire| {
        create_users(wire);
        wire.token.set("troupe_owner");
        wire.pd::<()>("GetMembers", ()).await;
        for (service, methods) in ADMIN_CALLS {
            for method in methods.split_whitespace() {
                let result = wire.call::<()>(N1, &format!("/{service}/{method}"), &()).await;
                assert_eq!(result.map_err(|it| it.code()), Err(Code::PermissionDenied), "{method}");
            }
        }
        for path in fuzz::HTTP_PATHS.split_whitespace() {
            assert_eq!(wire.pd_http("GET", path, b"").await.0, 403, "{path}");
        }
        assert_eq!(wire.pd_http("POST", "v2/keyspaces", br#"{"name":"a"}"#).await.0, 403);

        let start_ts = wire.now().await;
        let mutations = vec![Mutation { key: key(0), ..Default::default() }];
        let flush = tikv!(wire, key(0), "KvFlush", FlushRequest { mutations, primary_key: key(0), start_ts, generation: 1 } -> FlushResponse);
        let buffer = tikv!(wire, key(0), "KvBufferBatchGet", BufferBatchGetRequest { keys: vec![key(0)], version: start_ts } -> BufferBatchGetResponse);
        let history = tikv!(wire, key(0), "MvccGetByStartTs", MvccGetByStartTsRequest { start_ts } -> MvccGetByStartTsResponse);
        let split = tikv!(wire, key(0), "SplitRegion", SplitRegionRequest { split_key: key(0) } -> SplitRegionResponse);
        for error in [
            &flush.errors[0].abort,
            &buffer.error.unwrap().abort,
            &history.error,
            &split.region_error.unwrap().message,
        ] {
            assert!(error.starts_with("FORBIDDEN"), "{error}");
        }
        for (token, is_refused) in [("troupe_owner", false), ("troupe_limited", true)] {
            wire.token.set(token);
            let locks = tikv!(wire, key(0), "KvScanLock", ScanLockRequest { start_key: key(0), max_version: start_ts } -> ScanLockResponse);
            assert_eq!(locks.error.is_some_and(|it| it.abort.contains("FORBIDDEN")), is_refused);
        }
    });
}

#[test]
fn a_user_can_watch_only_the_keys_that_it_may_read() {
    use troupe_grpc_api::proto::etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    };
    with_wire(async |wire| {
        create_users(wire);
        let watch = async |token, key: &'static str| {
            wire.token.set(token);
            let create = WatchCreateRequest { key: key.into(), ..Default::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            wire.call::<WatchResponse>(N1, "/etcdserverpb.Watch/Watch", &request).await
        };
        assert_eq!(
            watch("troupe_owner", "/tidb/a").await.unwrap_err().code(),
            Code::PermissionDenied
        );
        assert!(!watch("troupe_owner", "/troupe/kv/a").await.unwrap().canceled);
        let refused = watch("troupe_nobody", "/troupe/kv/a").await.unwrap();
        assert!(refused.canceled && refused.cancel_reason.contains("FORBIDDEN"), "{refused:?}");
    });
}

#[test]
fn a_user_above_its_rate_is_refused_for_a_while() {
    with_wire(async |wire| {
        create_users(wire);
        wire.token.set("troupe_limited");
        let call = async || {
            wire.call::<()>(N1, "/pdpb.PD/GetClusterInfo", &()).await.map_err(|it| it.code())
        };
        let results = futures::future::join_all((0..10).map(|_| call())).await;
        assert_eq!((results[0], results[9]), (Ok(()), Err(Code::ResourceExhausted)));
        let get: GetResponse = wire.call(N1, "/tikvpb.Tikv/KvGet", &()).await.unwrap();
        assert!(get.region_error.unwrap().server_is_busy.unwrap().reason.contains("RATE_LIMITED"));
        wire.call::<()>(N1, "/grpc.health.v1.Health/Check", &()).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(call().await, Ok(()));
    });
}

/// Regression: a large message was refused for its own size every time, and an invalid one was free.
#[test]
fn a_large_message_is_served_and_then_counts_towards_the_limit_on_bytes() {
    with_wire(async |wire| {
        create_users(wire);
        wire.token.set("troupe_slow");
        let send = async |message: &[u8]| {
            let mut stream = wire.open(N1, "/pdpb.PD/GetClusterInfo", frame(message), true).await;
            stream.next::<()>().await.map_err(|it| it.code())
        };
        // Field 15 is unknown, and so is skipped.
        let (valid, invalid) = ([15 << 3, 1].repeat(25_000), vec![0; 50_000]);
        for (message, expected) in [(valid, Ok(())), (invalid, Err(Code::InvalidArgument))] {
            assert_eq!(send(&message).await, expected);
            assert_eq!(send(b"").await, Err(Code::ResourceExhausted));
            sleep(6 * SECOND).await;
            assert_eq!(send(b"").await, Ok(()));
        }

        let get = RawGetRequest { key: raw_key(0, &[b'k'; 8000]), ..Default::default() };
        let requests = vec![Request { cmd: Some(Cmd::RawGet(get)) }; 6];
        let batch = BatchCommandsRequest { requests, request_ids: (0..6).collect() };
        let mut stream =
            wire.open(N1, "/tikvpb.Tikv/BatchCommands", frame(&batch.encode_to_vec()), true).await;
        while let Ok(replies) = stream.next::<BatchCommandsResponse>().await {
            assert!(!format!("{replies:?}").contains("RATE_LIMITED"), "{replies:?}");
        }
        assert_eq!(send(b"").await, Err(Code::ResourceExhausted));
    });
}

/// Regression: a batch that started no call was free.
#[test]
fn a_batch_counts_towards_the_limit_on_bytes_even_if_the_node_is_busy() {
    with_wire(async |wire| {
        create_users(wire);
        wire.token.set("troupe_slow");
        let get = RawGetRequest { key: raw_key(0, &[b'k'; 50_000]), ..Default::default() };
        let requests = vec![Request { cmd: Some(Cmd::RawGet(get)) }];
        let batch = frame(&BatchCommandsRequest { requests, request_ids: vec![1] }.encode_to_vec());
        let memory = wire.service(N1).memory().clone();
        let others =
            Vec::from_iter((0..wire.config.limits.in_flight_requests).map(|_| memory.request()));
        let mut stream = wire.open(N1, "/tikvpb.Tikv/BatchCommands", batch, true).await;
        let replies = stream.next::<BatchCommandsResponse>().await.unwrap();
        assert!(format!("{replies:?}").contains("in-flight-requests"), "{replies:?}");
        drop(others);
        let next = wire.call::<()>(N1, "/pdpb.PD/GetClusterInfo", &()).await;
        assert_eq!(next.map_err(|it| it.code()), Err(Code::ResourceExhausted));
    });
}

/// Regression: a batch that could be decoded but was invalid was free.
#[test]
fn an_invalid_batch_counts_towards_the_limit_on_bytes() {
    with_wire(async |wire| {
        create_users(wire);
        wire.token.set("troupe_slow");
        let batch = BatchCommandsRequest { requests: Vec::new(), request_ids: vec![1; 50_000] };
        let mut stream =
            wire.open(N1, "/tikvpb.Tikv/BatchCommands", frame(&batch.encode_to_vec()), true).await;
        assert_eq!(stream.next::<()>().await.map_err(|it| it.code()), Err(Code::InvalidArgument));
        let next = wire.call::<()>(N1, "/pdpb.PD/GetClusterInfo", &()).await;
        assert_eq!(next.map_err(|it| it.code()), Err(Code::ResourceExhausted));
    });
}

#[derive(Default)]
struct Events(Mutex<Vec<AuditEvent>>);

impl AuditLog for Events {
    fn record(&self, event: AuditEvent) -> bool {
        self.0.lock().unwrap().push(event);
        true
    }

    fn last(&self, kind: AuditKind, limit: usize) -> Vec<AuditEvent> {
        let all = self.0.lock().unwrap();
        all.iter().rev().filter(|it| it.kind == kind).take(limit).cloned().collect()
    }
}

/// Simulated nodes have no audit log. Gives node 1 a gateway that has one, and reaches only PD.
fn start_auditing(wire: &Wire) -> Arc<Events> {
    let (events, mut observer) = (Arc::new(Events::default()), Observer::default());
    observer.audit = Some(events.clone());
    let service = wire.world.with_life(N1, |life| ServiceParts {
        env: EnvParts { observer: observer.into(), ..EnvParts::clone(&life.env) }.into(),
        local: Arc::new(life.stores.clone()),
        transport: Arc::new(FakeTransport::default()),
        pd: life.pd_client.clone(),
        directory: Default::default(),
        read_bytes: 1 << 20,
        row_limits: RowLimits { key_bytes: 1 << 10, value_bytes: 1 << 10, batch_keys: 1024 },
        in_flight_bytes: 256 << 20,
    });
    let parts = GatewayParts {
        service: KvService::new(service.unwrap()),
        config: wire.config.clone(),
        layers: Arc::default(),
        access: wire.access.clone(),
        cluster: ClusterId(7),
        node: N1,
        has_tls: false,
    };
    wire.gateways.borrow_mut()[0] = Gateway::start(parts, 0);
    events
}

#[test]
fn changes_and_refusals_reach_the_audit_log() {
    with_wire(async |wire| {
        create_users(wire);
        let events = start_auditing(wire);
        for (token, kind) in [
            ("troupe_chief", AuditKind::Admin),
            ("troupe_owner", AuditKind::Refusal),
            ("troupe_nobody", AuditKind::Refusal),
        ] {
            wire.token.set(token);
            let result = wire.call::<()>(N1, "/pdpb.PD/AllocID", &()).await;
            assert_eq!(result.is_ok(), kind == AuditKind::Admin);
            let event = events.last(kind, 1).pop().unwrap();
            assert_eq!(event.user.as_deref(), token.strip_prefix("troupe_"));
            assert_eq!(event.request, "gRPC /pdpb.PD/AllocID");
        }
        for path in ["/tikvpb.Tikv/KvGet", "/tikvpb.Tikv/GetLockWaitInfo"] {
            let _ = wire.call::<()>(N1, path, &()).await;
            assert_eq!(events.last(AuditKind::Refusal, 1)[0].request, format!("gRPC {path}"));
        }
    });
}

#[test]
fn a_connection_is_closed_once_its_token_is_revoked() {
    with_wire(async |wire| {
        create_users(wire);
        wire.token.set("troupe_owner");
        let remote = wire.remote.borrow().clone();
        let _stream = wire.open(N1, "/tikvpb.Tikv/BatchCommands", Bytes::new(), false).await;
        sleep(3 * SECOND).await;
        assert!(!remote.is_closed());
        wire.access.advance(Access { version: 1, ..Access::default() }.into());
        wire.until("the connection to close", 2 * SECOND, || remote.is_closed()).await;
    });
}
