//! The limits on batches and responses.
use super::reads::many_keys;
use super::transactions::put;
use super::*;
use kvrpcpb::*;
use troupe_actors::transport::tls::secrets::digest;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use troupe_tests::sim::plan::Plan;
use troupe_types::access::{Access, Grant, Level, Limits, Role, Token, User};
use troupe_types::command::RawChange;
use troupe_types::key::successor;

fn sign_in_with_limits(wire: &Wire) {
    let grants =
        [raw_key(0, b""), txn_key(0, b"")].map(|prefix| Grant { prefix, level: Level::Write });
    let limits = Limits { requests_per_second: Some(1000), ..Limits::default() };
    let role = Role { grants: grants.into(), limits, ..Role::default() };
    let user = User { id: 1, roles: ["tenant".into()].into(), ..User::default() };
    let token = Token { user: "tenant".into(), created_at: wire.unix(N1), expires_at: None };
    let mut access = Access::default();
    access.roles.insert("tenant".into(), role.into());
    access.users.insert("tenant".into(), user);
    access.tokens.insert(digest(b"troupe_tenant"), token);
    wire.access.advance(access.into());
    wire.token.set("troupe_tenant");
}

/// The Rust client sends all keys of a Region in one request.
#[test]
fn a_batch_get_may_have_200_000_keys() {
    with_wire(async |wire| {
        let keys = many_keys(200_000);
        let stored = [0, 99_999, 199_999].map(|it| keys[it].clone());
        wire.store(&stored, 1, None).await;
        let (version, (node, context)) = (wire.now().await, wire.route(&keys[0]).await);
        let get = BatchGetRequest { context, keys, version, need_commit_ts: false };
        let found: BatchGetResponse =
            wire.call(node, "/tikvpb.Tikv/KvBatchGet", &get).await.unwrap();
        assert!(found.pairs.iter().map(|it| &it.key).eq(&stored), "{:?}", found.pairs[0]);

        let requests = vec![Request { cmd: Some(Cmd::BatchGet(get)) }];
        let batch = BatchCommandsRequest { requests, request_ids: vec![1] };
        let batch: BatchCommandsResponse =
            wire.call(node, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        assert_eq!(batch.responses[0].cmd, Some(Reply::BatchGet(found)));
    });
}

#[test]
fn raw_batches_may_have_40_000_keys() {
    with_wire(async |wire| {
        let keys = Vec::from_iter((0..40_000).map(|i| raw_key(0, format!("k{i:05}").as_bytes())));
        let count = async || {
            let found = tikv!(wire, keys[0], "RawBatchGet", RawBatchGetRequest { keys: keys.clone() } -> RawBatchGetResponse);
            assert_eq!(found.region_error, None);
            found.pairs.len()
        };
        let pairs =
            keys.iter().map(|key| RawPair { key: key.clone(), value: "v".into() }).collect();
        let put = tikv!(wire, keys[0], "RawBatchPut", RawBatchPutRequest { pairs } -> RawBatchPutResponse);
        assert_eq!((put, count().await), (Default::default(), 40_000));
        // Most ranges are empty, because the simulator's disk would be too slow for them all.
        let range = |(i, key): (usize, &Key)| KeyRange {
            start_key: key.clone(),
            end_key: if i % 100 == 0 { successor(key) } else { key.clone() },
        };
        let ranges = keys.iter().enumerate().map(range).collect();
        let scan = tikv!(wire, keys[0], "RawBatchScan", RawBatchScanRequest { ranges, each_limit: 1 } -> RawBatchScanResponse);
        assert_eq!((scan.region_error, scan.kvs.len()), (None, 400));
        let delete = tikv!(wire, keys[0], "RawBatchDelete", RawBatchDeleteRequest { keys: keys.clone() } -> RawBatchDeleteResponse);
        assert_eq!((delete, count().await), (Default::default(), 0));
    });
}

#[test]
fn each_step_of_a_transaction_may_have_40_000_keys() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let keys = many_keys(40_000);
        let (first, mutations) = (&keys[0], Vec::from_iter(keys.iter().flat_map(put)));
        let prewrite = async || {
            let start_version = wire.now().await;
            let response = tikv!(wire, first, "KvPrewrite", PrewriteRequest {
                mutations: mutations.clone(), primary_lock: first.clone(), start_version, lock_ttl: 60_000
            } -> PrewriteResponse);
            assert_eq!(response, Default::default());
            start_version
        };
        let ts = wire.now().await;
        let locked = tikv!(wire, first, "KvPessimisticLock", PessimisticLockRequest {
            mutations: mutations.clone(), primary_lock: first.clone(), start_version: ts, for_update_ts: ts, lock_ttl: 60_000, return_values: true
        } -> PessimisticLockResponse);
        assert_eq!((locked.errors, locked.not_founds.len()), (Vec::new(), 40_000));
        let released = tikv!(wire, first, "KVPessimisticRollback", PessimisticRollbackRequest {
            keys: keys.clone(), start_version: ts, for_update_ts: ts
        } -> PessimisticRollbackResponse);
        assert_eq!(released, Default::default());

        let start_version = prewrite().await;
        let undone = tikv!(wire, first, "KvBatchRollback", BatchRollbackRequest { keys: keys.clone(), start_version } -> BatchRollbackResponse);
        assert_eq!(undone, Default::default());
        let start_version = prewrite().await;
        let resolved = tikv!(wire, first, "KvResolveLock", ResolveLockRequest { keys: keys.clone(), start_version } -> ResolveLockResponse);
        assert_eq!(resolved, Default::default());

        let (start_version, commit_version) = (prewrite().await, wire.now().await);
        let committed = tikv!(wire, first, "KvCommit", CommitRequest { keys: keys.clone(), start_version, commit_version } -> CommitResponse);
        assert_eq!(committed, CommitResponse { commit_version, ..Default::default() });
        let found = tikv!(wire, first, "KvBatchGet", BatchGetRequest { keys: keys.clone(), version: commit_version } -> BatchGetResponse);
        assert_eq!(found.pairs.iter().filter(|it| it.value == "new").count(), 40_000);
    });
}

