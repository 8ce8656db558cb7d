//! How TiDB's requests read a Region: pages, streams, single rows and locks.
mod cache;

use super::*;
use std::sync::atomic::Ordering;
use troupe_grpc_api::proto::coprocessor::{KeyRange, Request, Response, StoreBatchTask};
use troupe_tests::sim::net::CallVerdict;
use troupe_tests::sim::plan::Plan;
use troupe_tidb::tipb;
use troupe_types::txn::session::{OneShot, TxnOp};

fn row_key(handle: u64) -> Key {
    txn_key(0, &[&b"t\x80\0\0\0\0\0\0\x01_r"[..], &(handle | 1 << 63).to_be_bytes()].concat())
}

fn rows(handles: std::ops::Range<u64>) -> KeyRange {
    KeyRange { start: row_key(handles.start), end: row_key(handles.end) }
}

/// Returns the handle of each row. It reads a second column too, so that the size of the rows matters.
fn scan(ranges: Vec<KeyRange>, desc: bool, limit: u64) -> Request {
    let columns = [(1, 8, true), (2, 15, false)].map(|(column_id, tp, pk_handle)| {
        tipb::ColumnInfo { column_id, tp, pk_handle, ..Default::default() }.encode_to_vec().into()
    });
    let tbl_scan = Some(tipb::TableScan { columns: columns.into(), desc, ..Default::default() });
    let limit = Some(tipb::Limit { limit, ..Default::default() });
    let executors = [
        tipb::Executor { tbl_scan, ..Default::default() },
        tipb::Executor { tp: tipb::ExecType::TypeLimit.into(), limit, ..Default::default() },
    ];
    let executors = executors.iter().map(|it| it.encode_to_vec().into()).collect();
    let dag = tipb::DagRequest { executors, output_offsets: vec![0], ..Default::default() };
    Request { tp: 103, data: dag.encode_to_vec().into(), ranges, ..Default::default() }
}

/// Returns the second column of each row.
fn copies(ranges: Vec<KeyRange>) -> Request {
    let request = scan(ranges, false, u64::MAX);
    let dag =
        tipb::DagRequest { output_offsets: vec![1], ..Message::decode(request.data).unwrap() };
    Request { data: dag.encode_to_vec().into(), ..request }
}

fn handles_in(response: &Response) -> Vec<u64> {
    assert_eq!(
        (&response.region_error, &response.locked, &*response.other_error),
        (&None, &None, "")
    );
    // A message of a stream has its chunk in the same field.
    let chunks = tipb::SelectResponse::decode(response.data.clone()).unwrap().chunks;
    let datums = chunks.iter().flat_map(|it| it.rows_data.chunks(9));
    datums.map(|it| u64::from_be_bytes(it[1..].try_into().unwrap()) ^ 1 << 63).collect()
}

impl Wire {
    /// Writes rows in format 1, whose second column has `bytes`.
    async fn insert(&self, count: u64, bytes: usize) {
        let mut value = vec![8, 4, 2];
        prost::encoding::encode_varint(2 * bytes as u64, &mut value);
        value.resize(value.len() + bytes, b'v');
        let value = Bytes::from(value);
        for handles in Vec::from_iter(0..count).chunks(((1 << 20) / bytes).clamp(1, 500)) {
            let put = |handle: &u64| TxnOp::Put {
                key: row_key(*handle),
                value: value.clone(),
                ttl_ms: None,
            };
            let request = OneShot { then: handles.iter().map(put).collect(), ..OneShot::default() };
            self.once(N1, request, 5 * SECOND).await.unwrap();
        }
    }

    async fn push_down(&self, method: &str, request: &Request) -> Stream {
        let (node, context) = self.route(&row_key(0)).await;
        let request = Request { context, start_ts: self.now().await, ..request.clone() };
        self.open(node, &format!("/tikvpb.Tikv/{method}"), frame(&request.encode_to_vec()), true)
            .await
    }

    async fn select(&self, request: &Request) -> Response {
        self.push_down("Coprocessor", request).await.next().await.unwrap()
    }
}

fn in_order(handles: impl DoubleEndedIterator<Item = u64>, desc: bool) -> Vec<u64> {
    if desc { handles.rev().collect() } else { handles.collect() }
}

