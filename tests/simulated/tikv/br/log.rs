//! Log backups and restores to a point in time, with the requests of BR and TiDB's advancer.
use super::*;
use crate::ranges::next;
use futures::future::{join, join_all};
use http_body_util::Full;
use kvrpcpb::{RawBatchPutRequest, RawBatchPutResponse, RawPair};
use std::path::PathBuf;
use troupe_actors::client::kv_service::{IngestOptions, ScanOptions};
use troupe_grpc_api::proto::backup::{
    Metadata, StreamBackupError, StreamBackupTaskInfo, StreamBackupTaskSecurityConfig,
};
use troupe_grpc_api::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse,
};
use troupe_grpc_api::proto::import_sstpb::{ApplyRequest, KvMeta};
use troupe_grpc_api::proto::logbackup::{
    GetLastFlushTsOfRegionRequest, GetLastFlushTsOfRegionResponse, RegionIdentity,
    SubscribeFlushEventResponse,
};
use troupe_types::ingest::IngestRow;
use troupe_types::key::{encode_ordered, prefix_end};
use troupe_types::{KeyRange, Timestamp};

fn table(id: u8) -> Bytes {
    [&b"t\x80\0\0\0\0\0\0"[..], &[id]].concat().into()
}

fn record(id: u8, number: u8) -> Key {
    txn_key(0, &[&table(id)[..], b"_r", &[number]].concat())
}

fn records(id: u8) -> KeyRange {
    KeyRange::prefix(&txn_key(0, &table(id)))
}

fn folder(wire: &Wire) -> PathBuf {
    wire.config.jobs_directory().join("log")
}

fn cipher(byte: u8) -> Option<CipherInfo> {
    let cipher_type = cipher_info::Method::Aes128Ctr.into();
    Some(CipherInfo { cipher_type, cipher_key: vec![byte; 16].into() })
}

async fn set(wire: &Wire, path: &str, value: impl Into<Bytes>) {
    let key = format!("/tidb/br-stream/{path}").into();
    let request = PutRequest { key, value: value.into(), ..Default::default() };
    wire.etcd::<()>(1, "KV/Put", request).await.unwrap();
}

async fn unset(wire: &Wire, prefix: &str) {
    let key = Bytes::from(format!("/tidb/br-stream/{prefix}"));
    let request = DeleteRangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
    wire.etcd::<()>(1, "KV/DeleteRange", request).await.unwrap();
}

async fn list(wire: &Wire, prefix: &str) -> Vec<Bytes> {
    let key = Bytes::from(format!("/tidb/br-stream/{prefix}"));
    let request = RangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
    let response: RangeResponse = wire.etcd(1, "KV/Range", request).await.unwrap();
    response.kvs.into_iter().map(|it| it.value).collect()
}

async fn task(wire: &Wire) -> StreamBackupTaskInfo {
    let security =
        StreamBackupTaskSecurityConfig { plaintext_data_key: cipher(1), master_key_config: None };
    StreamBackupTaskInfo {
        storage: local(&folder(wire)),
        start_ts: wire.now().await,
        security_config: Some(security),
    }
}

async fn start(wire: &Wire, info: &StreamBackupTaskInfo) {
    set(wire, "ranges/pitr/m", "n").await;
    set(wire, "ranges/pitr/t", "u").await;
    set(wire, "info/pitr", info.encode_to_vec()).await;
}

/// Runs `test` while an advancer subscribes at every node. It gets the highest checkpoint so far.
async fn with_advancer<T>(wire: &Wire, test: impl AsyncFnOnce(&Cell<u64>) -> T) -> T {
    let checkpoint = Cell::new(0);
    let subscribe = async |node| loop {
        let path = "/logbackup.LogBackup/SubscribeFlushEvent";
        let mut stream = wire.open(node, path, frame(&[]), true).await;
        while let Ok(SubscribeFlushEventResponse { events }) = stream.next().await {
            checkpoint.update(|it| it.max(events[0].checkpoint));
        }
        sleep(12 * SECOND).await;
    };
    tokio::select! {
        biased;
        result = test(&checkpoint) => result,
        _ = join_all(wire.world.ids().into_iter().map(subscribe)) => unreachable!(),
    }
}

