//! Change capture, with a client that subscribes and recovers as TiCDC does.
use super::permissions::create_users;
use super::*;
use futures::future::{LocalBoxFuture, join_all};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use troupe_grpc_api::PdRegistry;
use troupe_grpc_api::proto::cdcpb::change_data_request::{ExtraOp, KvApi, Request};
use troupe_grpc_api::proto::cdcpb::event::row::OpType;
use troupe_grpc_api::proto::cdcpb::event::{Event as Kind, LogType, Row};
use troupe_grpc_api::proto::cdcpb::*;
use troupe_grpc_api::proto::etcdserverpb::PutRequest;
use troupe_jobs::State;
use troupe_tests::sim::net::CallVerdict;
use troupe_tests::sim::plan::Plan;
use troupe_types::command::RawChange;
use troupe_types::key::{encode_ordered, raw_range, txn_range};
use troupe_types::request::RegionBody;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{KeyRange, UnixMillis};

const FEED: &str = "/cdcpb.ChangeData/EventFeed";
const FEED_V2: &str = "/cdcpb.ChangeData/EventFeedV2";

fn with_history(seed: u64, test: impl AsyncFnOnce(&Wire)) {
    let plan = Plan { has_history: true, gc_life_time: 600 * SECOND, records: false, ..plan(seed) };
    in_cluster(plan, |cluster| async move { test(&Wire::new(&cluster, TikvApi::V2)).await });
}

fn put(key: &Key, value: impl Into<Bytes>) -> TxnOp {
    TxnOp::Put { key: key.clone(), value: value.into(), ttl_ms: None }
}

impl Wire {
    /// Returns a request for the first Region of `range`, and the node that leads it.
    async fn subscription(
        &self,
        range: &KeyRange,
        checkpoint_ts: u64,
    ) -> (NodeId, ChangeDataRequest) {
        let (node, context) = self.route(&range.start).await;
        let context = context.unwrap();
        let part = range.intersect(&self.shape(&range.start).range).unwrap();
        let request = ChangeDataRequest {
            region_id: context.region_id,
            region_epoch: context.region_epoch,
            checkpoint_ts,
            start_key: encode_ordered(&part.start),
            end_key: encode_ordered(&part.end),
            request_id: 1,
            extra_op: ExtraOp::ReadOldValue.into(),
            kv_api: if range.is_raw() { KvApi::RawKv } else { KvApi::TiDb }.into(),
            ..Default::default()
        };
        (node, request)
    }

    async fn subscribe(&self, node: NodeId, path: &str, request: &ChangeDataRequest) -> Stream {
        self.open(node, path, frame(&request.encode_to_vec()), false).await
    }

    async fn commit_ops(&self, then: Vec<TxnOp>) -> u64 {
        let request = OneShot { then, ..OneShot::default() };
        self.once(N1, request, 30 * SECOND).await.unwrap().commit_ts.get()
    }
}

impl Stream {
    fn ask(&self, request: &ChangeDataRequest) {
        self.input.unbounded_send(frame(&request.encode_to_vec())).unwrap();
    }

    /// Returns the committed rows that arrive until `ts` is resolved.
    async fn rows_until(&mut self, ts: u64) -> Vec<Row> {
        let mut rows = Vec::new();
        loop {
            let message: ChangeDataEvent = self.next().await.unwrap();
            for event in message.events {
                let Some(Kind::Entries(found)) = event.event else { panic!("{event:?}") };
                rows.extend(
                    found.entries.into_iter().filter(|it| it.r#type() == LogType::Committed),
                );
            }
            if message.resolved_ts.is_some_and(|it| it.ts >= ts) {
                return rows;
            }
        }
    }

    async fn error(&mut self) -> Error {
        loop {
            let message: ChangeDataEvent = self.next().await.unwrap();
            if let Some(Event { event: Some(Kind::Error(error)), .. }) = message.events.first() {
                return error.clone();
            }
        }
    }

    async fn refusal(&mut self) -> String {
        self.error().await.compatibility.expect("the error is final").required_version
    }
}

/// Collects the changes of a range, until `end` is resolved everywhere.
struct Capture<'a> {
    wire: &'a Wire,
    end: Cell<u64>,
    rows: RefCell<BTreeMap<(u64, Bytes), Row>>,
    interruptions: Cell<u32>,
}

