//! The streams that bring rows and files. The first message describes the file, and the others fill it.
use super::{Content, Upload, batches, status_of};
use crate::br::Download;
use crate::exchange::input::too_slow;
use crate::exchange::{Exchange, Received};
use crate::proto::import_sstpb::*;
use crate::proto::kvrpcpb::Context;
use crate::tikv::check_api;
use crate::view::{Space, View};
use prost::Message;
use tonic::Status;
use troupe_actors::client::kv_service::CallOptions;

fn out_of_order() -> Status {
    Status::invalid_argument("the first message must have `meta`, and all others must have data")
}

async fn begin(
    exchange: &mut Exchange,
    meta: &SstMeta,
    space: Space,
) -> Result<(Upload, View, CallOptions), Status> {
    let call = exchange.client.begin(None)?;
    check_api(&call, &Context { api_version: meta.api_version, ..Default::default() }, space)?;
    let upload = Upload::begin(&call, meta, space).await.map_err(status_of)?;
    // A stream may pause, as TiDB's does for its own rate limit and for the slowest replica.
    exchange.start_stream();
    // With the call's own memory, the stream would count as a request in flight.
    let options = CallOptions { memory: exchange.client.charge(0), ..call.options.clone() };
    Ok((upload, call.view(), options))
}

async fn next<M: Message + Default>(
    exchange: &mut Exchange,
) -> Result<Option<Received<M>>, Status> {
    let client = exchange.client.clone();
    client.charge(client.received.take());
    let patience = client.shared.import.staging.lifetime;
    client.shared.env().timeout(patience, exchange.receive()).await.ok_or_else(too_slow)?
}

/// A stream that its client has cancelled can look complete, but then the response cannot be sent.
async fn confirm(
    exchange: &mut Exchange,
    meta: &SstMeta,
    response: &impl Message,
) -> Result<(), Status> {
    let sent = exchange.send(response).await;
    sent.inspect_err(|_| exchange.client.shared.import.staging.remove(meta))
}

/// Serves `Write` and `RawWrite`. Unlike TiKV, it makes one file for both column families, so a client
/// that ingests one file at a time still gets whole rows.
pub(super) async fn rows(exchange: &mut Exchange, space: Space) -> Result<(), Status> {
    let first = exchange.request::<WriteRequest>().await?.0.chunk;
    let Some(write_request::Chunk::Meta(meta)) = first else { return Err(out_of_order()) };
    let cf_name = if space == Space::Txn { "write" } else { "default" }.to_owned();
    let mut meta = SstMeta { cf_name, total_kvs: 0, total_bytes: 0, ..meta };
    let (mut upload, view, options) = begin(exchange, &meta, space).await?;
    while let Some((WriteRequest { chunk }, _memory)) = next(exchange).await? {
        let Some(write_request::Chunk::Batch(batch)) = chunk else { return Err(out_of_order()) };
        meta.total_kvs += batch.pairs.len() as u64;
        meta.total_bytes +=
            batch.pairs.iter().map(|it| (it.key.len() + it.value.len()) as u64).sum::<u64>();
        if upload.is_wanted() {
            // TiDB 8.5 gives up at once only if a row is refused here, and not at its ingestion.
            for row in batches::largest(&batch, view) {
                let service = &exchange.client.shared.parts.service;
                service.check_ingest(&[row], &options).map_err(status_of)?;
            }
            upload.append(&batches::encode(&batch, space)?).await.map_err(status_of)?;
        }
    }
    if meta.total_kvs == 0 {
        return exchange.send(&WriteResponse::default()).await;
    }
    upload.keep(Content::Batches(view)).await.map_err(status_of)?;
    confirm(exchange, &meta, &WriteResponse { metas: vec![meta.clone()] }).await
}

/// Serves `Upload`. A length or checksum of 0 is not checked.
pub(super) async fn table(exchange: &mut Exchange) -> Result<(), Status> {
    let first = exchange.request::<UploadRequest>().await?.0.chunk;
    let Some(upload_request::Chunk::Meta(meta)) = first else { return Err(out_of_order()) };
    let (mut upload, view, _) = begin(exchange, &meta, Space::Txn).await?;
    let content = Content::Table(Download::uploaded(&meta, view)?.into());
    let (mut length, mut crc) = (0, flate2::Crc::new());
    while let Some((UploadRequest { chunk }, _memory)) = next(exchange).await? {
        let Some(upload_request::Chunk::Data(data)) = chunk else { return Err(out_of_order()) };
        length += data.len() as u64;
        crc.update(&data);
        if upload.is_wanted() {
            upload.append(&data).await.map_err(status_of)?;
        }
    }
    if ![0, length].contains(&meta.length) || ![0, crc.sum()].contains(&meta.crc32) {
        return Err(Status::data_loss(format!(
            "the file has {length} bytes and CRC-32 {}, but `meta` says {} and {}; upload it again",
            crc.sum(),
            meta.length,
            meta.crc32
        )));
    }
    upload.keep(content).await.map_err(status_of)?;
    confirm(exchange, &meta, &()).await
}
