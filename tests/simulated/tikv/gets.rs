//! The gets of a batch are answered together, but each as if it had come alone.
use super::transactions::put;
use super::*;
use kvrpcpb::*;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};

fn name(text: &str) -> Key {
    txn_key(0, format!("k/{text}").as_bytes())
}

impl Wire {
    /// Sends one batch, and returns the replies in the order of `commands`.
    async fn send_together(&self, node: NodeId, commands: Vec<Cmd>) -> Vec<Reply> {
        let count = commands.len();
        let requests = commands.into_iter().map(|it| Request { cmd: Some(it) }).collect();
        let batch = BatchCommandsRequest { requests, request_ids: (0..count as u64).collect() };
        let message = frame(&batch.encode_to_vec());
        let mut stream = self.open(node, "/tikvpb.Tikv/BatchCommands", message, true).await;
        let mut replies = BTreeMap::new();
        while let Ok(message) = stream.next::<BatchCommandsResponse>().await {
            assert!(message.encoded_len() < 4 << 20, "gRPC's clients refuse such a message");
            for (id, response) in message.request_ids.into_iter().zip(message.responses) {
                assert!(replies.insert(id, response.cmd.unwrap()).is_none(), "{id} came twice");
            }
        }
        assert_eq!(replies.len(), count);
        replies.into_values().collect()
    }

    async fn get_together(&self, node: NodeId, gets: &[GetRequest]) -> Vec<GetResponse> {
        let replies = self.send_together(node, gets.iter().cloned().map(Cmd::Get).collect()).await;
        let open = |reply| if let Reply::Get(it) = reply { it } else { panic!("{reply:?}") };
        replies.into_iter().map(open).collect()
    }

    async fn raw_get_together(&self, node: NodeId, gets: &[RawGetRequest]) -> Vec<RawGetResponse> {
        let commands = gets.iter().cloned().map(Cmd::RawGet).collect();
        let open = |reply| if let Reply::RawGet(it) = reply { it } else { panic!("{reply:?}") };
        self.send_together(node, commands).await.into_iter().map(open).collect()
    }

    /// Returns how many snapshots `node` has taken so far.
    fn snapshots(&self, node: NodeId) -> u64 {
        self.world.with_node(node, |node| node.disk.views.load(Relaxed))
    }
}

#[test]
fn gets_share_a_snapshot_but_not_their_timestamps_or_errors() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.store(&[name("a")], 1, None).await;
        let before = wire.now().await;
        wire.store(&[name("a")], 2, None).await;
        wire.store(&[name("large")], 100_000, None).await;
        wire.store(&[name("expired")], 1, Some(1)).await;
        wire.prewrite_key(&name("locked"), &name("locked"), wire.now().await).await;
        sleep(SECOND).await;
        let ((node, context), now) = (wire.route(&name("a")).await, wire.now().await);
        let get = |key, version| GetRequest {
            context: context.clone(),
            key: name(key),
            version,
            need_commit_ts: version == before,
        };
        let mut moved = get("a", now);
        moved.context.as_mut().unwrap().region_epoch = None;
        let gets = [
            get("a", before),
            get("locked", now),
            get("a", now),
            get("missing", now),
            get("large", now),
            get("expired", u64::MAX),
            get("a", u64::MAX - 1),
            moved,
        ];
        let replies = wire.get_together(node, &gets).await;
        let lengths = Vec::from_iter(replies.iter().map(|it| it.value.len()));
        assert_eq!(lengths, [1, 0, 2, 0, 100_000, 0, 0, 0]);
        assert!((1..=before).contains(&replies[0].commit_ts) && replies[2].commit_ts == 0);
        assert!(replies[1].error.as_ref().unwrap().locked.is_some());
        assert!(replies[3].not_found && replies[5].not_found);
        assert!(replies[6].error.as_ref().unwrap().abort.contains("in the future"));
        assert!(replies[7].region_error.as_ref().unwrap().epoch_not_match.is_some());

        let snapshots = wire.snapshots(node);
        let replies = wire.get_together(node, &vec![get("a", now); 100]).await;
        assert!(replies.iter().all(|it| it.value == "vv"));
        assert!(wire.snapshots(node) - snapshots < 10);
        let beyond_the_limit = wire.get_together(node, &vec![get("a", now); 300]).await;
        assert!(beyond_the_limit.iter().all(|it| it.value == "vv"));

        let follower = wire.others(node)[0];
        let refused = wire.get_together(follower, &[get("a", now)]).await.remove(0);
        assert!(refused.region_error.unwrap().not_leader.is_some());
    });
}

