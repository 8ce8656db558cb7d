//! The states and settings of keyspaces.
use super::*;
use serde_json::json;
use troupe_grpc_api::proto::etcdserverpb::PutRequest;
use troupe_grpc_api::proto::keyspacepb::*;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};

async fn keyspace(wire: &Wire, method: &str, request: impl Message) -> Option<KeyspaceMeta> {
    let path = format!("/keyspacepb.Keyspace/{method}");
    wire.call::<LoadKeyspaceResponse>(NodeId(2), &path, &request).await.ok()?.keyspace
}

#[test]
fn a_keyspace_goes_through_its_states_in_order_and_watchers_follow() {
    use KeyspaceState::*;
    with_wire(async |wire| {
        assert_eq!(wire.pd_json("POST", "v2/keyspaces", json!({ "name": "shop" })).await.0, 200);
        wire.listener.set(Some(TikvListener::Tidb));
        let mut watch =
            wire.open(N1, "/keyspacepb.Keyspace/WatchKeyspaces", frame(b""), true).await;
        let mut next = async || watch.next::<GetAllKeyspacesResponse>().await.unwrap().keyspaces;
        assert_eq!(next().await.len(), 2);
        for (id, state, is_allowed) in [
            (0, Disabled, false),
            (2, Disabled, false),
            (1, Archived, false),
            (1, Disabled, true),
            (1, Enabled, true),
            (1, Disabled, true),
            (1, Archived, true),
            (1, Enabled, false),
        ] {
            let request = UpdateKeyspaceStateRequest { header: None, id, state: state.into() };
            let changed = keyspace(wire, "UpdateKeyspaceState", request).await;
            assert_eq!(changed.as_ref().map(KeyspaceMeta::state), is_allowed.then_some(state));
            if is_allowed {
                assert_eq!(next().await.pop(), changed);
            }
        }
        wire.pd_json("PUT", "v2/keyspaces/shop/state", json!({ "state": "tombstone" })).await;
        assert_eq!(wire.pd_http("GET", "v2/keyspaces/id/1", b"").await.1["state"], "TOMBSTONE");
    });
}

#[test]
fn settings_change_only_if_their_preconditions_hold() {
    with_wire(async |wire| {
        let new = json!({ "name": "shop", "config": { "a": "1", "b": "2" } });
        assert_eq!(wire.pd_json("POST", "v2/keyspaces", new).await.0, 200);
        for (value, status) in [("3", 200), ("4", 409)] {
            let patch =
                json!({ "config": { "a": null, "c": value }, "preconditions": { "a": "1" } });
            assert_eq!(wire.pd_json("PATCH", "v2/keyspaces/shop/config", patch).await.0, status);
        }
        for method in ["LoadKeyspace", "LookupKeyspace"] {
            let request = LoadKeyspaceRequest { header: None, name: "shop".into() };
            let found = keyspace(wire, method, request).await.unwrap();
            assert_eq!(json!(found.config), json!({ "b": "2", "c": "3" }));
        }
    });
}

#[test]
fn a_keyspace_that_has_only_an_id_is_enabled_and_reserved_ids_are_not_allocated() {
    with_wire(async |wire| {
        let id = 0xFF_FEFF_u32;
        let (key, value) = ("/pd/keyspaces/old".into(), id.to_string().into());
        let put = PutRequest { key, value, ..Default::default() };
        wire.call::<()>(N1, "/etcdserverpb.KV/Put", &put).await.unwrap();
        let request = LoadKeyspaceByIdRequest { header: None, id };
        let found = keyspace(wire, "LoadKeyspaceByID", request).await.unwrap();
        assert_eq!((found.state(), &*found.name), (KeyspaceState::Enabled, "old"));
        let (_, why) = wire.pd_json("POST", "v2/keyspaces", json!({ "name": "new" })).await;
        assert_eq!(why, "there are no keyspace ids left");
    });
}

/// The attempt to answer a get at once drops the check of the keyspace as soon as that has to wait.
#[test]
fn gets_in_a_batch_do_not_keep_a_disabled_keyspace_in_use() {
    with_wire(async |wire| {
        assert_eq!(wire.pd_json("POST", "v2/keyspaces", json!({ "name": "shop" })).await.0, 200);
        let key = txn_key(1, b"k");
        let (node, context) = wire.route(&key).await;
        let context = context.map(|it| kvrpcpb::Context { keyspace_id: 1, ..it });
        let get = kvrpcpb::GetRequest { context, key, version: u64::MAX, need_commit_ts: false };
        let requests = vec![Request { cmd: Some(Cmd::Get(get)) }];
        let batch = BatchCommandsRequest { requests, request_ids: vec![1] };
        let ask = async || {
            let path = "/tikvpb.Tikv/BatchCommands";
            format!("{:?}", wire.call::<BatchCommandsResponse>(node, path, &batch).await.unwrap())
        };
        let answer = ask().await;
        assert!(answer.contains("not_found: true"), "{answer}");
        wire.pd_json("PUT", "v2/keyspaces/shop/state", json!({ "state": "disabled" })).await;
        sleep(3 * SECOND).await;
        let answer = ask().await;
        assert!(answer.contains("DISABLED"), "{answer}");
    });
}
