//! Each further port has its own view of the keys. The scenario `api-versions` covers the sockets.
use super::*;
use kvrpcpb::{
    GetRequest, GetResponse, Mutation, PrewriteRequest, PrewriteResponse, RawPutRequest,
    RawPutResponse,
};

impl Wire {
    async fn v1_route(&self, stored: &Key) -> (NodeId, Option<kvrpcpb::Context>) {
        let (node, context) = self.route(stored).await;
        (node, context.map(|it| kvrpcpb::Context { api_version: 0, ..it }))
    }
}

#[test]
fn tidb_and_other_v1_clients_use_the_same_key_without_meeting() {
    with_wire(async |wire| {
        let ports = [(TikvListener::Tidb, 16_777_000), (TikvListener::V1Txn, 0)];
        for (listener, keyspace) in ports {
            wire.listener.set(Some(listener));
            let (node, context) = wire.v1_route(&txn_key(keyspace, b"t")).await;
            let put =
                Mutation { key: "t".into(), value: listener.name().into(), ..Default::default() };
            let request = PrewriteRequest {
                context,
                mutations: vec![put],
                primary_lock: "t".into(),
                start_version: wire.now().await,
                lock_ttl: 3000,
                try_one_pc: true,
                ..Default::default()
            };
            let response: PrewriteResponse =
                wire.call(node, "/tikvpb.Tikv/KvPrewrite", &request).await.unwrap();
            assert_ne!(response.one_pc_commit_ts, 0, "{response:?}");
        }
        for (listener, keyspace) in ports {
            wire.listener.set(Some(listener));
            let (node, context) = wire.v1_route(&txn_key(keyspace, b"t")).await;
            let request = GetRequest {
                context,
                key: "t".into(),
                version: wire.now().await,
                ..Default::default()
            };
            let response: GetResponse =
                wire.call(node, "/tikvpb.Tikv/KvGet", &request).await.unwrap();
            assert_eq!(response.value, listener.name());
        }
        wire.listener.set(None);
        let (key, version) = (txn_key(0, b"t"), wire.now().await);
        let response =
            tikv!(wire, key, "KvGet", GetRequest { key: key.clone(), version } -> GetResponse);
        assert_eq!(response.value, "v1-txn");
    });
}

#[test]
fn a_put_at_the_wrong_port_is_told_the_right_one_and_shares_no_write() {
    with_wire(async |wire| {
        let (node, context) = wire.v1_route(&raw_key(0, b"k")).await;
        let put = async |listener| {
            wire.listener.set(listener);
            let request =
                RawPutRequest { context: context.clone(), key: "k".into(), ..Default::default() };
            wire.call::<RawPutResponse>(node, "/tikvpb.Tikv/RawPut", &request).await.unwrap().error
        };
        let (right, wrong) = futures::join!(put(Some(TikvListener::V1Raw)), put(None));
        assert_eq!(right, "");
        assert!(wrong.contains("connect to 127.0.0.1:23200"), "{wrong}");
    });
}

#[test]
fn a_keyspace_must_exist_and_be_enabled() {
    with_wire(async |wire| {
        let put = async || {
            let key = raw_key(1, b"k");
            let (node, context) = wire.route(&key).await;
            let context = context.map(|it| kvrpcpb::Context { keyspace_id: 1, ..it });
            let request = RawPutRequest { context, key, ..Default::default() };
            wire.call::<RawPutResponse>(node, "/tikvpb.Tikv/RawPut", &request).await.unwrap()
        };
        assert!(put().await.error.contains("does not exist"));
        wire.pd_http("POST", "v2/keyspaces", br#"{"name":"shop"}"#).await;
        assert_eq!(put().await, RawPutResponse::default());
        wire.pd_http("PUT", "v2/keyspaces/shop/state", br#"{"state":"disabled"}"#).await;
        sleep(3 * SECOND).await;
        assert!(put().await.error.contains("DISABLED"));
    });
}