impl Capture<'_> {
    fn follow(&self, range: KeyRange, from: u64) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let (node, request) = self.wire.subscription(&range, from).await;
            let part = range.intersect(&self.wire.shape(&range.start).range).unwrap();
            let rest = Some(KeyRange::new(part.end.clone(), range.end.clone()));
            let rest = rest.filter(|_| part.end != range.end).map(|rest| self.follow(rest, from));
            let first = async {
                let resolved =
                    self.read(self.wire.subscribe(node, FEED_V2, &request).await, from).await;
                if resolved < self.end.get() {
                    self.interruptions.update(|it| it + 1);
                    sleep(millis(100)).await;
                    self.follow(part, resolved).await;
                }
            };
            futures::join!(first, join_all(rest));
        })
    }

    /// Returns what is resolved when the subscription ends.
    async fn read(&self, mut stream: Stream, mut resolved: u64) -> u64 {
        let mut is_initialized = false;
        while resolved < self.end.get()
            && let Ok(message) = stream.next::<ChangeDataEvent>().await
        {
            for event in message.events {
                let entries = match event.event.unwrap() {
                    Kind::Entries(found) => found.entries,
                    Kind::Error(error) => {
                        assert_eq!(error.compatibility, None);
                        return resolved;
                    }
                };
                for row in entries {
                    if row.r#type() == LogType::Initialized {
                        is_initialized = true;
                        continue;
                    }
                    assert!(row.commit_ts > resolved, "a row follows its resolved timestamp");
                    let id = (row.commit_ts, row.key.clone());
                    let earlier = self.rows.borrow_mut().insert(id, row.clone());
                    assert!(earlier.is_none_or(|it| it == row), "the copies of a row differ");
                }
            }
            if let Some(ResolvedTs { ts, .. }) = message.resolved_ts {
                assert!(is_initialized && ts > resolved);
                resolved = ts;
            }
        }
        resolved
    }
}

#[test]
fn every_commit_arrives_through_splits_merges_transfers_and_crashes() {
    for seed in 1..=3 {
        with_history(seed, async |wire| {
            let (start, is_over) = (wire.now().await, Cell::new(false));
            let capture = Capture {
                wire,
                end: Cell::new(u64::MAX),
                rows: RefCell::default(),
                interruptions: Cell::new(0),
            };
            let acknowledged = RefCell::new(Vec::new());
            let write = async |writer: u8| {
                for i in (0..u32::MAX).take_while(|_| !is_over.get()) {
                    let keys = [0, 1, 6].map(|it| key((writer + i as u8 % 8 + it) % 8));
                    let value = Bytes::from(format!("{writer}/{i}"));
                    let then = keys.iter().map(|key| put(key, value.clone())).collect();
                    let request = OneShot { then, ..OneShot::default() };
                    if let Ok(outcome) = wire.once(N1, request, 3 * SECOND).await {
                        let ids = keys.map(|key| ((outcome.commit_ts.get(), key), value.clone()));
                        acknowledged.borrow_mut().extend(ids);
                    }
                    sleep(millis(150)).await;
                }
            };
            let disturb = async {
                for node in [NodeId(2), NodeId(3)] {
                    let (_, child) = wire.split(&key(5)).await;
                    sleep(2 * SECOND).await;
                    wire.lead(child, node).await;
                    sleep(2 * SECOND).await;
                    wire.restart(node, 3 * SECOND).await;
                    sleep(2 * SECOND).await;
                    wire.merge(&key(5)).await;
                    sleep(2 * SECOND).await;
                }
                is_over.set(true);
            };
            let load = async {
                futures::join!(disturb, join_all([0, 3].map(write)));
                sleep(30 * SECOND).await;
                capture.end.set(wire.now().await);
            };
            let late_capture = async {
                sleep(SECOND).await;
                capture.follow(txn_range(0, b"", b""), start).await;
            };
            futures::join!(load, late_capture);

            let (rows, acknowledged) = (capture.rows.take(), acknowledged.take());
            assert!(acknowledged.len() > 200 && capture.interruptions.get() >= 6);
            for (id, value) in acknowledged {
                assert_eq!(rows.get(&id).map(|it| &it.value), Some(&value));
            }
            let mut copy = BTreeMap::new();
            for row in rows.into_values() {
                assert_eq!(copy.insert(row.key, row.value).unwrap_or_default(), row.old_value);
            }
            let keys = Vec::from_iter(copy.keys().cloned());
            let stored = wire.values(N1, &keys, None).await.0.into_iter().map(|it| it.unwrap().0);
            assert!(keys.len() == 8 && stored.eq(copy.into_values()));
        });
    }
}