async fn until_logged(wire: &Wire, checkpoint: &Cell<u64>) -> u64 {
    let now = wire.now().await;
    wire.until("the checkpoint", 120 * SECOND, || checkpoint.get() >= now).await;
    now
}

/// Returns a request for each part of table 1, which restores it as table `id`.
fn requests(wire: &Wire, id: u8, restore_ts: u64) -> Vec<ApplyRequest> {
    let files = std::fs::read_dir(folder(wire).join("v1/backupmeta")).unwrap();
    let mut files = Vec::from_iter(files.map(|it| it.unwrap().path()));
    files.sort();
    let read = |path| Metadata::decode(&std::fs::read(path).unwrap()[..]).unwrap().file_groups;
    let prefix = |id| encode_ordered(&table(id)).slice(..10);
    let rule =
        RewriteRule { old_key_prefix: prefix(1), new_key_prefix: prefix(id), ..Default::default() };
    let mut all = Vec::new();
    for file in files.iter().flat_map(read) {
        for part in file.data_files_info.into_iter().filter(|it| it.table_id == 1) {
            let meta = KvMeta {
                name: file.path.clone(),
                cf: part.cf,
                restore_ts,
                sha256: part.sha256,
                range_offset: part.range_offset,
                range_length: part.range_length,
                compression_type: part.compression_type,
                file_encryption_info: part.file_encryption_info,
                ..Default::default()
            };
            all.push(ApplyRequest {
                metas: vec![meta],
                rewrite_rules: vec![rule.clone()],
                storage_backend: local(&folder(wire)),
                cipher_info: cipher(1),
                ..Default::default()
            });
        }
    }
    all
}

async fn apply(wire: &Wire, node: NodeId, request: &ApplyRequest) -> Result<(), Status> {
    wire.call(node, "/import_sstpb.ImportSST/Apply", request).await
}

async fn clear_files(wire: &Wire) -> Result<(), Status> {
    wire.call(N1, "/import_sstpb.ImportSST/ClearFiles", &()).await
}

/// Returns the last byte of each key in `range`, and its value.
async fn rows(wire: &Wire, range: KeyRange, at: Option<u64>) -> Vec<(u8, Bytes)> {
    let all = ScanOptions { limit: 9999, max_bytes: 1 << 20, reverse: false, keys_only: false };
    let (mut rows, mut rest, options) = (Vec::new(), Some(range), wire.options(N1, 20 * SECOND));
    while let Some(range) = rest {
        let page =
            wire.service(N1).txn_scan(range, all, at.map(Timestamp), &options).await.unwrap();
        rows.extend(page.rows.into_iter().map(|it| (it.key[it.key.len() - 1], it.value)));
        rest = page.rest;
    }
    rows
}

/// Changes rows of table 1 twice a second. Two of five values are long.
async fn load(wire: &Wire, rounds: u32) {
    for round in 0..rounds {
        let op = |step: u32| {
            let (key, text) = (record(1, (step * 7 % 64) as u8), step.to_string());
            match step % 5 {
                0 => TxnOp::Delete { key },
                1 | 2 => TxnOp::Put { key, value: text.repeat(300).into(), ttl_ms: None },
                _ => TxnOp::Put { key, value: text.into(), ttl_ms: None },
            }
        };
        let then = (3 * round..3 * round + 3).map(op).collect();
        let live = wire.world.ids().into_iter().find(|it| wire.world.service(*it).is_some());
        // A commit counts whether or not it is acknowledged.
        let _ = wire.once(live.unwrap(), OneShot { then, ..OneShot::default() }, 5 * SECOND).await;
        sleep(millis(500)).await;
    }
}

