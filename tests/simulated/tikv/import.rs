//! `ImportSST`, and the calls to PD that importers make.
use super::*;
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use troupe_grpc_api::proto::import_sstpb::write_request::Chunk;
use troupe_grpc_api::proto::import_sstpb::*;
use troupe_grpc_api::proto::kvrpcpb::PrewriteRequest;
use troupe_grpc_api::proto::{errorpb, pdpb};
use troupe_tests::sim::node::Plan;
use troupe_types::key::PREFIX_LEN;

fn path(method: &str) -> String {
    format!("/import_sstpb.ImportSST/{method}")
}

/// Returns ascending keys in one Region.
fn row(number: u32) -> Key {
    [&key(0)[..], &number.to_be_bytes()].concat().into()
}

fn batch(commit_ts: u64, keys: impl IntoIterator<Item = Key>, value: &str) -> WriteBatch {
    let value = Bytes::from(value.to_owned());
    let pairs = keys.into_iter().map(|key| Pair { key, value: value.clone(), op: 0 });
    WriteBatch { commit_ts, pairs: pairs.collect() }
}

fn chunk(chunk: Chunk) -> Bytes {
    frame(&WriteRequest { chunk: Some(chunk) }.encode_to_vec())
}

/// A client that imports into one Region, through one node.
#[derive(Clone)]
struct Importer<'a> {
    wire: &'a Wire,
    node: NodeId,
    context: kvrpcpb::Context,
    method: &'static str,
}

impl<'a> Importer<'a> {
    async fn at(wire: &'a Wire, key: &Key) -> Self {
        let (node, context) = wire.route(key).await;
        // TiDB names its API version only in a file's description.
        let context = kvrpcpb::Context { api_version: 0, ..context.unwrap() };
        Self { wire, node, context, method: "Write" }
    }

    fn meta(&self) -> SstMeta {
        let is_v2 = self.wire.listener.get().is_none();
        SstMeta {
            uuid: self.wire.service(self.node).random().to_be_bytes().repeat(2).into(),
            cf_name: "write".to_owned(),
            region_id: self.context.region_id,
            region_epoch: self.context.region_epoch,
            api_version: if is_v2 { kvrpcpb::ApiVersion::V2.into() } else { 0 },
            ..Default::default()
        }
    }

    async fn write(&self, batches: Vec<WriteBatch>) -> Result<Vec<SstMeta>, Status> {
        let chunks =
            [Chunk::Meta(self.meta())].into_iter().chain(batches.into_iter().map(Chunk::Batch));
        let frames = Vec::from_iter(chunks.map(chunk)).concat();
        let mut stream = self.wire.open(self.node, &path(self.method), frames.into(), true).await;
        Ok(stream.next::<WriteResponse>().await?.metas)
    }

    async fn ingest(&self, files: &[SstMeta]) -> Result<Option<errorpb::Error>, Status> {
        let request = IngestRequest { context: Some(self.context.clone()), ssts: files.to_vec() };
        Ok(self.wire.call::<IngestResponse>(self.node, &path("MultiIngest"), &request).await?.error)
    }

    /// Returns the message of the error, in whichever form it comes.
    async fn refusal(&self, files: &[SstMeta]) -> String {
        match self.ingest(files).await {
            Ok(error) => error.unwrap().message,
            Err(status) => status.message().to_owned(),
        }
    }

    async fn import(&self, batch: WriteBatch) {
        assert_eq!(self.ingest(&self.write(vec![batch]).await.unwrap()).await.unwrap(), None);
    }

    async fn duplicates(&self, min_commit_ts: u64, key_only: bool) -> Vec<(Key, u64, usize)> {
        let (context, start_key, end_key) = (Some(self.context.clone()), row(0), row(u32::MAX));
        let request =
            DuplicateDetectRequest { context, start_key, end_key, key_only, min_commit_ts };
        let request = frame(&request.encode_to_vec());
        let mut stream = self.wire.open(self.node, &path("DuplicateDetect"), request, true).await;
        let mut found = Vec::new();
        loop {
            match stream.next::<DuplicateDetectResponse>().await {
                Ok(DuplicateDetectResponse { pairs, region_error: None, key_error: None }) => {
                    found.extend(pairs.into_iter().map(|it| (it.key, it.commit_ts, it.value.len())))
                }
                Err(end) if end.code() == Code::Ok => return found,
                other => panic!("{other:?}"),
            }
        }
    }