#[test]
fn a_row_has_both_timestamps_and_its_old_value_and_waits_for_its_commit() {
    with_history(1, async |wire| {
        let key = key(0);
        wire.commit_ops(vec![put(&key, "before")]).await;
        let (node, request) = wire.subscription(&KeyRange::single(&key), wire.now().await).await;
        let start_version = wire.now().await;
        let mutations =
            vec![kvrpcpb::Mutation { key: key.clone(), value: "a".into(), ..Default::default() }];
        use kvrpcpb::{CommitRequest, PrewriteRequest};
        tikv!(wire, key, "KvPrewrite", PrewriteRequest {
            mutations, primary_lock: key.clone(), start_version, lock_ttl: 60_000
        } -> ());
        let commit_version = wire.now().await;
        let mut stream = wire.subscribe(node, FEED_V2, &request).await;
        let commit = async {
            sleep(5 * SECOND).await;
            tikv!(wire, key, "KvCommit", CommitRequest { keys: vec![key.clone()], start_version, commit_version } -> ());
        };
        let (rows, ()) = futures::join!(stream.rows_until(commit_version), commit);
        let expected = Row {
            start_ts: start_version,
            commit_ts: commit_version,
            r#type: LogType::Committed.into(),
            op_type: OpType::Put.into(),
            key: key.clone(),
            value: "a".into(),
            old_value: "before".into(),
            expire_ts_unix_secs: 0,
        };
        assert_eq!(rows, [expected]);

        // This one comes from the node's hub.
        sleep(2 * SECOND).await;
        let deleted = wire.commit_ops(vec![TxnOp::Delete { key }]).await;
        let [row] = &stream.rows_until(deleted).await[..] else { panic!("not one row") };
        assert_eq!((row.op_type(), &row.old_value[..]), (OpType::Delete, &b"a"[..]));
        assert!((commit_version..deleted).contains(&row.start_ts));

        let began = tokio::time::Instant::now();
        stream.rows_until(wire.now().await).await;
        assert!(began.elapsed() < millis(2500), "a quiet Region lags by {:?}", began.elapsed());
    });
}

/// A watch would poll 20 times a second.
#[test]
fn a_quiet_subscription_sends_few_polls() {
    with_history(1, async |wire| {
        let (node, request) = wire.subscription(&txn_range(0, b"", b""), wire.now().await).await;
        let mut stream = wire.subscribe(node, FEED_V2, &request).await;
        stream.rows_until(wire.now().await).await;
        let (polls, other) = (Arc::new(AtomicU32::new(0)), wire.others(node)[0]);
        let counter = polls.clone();
        wire.world.net.judge_calls(move |request| {
            let is_poll = matches!(request.body, RegionBody::PollChanges(_));
            counter.fetch_add(u32::from(is_poll && request.store.get() == other.get()), Relaxed);
            CallVerdict::Deliver
        });
        sleep(4 * SECOND).await;
        stream.rows_until(wire.now().await).await;
        let polls = polls.load(Relaxed);
        assert!((4..20).contains(&polls), "{polls} polls");
    });
}