#[test]
fn raw_gets_share_a_snapshot_but_not_their_errors() {
    with_wire(async |wire| {
        let raw = |text: &str| raw_key(0, format!("k/{text}").as_bytes());
        for (key, bytes, ttl) in [("a", 2, 0), ("large", 100_000, 0), ("expired", 1, 1)] {
            let (key, value) = (raw(key), vec![b'v'; bytes].into());
            let (node, context) = wire.route(&key).await;
            let put = RawPutRequest { context, key, value, ttl, ..Default::default() };
            let response: RawPutResponse =
                wire.call(node, "/tikvpb.Tikv/RawPut", &put).await.unwrap();
            assert_eq!(response, Default::default());
        }
        sleep(2 * SECOND).await;
        let (node, context) = wire.route(&raw("a")).await;
        let get = |key| RawGetRequest { context: context.clone(), key, cf: String::new() };
        let mut gets = ["a", "missing", "large", "expired", "a", "a"].map(|key| get(raw(key)));
        gets[4].cf = "write".to_owned();
        gets[5].context.as_mut().unwrap().region_epoch = None;
        let replies = wire.raw_get_together(node, &gets).await;
        let found = Vec::from_iter(replies.iter().map(|it| (it.value.len(), it.not_found)));
        assert_eq!(found[..4], [(2, false), (0, true), (100_000, false), (0, true)]);
        assert!(replies[4].error.contains("column family"));
        assert!(replies[5].region_error.as_ref().unwrap().epoch_not_match.is_some());
        let replies = wire.raw_get_together(node, &[get(name("a")), get(raw("a"))]).await;
        assert!(!replies[0].error.is_empty() && replies[1].value == "vv");

        let (snapshots, gets) = (wire.snapshots(node), vec![get(raw("a")); 100]);
        assert!(wire.raw_get_together(node, &gets).await.iter().all(|it| it.value == "vv"));
        assert!(wire.snapshots(node) - snapshots < 10);

        let refused = wire.raw_get_together(wire.others(node)[0], &gets[..1]).await.remove(0);
        assert!(refused.region_error.unwrap().not_leader.is_some());
    });
}

#[test]
fn many_values_of_middling_size_come_in_several_messages() {
    with_wire(async |wire| {
        wire.store(&[name("a")], 60_000, None).await;
        let ((node, context), version) = (wire.route(&name("a")).await, wire.now().await);
        let get = GetRequest { context, key: name("a"), version, need_commit_ts: false };
        let replies = wire.get_together(node, &vec![get; 128]).await;
        assert!(replies.iter().all(|it| it.value.len() == 60_000));
    });
}

#[test]
fn gets_in_a_batch_need_permission_and_each_counts_towards_a_limit() {
    with_wire(async |wire| {
        wire.store(&[name("a")], 1, None).await;
        let ((node, context), version) = (wire.route(&name("a")).await, wire.now().await);
        let gets = vec![GetRequest { context, key: name("a"), version, need_commit_ts: false }; 9];
        permissions::create_users(wire);
        for (token, served) in
            [("troupe_chief", 9..=9), ("troupe_nobody", 0..=0), ("troupe_limited", 1..=3)]
        {
            wire.token.set(token);
            let replies = wire.get_together(node, &gets).await;
            let count = replies.iter().filter(|it| it.value == "v").count();
            assert!(served.contains(&count), "{token}: {count}");
        }
    });
}

#[test]
fn a_lock_request_reads_a_small_value_once() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        for (key, bytes, reads) in [("small", 1000, 1), ("large", 100_000, 2)] {
            let key = name(key);
            wire.store(std::slice::from_ref(&key), bytes, None).await;
            sleep(SECOND).await;
            let ((node, context), ts) = (wire.route(&key).await, wire.now().await);
            let request = PessimisticLockRequest {
                context,
                mutations: put(&key),
                primary_lock: key,
                start_version: ts,
                for_update_ts: ts,
                return_values: true,
                ..Default::default()
            };
            let snapshots = wire.snapshots(node);
            let response: PessimisticLockResponse =
                wire.call(node, "/tikvpb.Tikv/KvPessimisticLock", &request).await.unwrap();
            assert_eq!((response.values[0].len(), &response.not_founds[..]), (bytes, &[false][..]));
            assert_eq!(wire.snapshots(node) - snapshots, reads);
        }
    });
}