    async fn value(&self, key: Key) -> Option<Bytes> {
        self.wire.values(N1, &[key], None).await.0.remove(0).map(|(value, _)| value)
    }
}

#[test]
fn rows_appear_with_their_ingestion_even_after_a_change_of_leader() {
    with_wire(async |wire| {
        let (leader, ts) = (Importer::at(wire, &row(0)).await, wire.now().await);
        let long = "v".repeat(3000);
        let batches = vec![batch(ts, (0..100).map(row), &long), batch(ts, [row(100)], "short")];
        let follower = Importer { node: wire.others(leader.node)[0], ..leader.clone() };
        let discarded = follower.write(batches.clone()).await.unwrap();
        assert!(follower.ingest(&discarded).await.unwrap().unwrap().not_leader.is_some());
        assert_eq!(follower.ingest(&[]).await.unwrap(), None);

        let files = leader.write(batches).await.unwrap();
        assert_eq!((files.len(), files[0].total_kvs, leader.value(row(0)).await), (1, 101, None));
        let region = wire.locate(&row(0)).await.0;
        wire.transfer(region, leader.node, follower.node).await.unwrap();
        wire.wait_for_other_leader(region, leader.node).await;
        assert_eq!(leader.ingest(&files).await.unwrap(), None);
        assert_eq!(leader.value(row(99)).await.unwrap(), long);
        assert_eq!(leader.value(row(100)).await.unwrap(), "short");
        assert!(leader.ingest(&files).await.unwrap().is_some());
    });
}

#[test]
fn one_bad_file_keeps_all_files_of_a_request_out() {
    with_wire(async |wire| {
        let (importer, ts) = (Importer::at(wire, &row(0)).await, wire.now().await);
        for (bad, expected) in [
            (batch(ts, [row(2), row(1)], "v"), "ascending"),
            (batch(ts, [row(1), row(1)], "v"), "ascending"),
            (batch(ts, [row(1), key(3)], "v"), "outside the Region"),
            (batch(ts, [raw_key(0, b"k")], "v"), "outside the Region"),
            (batch(ts + (1 << 40), [row(1)], "v"), "in the future"),
        ] {
            let mut files = importer.write(vec![batch(ts, [row(0)], "v")]).await.unwrap();
            files.extend(importer.write(vec![bad]).await.unwrap());
            let refusal = importer.refusal(&files).await;
            assert!(refusal.contains(expected), "{refusal}");
            // TiDB repeats the call, and reports only the last error.
            assert_eq!(importer.refusal(&files).await, refusal);
            assert!(importer.refusal(&files[..1]).await.contains("not staged"));
        }
        let untimed = importer.write(vec![batch(0, [row(0)], "v")]).await;
        assert_eq!(untimed.unwrap_err().code(), Code::InvalidArgument);

        let files = importer.write(vec![batch(ts, [row(0)], "v")]).await.unwrap();
        let mut stale = importer.clone();
        stale.context.region_epoch.as_mut().unwrap().version -= 1;
        assert!(stale.ingest(&files).await.unwrap().unwrap().epoch_not_match.is_some());
        assert_eq!((importer.value(row(0)).await, importer.value(row(1)).await), (None, None));
    });
}

#[test]
fn a_row_that_is_too_large_is_refused_at_its_upload() {
    with_wire(async |wire| {
        let (importer, ts) = (Importer::at(wire, &row(0)).await, wire.now().await);
        let keys = [row(0), row(1).repeat(2000).into(), row(2)];
        let refusal = importer.write(vec![batch(ts, keys, "v")]).await.unwrap_err();
        assert_eq!(refusal.code(), Code::InvalidArgument);
        assert!(refusal.message().contains("limits.key"), "{refusal}");
    });
}

#[test]
fn an_interrupted_ingestion_has_a_status_that_br_retries() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let (importer, locked_at) = (Importer::at(wire, &row(0)).await, wire.now().await);
        let mut files = Vec::new();
        for number in [0, 1] {
            let rows = batch(wire.now().await, [row(number)], "imported");
            files.extend(importer.write(vec![rows]).await.unwrap());
        }
        let lock = tikv!(wire, row(1), "KvPrewrite", PrewriteRequest {
            mutations: vec![kvrpcpb::Mutation { key: row(1), ..Default::default() }],
            primary_lock: row(1), start_version: locked_at, lock_ttl: 90_000
        } -> kvrpcpb::PrewriteResponse);
        assert_eq!(lock, Default::default());
        let interrupted = importer.ingest(&files).await.unwrap_err();
        assert_eq!(interrupted.code(), Code::Aborted, "{interrupted}");
        assert!(interrupted.message().contains("only some rows"), "{interrupted}");
        assert_eq!(importer.ingest(&files).await.unwrap(), None);
        assert_eq!(importer.value(row(1)).await.unwrap(), "imported");
    });
}