#[test]
fn a_client_that_stalls_holds_little_memory_and_misses_nothing() {
    with_history(1, async |wire| {
        let key = key(0);
        let (node, mut request) =
            wire.subscription(&KeyRange::single(&key), wire.now().await).await;
        request.set_extra_op(ExtraOp::Noop);
        let mut stream = wire.subscribe(node, FEED_V2, &request).await;
        stream.rows_until(wire.now().await).await;
        // This is more than the hub queues, so the rest comes from the stored versions.
        let (value, mut commits) = (Bytes::from(vec![7; 200 << 10]), Vec::new());
        for _ in 0..400 {
            commits.push(wire.commit_ops(vec![put(&key, value.clone())]).await);
        }
        sleep(40 * SECOND).await;
        let held = wire.service(node).memory().bytes();
        assert!((1..8 << 20).contains(&held), "the stream holds {held} bytes");
        let rows = stream.rows_until(commits[399]).await;
        assert!(rows.iter().all(|it| it.value == value && it.old_value.is_empty()));
        assert_eq!(Vec::from_iter(rows.iter().map(|it| it.commit_ts)), commits);
    });
}

#[test]
fn a_drop_in_its_range_does_not_stop_a_subscription() {
    with_history(1, async |wire| {
        let (node, request) = wire.subscription(&txn_range(0, b"", b""), wire.now().await).await;
        let mut stream = wire.subscribe(node, FEED_V2, &request).await;
        stream.rows_until(wire.now().await).await;
        let [a, b, c] = [b"a", b"b", b"c"].map(|it| Key::from([&key(0)[..], it].concat()));
        wire.commit_ops(vec![put(&a, "1"), put(&b, "dropped"), put(&c, "2")]).await;
        let options = wire.options(N1, 30 * SECOND);
        let dropped = wire.service(N1).drop_range(KeyRange::single(&b), &options).await;
        assert!(dropped.failed.is_empty());
        let last = wire.commit_ops(vec![put(&b, "3")]).await;
        assert_eq!(stream.rows_until(last).await.pop().unwrap().value, "3");

        // The journals still list the dropped row.
        let rows = wire.subscribe(node, FEED_V2, &request).await.rows_until(last).await;
        assert_eq!(Vec::from_iter(rows.into_iter().map(|it| it.value)), ["1", "2", "3"]);
    });
}

#[test]
fn raw_keys_come_with_their_expiry() {
    with_history(1, async |wire| {
        let (key, expiry) = (raw_key(0, b""), wire.unix(N1).get() / 1000 + 3600);
        let (node, request) = wire.subscription(&raw_range(0, b"", b""), wire.now().await).await;
        let expires_at = Some(UnixMillis(expiry * 1000));
        for change in [RawChange::Put { value: "a".into(), expires_at }, RawChange::Delete] {
            let options = wire.options(N1, 9 * SECOND);
            let written = wire.service(N1).raw_write(vec![(key.clone(), change)], &options).await;
            assert!(written.failed.is_empty());
        }
        let rows = wire.subscribe(node, FEED, &request).await.rows_until(wire.now().await).await;
        let seen = rows.iter().map(|it| (&it.key, it.op_type(), it.expire_ts_unix_secs));
        assert_eq!(Vec::from_iter(seen), [(&key, OpType::Put, expiry), (&key, OpType::Delete, 0)]);
    });
}

