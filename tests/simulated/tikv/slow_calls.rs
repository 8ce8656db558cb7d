//! What a node records about requests: counts by method, traces, and what slow calls waited for.
use super::transactions::put;
use super::*;
use futures::join;
use kvrpcpb::*;
use std::sync::atomic::Ordering::Relaxed;
use troupe_actors::runtime::observe::calls::TxnCall;
use troupe_actors::runtime::observe::methods::Outcome;
use troupe_actors::runtime::observe::requests::Selection;
use troupe_actors::runtime::observe::{Observer, Query, Report};
use troupe_actors::runtime::trace::path::{Activity, critical_path, longest_delay};
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use troupe_types::Timestamp;

const TRACEPARENT: &str = "00-0123456789abcdef00000000000000ab-00000000000000cd-01";
const TRACE: u64 = 0xab;

impl Wire {
    fn observer(&self, node: NodeId) -> Arc<Observer> {
        self.service(node).env().observer.clone()
    }

    async fn run_batch(&self, node: NodeId, commands: Vec<Cmd>) {
        let request_ids = (0..commands.len() as u64).collect();
        let requests = commands.into_iter().map(|it| Request { cmd: Some(it) }).collect();
        let message = frame(&BatchCommandsRequest { requests, request_ids }.encode_to_vec());
        let mut stream = self.open(node, "/tikvpb.Tikv/BatchCommands", message, true).await;
        while stream.next::<BatchCommandsResponse>().await.is_ok() {}
    }

    /// Has another node ask `node` for the calls of `txn`.
    async fn calls_of(&self, node: NodeId, txn: u64) -> Vec<TxnCall> {
        let (service, query) =
            (self.service(self.others(node)[0]), Query::Calls(Some(Timestamp(txn))));
        let report = service.inspect(node, query, service.env().now().after(SECOND)).await;
        let Ok(Report::Calls(calls)) = report else { panic!("{report:?}") };
        calls
    }

    fn counted(&self, node: NodeId, method: &str, outcome: Outcome) -> u64 {
        let all = self.observer(node).methods.counts().into_iter().filter(|it| it.method == method);
        all.flat_map(|it| it.outcomes).filter(|it| it.0 == outcome).map(|it| it.1).sum()
    }
}

#[test]
fn requests_that_share_a_call_are_each_counted_under_their_own_method() {
    with_wire(async |wire| {
        wire.store(&[key(0)], 1, None).await;
        let ((node, context), version) = (wire.route(&key(0)).await, wire.now().await);
        let get =
            GetRequest { context: context.clone(), key: key(0), version, ..Default::default() };
        let many = BatchGetRequest { context, keys: vec![key(0)], version, ..Default::default() };
        let gets = [vec![Cmd::Get(get.clone()); 3], vec![Cmd::BatchGet(many); 2]].concat();
        wire.run_batch(node, gets).await;
        assert_eq!(["KvGet", "KvBatchGet"].map(|it| wire.counted(node, it, Outcome::Ok)), [3, 2]);
        assert_eq!(wire.calls_of(node, version).await, [], "fast calls are only counted");

        let follower = wire.others(node)[0];
        wire.run_batch(follower, vec![Cmd::Get(get)]).await;
        assert_eq!(wire.counted(follower, "KvGet", Outcome::RegionError), 1);
        assert_eq!(wire.observer(follower).failures.load(Relaxed), 0, "a redirect is no failure");

        let key = raw_key(0, b"a");
        let (node, context) = wire.route(&key).await;
        let put = RawPutRequest { context, key, value: "v".into(), ..Default::default() };
        wire.run_batch(node, vec![Cmd::RawPut(put); 5]).await;
        assert_eq!(["RawPut", "RawBatchPut"].map(|it| wire.counted(node, it, Outcome::Ok)), [5, 0]);
    });
}

#[test]
fn a_group_of_puts_counts_each_put_once_when_it_fails() {
    with_wire(async |wire| {
        let key = raw_key(0, b"a");
        let (node, context) = wire.route(&key).await;
        let put = RawPutRequest { context, key, value: "v".into(), ..Default::default() };
        let too_long = RawPutRequest { key: raw_key(0, &[b'a'; 8193]), ..put.clone() };
        let good = vec![Cmd::RawPut(put); 4];
        wire.run_batch(node, [good.clone(), vec![Cmd::RawPut(too_long)]].concat()).await;
        let counts = [Outcome::Ok, Outcome::KeyError].map(|it| wire.counted(node, "RawPut", it));
        assert_eq!(counts, [4, 1]);

        wire.world.set_isolated(node, true);
        wire.run_batch(node, good).await;
        assert_eq!(wire.observer(node).failures.load(Relaxed), 4);
    });
}

#[test]
fn a_stale_read_that_comes_too_early_is_no_failure() {
    with_wire(async |wire| {
        wire.store(&[key(0)], 1, None).await;
        let ((leader, context), version) = (wire.route(&key(0)).await, wire.now().await);
        let follower = wire.others(leader)[0];
        let context = context.map(|it| Context { stale_read: true, ..it });
        let request = GetRequest { context, key: key(0), version, need_commit_ts: false };
        let refused: GetResponse =
            wire.call(follower, "/tikvpb.Tikv/KvGet", &request).await.unwrap();
        assert!(refused.region_error.unwrap().data_is_not_ready.is_some());
        assert_eq!(wire.observer(follower).failures.load(Relaxed), 0);
    });
}

