//! Each node has a copy of etcd's state. Clients must not be able to tell.
mod from_afar;

use super::*;
use kvrpcpb::{CommitRequest, PrewriteRequest};
use std::collections::BTreeSet;
use troupe_grpc_api::proto::etcdserverpb::*;
use troupe_tests::sim::net::NetConditions;

impl Wire {
    pub(super) async fn etcd<R: Message + Default>(
        &self,
        node: u64,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        self.call(NodeId(node), &format!("/etcdserverpb.{method}"), &request).await
    }

    async fn watch_from(&self, node: u64, start_revision: i64) -> Stream {
        let create = WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
        let mut stream =
            self.open(NodeId(node), "/etcdserverpb.Watch/Watch", creation(create), false).await;
        assert!(stream.next::<WatchResponse>().await.unwrap().created);
        stream
    }
}

fn put(value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: "k".into(), value: value.into(), ..Default::default() }
}

fn get(revision: i64) -> RangeRequest {
    RangeRequest { key: "k".into(), revision, ..Default::default() }
}

#[test]
fn writes_through_all_nodes_form_one_history_despite_partitions() {
    with_wire(async |wire| {
        let mut watch = wire.watch_from(1, 0).await;
        let write = async |node: u64| {
            let mut acknowledged = Vec::new();
            for i in 0..60 {
                let value = format!("{node}/{i}");
                let result = wire.etcd::<PutResponse>(node, "KV/Put", put(value.clone())).await;
                acknowledged.extend(result.map(|it| (it.header.unwrap().revision, value)));
                sleep(millis(i % 3 * 100)).await;
            }
            acknowledged
        };
        let partitions = async {
            for node in wire.world.ids() {
                sleep(SECOND).await;
                wire.world.set_isolated(node, true);
                sleep(12 * SECOND).await;
                wire.world.set_isolated(node, false);
            }
        };
        let acknowledged =
            futures::join!(futures::future::join_all([1, 2, 3].map(write)), partitions).0.concat();
        assert!(
            (150..180).contains(&acknowledged.len()),
            "{} writes succeeded",
            acknowledged.len()
        );
        let mut history = Vec::new();
        for revision in 2..=acknowledged.iter().max().unwrap().0 {
            let record = watch.next::<WatchResponse>().await.unwrap().events[0].kv.clone().unwrap();
            assert_eq!((record.mod_revision, record.version), (revision, revision - 1));
            assert!(!history.contains(&record.value), "a write took effect twice");
            history.push(record.value.clone());
            assert_eq!(
                wire.etcd::<RangeResponse>(2, "KV/Range", get(revision)).await.unwrap().kvs,
                [record]
            );
        }
        acknowledged
            .iter()
            .for_each(|(revision, value)| assert_eq!(history[*revision as usize - 2], value));
    });
}

#[test]
fn a_node_that_has_missed_part_of_the_log_loads_everything() {
    with_wire(async |wire| {
        let lease = wire
            .etcd::<LeaseGrantResponse>(2, "Lease/LeaseGrant", LeaseGrantRequest { ttl: 30, id: 0 })
            .await
            .unwrap()
            .id;
        wire.etcd::<()>(1, "KV/Put", PutRequest { key: "leased".into(), lease, ..put("") })
            .await
            .unwrap();
        for i in 0..12 {
            wire.etcd::<()>(1, "KV/Put", put(vec![i; 500_000])).await.unwrap();
        }
        let count = async |node| {
            wire.etcd::<RangeResponse>(
                node,
                "KV/Range",
                RangeRequest { range_end: "\0".into(), ..get(0) },
            )
            .await
            .unwrap()
            .count
        };
        assert_eq!(count(2).await, 2);
        assert_eq!(
            wire.etcd::<()>(2, "KV/Range", get(3)).await.unwrap_err().code(),
            Code::OutOfRange
        );
        let oldest =
            wire.watch_from(2, 3).await.next::<WatchResponse>().await.unwrap().compact_revision;
        let first = wire.watch_from(2, oldest).await.next::<WatchResponse>().await.unwrap();
        assert_eq!(first.events[0].kv.as_ref().unwrap().mod_revision, oldest);
        sleep(30 * SECOND).await;
        assert_eq!(count(3).await, 1);
    });
}