#[test]
fn pages_cover_each_row_once() {
    with_wire(async |wire| {
        wire.insert(300, 10).await;
        for desc in [false, true] {
            let ranges = vec![rows(0..100), rows(150..151), rows(152..153), rows(200..400)];
            let mut request = Request { paging_size: 32, ..scan(ranges, desc, u64::MAX) };
            let mut pages = Vec::new();
            loop {
                let response = wire.select(&request).await;
                pages.push(handles_in(&response));
                let Some(covered) = response.range else { break };
                for range in &mut request.ranges {
                    if desc {
                        range.end = range.end.clone().min(covered.start.clone());
                    } else {
                        range.start = range.start.clone().max(covered.end.clone());
                    }
                }
                request.ranges.retain(|it| it.start < it.end);
            }
            assert_eq!(pages.len(), 7);
            assert_eq!(pages.concat(), in_order((0..100).chain([150, 152]).chain(200..300), desc));
        }
    });
}

#[test]
fn large_rows_are_read_in_parts() {
    with_wire(async |wire| {
        // Together they exceed `limits.read-bytes`.
        wire.insert(70, 500_000).await;
        let single_rows = Vec::from_iter((0..70).map(|it| rows(it..it + 1)));
        for (ranges, desc) in
            [(vec![rows(0..70)], false), (vec![rows(0..70)], true), (single_rows, true)]
        {
            assert_eq!(
                handles_in(&wire.select(&scan(ranges, desc, u64::MAX)).await),
                in_order(0..70, desc)
            );
        }
    });
}

/// Regression: TiDB does not page the rows that it looks up after an index, and they had to fit into `limits.read-bytes`.
#[test]
fn a_result_may_be_larger_than_a_read() {
    with_wire(async |wire| {
        wire.insert(2, 500_000).await;
        wire.hold_gc().await;
        let response = wire.select(&copies(vec![rows(0..1); 100])).await;
        assert_eq!(response.data.len() / 500_000, 100, "{}", response.other_error);
        let read = response.exec_details_v2.unwrap().scan_detail_v2.unwrap();
        assert_eq!([read.processed_versions, read.processed_versions_size / 500_000], [100; 2]);

        // Neither of these may get `SERVER_BUSY`, which every retry would get too.
        wire.prewrite_async(&row_key(1), wire.now().await, vec![row_key(500)]).await;
        let up_to_lock = copies([vec![rows(0..1); 100], vec![rows(1..9)]].concat());
        assert_eq!(wire.select(&up_to_lock).await.locked.unwrap().key, row_key(1));
        let (node, context) = wire.route(&row_key(0)).await;
        let request = Request { context, start_ts: wire.now().await, ..up_to_lock };
        permissions::create_users(wire);
        wire.token.set("troupe_limited");
        let response: Response =
            wire.call(node, "/tikvpb.Tikv/Coprocessor", &request).await.unwrap();
        assert!(response.other_error.contains("PLAN_TOO_COSTLY"), "{:?}", response.region_error);
    });
}

/// Regression: they all grew at once until the memory was full, so that hardly any could finish.
#[test]
fn many_large_results_take_turns() {
    sort_large_rows_at_once(0);
}

/// Regression: each request gave up its turn while it waited for a read.
#[test]
fn many_large_results_take_turns_on_a_slow_disk() {
    sort_large_rows_at_once(20);
}

fn sort_large_rows_at_once(slow_ms: u64) {
    with_wire(async |wire| {
        wire.insert(1, 500_000).await;
        wire.hold_gc().await;
        wire.timeout.set(Some(60 * SECOND));
        for node in wire.world.ids() {
            wire.world.with_node(node, |node| node.disk.slow_ms.store(slow_ms, Ordering::Relaxed));
        }
        // Sorting holds all rows, but only their handles are returned.
        let mut request = scan(vec![rows(0..9); 8], false, u64::MAX);
        let mut dag = tipb::DagRequest::decode(request.data).unwrap();
        let top_n = Some(tipb::TopN { limit: 100, ..Default::default() });
        let sort =
            tipb::Executor { tp: tipb::ExecType::TypeTopN.into(), top_n, ..Default::default() };
        dag.executors.push(sort.encode_to_vec().into());
        request.data = dag.encode_to_vec().into();
        let rows_in = async || handles_in(&wire.select(&request).await).len();
        assert_eq!(futures::future::join_all((0..60).map(|_| rows_in())).await, [8; 60]);
    });
}