#[test]
fn each_checkpoint_can_be_restored_despite_crashes_splits_ingestion_and_drops() {
    with_br(TikvApi::V1Txn, async |wire| {
        wire.store(&[record(9, 0)], 1, None).await;
        start(wire, &task(wire).await).await;
        let mut points = Vec::new();
        with_advancer(wire, async |checkpoint| {
            let faults = async {
                let (left, _) = wire.split(&record(1, 32)).await;
                wire.lead(left, next(wire.wait_for_leader(left).await)).await;
                let (service, options) = (wire.service(N1), wire.options(N1, 20 * SECOND));
                let loaded =
                    (60..70).map(|it| IngestRow::put(record(1, it), vec![it; 40_000].into()));
                let ingested =
                    service.ingest(Vec::from_iter(loaded), IngestOptions::default(), &options);
                ingested.await.unwrap().or_refuse().unwrap();
                let options = wire.options(N1, 20 * SECOND);
                assert_eq!(service.drop_range(records(9), &options).await.failed, []);
                // One of them is the writer.
                for node in wire.world.ids() {
                    sleep(25 * SECOND).await;
                    // What the files hold now must be enough for the checkpoint now.
                    let (ts, id) = (checkpoint.get(), 2 + points.len() as u8);
                    points.push((id, ts, requests(wire, id, ts)));
                    wire.restart(node, 20 * SECOND).await;
                }
                wire.merge(&record(1, 32)).await;
            };
            join(load(wire, 280), faults).await;
            let ts = until_logged(wire, checkpoint).await;
            points.push((8, ts, requests(wire, 8, ts)));
        })
        .await;
        assert!(list(wire, "storage-checkpoint/").await.len() > 1, "no other node has written");
        for (id, ts, requests) in points {
            // Each node gets all parts at once, in an order of its own.
            let restore = async |node: NodeId| {
                let mut requests = Vec::from_iter(&requests);
                requests.rotate_left(node.get() as usize % 2);
                if node == N1 {
                    requests.reverse();
                }
                for request in requests {
                    apply(wire, node, request).await.unwrap();
                }
            };
            join_all(wire.world.ids().into_iter().map(restore)).await;
            let expected = rows(wire, records(1), Some(ts)).await;
            assert!(
                !expected.is_empty() && rows(wire, records(id), None).await == expected,
                "{id}"
            );
        }
        clear_files(wire).await.unwrap();
    });
}

#[test]
fn the_checkpoint_waits_for_a_transaction_that_may_commit_below_it() {
    with_br(TikvApi::V2, async |wire| {
        start(wire, &task(wire).await).await;
        let (primary, secondary, start_ts) = (key(0), record(1, 0), wire.now().await);
        wire.prewrite_key(&primary, &primary, start_ts).await;
        wire.prewrite_key(&secondary, &primary, start_ts).await;
        wire.commit_key(&primary, start_ts).await;
        wire.listener.set(Some(TikvListener::V1Txn));
        let ts = with_advancer(wire, async |checkpoint| until_logged(wire, checkpoint).await).await;
        apply(wire, N1, &requests(wire, 2, ts)[0]).await.unwrap();
        assert_eq!(rows(wire, records(2), None).await.len(), 1);
    });
}

#[test]
fn tidbs_port_logs_and_restores_only_its_own_keyspace() {
    with_br(TikvApi::V2, async |wire| {
        wire.listener.set(Some(TikvListener::Tidb));
        let own = |key: Key| txn_key(TikvListener::Tidb.keyspace(), &key[4..]);
        start(wire, &task(wire).await).await;
        wire.store(&[own(record(1, 0)), record(1, 1)], 1, None).await;
        let ts = with_advancer(wire, async |checkpoint| until_logged(wire, checkpoint).await).await;
        apply(wire, N1, &requests(wire, 2, ts)[0]).await.unwrap();
        let restored = rows(wire, KeyRange::prefix(&own(records(2).start)), None).await;
        assert_eq!((restored, rows(wire, records(2), None).await), (vec![(0, "v".into())], vec![]));
    });
}