#[test]
fn a_large_store_loads_despite_short_deadlines_and_can_be_emptied_at_once() {
    with_wire(async |wire| {
        let mut watch = wire.watch_from(3, 0).await;
        for i in 0..24 {
            let request = PutRequest { key: format!("big/{i}").into(), ..put(vec![i; 1 << 20]) };
            wire.etcd::<()>(1, "KV/Put", request).await.unwrap();
        }
        let all = RangeRequest { key: "big/".into(), range_end: "big0".into(), ..get(0) };
        let count = async |node| {
            let request = RangeRequest { count_only: true, ..all.clone() };
            wire.etcd::<RangeResponse>(node, "KV/Range", request).await.map(|it| it.count)
        };
        // Node 2 has no copy yet, and needs more time for one than its client allows.
        let (region, _) =
            wire.locate(&txn_key(troupe_types::key::COORDINATOR_KEYSPACE, b"etcd/")).await;
        wire.lead(region, N1).await;
        wire.timeout.set(Some(millis(50)));
        assert!(count(2).await.is_err());
        sleep(5 * SECOND).await;
        let before = tokio::time::Instant::now();
        wire.timeout.set(None);
        assert_eq!(count(2).await.unwrap(), 24);
        assert!(before.elapsed() < millis(50), "the load was given up");

        let delete =
            DeleteRangeRequest { key: "big/".into(), range_end: "big0".into(), prev_kv: false };
        let deleted: DeleteRangeResponse = wire.etcd(1, "KV/DeleteRange", delete).await.unwrap();
        assert_eq!(deleted.deleted, 24);
        for node in 1..=3 {
            assert_eq!(count(node).await.unwrap(), 0);
        }
        // The deletion is not in the log, so watchers must list again.
        let last: WatchResponse = watch.next().await.unwrap();
        let now: RangeResponse = wire.etcd(3, "KV/Range", get(0)).await.unwrap();
        let revision = now.header.unwrap().revision;
        assert_eq!((last.canceled, last.compact_revision), (true, revision));
        let mut watch = wire.watch_from(3, revision).await;
        wire.etcd::<()>(2, "KV/Put", put("after")).await.unwrap();
        let event = &watch.next::<WatchResponse>().await.unwrap().events[0];
        assert_eq!(event.kv.as_ref().unwrap().mod_revision, revision + 1);
    });
}

#[test]
fn compaction_refuses_new_readers_but_cancels_no_watcher() {
    with_wire(async |wire| {
        let mut watch = wire.watch_from(3, 0).await;
        // The partition makes node 3 learn of all three changes in one poll.
        wire.world.set_isolated(NodeId(3), true);
        sleep(5 * SECOND).await;
        for value in ["a", "b"] {
            wire.etcd::<()>(1, "KV/Put", put(value)).await.unwrap();
        }
        let compact = |revision| wire.etcd::<()>(1, "KV/Compact", CompactionRequest { revision });
        compact(3).await.unwrap();
        wire.world.set_isolated(NodeId(3), false);
        for value in ["a", "b"] {
            let seen: WatchResponse = watch.next().await.unwrap();
            assert!(!seen.canceled, "{seen:?}");
            assert_eq!(seen.events[0].kv.as_ref().unwrap().value, value);
        }
        let late: WatchResponse = wire.watch_from(2, 2).await.next().await.unwrap();
        assert_eq!((late.canceled, late.compact_revision), (true, 3));
        assert_eq!(
            wire.watch_from(2, 3).await.next::<WatchResponse>().await.unwrap().events.len(),
            1
        );
        for refused in [wire.etcd(2, "KV/Range", get(2)).await, compact(2).await, compact(4).await]
        {
            assert_eq!(refused.unwrap_err().code(), Code::OutOfRange);
        }
    });
}

#[test]
fn only_live_leases_are_listed() {
    with_wire(async |wire| {
        for (id, ttl) in [(1, 2), (2, 60), (3, 60)] {
            wire.etcd::<()>(1, "Lease/LeaseGrant", LeaseGrantRequest { id, ttl }).await.unwrap();
        }
        wire.etcd::<()>(1, "Lease/LeaseRevoke", LeaseRevokeRequest { id: 2 }).await.unwrap();
        sleep(3 * SECOND).await;
        let listed: LeaseLeasesResponse = wire.etcd(2, "Lease/LeaseLeases", ()).await.unwrap();
        assert_eq!(listed.leases, [LeaseStatus { id: 3 }]);
    });
}