#[test]
fn tidbs_port_shows_its_own_keys_without_their_prefix() {
    with_history(1, async |wire| {
        let (key, from) = (txn_key(TikvListener::Tidb.keyspace(), b"t1"), wire.now().await);
        let last = wire.commit_ops(vec![put(&key, "ours"), put(&txn_key(0, b"t1"), "other")]).await;
        let (node, request) = wire.subscription(&KeyRange::single(&key), from).await;
        let request =
            ChangeDataRequest { start_key: encode_ordered(b"t"), end_key: Bytes::new(), ..request };
        wire.listener.set(Some(TikvListener::Tidb));
        let rows = wire.subscribe(node, FEED_V2, &request).await.rows_until(last).await;
        let seen = Vec::from_iter(rows.into_iter().map(|it| (it.key, it.value)));
        assert_eq!(seen, [("t1".into(), "ours".into())]);
    });
}

#[test]
fn a_subscription_ends_when_its_region_changes_or_its_client_says_so() {
    with_history(1, async |wire| {
        let mut probe = wire.open(N1, FEED_V2, Bytes::new(), true).await;
        assert_eq!(probe.next::<()>().await.unwrap_err().code(), Code::Ok);

        let range = KeyRange::single(&key(1));
        let (node, request) = wire.subscription(&range, wire.now().await).await;
        let error = wire.subscribe(wire.others(node)[0], FEED_V2, &request).await.error().await;
        assert_eq!(error.not_leader.unwrap().leader.unwrap().store_id, node.get());

        let mut stream = wire.subscribe(node, FEED_V2, &request).await;
        for request_id in [2, 3, 4] {
            stream.ask(&ChangeDataRequest { request_id, ..request.clone() });
        }
        stream.ask(&ChangeDataRequest { request_id: 4, ..request.clone() });
        assert!(stream.error().await.duplicate_request.is_some());
        let deregister = Some(Request::Deregister(Default::default()));
        stream.ask(&ChangeDataRequest { request_id: 2, request: deregister, ..Default::default() });
        stream.ask(&ChangeDataRequest { request_id: 3, ..Default::default() });
        stream.rows_until(wire.now().await).await;
        let commit = wire.commit_ops(vec![put(&key(1), "a")]).await;
        assert_eq!(stream.rows_until(commit).await.len(), 1);
        for _ in 0..5 {
            let message: ChangeDataEvent = stream.next().await.unwrap();
            assert_eq!(message.resolved_ts.unwrap().request_id, 1);
        }

        wire.split(&key(5)).await;
        assert!(stream.error().await.region_not_found.is_some());
        let (node, request) = wire.subscription(&range, commit).await;
        let mut stream = wire.subscribe(node, FEED_V2, &request).await;
        stream.rows_until(wire.now().await).await;
        wire.lead(wire.shape(&key(1)).id, wire.others(node)[0]).await;
        assert!(stream.error().await.region_not_found.is_some());
    });
}

#[test]
fn what_cannot_be_served_gets_an_error_that_clients_show() {
    with_wire(async |wire| {
        let start = wire.now().await;
        let (node, request) = wire.subscription(&KeyRange::single(&key(0)), start).await;
        let refusal = async |request| wire.subscribe(node, FEED, &request).await.refusal().await;
        let why = refusal(ChangeDataRequest { filter_loop: true, ..request.clone() }).await;
        assert!(why.contains("bdr-mode"), "{why}");
        let why = refusal(ChangeDataRequest { checkpoint_ts: start * 2, ..request.clone() }).await;
        assert!(why.contains("future"), "{why}");
        let (start_key, end_key) = (encode_ordered(b"t1"), encode_ordered(b"t2"));
        let why = refusal(ChangeDataRequest { start_key, end_key, ..request.clone() }).await;
        assert!(why.contains("PD address"), "{why}");
        let foreign =
            ChangeDataRequest { header: Some(Header { cluster_id: 8 }), ..request.clone() };
        let error = wire.subscribe(node, FEED, &foreign).await.error().await;
        assert_eq!(error.cluster_id_mismatch, Some(ClusterIdMismatch { current: 7, request: 8 }));

        let (raw_node, raw) = wire.subscription(&raw_range(0, b"", b""), start).await;
        let why = wire.subscribe(raw_node, FEED, &raw).await.refusal().await;
        assert!(why.contains("cluster.raw-history"), "{why}");

        sleep(30 * SECOND).await;
        let why = refusal(request).await;
        assert!(why.contains("SNAPSHOT_GONE"), "{why}");
    });
}

