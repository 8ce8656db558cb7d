//! Backups of raw keys, with the requests of BR and TiKV-BR.
use super::*;
use kvrpcpb::ApiVersion;
use troupe_grpc_api::proto::import_sstpb::Range;
use troupe_types::UnixMillis;
use troupe_types::command::RawChange;
use troupe_types::key::encode_ordered;

/// The last one lies beyond the end of BR's ranges.
const NAMES: [&[u8]; 3] = [b"\xf0a", b"\xf0b", &[0xff; 11]];

async fn write(wire: &Wire, names: &[&[u8]], change: RawChange) {
    let changes = names.iter().map(|it| (raw_key(0, it), change.clone())).collect();
    let outcome = wire.service(N1).raw_write(changes, &wire.options(N1, 5 * SECOND)).await;
    assert_eq!(outcome.failed, []);
}

/// Returns the expiry of each row that exists.
async fn expiries(wire: &Wire) -> Vec<Option<Option<UnixMillis>>> {
    let read = async |name| {
        let options = wire.options(N1, 5 * SECOND);
        let row = wire.service(N1).raw_get(raw_key(0, name), &options).await.unwrap().0;
        row.inspect(|it| assert_eq!(it.value, "value")).map(|it| it.expires_at)
    };
    futures::future::join_all(NAMES.map(read)).await
}

async fn raw(wire: &Wire, version: ApiVersion) -> BackupRequest {
    let dst_api_version = version.into();
    BackupRequest { is_raw_kv: true, end_version: 0, dst_api_version, ..full(wire).await }
}

/// Restores the part of `files` from `start` on. `tail` is added to the Region's id.
async fn restore(
    wire: &Wire,
    (backup, files): (&BackupRequest, &[File]),
    (start, end, tail): (Bytes, Bytes, u64),
) -> Result<(), Status> {
    let (leader, context) = wire.route(&raw_key(0, NAMES[0])).await;
    let mut context = kvrpcpb::Context { api_version: 0, ..context.unwrap() };
    context.region_id += tail;
    let [file] = files else { panic!("{files:?}") };
    let mut request = DownloadRequest {
        is_raw_kv: true,
        rewrite_rule: None,
        request_type: DownloadRequestType::Legacy.into(),
        ..download(backup, file)
    };
    let meta = request.sst.as_mut().unwrap();
    (meta.region_id, meta.region_epoch) = (context.region_id, context.region_epoch);
    (meta.range, meta.api_version) = (Some(Range { start, end }), backup.dst_api_version);
    let response: DownloadResponse =
        wire.call(leader, "/import_sstpb.ImportSST/Download", &request).await?;
    assert_eq!((response.error, response.is_empty), (None, false));
    let request = IngestRequest { context: Some(context), ssts: Vec::from_iter(request.sst) };
    assert_eq!(wire.call::<IngestResponse>(leader, INGEST, &request).await?.error, None);
    Ok(())
}

#[test]
fn raw_keys_of_api_v1_are_restored_within_a_range() {
    with_br(TikvApi::V1Raw, async |wire| {
        write(wire, &NAMES, RawChange::Put { value: "value".into(), expires_at: None }).await;
        for version in [ApiVersion::V1, ApiVersion::V1ttl] {
            let request = BackupRequest { start_key: NAMES[0].into(), ..raw(wire, version).await };
            let files = back_up(wire, &request).await;
            assert_eq!((files[0].total_kvs, files[0].total_bytes), (3, 30));
            write(wire, &NAMES, RawChange::Delete).await;
            let tail = Bytes::from(vec![0xff; 9]);
            restore(wire, (&request, &files), (NAMES[1].into(), tail.clone(), 0)).await.unwrap();
            assert_eq!(expiries(wire).await, [None, Some(None), None]);
            restore(wire, (&request, &files), (tail.clone(), vec![0xff; 10].into(), 1 << 62))
                .await
                .unwrap();
            restore(wire, (&request, &files), (Bytes::new(), tail, 0)).await.unwrap();
            assert_eq!(expiries(wire).await, [Some(None); 3]);
        }
    });
}

#[test]
fn times_to_live_survive_a_conversion_to_api_v2_and_a_backup_there() {
    with_br(TikvApi::V2, async |wire| {
        let expires_at = Some(UnixMillis((wire.unix(N1).get() / 1000 + 3600) * 1000));
        write(wire, &NAMES, RawChange::Put { value: "value".into(), expires_at }).await;
        let all = || (encode_ordered(&raw_key(0, b"")), encode_ordered(&raw_key(1, b"")), 0);

        wire.listener.set(Some(TikvListener::V1Raw));
        let leader = wire.locate(&raw_key(0, NAMES[0])).await.1;
        let refused = responses(wire, leader, &raw(wire, ApiVersion::V1).await).await;
        assert!(format!("{:?}", refused.last()).contains("time to live"));
        let v2 = raw(wire, ApiVersion::V2).await;
        let converted = BackupRequest { start_key: NAMES[0].into(), ..v2.clone() };
        let first = back_up(wire, &converted).await;
        let (start_key, end_key) = (raw_key(0, NAMES[0]), raw_key(1, b""));
        assert_eq!((&first[0].start_key, &first[0].end_key), (&start_key, &end_key));
        let status = restore(wire, (&converted, &first), all()).await.unwrap_err();
        assert!(status.message().contains("port `v2`"), "{status}");

        wire.listener.set(None);
        let second = back_up(wire, &BackupRequest { start_key, end_key, ..v2.clone() }).await;
        for files in [first, second] {
            write(wire, &NAMES, RawChange::Delete).await;
            restore(wire, (&v2, &files), all()).await.unwrap();
            assert_eq!(expiries(wire).await, [Some(expires_at); 3]);
        }
    });
}