#[test]
fn an_ingestion_waits_out_a_pause_for_compactions() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let importer = Importer::at(wire, &row(0)).await;
        let files = importer.write(vec![batch(wire.now().await, [row(0)], "v")]).await.unwrap();
        let set_debt = |debt| {
            for node in wire.world.ids() {
                wire.world.with_node(node, |it| it.disk.debt.store(debt, Relaxed));
            }
        };
        set_debt(99);
        let catch_up = async {
            sleep(wire.config.limits.deadline_max + 10 * SECOND).await;
            assert_eq!(importer.value(row(0)).await, None);
            set_debt(0);
        };
        assert_eq!(tokio::join!(importer.ingest(&files), catch_up).0.unwrap(), None);
        assert_eq!(importer.value(row(0)).await.unwrap(), "v");
    });
}

#[test]
fn a_damaged_table_is_refused_at_its_upload_or_its_ingestion() {
    with_wire(async |wire| {
        let importer = Importer::at(wire, &row(0)).await;
        for (length, crc32, is_intact) in [(8, 0, false), (9, 1, false), (9, 0xcbf4_3926, true)] {
            let meta = SstMeta { length, crc32, ..importer.meta() };
            let chunks = [
                upload_request::Chunk::Meta(meta.clone()),
                upload_request::Chunk::Data("123456789".into()),
            ];
            let frames = chunks.map(|it| frame(&UploadRequest { chunk: Some(it) }.encode_to_vec()));
            let mut stream =
                wire.open(importer.node, &path("Upload"), frames.concat().into(), true).await;
            let uploaded = stream.next::<()>().await.map_err(|it| it.code());
            if is_intact {
                assert_eq!(uploaded, Ok(()));
                assert_eq!(
                    importer.ingest(&[meta]).await.unwrap_err().code(),
                    Code::InvalidArgument
                );
            } else {
                assert_eq!(uploaded, Err(Code::DataLoss));
                assert!(importer.refusal(&[meta]).await.contains("not staged"));
            }
        }
    });
}

#[test]
fn an_import_stays_in_the_keyspaces_of_its_port() {
    with_wire(async |wire| {
        let (unknown, ts) = (txn_key(5, b"k"), wire.now().await);
        let importer = Importer::at(wire, &unknown).await;
        let files = importer.write(vec![batch(ts, [unknown.clone()], "v")]).await.unwrap();
        assert!(importer.refusal(&files).await.contains("id 5"));
        assert_eq!(importer.value(unknown).await, None);

        wire.listener.set(Some(TikvListener::Tidb));
        let stored = txn_key(TikvListener::Tidb.keyspace(), b"k");
        let tidb = Importer::at(wire, &stored).await;
        tidb.import(batch(ts, [stored.slice(PREFIX_LEN..)], "v")).await;
        assert_eq!(tidb.value(stored).await.unwrap(), "v");
        let raw = Importer { method: "RawWrite", ..tidb }.write(Vec::new()).await;
        assert!(raw.unwrap_err().message().contains("ApiVersionNotMatched"));
    });
}

#[test]
fn raw_rows_are_imported_with_their_time_to_live() {
    use kvrpcpb::{RawGetKeyTtlRequest, RawGetKeyTtlResponse};
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        let importer = Importer { method: "RawWrite", ..Importer::at(wire, &key).await };
        importer.import(batch(100, [key.clone()], "v")).await;
        let found = tikv!(wire, key, "RawGetKeyTTL", RawGetKeyTtlRequest { key: key.clone() } -> RawGetKeyTtlResponse);
        assert!((90..=101).contains(&found.ttl), "{found:?}");
    });
}