#[test]
fn a_task_pauses_resumes_and_stops() {
    with_br(TikvApi::V1Txn, async |wire| {
        let poll = async || {
            let regions = vec![RegionIdentity { id: 5, epoch_version: 1 }];
            let (path, request) = (
                "/logbackup.LogBackup/GetLastFlushTSOfRegion",
                GetLastFlushTsOfRegionRequest { regions },
            );
            let response: GetLastFlushTsOfRegionResponse =
                wire.call(N1, path, &request).await.unwrap();
            Some(&response.checkpoints[0]).filter(|it| it.err.is_none()).map(|it| it.checkpoint)
        };
        start(wire, &task(wire).await).await;
        with_advancer(wire, async |checkpoint| {
            until_logged(wire, checkpoint).await;
            set(wire, "pause/pitr", "").await;
            sleep(5 * SECOND).await;
            let paused_at = checkpoint.get();
            load(wire, 80).await;
            assert_eq!((checkpoint.get(), poll().await), (paused_at, Some(paused_at)));

            unset(wire, "pause/").await;
            let ts = until_logged(wire, checkpoint).await;
            for request in requests(wire, 2, ts) {
                apply(wire, N1, &request).await.unwrap();
            }
            assert_eq!(rows(wire, records(2), None).await, rows(wire, records(1), None).await);
            let stored = std::fs::read_dir(folder(wire).join("v1/global_checkpoint")).unwrap();
            let stored = stored.map(|it| std::fs::read(it.unwrap().path()).unwrap());
            let stored = stored.map(|it| u64::from_le_bytes(it.try_into().unwrap())).max();
            assert_eq!(stored, Some(checkpoint.get()));

            unset(wire, "info/").await;
            unset(wire, "storage-checkpoint/").await;
            sleep(40 * SECOND).await;
            assert_eq!((list(wire, "storage-checkpoint/").await, poll().await), (vec![], None));
        })
        .await;
    });
}

#[test]
fn a_task_that_cannot_go_on_pauses_and_says_why() {
    with_br(TikvApi::V1Txn, async |wire| {
        let good = task(wire).await;
        let outside = wire.config.node.data[0].join("elsewhere");
        let security = StreamBackupTaskSecurityConfig {
            plaintext_data_key: None,
            master_key_config: Some(kvrpcpb::Ignored {}),
        };
        let collected = UpdateGcSafePointRequest { header: None, safe_point: good.start_ts };
        wire.call::<()>(N1, "/pdpb.PD/UpdateGCSafePoint", &collected).await.unwrap();
        sleep(20 * SECOND).await;
        let cases = [
            (StreamBackupTaskInfo { storage: local(&outside), ..good.clone() }, "jobs.directory"),
            (
                StreamBackupTaskInfo { security_config: Some(security), ..good.clone() },
                "master-key",
            ),
            (StreamBackupTaskInfo { start_ts: 2, ..good }, "the log has a gap"),
        ];
        for (info, words) in cases {
            unset(wire, "").await;
            start(wire, &info).await;
            with_advancer(wire, async |checkpoint| {
                sleep(10 * SECOND).await;
                assert_eq!(checkpoint.get(), info.start_ts);
            })
            .await;
            let error = StreamBackupError::decode(list(wire, "last-error/pitr/").await.remove(0));
            assert!(error.as_ref().unwrap().error_message.contains(words), "{error:?}");
            assert_eq!(list(wire, "pause/pitr").await.len(), 1);
        }
    });
}

#[test]
fn an_outage_of_the_storage_shows_and_passes() {
    with_br(TikvApi::V1Txn, async |wire| {
        // A file further down would count as a refusal.
        let obstacle = wire.config.jobs_directory();
        std::fs::write(&obstacle, "").unwrap();
        let info = task(wire).await;
        wire.store(&[record(1, 0)], 1, None).await;
        start(wire, &info).await;
        with_advancer(wire, async |checkpoint| {
            sleep(40 * SECOND).await;
            assert_eq!(checkpoint.get(), info.start_ts);
            assert_ne!(list(wire, "last-error/pitr/").await.len(), 0);
            std::fs::remove_file(obstacle).unwrap();
            let ts = until_logged(wire, checkpoint).await;
            assert_eq!(
                (list(wire, "last-error/").await.len(), requests(wire, 2, ts).len()),
                (0, 1)
            );
        })
        .await;
    });
}