#[test]
fn calls_in_one_trace_export_different_span_ids() {
    with_wire(async |wire| {
        let key = raw_key(0, b"a");
        let (node, context) = wire.route(&key).await;
        let get = Cmd::RawGet(RawGetRequest { context, key, ..Default::default() });
        let observer = wire.observer(node);
        observer.to_gather.is_exported.store(true, Relaxed);
        wire.traceparent.set(Some(TRACEPARENT));
        wire.run_batch(node, vec![get; 2]).await;
        let (first, second) = (observer.to_gather.next().await, observer.to_gather.next().await);
        assert!(first.context.span.abs_diff(second.context.span) > 10_000);
    });
}

/// The response to such a request does not name the holder, so only the scheduler knows it.
#[test]
fn a_call_that_got_its_lock_after_a_wait_names_the_holder() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let (holder, waiter) = (wire.now().await, wire.now().await);
        let (node, context) = wire.route(&key(0)).await;
        let lock = |ts, primary_lock| PessimisticLockRequest {
            context: context.clone(),
            mutations: put(&key(0)),
            primary_lock,
            start_version: ts,
            for_update_ts: ts,
            lock_ttl: 20_000,
            wake_up_mode: PessimisticLockWakeUpMode::WakeUpModeForceLock.into(),
            ..Default::default()
        };
        wire.run_batch(node, vec![Cmd::PessimisticLock(lock(holder, key(1)))]).await;
        wire.traceparent.set(Some(TRACEPARENT));
        join!(wire.run_batch(node, vec![Cmd::PessimisticLock(lock(waiter, key(0)))]), async {
            sleep(millis(600)).await;
            wire.traceparent.set(None);
            tikv!(wire, key(0), "KVPessimisticRollback", PessimisticRollbackRequest {
                keys: vec![key(0)], start_version: holder, for_update_ts: holder
            } -> ());
        });

        let [call] = &wire.calls_of(node, waiter).await[..] else { panic!("not one call") };
        let met = call.lock.clone().unwrap();
        assert_eq!((met.holder.get(), met.key, met.primary), (holder, key(0), Some(key(1))));
        assert!(call.outcome == "ok" && met.waited_us > 500_000, "{call:?}");
        let of_holder = wire.calls_of(node, holder).await;
        let methods = Vec::from_iter(of_holder.iter().map(|it| &*it.request.operation));
        assert_eq!(methods, ["KvPessimisticLock", "KVPessimisticRollback"]);

        let service = wire.service(node);
        let trace = service.trace(TRACE, service.env().now().after(SECOND)).await.unwrap();
        let delay = longest_delay(&trace, &critical_path(&trace)).unwrap();
        assert!(
            delay.place.ends_with("/locks") && delay.us.abs_diff(met.waited_us) <= 1,
            "{delay:?}"
        );
        assert_eq!(call.request.delay.as_ref().unwrap().place, delay.place);
        let observer = wire.observer(node);
        assert_eq!(observer.to_gather.next().await.context.id(), TRACE, "it is to be kept");
    });
}

#[test]
fn a_fast_read_that_returns_a_lock_is_listed() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let holder = wire.now().await;
        wire.prewrite_key(&key(0), &key(0), holder).await;
        let ((node, context), version) = (wire.route(&key(0)).await, wire.now().await);
        let get = BatchGetRequest { context, keys: vec![key(0)], version, ..Default::default() };
        wire.run_batch(node, vec![Cmd::BatchGet(get)]).await;
        let [call] = &wire.calls_of(node, version).await[..] else { panic!("not one call") };
        let met = call.lock.clone().unwrap();
        assert_eq!((&*call.outcome, met.holder.get(), met.key), ("locked", holder, key(0)));
        assert_eq!(wire.counted(node, "KvBatchGet", Outcome::KeyError), 1);
    });
}

#[test]
fn a_write_names_a_slow_disk_without_a_trace() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let (node, _) = wire.route(&key(0)).await;
        let mut config = Config::clone(&wire.config);
        config.actors.trace_sample = 0;
        let wire = Wire { config: config.into(), ..Wire::new(&wire.cluster, TikvApi::V2) };
        wire.gateways.replace(wire.world.ids().into_iter().map(|it| wire.start(it)).collect());
        // Each job gets a random delay, and some calls wait longer for Apply than for their sync.
        wire.world.with_node(node, |node| node.disk.slow_ms.store(400, Relaxed));
        let mut causes = Vec::new();
        for _ in 0..10 {
            let ts = wire.now().await;
            wire.prewrite_key(&key(0), &key(0), ts).await;
            wire.commit_key(&key(0), ts).await;
            let calls = wire.calls_of(node, ts).await;
            causes.extend(calls.into_iter().filter_map(|it| it.request.delay));
        }
        assert!(
            !causes.is_empty() && causes.iter().all(|it| it.activity == Activity::Disk),
            "{causes:?}"
        );
    });
}

#[test]
fn a_traceparent_covers_only_the_first_calls_of_a_stream() {
    with_wire(async |wire| {
        let key = raw_key(0, b"a");
        let (node, context) = wire.route(&key).await;
        // Single gets would share a call.
        let get = RawBatchGetRequest { context, keys: vec![key], ..Default::default() };
        let get = Cmd::RawBatchGet(get);
        wire.traceparent.set(Some("00-nonsense"));
        wire.run_batch(node, vec![get.clone()]).await;
        assert_eq!(wire.counted(node, "RawBatchGet", Outcome::Ok), 1);
        wire.traceparent.set(Some(TRACEPARENT));
        wire.run_batch(node, vec![get; 150]).await;
        let spans = wire.service(node).env().traces.trace(TRACE);
        assert_eq!(spans.iter().filter(|it| it.to.kind == "grpc").count(), 100);
        let listed = wire.observer(node).requests.list(Selection::Traced);
        assert!(listed.iter().any(|it| it.trace == Some(TRACE)));
    });
}
