//! Backups and restores, with the requests that BR makes.
mod log;
mod raw;

use super::*;
use std::collections::BTreeMap;
use std::path::Path;
use troupe_grpc_api::proto::backup::storage_backend::Backend;
use troupe_grpc_api::proto::backup::{
    BackupRequest, BackupResponse, CipherInfo, CompressionType, File, Local, StorageBackend,
    cipher_info,
};
use troupe_grpc_api::proto::import_sstpb::{
    DownloadRequest, DownloadRequestType, DownloadResponse, IngestRequest, IngestResponse,
    RewriteRule, SpeedLimit, SstMeta,
};
use troupe_grpc_api::proto::pdpb::GetAllStoresResponse;
use troupe_types::txn::session::{OneShot, TxnOp};

const BACKUP: &str = "/backup.Backup/backup";
const INGEST: &str = "/import_sstpb.ImportSST/MultiIngest";

fn with_br(api: TikvApi, test: impl AsyncFnOnce(&Wire)) {
    in_cluster(plan(1), |cluster| async move {
        let (mut wire, data) = (Wire::new(&cluster, api), tempfile::tempdir().unwrap());
        Arc::make_mut(&mut wire.config).node.data = vec![data.path().into()];
        wire.gateways.replace(wire.world.ids().into_iter().map(|it| wire.start(it)).collect());
        wire.hold_gc().await;
        test(&wire).await;
    });
}

fn local(path: &Path) -> Option<StorageBackend> {
    Some(StorageBackend {
        backend: Some(Backend::Local(Local { path: path.to_str().unwrap().into() })),
    })
}