#[test]
fn a_damaged_file_or_a_wrong_key_ends_the_restore_without_effect() {
    with_br(TikvApi::V1Txn, async |wire| {
        start(wire, &task(wire).await).await;
        wire.store(&[record(1, 0), record(1, 1)], 1, None).await;
        let ts = with_advancer(wire, async |checkpoint| until_logged(wire, checkpoint).await).await;
        let good = requests(wire, 2, ts).remove(0);
        let changed = |change: fn(&mut KvMeta)| {
            let mut request = good.clone();
            change(&mut request.metas[0]);
            request
        };
        for (request, words) in [
            (ApplyRequest { cipher_info: None, ..good.clone() }, "is encrypted"),
            (ApplyRequest { cipher_info: cipher(2), ..good.clone() }, "key"),
            (changed(|it| it.sha256 = vec![0; 32].into()), "checksum"),
            (changed(|it| it.range_length += 1), "should have"),
            (changed(|it| it.name.insert(0, 'x')), "missing"),
        ] {
            let status = apply(wire, N1, &request).await.unwrap_err();
            assert_eq!(status.code(), Code::FailedPrecondition, "BR would retry {status}");
            assert!(
                status.message().contains(words) && status.message().contains(".log"),
                "{status}"
            );
        }
        assert_eq!(rows(wire, records(2), None).await, []);
    });
}

async fn set_gc_ratio(wire: &Wire, ratio: &str) -> u16 {
    let body = Full::new(Bytes::from(format!(r#"{{"gc.ratio-threshold":"{ratio}"}}"#)));
    let request = http::Request::post("/config").body(Body::new(body)).unwrap();
    wire.gateway(N1).call(request, Arc::default()).await.status().as_u16()
}

#[test]
fn the_schema_arrives_in_raw_puts_and_the_notes_go_at_the_end() {
    with_br(TikvApi::V1Txn, async |wire| {
        let send = async |cf: &str, key: Bytes, value: &'static [u8]| {
            let (node, context) = wire.route(&row("m")).await;
            let request = RawBatchPutRequest {
                context: context.map(|it| kvrpcpb::Context { api_version: 0, ..it }),
                pairs: vec![RawPair { key, value: value.into() }],
                cf: cf.into(),
                ..Default::default()
            };
            let path = "/tikvpb.Tikv/RawBatchPut";
            wire.call::<RawBatchPutResponse>(node, path, &request).await.unwrap()
        };
        let put = async |cf, name: &str, ts: u64, value| {
            let key = [&encode_ordered(name.as_bytes())[..], &(!ts).to_be_bytes()].concat();
            assert_eq!(send(cf, key.into(), value).await, Default::default());
        };
        let schema = async || rows(wire, KeyRange::prefix(&row("m")), None).await;
        let notes = async || rows(wire, KeyRange::prefix(&txn_key(0, b"\xff")), None).await.len();
        assert_eq!(set_gc_ratio(wire, "-1.0").await, 200);
        // All commits have one timestamp, and BR leaves out the value that started at 1.
        put("default", "ma", 2, b"second").await;
        put("write", "ma", 99, b"P\x01").await;
        assert_eq!(clear_files(wire).await.unwrap_err().code(), Code::DataLoss);
        put("write", "ma", 99, b"P\x02").await;
        put("write", "mb", 99, b"P\x03v\x01x").await;
        put("write", "mb", 99, b"D\x04").await;
        put("write", "ma", 99, b"R\x05").await;
        clear_files(wire).await.unwrap();
        assert_eq!((schema().await, notes().await), (vec![(b'a', "second".into())], 3));

        assert_eq!((set_gc_ratio(wire, "2").await, notes().await), (400, 3));
        assert_eq!((set_gc_ratio(wire, "").await, notes().await), (200, 0));
        assert_eq!(schema().await.len(), 1);
        let ordinary = send("default", "mine".into(), b"v").await;
        assert!(format!("{ordinary:?}").contains("ApiVersionNotMatched"));
    });
}