/// The Rust client uses async commit for a transaction of any size.
#[test]
fn the_keys_of_an_async_commit_are_limited_by_their_memory() {
    with_wire(async |wire| {
        let prewrite =
            async |count| wire.prewrite_async(&key(0), wire.now().await, many_keys(count)).await;
        assert!(prewrite(40_000).await.errors[0].abort.ends_with("commit in two phases"));
        let accepted = prewrite(20_000).await;
        assert!(accepted.min_commit_ts > 0, "{accepted:?}");
        sign_in_with_limits(wire);
        assert!(prewrite(2000).await.errors[0].abort.ends_with("commit in two phases"));
    });
}

#[test]
fn the_memory_for_many_keys_is_counted_and_limited() {
    in_cluster(
        Plan { read_bytes: 1 << 20, memory_bytes: 8 << 20, ..plan(1) },
        |cluster| async move {
            let wire = Wire::new(&cluster, TikvApi::V2);
            let (service, options) = (wire.service(N1), wire.options(N1, 5 * SECOND));
            let read = |count| service.external_raw_get(vec![raw_key(0, b"k"); count], &options);
            read(10_000).await.unwrap();
            assert!(options.memory.bytes() > 2 << 20);
            assert_eq!(read(200_000).await.unwrap_err().code, troupe_types::Code::TooLarge);

            // Decoding stops when the memory runs out, before it would find the broken end.
            let message = frame(&[[18, 0].repeat(200_000), vec![0xff; 20]].concat());
            let mut call = wire.open(N1, "/tikvpb.Tikv/KvBatchGet", message, true).await;
            let status = call.next::<()>().await.unwrap_err();
            assert!(status.message().starts_with("SERVER_BUSY"), "{status}");
        },
    );
}