fn row(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

async fn full(wire: &Wire) -> BackupRequest {
    BackupRequest {
        end_version: wire.now().await,
        storage_backend: local(&wire.config.jobs_directory().join("b")),
        compression_type: CompressionType::Zstd.into(),
        ..Default::default()
    }
}

async fn responses(wire: &Wire, node: NodeId, request: &BackupRequest) -> Vec<BackupResponse> {
    let (mut stream, mut all) =
        (wire.open(node, BACKUP, frame(&request.encode_to_vec()), true).await, Vec::new());
    while let Ok(response) = stream.next().await {
        all.push(response);
    }
    all
}

/// Asks all live nodes, and checks that they report each key once.
async fn back_up(wire: &Wire, request: &BackupRequest) -> Vec<File> {
    let live = wire.world.ids().into_iter().filter(|it| wire.world.service(*it).is_some());
    // A node with two Stores is asked twice.
    let asked = live.flat_map(|it| [it, it]).map(|it| responses(wire, it, request));
    let mut all = futures::future::join_all(asked).await.concat();
    all.sort_by_key(|it| it.start_key.clone());
    let end = all.iter().fold(&request.start_key, |next, it| {
        assert_eq!((&it.error, &it.start_key), (&None, next));
        &it.end_key
    });
    assert_eq!(*end, request.end_key);
    all.into_iter().flat_map(|it| it.files).collect()
}

/// Returns the request that moves the keys of `file` from the prefix `t1` to `t2`.
fn download(backup: &BackupRequest, file: &File) -> DownloadRequest {
    let sst = SstMeta {
        uuid: file.sha256.slice(..16),
        cf_name: file.cf.clone(),
        length: file.size,
        cipher_iv: file.cipher_iv.clone(),
        ..Default::default()
    };
    DownloadRequest {
        sst: Some(sst),
        name: file.name.clone(),
        rewrite_rule: Some(RewriteRule {
            old_key_prefix: "t1".into(),
            new_key_prefix: "t2".into(),
            ..Default::default()
        }),
        storage_backend: backup.storage_backend.clone(),
        cipher_info: backup.cipher_info.clone(),
        request_type: DownloadRequestType::Keyspace.into(),
        ..Default::default()
    }
}

/// Returns the route to `t2`. Like BR's, it names no API version.
async fn target(wire: &Wire) -> (NodeId, Option<kvrpcpb::Context>) {
    let (leader, context) = wire.route(&row("t2")).await;
    (leader, context.map(|it| kvrpcpb::Context { api_version: 0, ..it }))
}

/// Downloads to all nodes, and ingests into the Region of `t2`.
async fn restore(
    wire: &Wire,
    requests: impl IntoIterator<Item = DownloadRequest>,
) -> Result<(), String> {
    let ((leader, context), mut ssts) = (target(wire).await, BTreeMap::new());
    let kvrpcpb::Context { region_id, region_epoch, .. } = context.clone().unwrap();
    for mut request in requests {
        let meta = SstMeta { region_id, region_epoch, ..request.sst.unwrap() };
        request.sst = Some(meta.clone());
        let path = format!(
            "/import_sstpb.ImportSST/{}Download",
            if request.ssts.is_empty() { "" } else { "Batch" }
        );
        for node in wire.world.ids() {
            let response = wire.call::<DownloadResponse>(node, &path, &request).await;
            let response = response.map_err(|refusal| {
                let is_final = refusal.code() == Code::PermissionDenied
                    || (refusal.code() == Code::NotFound && refusal.message().contains("io"));
                assert!(is_final, "BR would retry {refusal}");
                refusal.message().to_owned()
            })?;
            assert_eq!(response.error, None, "BR would retry this");
            ssts.extend((!response.is_empty).then(|| (request.name.clone(), meta.clone())));
        }
    }
    let request = IngestRequest { context, ssts: ssts.into_values().collect() };
    let response = wire.call::<IngestResponse>(leader, INGEST, &request).await;
    response.map_err(|it| it.message().to_owned())?.error.map_or(Ok(()), |it| Err(it.message))
}

async fn sizes(wire: &Wire, names: &str) -> Vec<Option<usize>> {
    let rows = wire.values(N1, &Vec::from_iter(names.split(' ').map(row)), None).await.0;
    rows.into_iter().map(|it| it.map(|(value, _)| value.len())).collect()
}

#[test]
fn an_encrypted_backup_and_its_increment_are_restored_under_another_prefix() {
    with_br(TikvApi::V1Txn, async |wire| {
        wire.store(&[row("t1a"), row("t1b"), key(0), key(3)], 255, None).await;
        wire.store(&[row("t1c")], 256, None).await;
        let cipher_info = Some(CipherInfo {
            cipher_type: cipher_info::Method::Aes128Ctr.into(),
            cipher_key: vec![1; 16].into(),
        });
        let first = BackupRequest { cipher_info, ..full(wire).await };
        let then = vec![TxnOp::Delete { key: row("t1a") }];
        wire.once(N1, OneShot { then, ..OneShot::default() }, 5 * SECOND).await.unwrap();
        wire.store(&[row("t1d")], 9000, None).await;

        let files = back_up(wire, &first).await;
        let keyless = DownloadRequest { cipher_info: None, ..download(&first, &files[0]) };
        assert!(restore(wire, [keyless]).await.unwrap_err().contains("encryption key"));
        restore(wire, files.iter().map(|it| download(&first, it))).await.unwrap();
        assert_eq!(sizes(wire, "t2a t2b t2c t2d").await, [Some(255), Some(255), Some(256), None]);

        let (start_key, end_key, start_version) = ("t1".into(), "t2".into(), first.end_version);
        let second = BackupRequest { start_key, end_key, start_version, ..full(wire).await };
        let files = back_up(wire, &second).await;
        assert_eq!(files.iter().map(|it| it.total_kvs).sum::<u64>(), 2);
        let ssts =
            files.iter().map(|it| (it.name.clone(), download(&second, it).sst.unwrap())).collect();
        restore(wire, [DownloadRequest { ssts, ..download(&second, &files[0]) }]).await.unwrap();
        assert_eq!(sizes(wire, "t2a t2b t2c t2d").await, [None, Some(255), Some(256), Some(9000)]);
    });
}

#[test]
fn a_folder_may_have_any_printable_name() {
    with_br(TikvApi::V1Txn, async |wire| {
        wire.store(&[row("t1a")], 1, None).await;
        let folder = wire.config.jobs_directory().join("a+b @c/100%2F#1?x=y/.größe");
        let backup = BackupRequest { storage_backend: local(&folder), ..full(wire).await };
        let files = back_up(wire, &backup).await;
        assert!(folder.join(&files[0].name).is_file());
        restore(wire, files.iter().map(|it| download(&backup, it))).await.unwrap();
        assert_eq!(sizes(wire, "t2a").await, [Some(1)]);
    });
}

#[test]
fn a_backup_gets_past_locks_and_a_dead_leader() {
    with_br(TikvApi::V2, async |wire| {
        let (committed, open) = (wire.now().await, wire.now().await);
        wire.prewrite_key(&key(0), &key(0), committed).await;
        wire.prewrite_key(&key(1), &key(0), committed).await;
        wire.commit_key(&key(0), committed).await;
        wire.prewrite_key(&key(2), &key(2), open).await;
        let storage_backend =
            Some(StorageBackend { backend: Some(Backend::Noop(kvrpcpb::Ignored {})) });
        let request = BackupRequest { storage_backend, ..full(wire).await };
        wire.world.crash(wire.locate(&key(1)).await.1, 0);
        let files = back_up(wire, &request).await;
        assert_eq!(Vec::from_iter(files.iter().map(|it| it.total_kvs)), [1, 1]);
        assert!(files[1].start_key <= key(1) && key(1) < files[1].end_key);
    });
}

#[test]
fn a_txn_backup_is_restored_file_by_file_within_the_rate_limits() {
    with_br(TikvApi::V2, async |wire| {
        wire.store(&[row("t2a")], 300, None).await;
        let (backup, start) =
            (BackupRequest { rate_limit: 500, ..full(wire).await }, tokio::time::Instant::now());
        let files = back_up(wire, &backup).await;
        let time = millis(2 * files.iter().map(|it| it.size).sum::<u64>());
        assert!(start.elapsed() >= time * 9 / 10);
        wire.store(&[row("t2a")], 1, None).await;
        for node in wire.world.ids() {
            let path = "/import_sstpb.ImportSST/SetDownloadSpeedLimit";
            wire.call::<()>(node, path, &SpeedLimit { speed_limit: 500 }).await.unwrap();
        }
        let start = tokio::time::Instant::now();
        for file in &files {
            let request = DownloadRequest {
                is_raw_kv: true,
                rewrite_rule: None,
                request_type: 0,
                ..download(&backup, file)
            };
            restore(wire, [request]).await.unwrap();
        }
        assert!(start.elapsed() >= time * 9 / 10);
        assert_eq!(sizes(wire, "t2a").await, [Some(300)]);
    });
}

#[test]
fn a_damaged_or_missing_file_is_named_and_restores_nothing() {
    with_br(TikvApi::V1Txn, async |wire| {
        wire.store(&[row("t1a")], 1, None).await;
        wire.store(&[row("t1b")], 300, None).await;
        let backup = full(wire).await;
        let files = back_up(wire, &backup).await;
        let error = async |files: &[File]| {
            restore(wire, files.iter().map(|it| download(&backup, it))).await.unwrap_err()
        };
        assert!(error(&files[1..]).await.contains("no `default` file has the value"));
        let path = wire.config.jobs_directory().join("b").join(&files[0].name);
        let mut content = std::fs::read(&path).unwrap();
        content[9] ^= 1;
        for (content, problem) in [(&content[..], "checksum"), (&content[1..], "bytes instead of")]
        {
            std::fs::write(&path, content).unwrap();
            let error = error(&files).await;
            assert!(error.contains(problem) && error.contains(&files[0].name), "{error}");
        }
        std::fs::remove_file(path).unwrap();
        assert!(error(&files).await.contains("is missing"));
        let outside = File { name: format!("../b/{}", files[1].name), ..files[1].clone() };
        assert!(error(std::slice::from_ref(&outside)).await.contains("a location must be"));
        assert_eq!(sizes(wire, "t2a t2b").await, [None, None]);
    });
}

/// Downloads a backup's file to the leader once for each prefix. Returns that node, and what to ask it next.
async fn stage(wire: &Wire, prefixes: Vec<String>) -> (NodeId, IngestRequest) {
    wire.store(&[row("t1a")], 1, None).await;
    let backup = full(wire).await;
    let mut request = download(&backup, &back_up(wire, &backup).await[0]);
    let ((leader, context), mut ssts) = (target(wire).await, Vec::new());
    let kvrpcpb::Context { region_id, region_epoch, .. } = context.clone().unwrap();
    for (number, prefix) in prefixes.into_iter().enumerate() {
        let uuid = format!("{number:016}").into();
        request.sst = Some(SstMeta { uuid, region_id, region_epoch, ..request.sst.unwrap() });
        request.rewrite_rule.as_mut().unwrap().new_key_prefix = prefix.into();
        let response: DownloadResponse =
            wire.call(leader, "/import_sstpb.ImportSST/Download", &request).await.unwrap();
        assert_eq!(response.error, None);
        ssts.extend(request.sst.clone());
    }
    (leader, IngestRequest { context, ssts })
}

#[test]
fn thousands_of_small_files_can_wait_for_their_ingestion() {
    with_br(TikvApi::V1Txn, async |wire| {
        let (leader, mut request) =
            stage(wire, (0..4100).map(|it| format!("t2{it}")).collect()).await;
        request.ssts.drain(1..4099);
        let response: IngestResponse = wire.call(leader, INGEST, &request).await.unwrap();
        assert_eq!(response.error, None);
        assert_eq!(sizes(wire, "t20a t21a t24099a").await, [Some(1), None, Some(1)]);
    });
}

#[test]
fn a_repeated_download_replaces_the_earlier_copy() {
    with_br(TikvApi::V1Txn, async |wire| {
        let (leader, all) = stage(wire, vec!["t2".to_owned(); 2]).await;
        for (meta, is_staged) in all.ssts.into_iter().zip([false, true]) {
            let request = IngestRequest { context: all.context.clone(), ssts: vec![meta] };
            let response: IngestResponse = wire.call(leader, INGEST, &request).await.unwrap();
            assert_eq!(response.error.is_none(), is_staged);
        }
    });
}

#[test]
fn a_backup_that_cannot_succeed_makes_br_give_up() {
    with_br(TikvApi::V1Txn, async |wire| {
        wire.store(&[row("t1a")], 1, Some(3_600_000)).await;
        let (files, other, valid) =
            (wire.config.jobs_directory(), tempfile::tempdir().unwrap(), full(wire).await);
        std::fs::create_dir_all(&files).unwrap();
        std::os::unix::fs::symlink(other.path(), files.join("link")).unwrap();
        let to = |path: &Path| BackupRequest { storage_backend: local(path), ..valid.clone() };
        for (request, problem) in [
            (to(other.path()), "jobs.directory"),
            // TiDB 8.5 shows only whether it has found this word.
            (to(&files.join("../b")), "PermissionDenied"),
            (to(&files.join("b/".repeat(500))), "1024 bytes"),
            (to(&files.join("a\nb")), "control characters"),
            (to(&files.join("link")), "symbolic link"),
            (BackupRequest { is_raw_kv: true, ..valid.clone() }, "raw keys"),
            (BackupRequest { cluster_id: 8, ..valid.clone() }, "cluster id"),
            (BackupRequest { end_version: u64::MAX, ..valid.clone() }, "timestamp"),
            (valid.clone(), "time to live"),
        ] {
            let all = responses(wire, wire.locate(&row("t1a")).await.1, &request).await;
            let errors = Vec::from_iter(all.into_iter().filter_map(|it| it.error));
            assert!(
                errors.len() > 10
                    && errors[0].region_error.is_none()
                    && errors[0].msg.contains(problem),
                "{problem}: {errors:?}"
            );
        }
        assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
        permissions::create_users(wire);
        wire.token.set("troupe_owner");
        for path in [BACKUP, "/import_sstpb.ImportSST/Download"] {
            assert_eq!(
                wire.call::<()>(N1, path, &()).await.unwrap_err().code(),
                Code::PermissionDenied
            );
        }
    });
}

/// `br log start` needs the status address of each live Store, and a restore that of no dead one.
#[test]
fn a_node_without_a_connection_keeps_its_status_address_until_it_dies() {
    with_br(TikvApi::V1Txn, async |wire| {
        let other = wire.world.ids().into_iter().rfind(|it| *it != N1).unwrap();
        // So it is after a greeting, until that node has something to send.
        wire.world.with_node(N1, |node| {
            let known = node.directory.load().to_list();
            let (info, stores) = known.into_iter().find(|it| it.0.id == other).unwrap();
            drop(node.directory.meet(info, stores));
        });
        let without_address = async || {
            let all: GetAllStoresResponse =
                wire.call(N1, "/pdpb.PD/GetAllStores", &()).await.unwrap();
            all.stores.iter().filter(|it| it.status_address.is_empty()).count()
        };
        assert_eq!(without_address().await, 0);
        wire.world.crash(other, 0);
        sleep(8 * SECOND).await;
        assert_eq!(without_address().await, 1);
    });
}
