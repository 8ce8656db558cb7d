//! The service `meta_storagepb.MetaStorage`, through which PD's client reads and watches the keys of PD's etcd.
use crate::call::{Call, Client};
use crate::etcd;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::proto::etcdserverpb;
use crate::proto::meta_storagepb::*;
use tonic::Status;

pub(crate) async fn serve(method: &str, exchange: &mut Exchange) -> Result<(), Status> {
    exchange.max_message_bytes = etcd::MAX_REQUEST_BYTES;
    match method {
        "Get" => exchange.unary(get).await,
        "Put" => exchange.unary(put).await,
        "Delete" => exchange.unary(delete).await,
        "Watch" => watch(exchange).await,
        _ => Err(unimplemented()),
    }
}

fn header(client: &Client, from: Option<etcdserverpb::ResponseHeader>) -> ResponseHeader {
    let revision = from.unwrap_or_default().revision;
    ResponseHeader { cluster_id: client.shared.parts.cluster.get(), error: None, revision }
}

async fn get(
    call: &Call,
    GetRequest { key, range_end, limit, revision }: GetRequest,
) -> Result<GetResponse, Status> {
    let request =
        etcdserverpb::RangeRequest { key, range_end, limit, revision, ..Default::default() };
    let found = etcd::as_admin(|draft, it| draft.range(it))(call, request).await?;
    Ok(GetResponse {
        header: Some(header(&call.client, found.header)),
        kvs: found.kvs,
        more: found.more,
        count: found.count,
    })
}

async fn put(
    call: &Call,
    PutRequest { key, value, lease, prev_kv }: PutRequest,
) -> Result<PutResponse, Status> {
    let request = etcdserverpb::PutRequest { key, value, lease, prev_kv, ..Default::default() };
    let done = etcd::as_admin(|draft, it| draft.put(it))(call, request).await?;
    Ok(PutResponse { header: Some(header(&call.client, done.header)), prev_kv: done.prev_kv })
}

async fn delete(
    call: &Call,
    DeleteRequest { key, range_end, prev_kv }: DeleteRequest,
) -> Result<DeleteResponse, Status> {
    let request = etcdserverpb::DeleteRangeRequest { key, range_end, prev_kv };
    let done = etcd::as_admin(|draft, it| draft.delete(it))(call, request).await?;
    Ok(DeleteResponse {
        header: Some(header(&call.client, done.header)),
        deleted: done.deleted,
        prev_kvs: done.prev_kvs,
    })
}

async fn watch(exchange: &mut Exchange) -> Result<(), Status> {
    let (WatchRequest { key, range_end, start_revision, prev_kv }, _memory) =
        exchange.request().await?;
    let wanted = etcdserverpb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        prev_kv,
        ..Default::default()
    };
    let client = exchange.client.clone();
    etcd::watch_one(exchange, wanted, |update| {
        let compacted =
            Error { r#type: ErrorType::DataCompacted.into(), message: update.cancel_reason };
        let header = ResponseHeader {
            error: update.canceled.then_some(compacted),
            ..header(&client, update.header)
        };
        WatchResponse {
            header: Some(header),
            compact_revision: update.compact_revision,
            events: update.events,
        }
    })
    .await
}