/// client-go remembers every transaction that a snapshot has read past.
#[test]
fn a_read_may_name_any_number_of_resolved_transactions() {
    with_wire(async |wire| {
        let (key, holder) = (key(0), wire.now().await);
        wire.prewrite_key(&key, &key, holder).await;
        let (version, (node, context)) = (wire.now().await, wire.route(&key).await);
        let resolved_locks = (1..20_000).chain([holder]).chain(version..version + 20_000).collect();
        let context = context.map(|it| Context { resolved_locks, ..it });
        let get = GetRequest { context, key, version, ..Default::default() };
        let requests = vec![Request { cmd: Some(Cmd::Get(get)) }];
        let batch = BatchCommandsRequest { requests, request_ids: vec![1] };
        let batch: BatchCommandsResponse =
            wire.call(node, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        let absent = GetResponse { not_found: true, ..Default::default() };
        assert_eq!(batch.responses[0].cmd, Some(Reply::Get(absent)));
    });
}

#[test]
fn the_limit_on_a_batch_holds_below_the_gateways() {
    with_wire(async |wire| {
        let (service, options) = (wire.service(N1), wire.options(N1, 5 * SECOND));
        let (raw, count) = (raw_key(0, b"k"), 32_769);
        let changes = vec![(raw.clone(), RawChange::Delete); count];
        let errors = [
            service.raw_write(changes, &options).await.failed.pop().map(|it| it.1),
            service.raw_batch_get(vec![raw; count], &options).await.err(),
            service.txn_batch_get(vec![key(0); count], None, &options).await.err(),
        ];
        assert_eq!(errors.map(|it| Some(it?.code)), [Some(troupe_types::Code::TooLarge); 3]);
    });
}

#[test]
fn a_scan_of_a_user_with_limits_fails_instead_of_returning_a_short_page() {
    in_cluster(Plan { read_bytes: 100_000, ..plan(1) }, |cluster| async move {
        let (wire, keys) = (Wire::new(&cluster, TikvApi::V2), many_keys(3));
        wire.store(&keys, 40_000, None).await;
        sign_in_with_limits(&wire);
        let version = wire.now().await;
        let scan = async |limit| {
            tikv!(wire, keys[0], "KvScan", ScanRequest { start_key: keys[0].clone(), limit, version } -> ScanResponse).pairs
        };
        assert_eq!(scan(2).await.len(), 2);
        assert!(scan(3).await[0].error.as_ref().unwrap().abort.starts_with("TOO_LARGE"));

        let keys = [b"k1", b"k2", b"k3"].map(|it| raw_key(0, it));
        for key in &keys {
            tikv!(wire, key, "RawPut", RawPutRequest { key: key.clone(), value: vec![0; 40_000].into() } -> ());
        }
        let scan = async |limit| tikv!(wire, keys[0], "RawScan", RawScanRequest { start_key: keys[0].clone(), limit } -> RawScanResponse);
        assert_eq!(scan(2).await.kvs.len(), 2);
        assert!(scan(3).await.region_error.unwrap().message.starts_with("TOO_LARGE"));
    });
}

/// Each response is larger than `limits.read-bytes` and than all of the node's memory for requests.
#[test]
fn large_responses_take_turns_and_are_complete() {
    const VALUE_BYTES: usize = 300_000;
    let plan = Plan { read_bytes: 1 << 20, memory_bytes: 4 << 20, ..plan(1) };
    in_cluster(plan, |cluster| async move {
        let (wire, keys) = (Wire::new(&cluster, TikvApi::V2), many_keys(21));
        let raw = Vec::from_iter((0..20).map(|it| raw_key(0, &[b'k', it])));
        for (key, raw) in keys.chunks(1).zip(&raw) {
            wire.store(key, VALUE_BYTES, None).await;
            tikv!(wire, raw, "RawPut", RawPutRequest { key: raw.clone(), value: vec![0; VALUE_BYTES].into() } -> ());
        }
        wire.hold_gc().await;
        // The transactional reads meet this lock when they are already large.
        wire.prewrite_key(&keys[20], &keys[20], wire.now().await).await;
        let version = wire.now().await;
        let batch_get = async |keys: Vec<Key>| {
            tikv!(wire, keys[0], "KvBatchGet", BatchGetRequest { keys, version } -> BatchGetResponse).pairs
        };
        let read = async |kind: usize| {
            let pairs = match kind % 4 {
                0 => tikv!(wire, keys[0], "KvScan", ScanRequest { limit: 256, version } -> ScanResponse).pairs,
                1 => batch_get(keys.clone()).await,
                2 => tikv!(wire, raw[0], "RawScan", RawScanRequest { limit: 256 } -> RawScanResponse).kvs,
                _ => tikv!(wire, raw[0], "RawBatchGet", RawBatchGetRequest { keys: raw.clone() } -> RawBatchGetResponse).pairs,
            };
            pairs.iter().filter(|it| it.value.len() == VALUE_BYTES).count()
        };
        assert_eq!(futures::future::join_all((0..24).map(&read)).await, [20; 24]);

        let absurd = batch_get(vec![keys[0].clone(); 1000]).await;
        assert!(absurd[0].error.as_ref().unwrap().abort.contains("limits.in-flight-bytes"));
    });
}

#[test]
fn a_get_of_a_large_value_does_not_queue_behind_larger_responses() {
    with_wire(async |wire| {
        wire.store(&[key(0)], 1 << 20, None).await;
        let node = wire.locate(&key(0)).await.1;
        let others = [(); 2].map(|()| wire.options(node, SECOND));
        for options in &others {
            wire.service(node).reserve_unpaged(127 << 20, options).await.unwrap();
        }
        assert!(others.iter().any(|it| it.memory.has_turn()));
        let found = tikv!(wire, key(0), "KvGet", GetRequest { key: key(0), version: u64::MAX } -> GetResponse);
        assert_eq!(found.value.len(), 1 << 20, "{:?}", found.region_error);
    });
}

#[test]
fn small_requests_go_on_while_the_largest_response_is_being_sent() {
    with_wire(async |wire| {
        let unsent = wire.service(wire.locate(&key(0)).await.1).memory().share();
        unsent.hold(1 << 30);
        let found = tikv!(wire, key(0), "KvGet", GetRequest { key: key(0), version: u64::MAX } -> GetResponse);
        assert!(found.not_found, "{found:?}");
    });
}