#[test]
fn requests_that_wait_for_a_lock_hold_up_no_others() {
    with_wire(async |wire| {
        wire.insert(2, 10).await;
        wire.hold_gc().await;
        wire.prewrite_async(&row_key(1), wire.now().await, vec![row_key(500)]).await;
        let (locked, free) = (scan(vec![rows(1..9)], false, 9), scan(vec![rows(0..1)], false, 9));
        let done = Cell::new(0);
        let waiting = futures::future::join_all((0..32).map(|_| async {
            assert!(wire.select(&locked).await.locked.is_some());
            done.update(|it| it + 1);
        }));
        let other = async {
            sleep(millis(20)).await;
            assert_eq!((handles_in(&wire.select(&free).await), done.get()), (vec![0], 0));
        };
        futures::join!(waiting, other);

        // Each of a crowd keeps its turn for only 50 ms.
        let crowd = futures::future::join_all((0..640).map(|_| wire.select(&locked)));
        let other = async {
            sleep(millis(20)).await;
            tokio::time::timeout(millis(1200), wire.select(&free)).await.expect("it gets a turn")
        };
        futures::join!(crowd, other);
    });
}

#[test]
fn a_backlog_of_requests_is_bounded_and_cuts_off_no_other_calls() {
    use futures::FutureExt;
    use troupe_grpc_api::proto::pdpb::{TsoRequest, TsoResponse};
    with_wire(async |wire| {
        wire.insert(2, 10).await;
        wire.hold_gc().await;
        wire.prewrite_async(&row_key(1), wire.now().await, vec![row_key(500)]).await;
        let (node, context) = wire.route(&row_key(0)).await;
        let locked =
            Request { context, start_ts: wire.now().await, ..scan(vec![rows(1..9)], false, 9) };
        let (message, mut waiting) = (frame(&locked.encode_to_vec()), Vec::new());
        let connection = wire.remote.take();
        for _ in 0..8 {
            for _ in 0..1024 {
                let (input, frames) = mpsc::unbounded();
                input.unbounded_send(message.clone()).unwrap();
                wire.remote.replace(connection.clone());
                waiting.push(Box::pin(wire.send(node, "/tikvpb.Tikv/Coprocessor", frames)));
            }
            sleep(millis(1)).await;
        }
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()), "one has been refused");

        let tso = TsoRequest { header: None, count: 1 };
        let (refused, timestamp) = futures::join!(
            wire.call::<Response>(node, "/tikvpb.Tikv/Coprocessor", &locked),
            wire.call::<TsoResponse>(node, "/pdpb.PD/Tso", &tso),
        );
        assert!(refused.unwrap().region_error.unwrap().server_is_busy.is_some());
        assert!(timestamp.unwrap().timestamp.is_some());
    });
}

#[test]
fn long_requests_that_wait_for_an_unavailable_region_hold_up_no_others() {
    with_wire(async |wire| {
        wire.insert(1000, 10).await;
        wire.hold_gc().await;
        let primary = key(0);
        wire.lead(wire.shape(&row_key(0)).id, N1).await;
        wire.lead(wire.shape(&primary).id, NodeId(2)).await;
        wire.prewrite_key(&row_key(900), &primary, wire.now().await).await;
        wire.world.net.judge_calls(|_| CallVerdict::LoseAnswer);
        wire.timeout.set(Some(60 * SECOND));
        let [locked, free] = [1000, 800].map(|end| scan(vec![rows(0..end)], false, u64::MAX));
        let stalled = futures::future::join_all((0..24).map(|_| wire.select(&locked)));
        let other = async {
            sleep(millis(200)).await;
            tokio::time::timeout(3 * SECOND, wire.select(&free)).await.expect("it gets a turn")
        };
        tokio::select! {
            biased;
            responses = stalled => panic!("they did not stall: {responses:?}"),
            response = other => assert_eq!(handles_in(&response).len(), 800),
        }
    });
}

/// Regression: the memory of each read was kept until the request ended.
#[test]
fn rows_that_have_been_processed_hold_no_memory() {
    with_wire(async |wire| {
        wire.insert(1, 1 << 20).await;
        let response = wire.select(&scan(vec![rows(0..1); 300], false, u64::MAX)).await;
        assert_eq!(handles_in(&response).len(), 300);
    });
}