#[test]
fn a_large_response_is_refused_without_effect_if_memory_is_short() {
    with_wire(async |wire| {
        let large = Bytes::from(vec![0; 100 << 10]);
        let written: PutResponse = wire.etcd(1, "KV/Put", put(large.clone())).await.unwrap();
        let unread = wire.service(N1).memory().share();
        unread.hold(300 << 20);
        for result in [
            wire.etcd::<()>(1, "KV/Range", get(0)).await,
            wire.etcd(1, "KV/Put", PutRequest { prev_kv: true, ..put("small") }).await,
            wire.watch_from(1, written.header.unwrap().revision).await.next().await,
        ] {
            assert!(result.unwrap_err().message().starts_with("SERVER_BUSY"));
        }
        drop(unread);
        let found: RangeResponse = wire.etcd(1, "KV/Range", get(0)).await.unwrap();
        assert_eq!(found.kvs[0].value, large);
    });
}

#[test]
fn a_watch_of_user_keys_gets_each_commit_in_one_response() {
    use troupe_actors::client::kv_service::WatchOptions;
    use troupe_types::KeyRange;
    use troupe_types::txn::session::{OneShot, TxnOp};
    with_wire(async |wire| {
        let watch = async |space: &str, start_revision| {
            let (key, range_end) =
                (format!("/troupe/{space}/a").into(), format!("/troupe/{space}/b").into());
            let create = WatchCreateRequest {
                key,
                range_end,
                start_revision,
                prev_kv: true,
                ..Default::default()
            };
            let request = WatchRequest {
                request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
            };
            let mut stream = wire
                .open(
                    NodeId(2),
                    "/etcdserverpb.Watch/Watch",
                    frame(&request.encode_to_vec()),
                    false,
                )
                .await;
            (stream.next::<WatchResponse>().await.unwrap(), stream)
        };
        assert!(watch("raw", 0).await.0.cancel_reason.contains("cluster.raw-history"));
        let key = |i: u32| troupe_types::key::txn_key(0, format!("a{i}").as_bytes());
        let commit = async |then| {
            wire.once(NodeId(1), OneShot { then, ..OneShot::default() }, 9 * SECOND)
                .await
                .unwrap()
                .commit_ts
                .get() as i64
        };
        let mut live = watch("kv", 0).await.1;
        let first = commit(
            (0..900).map(|i| TxnOp::Put { key: key(i), value: "v".into(), ttl_ms: None }).collect(),
        )
        .await;
        assert_eq!(live.next::<WatchResponse>().await.unwrap().events.len(), 900);

        let second = commit(vec![TxnOp::Delete { key: key(7) }]).await;
        let event =
            watch("kv", first + 1).await.1.next::<WatchResponse>().await.unwrap().events.remove(0);
        let (new, old) = (event.kv.unwrap(), event.prev_kv.unwrap());
        assert_eq!(
            (event.r#type, new.key, new.mod_revision, old.value),
            (1, "/troupe/kv/a7".into(), second, "v".into())
        );

        // Regression: if the rest of a commit went to other watches, this one slept for five seconds.
        live.next::<WatchResponse>().await.unwrap();
        let other = |i: u32| troupe_types::key::txn_key(0, format!("c{i}").as_bytes());
        let (service, range) = (wire.service(NodeId(2)), KeyRange::new(other(0), other(9)));
        let options = wire.options(NodeId(2), SECOND);
        let request = WatchOptions { range, from: None, with_old: false, with_rows: false };
        let mut neighbour = service.watch(request, &options).await.unwrap();
        for _ in 0..2 {
            neighbour.next(&options).await.unwrap();
        }
        let put = |key| TxnOp::Put { key, value: vec![b'v'; 600 << 10].into(), ttl_ms: None };
        commit([key(1), other(1), other(2), other(3)].map(put).into()).await;
        let began = tokio::time::Instant::now();
        assert_eq!(live.next::<WatchResponse>().await.unwrap().events.len(), 1);
        assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());

        let is_compacted = || async {
            watch("kv", second).await.1.next::<WatchResponse>().await.unwrap().compact_revision
                > second
        };
        wire.world.until("the revision to be collected", 60 * SECOND, is_compacted).await;
    });
}

/// Watches the users' keys that start with `k`.
async fn watch_rows(wire: &Wire, start_revision: i64) -> Stream {
    let (key, range_end) = ("/troupe/kv/k".into(), "/troupe/kv/l".into());
    let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let mut stream = wire.open(N1, "/etcdserverpb.Watch/Watch", creation(create), false).await;
    let created: WatchResponse = stream.next().await.unwrap();
    assert!(created.created && !created.canceled, "{created:?}");
    stream
}

fn creation(create: WatchCreateRequest) -> Bytes {
    let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
    frame(&WatchRequest { request_union }.encode_to_vec())
}