#[test]
fn a_subscriber_needs_to_be_allowed_to_read_its_range() {
    with_history(1, async |wire| {
        let (now, others) = (wire.now().await, KeyRange::single(&txn_key(1, b"a")));
        let (node, own) = wire.subscription(&KeyRange::single(&key(0)), now).await;
        let (other_node, other) = wire.subscription(&others, now).await;
        create_users(wire);
        wire.token.set("troupe_nobody");
        let status = wire.subscribe(node, FEED, &own).await.next::<()>().await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied);

        wire.token.set("troupe_owner");
        let why = wire.subscribe(other_node, FEED, &other).await.refusal().await;
        assert!(why.contains("PREFIX_FORBIDDEN"), "{why}");
        let mut stream = wire.subscribe(node, FEED, &own).await;
        let commit = wire.commit_ops(vec![put(&key(0), "a")]).await;
        assert_eq!(stream.rows_until(commit).await.len(), 1);
    });
}

#[test]
fn changefeeds_and_log_backups_are_listed_without_their_secrets() {
    with_wire(async |wire| {
        let set = async |key: &'static str, value: Vec<u8>| {
            let request = PutRequest { key: key.into(), value: value.into(), ..Default::default() };
            wire.etcd::<()>(2, "KV/Put", request).await.unwrap();
        };
        let info = |uri: &str, state: &str| {
            let error = json!({ "message": "refused" });
            json!({ "sink-uri": uri, "start-ts": 5, "state": state, "error": error })
                .to_string()
                .into()
        };
        let status = || json!({ "checkpoint-ts": 9 }).to_string().into();
        set("/tikv/cdc/changefeed/info/a", info("tikv://pd1:1,pd2:1/?key=secret", "error")).await;
        set("/tikv/cdc/job/a", status()).await;
        set("/tikv/cdc/changefeed/info/garbage", vec![1]).await;
        wire.listener.set(Some(TikvListener::Tidb));
        let uri = "mysql://root:secret@db:3306/";
        set("/tidb/cdc/default/default/changefeed/info/a", info(uri, "normal")).await;
        set("/tidb/cdc/default/default/changefeed/status/a", status()).await;
        let uri = "mysql://root:sec/ret@db:3306/";
        set("/tidb/cdc/east/default/changefeed/info/a", info(uri, "failed")).await;
        // Field 2 is the start.
        set("/tidb/br-stream/info/pitr", vec![2 << 3, 5]).await;
        set("/tidb/br-stream/checkpoint/pitr/central_global", 7_u64.to_be_bytes().into()).await;
        set("/tidb/br-stream/pause/pitr", Vec::new()).await;

        let registry = PdRegistry { service: wire.service(N1), node: N1 };
        let jobs = wire.idle_jobs(N1).with_registry(Arc::new(registry));
        let found = jobs.list_foreign(&wire.options(N1, 9 * SECOND)).await.unwrap();
        let seen = found.iter().map(|it| {
            (&*it.name, it.state, it.checkpoint.get(), it.location.as_deref(), it.error.as_deref())
        });
        let expected = [
            ("br.pitr", State::Paused, 7, None, None),
            ("ticdc.a", State::Running, 9, Some("mysql://db:3306"), None),
            ("ticdc.east.default.a", State::Failed, 5, Some("mysql://"), Some("refused")),
            ("tikv-cdc.a", State::Running, 9, Some("tikv://pd1:1,pd2:1"), Some("refused")),
        ];
        assert_eq!(Vec::from_iter(seen), expected);
    });
}