#[test]
fn the_messages_of_a_stream_share_one_limit() {
    with_wire(async |wire| {
        wire.insert(2600, 10).await;
        let mut stream =
            wire.push_down("CoprocessorStream", &scan(vec![rows(0..9999)], false, 2500)).await;
        let (mut handles, mut covered) = (Vec::new(), row_key(0));
        while let Ok(response) = stream.next::<Response>().await {
            handles.push(handles_in(&response));
            let range = response.range.unwrap();
            assert_eq!(std::mem::replace(&mut covered, range.end), range.start);
        }
        assert_eq!(
            (handles.len(), handles.concat(), covered),
            (3, Vec::from_iter(0..2500), row_key(9999))
        );
    });
}

#[test]
fn a_lock_stops_only_the_requests_that_need_its_row() {
    with_wire(async |wire| {
        wire.insert(100, 10).await;
        wire.hold_gc().await;
        // Its second key is never written, so the transaction stays undecided.
        wire.prewrite_async(&row_key(20), wire.now().await, vec![row_key(500)]).await;
        for ranges in [vec![rows(0..100)], Vec::from_iter((0..100).map(|it| rows(it..it + 1)))] {
            assert_eq!(handles_in(&wire.select(&scan(ranges.clone(), false, 20)).await).len(), 20);
            assert_eq!(handles_in(&wire.select(&scan(ranges.clone(), true, 79)).await).len(), 79);
            for (desc, limit) in [(false, 21), (true, 80)] {
                let response = wire.select(&scan(ranges.clone(), desc, limit)).await;
                assert_eq!(
                    (response.locked.map(|it| it.key), response.data.len()),
                    (Some(row_key(20)), 0)
                );
            }
        }
    });
}

#[test]
fn a_request_needs_permission_to_read_its_rows() {
    with_wire(async |wire| {
        wire.insert(3, 10).await;
        permissions::create_users(wire);
        for ranges in [vec![rows(0..3)], vec![rows(1..2)]] {
            wire.token.set("troupe_owner");
            assert!(!handles_in(&wire.select(&scan(ranges.clone(), false, 9)).await).is_empty());
            wire.token.set("troupe_nobody");
            let error = wire.select(&scan(ranges, false, 9)).await.other_error;
            assert!(error.contains("FORBIDDEN"), "{error}");
        }
    });
}

#[test]
fn unpaged_results_may_exceed_the_memory_of_the_node() {
    in_cluster(Plan { memory_bytes: 4 << 20, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.insert(20, 300_000).await;
        wire.hold_gc().await;
        wire.prewrite_key(&row_key(19), &row_key(19), wire.now().await).await;
        let request = copies((0..20).map(|it| rows(it..it + 1)).collect());
        let rows_in = async || wire.select(&request).await.data.len() / 300_000;
        assert_eq!(futures::future::join_all((0..12).map(|_| rows_in())).await, [20; 12]);
    });
}

#[test]
fn a_request_may_have_as_many_ranges_and_as_long_bounds_as_tidb_sends() {
    with_wire(async |wire| {
        wire.insert(10, 10).await;
        let many = (0..60_000).map(|it| rows(2 * it..2 * it + 1)).collect();
        assert_eq!(handles_in(&wire.select(&scan(many, false, 99)).await), [0, 2, 4, 6, 8]);
        let [start, end] = [3, 5].map(|it| [&row_key(it)[..], &[0; 70_000]].concat().into());
        let long = vec![KeyRange { start, end }];
        assert_eq!(handles_in(&wire.select(&scan(long, false, 99)).await), [4, 5]);
    });
}

