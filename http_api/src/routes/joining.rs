//! `/v1/join-tokens` and `/v1/join`: how a new node gets its certificate.
use super::auth::{created_secret, expiry};
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::audit;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::joining::{JoinBody, JoinToken, JoinTokenBody, JoinTokenOut, JoinedOut};
use crate::json::txn::when::WallTime;
use crate::limits::MAX_JOINS;
use crate::operation::{Audience, BodyKind, Content, Operation, READ, Reply, Verb, schema};
use crate::services::pd;
use actix_web::{HttpRequest, HttpResponse, web};
use std::time::Duration;
use troupe_actors::transport::tls::{authority, secrets};
use troupe_types::pd::access::{AccessReply, AccessRequest};
use troupe_types::pd::{MAX_STORES_PER_NODE, NodeInfo};
use troupe_types::{Code, NodeId};

const MAX_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

const CHANGE: Operation =
    Operation { verb: Verb::Post, path: "/v1/join-tokens", tag: "auth", writes: true, ..READ };

pub const OPERATIONS: &[Operation] = &[
    Operation {
        name: "join_token_create",
        summary: "Create a join token",
        about: "The token admits one node: `troupe start --join HOST --token TOKEN`. The cluster needs its own \
                certificate authority, from `troupe init`.",
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<JoinTokenBody>),
        replies: &[Reply::json::<JoinTokenOut>(201, "The token.")],
        errors: &[Code::BadJson, Code::OperatorConflict, Code::PdUnavailable],
        curl: "curl localhost:20180/v1/join-tokens -d '{\"ttl\":\"10m\"}'",
        route: || web::to(create),
        ..CHANGE
    },
    Operation {
        verb: Verb::Delete,
        name: "join_tokens_revoke",
        summary: "Revoke all join tokens",
        about: "Nodes that have already joined are not affected.",
        replies: &[Reply { status: 204, about: "Revoked.", content: Content::Nothing }],
        errors: &[Code::PdUnavailable],
        curl: "curl -X DELETE localhost:20180/v1/join-tokens",
        route: || web::to(revoke),
        ..CHANGE
    },
    Operation {
        path: "/v1/join",
        name: "join",
        summary: "Admit a node",
        about: "`troupe start --token` sends this request to exchange a join token for a certificate. Safe to retry.",
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<JoinBody>),
        replies: &[Reply::json::<JoinedOut>(200, "The node's certificate.")],
        errors: &[Code::BadJson, Code::StoreNotFound, Code::OperatorConflict, Code::PdUnavailable],
        curl: "curl localhost:20180/v1/join -d '{\"secret\":\"9c…\",\"public_key\":\"3059…\",\"http\":\"10.0.0.2:20180\",\
               \"grpc\":\"10.0.0.2:20160\",\"version\":\"0.1.0\",\"identities\":[\"7\"]}'",
        audience: Audience::Anyone,
        route: || web::to(join),
        ..CHANGE
    },
];

async fn create(call: Call, body: Body) -> HandlerResult {
    let ttl = call.json::<JoinTokenBody>(body).await?.ttl;
    let expires_at = expiry(&call, ttl.as_deref().unwrap_or("1h"), MAX_TTL)?;
    let secret = secrets::new_secret("");
    let token = secrets::digest(secret.as_bytes());
    call.note_for_audit(&format!("join token {}", token.id()));
    let author = call.context.credential.author();
    let AccessReply::Fingerprint(fingerprint) =
        pd::access(&call, AccessRequest::AddJoinToken { token, expires_at, author }).await?
    else {
        return Err(pd::other());
    };
    let (token, join) =
        (JoinToken { fingerprint, secret }.reveal(), call.state.parts.node.http_address.clone());
    created_secret(&JoinTokenOut { token, join, expires_at: WallTime(expires_at) })
}

async fn revoke(call: Call) -> HandlerResult {
    pd::access(&call, AccessRequest::RevokeJoinTokens).await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn join(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let JoinBody { secret, public_key, http, grpc, version, identities } = call.json(body).await?;
    let key = hex::decode(public_key)
        .ok()
        .and_then(|key| authority::node_key(key.into(), &[&http, &grpc]));
    let invalid = || {
        Problem::bad_parameter(
            "public_key",
            "no certificate can be issued for this key and these addresses",
        )
    };
    let key = key.ok_or_else(invalid)?;
    let identities = identities.iter().map(|it| it.parse().ok()).collect::<Option<Vec<u64>>>();
    let identities =
        identities.filter(|all| all.len() <= MAX_STORES_PER_NODE).ok_or_else(|| {
            Problem::bad_parameter(
                "identities",
                format!("`identities` must be at most {MAX_STORES_PER_NODE} decimal numbers"),
            )
        })?;
    let token = secrets::digest(secret.as_bytes());
    let how = format!("at {grpc}, with join token {} and key {}", token.id(), key.digest.id());
    let node = NodeInfo { id: NodeId(0), grpc_address: grpc, http_address: http, version };
    let busy = |_| call.state.admission.refuse("requests to join", MAX_JOINS as u64);
    let _turn = call.state.joins.try_acquire().map_err(busy)?;
    let reply = pd::access(&call, AccessRequest::Enrol { token, key, node, identities }).await?;
    let AccessReply::Certificate { node, chain, authority } = reply else {
        return Err(pd::other());
    };
    audit::change(&call.state, &request, &call.context, format!("admitted node {node} {how}"));
    ok(&JoinedOut { node: node.get(), certificate: chain, authority })
}