#[test]
fn an_upload_may_pause_but_is_removed_once_it_is_abandoned() {
    in_cluster(plan(1), |cluster| async move {
        let mut wire = Wire::new(&cluster, TikvApi::V2);
        Arc::make_mut(&mut wire.config).limits.deadline_max = SECOND;
        wire.gateways.replace(wire.world.ids().into_iter().map(|it| wire.start(it)).collect());
        let (importer, ts) = (Importer::at(&wire, &row(0)).await, wire.now().await);
        let start = async |number| {
            let meta = importer.meta();
            let first = chunk(Chunk::Meta(meta.clone()));
            let stream = wire.open(importer.node, &path("Write"), first, false).await;
            stream
                .input
                .unbounded_send(chunk(Chunk::Batch(batch(ts, [row(number)], "v"))))
                .unwrap();
            ([meta], stream)
        };
        let (cancelled, _) = start(0).await;
        let ((paused, mut slow), (_, mut stuck)) = (start(1).await, start(2).await);
        let forgotten = importer.write(vec![batch(ts, [row(3)], "v")]).await.unwrap();
        sleep(20 * SECOND).await;
        assert!(importer.refusal(&cancelled).await.contains("not staged"));
        slow.input.close_channel();
        slow.next::<WriteResponse>().await.unwrap();
        sleep(12 * SECOND).await;
        assert_eq!(stuck.next::<()>().await.unwrap_err().code(), Code::DeadlineExceeded);
        assert!(importer.refusal(&forgotten).await.contains("not staged"));
        assert_eq!(importer.ingest(&paused).await.unwrap(), None);
        assert_eq!(importer.value(row(1)).await.unwrap(), "v");
    });
}

#[test]
fn duplicates_are_found_in_any_order_of_arrival_but_a_repeat_is_none() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let importer = Importer::at(wire, &row(0)).await;
        let [a, b, c] = [wire.now().await, wire.now().await, wire.now().await];
        let mut delete = batch(b, [row(3)], "");
        delete.pairs[0].set_op(pair::Op::Delete);
        let long = "c".repeat(500);
        for batch in [
            batch(a, [0, 1, 3].map(row), "a"),
            delete,
            batch(c, [1, 2, 3].map(row), &long),
            batch(b, [1, 2].map(row), "bb"),
            batch(b, [1, 2].map(row), "bb"),
            batch(a, [0, 1, 3].map(row), "a"),
        ] {
            importer.import(batch).await;
        }
        assert_eq!(importer.value(row(2)).await.unwrap(), long);
        let of = |(number, ts, bytes)| (row(number), ts, bytes);
        let all = [(1, c, 500), (1, b, 2), (1, a, 1), (2, c, 500), (2, b, 2)];
        assert_eq!(importer.duplicates(0, false).await, all.map(of));
        let recent = [(1, c, 0), (1, b, 0), (2, c, 0), (2, b, 0)];
        assert_eq!(importer.duplicates(b, true).await, recent.map(of));
        assert!(importer.duplicates(c, false).await.is_empty());
    });
}

#[test]
fn duplicates_fill_several_pages() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let importer = Importer::at(wire, &row(0)).await;
        let keys = Vec::from_iter((0..700).map(|it| Key::from(row(it).repeat(80))));
        for _ in 0..2 {
            importer.import(batch(wire.now().await, keys.clone(), &"v".repeat(300))).await;
        }
        let found = importer.duplicates(0, false).await;
        assert!(found.iter().map(|it| &it.0).eq(keys.iter().flat_map(|it| [it, it])));
    });
}

#[test]
fn a_suspension_keeps_the_files_and_ends_by_itself() {
    with_wire(async |wire| {
        let importer = Importer::at(wire, &row(0)).await;
        let mode = Mode { mode: SwitchMode::Import.into() };
        wire.call::<()>(N1, &path("SwitchMode"), &mode).await.unwrap();
        assert_eq!(wire.call::<Mode>(N1, &path("GetMode"), &()).await.unwrap(), mode);
        let files = importer.write(vec![batch(wire.now().await, [row(0)], "v")]).await.unwrap();
        let request = SuspendRequest { should_suspend_imports: true, duration_in_secs: 1 };
        wire.call::<()>(importer.node, &path("SuspendImportRPC"), &request).await.unwrap();
        assert!(importer.ingest(&files).await.unwrap().unwrap().server_is_busy.is_some());
        sleep(2 * SECOND).await;
        assert_eq!(importer.ingest(&files).await.unwrap(), None);
    });
}