#[test]
fn each_attached_task_gets_its_own_answer() {
    with_wire(async |wire| {
        wire.insert(10, 10).await;
        wire.hold_gc().await;
        wire.prewrite_async(&row_key(9), wire.now().await, vec![row_key(500)]).await;
        let kvrpcpb::Context { region_id, region_epoch, .. } =
            wire.route(&row_key(0)).await.1.unwrap();
        let tasks = [(7, region_id, 9..10), (8, 9999, 0..1), (9, region_id, 4..6)].map(
            |(task_id, region_id, handles)| StoreBatchTask {
                region_id,
                region_epoch,
                ranges: vec![rows(handles)],
                task_id,
            },
        );
        let request = Request { tasks: tasks.into(), ..scan(vec![rows(0..2)], false, 9) };
        let response = wire.select(&request).await;
        assert_eq!(handles_in(&response), [0, 1]);
        let [locked, lost, served]: [_; 3] = response.batch_responses.try_into().unwrap();
        assert_eq!([locked.task_id, lost.task_id, served.task_id], [7, 8, 9]);
        assert_eq!(locked.locked.unwrap().key, row_key(9));
        assert!(lost.region_error.unwrap().region_not_found.is_some());
        assert_eq!(handles_in(&Response { data: served.data, ..Default::default() }), [4, 5]);

        let (leader, context) = wire.route(&row_key(0)).await;
        let context = context.map(|it| kvrpcpb::Context { resolved_locks: vec![1; 20_000], ..it });
        let costly = Request { context, start_ts: wire.now().await, ..request };
        let alone: Response = wire.call(leader, "/tikvpb.Tikv/Coprocessor", &costly).await.unwrap();
        assert_eq!((handles_in(&alone), alone.batch_responses.len()), (vec![0, 1], 0));
    });
}

#[test]
fn a_scan_continues_past_locks_on_any_replica_and_reports_its_cost() {
    let resolving = Plan { balances: true, ..plan(1) };
    in_cluster(resolving, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.hold_gc().await;
        wire.insert(50, 10).await;
        wire.insert(50, 300).await;
        let (leader, context) = wire.route(&row_key(0)).await;
        let follower = wire.others(leader)[0];
        let readers = [(leader, false, false), (follower, true, false), (follower, false, true)];
        for (handle, (node, replica_read, stale_read)) in (20..).zip(readers) {
            wire.prewrite_key(&row_key(handle), &row_key(handle), wire.now().await).await;
            let context =
                context.clone().map(|it| kvrpcpb::Context { replica_read, stale_read, ..it });
            let request = Request {
                context,
                start_ts: wire.now().await,
                ..scan(vec![rows(0..99)], false, 99)
            };
            let select = async || {
                wire.call::<Response>(node, "/tikvpb.Tikv/Coprocessor", &request).await.unwrap()
            };
            if stale_read {
                assert!(select().await.region_error.unwrap().data_is_not_ready.is_some());
                sleep(5 * SECOND).await;
            }
            let response = select().await;
            assert_eq!(handles_in(&response), Vec::from_iter(0..50));
            let details = response.exec_details_v2.unwrap();
            let read = details.scan_detail_v2.unwrap();
            assert!(read.processed_versions == 50 && read.total_versions >= 100, "{read:?}");
            assert!(details.time_detail_v2.unwrap().wait_wall_time_ns > 0);
        }
    });
}

/// A one-phase commit stores no lock, so only the leader's memory shows that it is under way.
#[test]
fn a_snapshot_is_repeatable_while_commits_are_in_flight() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let (leader, context) = wire.route(&row_key(0)).await;
        for node in wire.world.ids() {
            wire.world.with_node(node, |node| node.disk.slow_ms.store(10, Ordering::Relaxed));
        }
        let select = async |node, start_ts| {
            let context =
                context.clone().map(|it| kvrpcpb::Context { replica_read: node != leader, ..it });
            let request = Request { context, start_ts, ..scan(vec![rows(0..99)], false, 99) };
            handles_in(&wire.call(node, "/tikvpb.Tikv/Coprocessor", &request).await.unwrap())
        };
        for (count, node) in (1..30).zip(wire.world.ids().into_iter().cycle()) {
            let racing = async {
                sleep(millis(count)).await;
                let ts = wire.now().await;
                (ts, select(node, ts).await)
            };
            let ((), (ts, first)) = futures::join!(wire.insert(count, 10), racing);
            assert_eq!(first, select(leader, ts).await);
        }
    });
}

