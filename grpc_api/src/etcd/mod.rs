//! The part of etcd's API that clients expect at PD's address. It is meant for metadata, which each
//! node keeps in memory, and is separate from all other keys.
//!
//! | file | subject |
//! |---|---|
//! | this one | the methods |
//! | `state`, `keys` | pure: keys, leases and the log of recent changes |
//! | `draft`, `leases` | pure: what a request reads and would change |
//! | `batch` | pure: changes that commit together |
//! | `rows`, `store` | the state in transactional rows; its copy on each node |
//! | `round` | runs requests against the copy, and commits their changes |
//! | `far` | runs a call on the node that leads the rows, if that is far away |
//! | `direct` | the same without a client, for backups and the list of jobs |
//! | `foreign` | the changefeeds and log backups that other programs keep here |
//! | `watch`, `user_watch` | streams of changes: of these keys; of the users' keys |
//! | `wake` | tells watchers that there are changes |
mod batch;
mod direct;
mod draft;
mod far;
mod foreign;
mod keys;
mod leases;
mod round;
mod rows;
mod state;
mod store;
mod user_watch;
mod wake;
mod watch;

pub(crate) use direct::Direct;
pub(crate) use draft::Draft;
pub(crate) use far::serve_far_gateway;
pub(crate) use foreign::foreign_jobs;
pub(crate) use store::EtcdState;
pub(crate) use watch::{watch_one, watch_one_of};

use crate::call::Call;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::pd;
use crate::proto::etcdserverpb::*;
use prost::Message;
use tonic::Status;

/// The release of etcd whose protocol this is.
const VERSION: &str = "3.5.0";
/// etcd's default. A change of this size still fits in a Raft entry, with all that the log keeps of the
/// records that it deletes.
pub(crate) const MAX_REQUEST_BYTES: usize = 1536 << 10;
/// Every transactional Go client polls a key with this suffix.
const SAFE_POINT_KEY: &[u8] = b"/tidb/store/gcworker/saved_safe_point";

type Method<Q, R> = fn(&mut Draft<'_>, &Q) -> Result<R, Status>;

pub(crate) async fn serve(method: &str, exchange: &mut Exchange) -> Result<(), Status> {
    exchange.max_message_bytes = MAX_REQUEST_BYTES;
    match method {
        "Range" => exchange.unary(range).await,
        "Put" => exchange.unary(change(method, |draft, it| draft.put(it))).await,
        "DeleteRange" => exchange.unary(change(method, |draft, it| draft.delete(it))).await,
        "Txn" => exchange.unary(change(method, |draft, it| draft.txn(it))).await,
        "Compact" => exchange.unary(as_admin(|draft, it| draft.compact(it))).await,
        "LeaseGrant" => exchange.unary(change(method, |draft, it| draft.grant(it))).await,
        "LeaseRevoke" => exchange.unary(change(method, |draft, it| draft.revoke(it))).await,
        "LeaseKeepAlive" => exchange.each(change(method, |draft, it| Ok(draft.renew(it)))).await,
        "LeaseTimeToLive" => exchange.unary(as_admin(|draft, it| Ok(draft.time_to_live(it)))).await,
        "LeaseLeases" => {
            exchange.unary(as_admin(|draft, LeaseLeasesRequest {}| Ok(draft.leases()))).await
        }
        "Watch" => watch::serve(exchange).await,
        "MemberList" => exchange.unary(members).await,
        "Status" => exchange.unary(status).await,
        _ => Err(unimplemented()),
    }
}

pub(crate) fn as_admin<Q, R: Message>(
    work: Method<Q, R>,
) -> impl AsyncFn(&Call, Q) -> Result<R, Status> {
    async move |call, request| {
        call.client.check_admin()?;
        run_here(call, &request, work).await
    }
}

/// Like [`as_admin`], for a `method` that a far node can run too.
fn change<Q: Message, R: Message + Default>(
    method: &str,
    work: Method<Q, R>,
) -> impl AsyncFn(&Call, Q) -> Result<R, Status> {
    async move |call, request| {
        call.client.check_admin()?;
        match far::hand_over(call, method, &request).await? {
            Some(response) => Ok(response),
            None => run_here(call, &request, work).await,
        }
    }
}

async fn run_here<Q, R: Message>(
    call: &Call,
    request: &Q,
    work: Method<Q, R>,
) -> Result<R, Status> {
    call.with_meta(|draft| {
        let response = work(draft, request)?;
        call.reserve(response.encoded_len()).map(|()| response)
    })
    .await
}

async fn range(call: &Call, request: RangeRequest) -> Result<RangeResponse, Status> {
    if !request.key.ends_with(SAFE_POINT_KEY) || !request.range_end.is_empty() {
        call.client.check_admin()?;
    }
    match far::hand_over(call, "Range", &request).await? {
        Some(response) => Ok(response),
        None => call.with_meta(|draft| draft.range(&request)).await,
    }
}

async fn members(call: &Call, _: MemberListRequest) -> Result<MemberListResponse, Status> {
    let members = pd::members(call).await?.into_iter().map(|it| Member {
        id: it.member_id,
        name: it.name,
        peer_urls: it.peer_urls,
        client_urls: it.client_urls,
    });
    Ok(MemberListResponse { header: Some(call.client.etcd_header(0)), members: members.collect() })
}

async fn status(call: &Call, _: StatusRequest) -> Result<StatusResponse, Status> {
    let leader = pd::cluster(call).await?.pd_leader.get();
    call.with_meta(|draft| {
        Ok(StatusResponse {
            header: draft.header(),
            version: VERSION.to_owned(),
            db_size: draft.state.key_bytes as i64,
            leader,
        })
    })
    .await
}

#[cfg(test)]
mod tests;