#[test]
fn an_importer_is_not_sent_to_a_dead_node() {
    in_cluster(Plan { balances: true, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.world.set_isolated(NodeId(2), true);
        sleep(45 * SECOND).await;
        let all: pdpb::GetAllStoresResponse =
            wire.call(N1, "/pdpb.PD/GetAllStores", &()).await.unwrap();
        let silent = all.stores.iter().filter(|it| it.status_address.is_empty());
        assert_eq!(Vec::from_iter(silent.map(|it| it.id)), [2]);
        let found: pdpb::ScanRegionsResponse =
            wire.call(N1, "/pdpb.PD/ScanRegions", &()).await.unwrap();
        assert!(found.regions.len() > 1);
        for pdpb::Region { region, leader } in found.regions {
            let peers = region.unwrap().peers;
            assert!(
                peers.contains(&leader.unwrap()) && peers.iter().all(|it| it.store_id != 2),
                "{peers:?}"
            );
        }
    });
}

#[test]
fn lightning_pauses_the_schedulers_by_their_names_in_pd() {
    use troupe_types::pd::PdReply;
    use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Switch};
    let mut plan = Plan { balances: true, ..plan(1) };
    plan.reshaping.is_automatic = true;
    in_cluster(plan, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let post =
            async |path: &str, body| wire.pd_json("POST", &format!("v1/{path}"), body).await.0;
        let paused = async || {
            let deadline = wire.options(N1, 5 * SECOND).deadline;
            let reply = wire.service(N1).pd(ScheduleRequest::Schedulers.into(), deadline).await;
            let Ok(PdReply::Schedule(ScheduleReply::Schedulers(all))) = reply else { panic!() };
            let paused = all.iter().filter(|it| matches!(it.switch, Switch::PausedUntil(_)));
            Vec::from_iter(paused.map(|it| it.scheduler.name()))
        };
        let name = "balance-leader-scheduler";
        assert!(wire.pd_report("schedulers").await.as_array().unwrap().contains(&name.into()));
        let limit = wire.pd_report("config/schedule").await["merge-schedule-limit"].take();
        for (seconds, limit, expected) in
            [(300, json!(0), vec!["merge-regions", "balance-leaders"]), (0, limit, vec![])]
        {
            let config = json!({ "schedule.merge-schedule-limit": limit });
            assert_eq!(post(&format!("schedulers/{name}"), json!({ "delay": seconds })).await, 200);
            assert_eq!(post(&format!("config?ttlSecond={seconds}"), config).await, 200);
            assert_eq!(paused().await, expected);
            let listed = wire.pd_report("schedulers?status=paused").await;
            assert_eq!(listed.as_array().unwrap().contains(&name.into()), seconds > 0);
        }
        assert_eq!(post("schedulers/other", json!({ "delay": 1 })).await, 404);
        assert_eq!(post("config?ttlSecond=1", json!({ "schedule.other": 1 })).await, 400);
        assert!(wire.pd_report("regions/check/empty-region").await["count"].as_u64() > Some(0));
    });
}

#[test]
fn a_flashback_stops_merges_and_leaves_them_as_they_were() {
    use troupe_types::pd::PdReply;
    use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Scheduler, Switch};
    let mut plan = plan(1);
    plan.reshaping.is_automatic = true;
    in_cluster(plan, |cluster| async move {
        let (wire, scheduler) = (Wire::new(&cluster, TikvApi::V2), Scheduler::MergeRegions);
        let merges_after = async |request: ScheduleRequest| {
            let deadline = wire.options(N1, 5 * SECOND).deadline;
            let reply = wire.service(N1).pd(request.into(), deadline).await;
            let Ok(PdReply::Schedule(ScheduleReply::Schedulers(all))) = reply else { panic!() };
            all.into_iter().find(|it| it.scheduler == scheduler).unwrap().switch
        };
        let set = async |config| {
            assert_eq!(wire.pd_json("POST", "v1/config/schedule", config).await.0, 200);
            merges_after(ScheduleRequest::Schedulers).await
        };
        for request in [
            ScheduleRequest::PauseScheduler { scheduler, length: 600 * SECOND },
            ScheduleRequest::SwitchScheduler { scheduler, is_on: false },
            ScheduleRequest::SwitchScheduler { scheduler, is_on: true },
        ] {
            let before = merges_after(request).await;
            let limit = wire.pd_report("config/schedule").await["merge-schedule-limit"].take();
            // TiDB repeats this step if its DDL owner changes.
            for _ in 0..2 {
                assert_eq!(set(json!({ "merge-schedule-limit": 0 })).await, Switch::Off);
            }
            match (before, set(json!({ "merge-schedule-limit": limit })).await) {
                (Switch::PausedUntil(old), Switch::PausedUntil(new)) => {
                    assert!(old.get().abs_diff(new.get()) < 60_000, "{old:?}, {new:?}");
                }
                (before, after) => assert_eq!(before, after),
            }
        }
    });
}