#[test]
fn a_stream_fails_once_garbage_collection_passes_its_snapshot() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(1100, 10).await;
        let request = scan(vec![rows(0..9999); 6], false, u64::MAX);
        let mut stream = wire.push_down("CoprocessorStream", &request).await;
        assert!(!handles_in(&stream.next().await.unwrap()).is_empty());
        let update = UpdateGcSafePointRequest { header: None, safe_point: wire.now().await };
        wire.call::<()>(N1, "/pdpb.PD/UpdateGCSafePoint", &update).await.unwrap();
        sleep(30 * SECOND).await;
        let mut error = String::new();
        while let Ok(response) = stream.next::<Response>().await {
            error = response.other_error;
        }
        assert!(error.contains("SNAPSHOT_GONE"), "{error}");
    });
}

#[test]
fn an_index_lookup_returns_each_entry_or_its_row() {
    with_wire(async |wire| {
        wire.insert(50, 10).await;
        let entry = |handle: u64| {
            let index = b"t\x80\0\0\0\0\0\0\x01_i\x80\0\0\0\0\0\0\x01\x03";
            txn_key(0, &[&index[..], &(handle | 1 << 63).to_be_bytes()].concat())
        };
        let put = |it| TxnOp::Put { key: entry(it), value: "0".into(), ttl_ms: None };
        let entries = OneShot { then: (0..100).map(put).collect(), ..OneShot::default() };
        wire.once(N1, entries, 5 * SECOND).await.unwrap();

        let mut request = scan(vec![KeyRange { start: entry(0), end: entry(100) }], false, 1000);
        let mut dag = tipb::DagRequest::decode(request.data).unwrap();
        let handle = tipb::ColumnInfo { tp: 8, pk_handle: true, ..Default::default() };
        let index =
            tipb::IndexScan { columns: vec![handle.encode_to_vec().into()], ..Default::default() };
        for (at, tp, idx_scan) in [
            (0, tipb::ExecType::TypeIndexScan, Some(index)),
            (2, tipb::ExecType::TypeIndexLookUp, None),
        ] {
            let executor = tipb::Executor { tp: tp.into(), idx_scan, ..Default::default() };
            dag.executors.insert(at, executor.encode_to_vec().into());
        }
        let channel = tipb::IntermediateOutputChannel { executor_idx: 2, output_offsets: vec![0] };
        dag.intermediate_output_channels.push(channel.encode_to_vec().into());
        (request.data, request.paging_size) = (dag.encode_to_vec().into(), 32);

        let (mut rows, mut entries) = (Vec::new(), Vec::new());
        loop {
            let response = wire.select(&request).await;
            rows.extend(handles_in(&response));
            let mut page = tipb::SelectResponse::decode(response.data).unwrap();
            page.chunks = page.intermediate_outputs.remove(0).chunks;
            entries.extend(handles_in(&Response {
                data: page.encode_to_vec().into(),
                ..Default::default()
            }));
            let Some(covered) = response.range else { break };
            request.ranges[0].start = covered.end;
        }
        assert_eq!((rows, entries), (Vec::from_iter(0..50), Vec::from_iter(50..100)));
    });
}

#[test]
fn a_small_request_gets_the_same_answer_from_memory_as_from_a_worker() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        wire.insert(200, 10).await;
        sleep(SECOND).await;
        let (node, _) = wire.route(&row_key(0)).await;
        let single_rows = Vec::from_iter((0..9).map(|it| rows(it..it + 1)));
        for (request, expected, is_small) in [
            (scan(vec![rows(0..100)], false, u64::MAX), in_order(0..100, false), true),
            (scan(vec![rows(0..200)], true, 7), in_order(193..200, true), true),
            (scan(single_rows, false, u64::MAX), in_order(0..9, false), true),
            (scan(vec![rows(300..400)], false, u64::MAX), Vec::new(), true),
            (scan(vec![rows(0..129)], false, u64::MAX), in_order(0..129, false), false),
        ] {
            for is_cold in [false, true] {
                let disk = wire.world.with_node(node, |node| node.disk.clone());
                disk.cold_views.store(is_cold.into(), Ordering::Relaxed);
                let request = Request { is_cache_enabled: true, ..request.clone() };
                let response = wire.select(&request).await;
                assert_eq!((handles_in(&response), &response.range), (expected.clone(), &None));
                // Only a worker looks up the version, which a forward scan then reports.
                if expected.len() >= 100 {
                    assert_eq!(response.can_be_cached, is_cold || !is_small);
                }
            }
        }
    });
}
