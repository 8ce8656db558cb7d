//! The limits on batches and responses.
use super::reads::many_keys;
use super::transactions::put;
use super::*;
use kvrpcpb::*;
use troupe_actors::transport::tls::secrets::digest;
use troupe_tests::sim::plan::Plan;
use troupe_types::access::{Access, Grant, Level, Limits, Role, Token, User};
use troupe_types::command::RawChange;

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

#[test]
fn a_prewrite_may_be_as_large_as_the_java_client_makes_it() {
    with_wire(async |wire| {
        let (keys, start_version) = (many_keys(32_769), wire.now().await);
        let prewrite = async |keys: &[Key]| {
            tikv!(wire, keys[0], "KvPrewrite", PrewriteRequest {
                mutations: keys.iter().flat_map(put).collect(), primary_lock: keys[0].clone(), start_version
            } -> PrewriteResponse)
        };
        assert!(prewrite(&keys).await.errors[0].abort.starts_with("TOO_LARGE"));
        assert_eq!(prewrite(&keys[1..]).await, Default::default());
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
