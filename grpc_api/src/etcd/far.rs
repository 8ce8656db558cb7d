//! Runs a call on the node that leads etcd's rows, if that node is far away.
//!
//! On its client's node, a change takes one long round trip to read the log and one to commit, and both
//! again whenever another node commits in between. TiDB's servers all write at the same moment, and wait
//! for only a second or two. On the leader's node, their calls take one trip and share a commit.
use super::round::Rounds;
use super::rows::key;
use super::{Draft, Method};
use crate::call::Call;
use crate::shared::Shared;
use prost::Message;
use std::sync::Arc;
use tonic::Status;
use troupe_actors::client::kv_service::EtcdJob;
use troupe_actors::client::memory::SMALL;
use troupe_types::command::SMALL_READ;
use troupe_types::txn::whole::{EtcdCall, EtcdReply};

/// Returns the far node's response, or `None` if the call must be run here.
pub(super) async fn hand_over<R: Message + Default>(
    call: &Call,
    method: &str,
    request: &impl Message,
) -> Result<Option<R>, Status> {
    let keyspace = call.view().keyspace;
    let encode = || EtcdCall {
        head: key(keyspace, "head", b""),
        keyspace,
        method: method.to_owned(),
        request: request.encode_to_vec().into(),
        is_read_only: method == "Range",
    };
    match call.service().hand_over_etcd(encode, &call.options).await? {
        EtcdReply::Response(response) => decode(&response).map(Some),
        EtcdReply::Failed { code, message } => Err(Status::new(code.into(), message)),
        EtcdReply::NotRun => Ok(None),
    }
}

/// Runs a call that another node has handed over.
pub(crate) async fn serve_far_gateway(shared: Arc<Shared>, job: Box<EtcdJob>) {
    let EtcdJob { call, options, reply } = *job;
    // The gateway has reserved no memory, and must not fail for lack of it after a commit.
    let max_bytes = if call.is_read_only { SMALL_READ } else { SMALL };
    let mut response = None;
    let mut work = |draft: &mut Draft<'_>| {
        response = run(draft, &call)?.filter(|it| it.len() as u64 <= max_bytes);
        if response.is_none() {
            draft.discard();
        }
        Ok(())
    };
    let (rounds, copy) =
        (Rounds { shared: &shared, options: &options }, shared.etcd.copy(call.keyspace));
    let _ = reply.send(match rounds.transact(&copy, &mut work).await {
        Ok(()) => response.map_or(EtcdReply::NotRun, |it| EtcdReply::Response(it.into())),
        Err(status) => {
            EtcdReply::Failed { code: status.code().into(), message: status.message().to_owned() }
        }
    });
}

/// Returns the encoded response, or `None` if only a later build hands this method over.
fn run(draft: &mut Draft<'_>, call: &EtcdCall) -> Result<Option<Vec<u8>>, Status> {
    match call.method.as_str() {
        "Range" => run_as(draft, call, |draft, it| draft.range(it)),
        "Put" => run_as(draft, call, |draft, it| draft.put(it)),
        "DeleteRange" => run_as(draft, call, |draft, it| draft.delete(it)),
        "Txn" => run_as(draft, call, |draft, it| draft.txn(it)),
        "LeaseGrant" => run_as(draft, call, |draft, it| draft.grant(it)),
        "LeaseRevoke" => run_as(draft, call, |draft, it| draft.revoke(it)),
        "LeaseKeepAlive" => run_as(draft, call, |draft, it| Ok(draft.renew(it))),
        _ => return Ok(None),
    }
    .map(Some)
}

fn run_as<Q: Message + Default, R: Message>(
    draft: &mut Draft<'_>,
    call: &EtcdCall,
    work: Method<Q, R>,
) -> Result<Vec<u8>, Status> {
    Ok(work(draft, &decode(&call.request)?)?.encode_to_vec())
}

fn decode<M: Message + Default>(encoded: &[u8]) -> Result<M, Status> {
    M::decode(encoded).map_err(|error| Status::internal(error.to_string()))
}