/// Checks that `watch` is cancelled with a revision from which a new one works.
async fn assert_can_start_over(wire: &Wire, mut watch: Stream) {
    let last: WatchResponse = watch.next().await.unwrap();
    assert!(last.canceled && last.compact_revision > last.header.unwrap().revision, "{last:?}");
    let mut watch = watch_rows(wire, last.compact_revision).await;
    wire.store(&[txn_key(0, b"k2")], 1, None).await;
    let next: WatchResponse = watch.next().await.unwrap();
    assert_eq!(next.events.len(), 1, "{next:?}");
}

#[test]
fn a_watch_can_start_over_after_a_drop() {
    use troupe_types::pd::PdRequest;
    use troupe_types::pd::drops::{DropMark, DropRequest};
    use troupe_types::{KeyRange, Timestamp};
    with_wire(async |wire| {
        wire.hold_gc().await;
        let (row, service) = (txn_key(0, b"k1"), wire.service(N1));
        wire.store(std::slice::from_ref(&row), 1, None).await;
        let (before, live) = (wire.now().await as i64, watch_rows(wire, 0).await);
        let (range, options) = (KeyRange::prefix(&row), wire.options(N1, 9 * SECOND));
        assert!(service.drop_range(range.clone(), &options).await.failed.is_empty());
        assert_can_start_over(wire, live).await;
        assert_can_start_over(wire, watch_rows(wire, before).await).await;

        // This drop goes on for five seconds, during which no watch could start.
        let (live, id) = (watch_rows(wire, 0).await, wire.timestamp().await);
        let mark = DropMark { id, range, until: Timestamp::compose(id.physical_ms() + 5000, 0) };
        let begin = PdRequest::Drops(DropRequest::Begin { mark, yields: false }.into());
        service.pd(begin, wire.options(N1, SECOND).deadline).await.unwrap();
        assert_can_start_over(wire, live).await;
    });
}

#[test]
fn a_watch_can_start_over_after_garbage_collection() {
    with_wire(async |wire| {
        let before = wire.now().await as i64;
        wire.store(&[txn_key(0, b"k1")], 1, None).await;
        sleep(30 * SECOND).await;
        // The safe point lies before this drop, so a watch from there would fail again.
        let (range, options) =
            (troupe_types::key::txn_range(0, b"k", b"l"), wire.options(N1, 9 * SECOND));
        assert!(wire.service(N1).drop_range(range, &options).await.failed.is_empty());
        assert_can_start_over(wire, watch_rows(wire, before).await).await;
    });
}

#[test]
fn a_watch_can_start_over_after_a_commit_that_is_too_large() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let keys = Vec::from_iter((0..13).map(|it| txn_key(0, &[b'k', it])));
        let start_version = wire.now().await;
        for key in &keys {
            let value = vec![0; 5 << 20].into();
            let mutations =
                vec![kvrpcpb::Mutation { key: key.clone(), value, ..Default::default() }];
            tikv!(wire, key, "KvPrewrite", PrewriteRequest {
                mutations, primary_lock: keys[0].clone(), start_version, lock_ttl: 60_000
            } -> ());
        }
        let commit_version = wire.now().await;
        tikv!(wire, keys[0], "KvCommit", CommitRequest { keys: keys.clone(), start_version, commit_version } -> ());
        let last: WatchResponse =
            watch_rows(wire, start_version as i64).await.next().await.unwrap();
        assert!(last.cancel_reason.contains("too large"), "{}", last.cancel_reason);
        assert!(last.compact_revision > commit_version as i64);
    });
}

#[test]
fn requests_and_streams_may_be_as_large_as_in_etcd() {
    with_wire(async |wire| {
        let mut stream = wire.watch_from(1, 0).await;
        for _ in 0..1100 {
            let create = WatchCreateRequest { key: "other".into(), ..Default::default() };
            stream.input.unbounded_send(creation(create)).unwrap();
            assert!(!stream.next::<WatchResponse>().await.unwrap().canceled);
        }
        for value in [1, 2] {
            wire.etcd::<()>(1, "KV/Put", put(vec![value; 1500 << 10])).await.unwrap();
            assert_eq!(stream.next::<WatchResponse>().await.unwrap().events.len(), 1);
        }
    });
}

#[test]
fn a_write_wakes_the_watchers_on_all_nodes() {
    with_wire(async |wire| {
        for node in [1, 2, 3] {
            let (mut watch, mut waited) = (wire.watch_from(node, 0).await, Duration::ZERO);
            for i in 0..20 {
                wire.etcd::<()>(1, "KV/Put", put(vec![i])).await.unwrap();
                let written = tokio::time::Instant::now();
                let seen: WatchResponse = watch.next().await.unwrap();
                assert_eq!(seen.events[0].kv.as_ref().unwrap().value[..], [i]);
                waited += written.elapsed();
            }
            // In simulated time. Another node needs a notice, a timestamp and a read.
            let limit = millis(if node == 1 { 1 } else { 20 });
            assert!(waited / 20 <= limit, "node {node}: {waited:?}");
        }
    });
}

#[test]
fn a_watcher_sees_a_lease_expire_although_no_request_arrives() {
    with_wire(async |wire| {
        wire.etcd::<()>(1, "Lease/LeaseGrant", LeaseGrantRequest { id: 1, ttl: 3 }).await.unwrap();
        wire.etcd::<()>(1, "KV/Put", PutRequest { lease: 1, ..put("") }).await.unwrap();
        let mut watch = wire.watch_from(2, 0).await;
        let seen = tokio::time::timeout(4 * SECOND, watch.next::<WatchResponse>()).await.unwrap();
        assert_eq!(seen.unwrap().events[0].r#type().as_str_name(), "DELETE");
    });
}

#[test]
fn a_port_with_its_own_keyspace_has_its_own_etcd() {
    with_wire(async |wire| {
        let ports = [(None, "common"), (Some(TikvListener::Tidb), "own")];
        for (listener, value) in ports {
            wire.listener.set(listener);
            wire.etcd::<()>(1, "KV/Put", put(value)).await.unwrap();
        }
        for (listener, value) in ports {
            wire.listener.set(listener);
            let mut found: RangeResponse = wire.etcd(2, "KV/Range", get(0)).await.unwrap();
            assert_eq!(found.kvs[0].value, value);
            let seen: WatchResponse = wire.watch_from(3, 1).await.next().await.unwrap();
            assert_eq!(seen.events[0].kv, found.kvs.pop());
        }
    });
}

#[test]
fn a_commit_that_has_begun_outlives_its_clients_deadline() {
    with_wire(async |wire| {
        let mut acknowledged = 0;
        for (node, timeout) in
            [1, 2, 3].into_iter().flat_map(|node| (1..60).map(move |it| (node, it)))
        {
            wire.timeout.set(Some(millis(timeout)));
            acknowledged +=
                i64::from(wire.etcd::<PutResponse>(node, "KV/Put", put("")).await.is_ok());
        }
        wire.timeout.set(None);
        let stored = wire.etcd::<RangeResponse>(1, "KV/Range", get(0)).await.unwrap();
        assert_eq!(stored.kvs[0].version, acknowledged);
    });
}

#[test]
fn distant_nodes_keep_up_with_steady_writes_through_all_of_them() {
    with_wire(async |wire| {
        wire.world.net.set_conditions(NetConditions { delay_ms: (50, 50), ..NetConditions::CALM });
        let write = async |i: u64| {
            sleep(millis(50 * i)).await;
            let done: PutResponse = wire.etcd(1 + i % 3, "KV/Put", put("")).await.unwrap();
            done.header.unwrap().revision
        };
        let mut revisions = futures::future::join_all((0..400).map(write)).await;
        revisions.sort_unstable();
        assert_eq!(revisions, Vec::from_iter(2..402));
    });
}

#[test]
fn requests_that_commit_together_see_each_other() {
    with_wire(async |wire| {
        let campaign = async |i: u64| {
            let (node, grant) = (1 + i % 3, LeaseGrantRequest { ttl: 30, id: 0 });
            let lease: LeaseGrantResponse =
                wire.etcd(node, "Lease/LeaseGrant", grant).await.unwrap();
            let op = |request| vec![RequestOp { request: Some(request) }];
            let request = TxnRequest {
                compare: vec![Compare { key: "k".into(), version: 0, ..Default::default() }],
                success: op(request_op::Request::RequestPut(PutRequest {
                    lease: lease.id,
                    ..put("")
                })),
                failure: op(request_op::Request::RequestRange(get(0))),
            };
            let mut done: TxnResponse = wire.etcd(node, "KV/Txn", request).await.unwrap();
            match done.responses.remove(0).response.unwrap() {
                response_op::Response::ResponseRange(found) => (lease.id, found.kvs[0].lease),
                _ => (lease.id, lease.id),
            }
        };
        let (leases, owners): (BTreeSet<_>, BTreeSet<_>) =
            futures::future::join_all((0..60).map(campaign)).await.into_iter().unzip();
        assert_eq!((leases.len(), owners.len()), (60, 1));
    });
}
