//! `/v1/leases`: groups of keys that expire together.
use super::pages::{CURSOR, LIMIT, Page};
use super::params::{ENC, KENC};
use super::{HandlerResult, json_rows, json_with, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::BytesOut;
use crate::json::reply::{Decimal, user_part};
use crate::json::txn::lease::{self, LeaseKey, LeaseKeysOut, LeaseOut, LeasesOut, RevokedOut};
use crate::json::txn::request::LeaseBody;
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, query,
    schema,
};
use crate::services::rows::ttl_ms;
use crate::services::space::Space;
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_actors::client::kv_service::Lease;
use troupe_json::cursor::{ListingParams, flags};
use troupe_types::{Code, Key, KeyRange, Timestamp};

const ID: Param = path("id", ParamType::Text, "Id of the lease.");
const LEASE: &[Reply] = &[Reply::json::<LeaseOut>(200, "The lease.")];
const WRITE_ERRORS: &[Code] =
    &[Code::LeaseNotFound, Code::LockWaitTimeout, Code::TxnOutcomeUnknown, Code::PdUnavailable];
const READ_ERRORS: &[Code] = &[Code::LeaseNotFound, Code::BadCursor, Code::PdUnavailable];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/leases",
        name: "leases_grant",
        tag: "lease",
        summary: "Grant a lease",
        about: "The lease expires `ttl` after its last keepalive. Keys written with `lease` are attached to it, \
                and are deleted when it expires or is revoked.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<LeaseBody>),
        replies: &[Reply::json::<LeaseOut>(201, "Granted.")],
        errors: &[Code::BadJson, Code::TxnOutcomeUnknown, Code::PdUnavailable],
        curl: "curl localhost:20180/v1/leases -d '{\"ttl\":\"30s\"}'",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(grant),
        ..READ
    },
    Operation {
        path: "/v1/leases",
        name: "leases_list",
        tag: "lease",
        summary: "List leases",
        about: "Lists all active leases. With `key`, each page searches `limit` leases, so it may be empty.",
        params: &[
            query(
                "key",
                ParamType::Text,
                "Only the lease that this key is attached to. You must be allowed to write the key.",
            ),
            KENC,
            LIMIT,
            CURSOR,
        ],
        replies: &[Reply::json::<LeasesOut>(200, "A page.")],
        errors: &[
            Code::BadCursor,
            Code::BadEncoding,
            Code::TooLarge,
            Code::LockWaitTimeout,
            Code::PdUnavailable,
        ],
        curl: "curl localhost:20180/v1/leases",
        data: true,
        audience: Audience::Users,
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/leases/{id}",
        name: "leases_get",
        tag: "lease",
        summary: "Get a lease",
        about: "Returns the lease's granted and remaining time to live.",
        params: &[ID],
        replies: LEASE,
        errors: READ_ERRORS,
        curl: "curl localhost:20180/v1/leases/455930112233472001",
        data: true,
        audience: Audience::Users,
        route: || web::to(get),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/leases/{id}",
        name: "leases_revoke",
        tag: "lease",
        summary: "Revoke a lease",
        about: "Revokes the lease immediately and deletes its keys. Any keys left when the request ends are \
                deleted in the background.",
        params: &[ID],
        replies: &[Reply::json::<RevokedOut>(200, "Revoked.")],
        errors: WRITE_ERRORS,
        curl: "curl -X DELETE localhost:20180/v1/leases/455930112233472001",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(revoke),
        ..READ
    },
    Operation {
        path: "/v1/leases/{id}/keys",
        name: "leases_keys",
        tag: "lease",
        summary: "List a lease's keys",
        about: "Lists the keys that would be deleted if the lease expired now.",
        params: &[ID, LIMIT, CURSOR, ENC],
        replies: &[Reply::json::<LeaseKeysOut>(200, "A page.")],
        errors: READ_ERRORS,
        curl: "curl localhost:20180/v1/leases/455930112233472001/keys",
        data: true,
        audience: Audience::Users,
        route: || web::to(keys),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/leases/{id}/keepalive",
        name: "leases_keepalive",
        tag: "lease",
        summary: "Keep a lease alive",
        about: "Resets the lease to its full time to live.",
        params: &[ID],
        replies: LEASE,
        errors: WRITE_ERRORS,
        curl: "curl -X POST localhost:20180/v1/leases/455930112233472001/keepalive",
        writes: true,
        data: true,
        audience: Audience::Users,
        route: || web::to(keepalive),
        ..READ
    },
];

fn id_of(request: &HttpRequest) -> Result<Timestamp, Problem> {
    lease::id(request.match_info().get("id").unwrap_or_default())
}

fn page_of(call: &Call, range: KeyRange) -> Result<Page, Problem> {
    Page::requested(call, ListingParams { range, flags: flags::LEASES })
}

async fn grant(call: Call, body: Body) -> HandlerResult {
    let ttl_ms = ttl_ms(&call.json::<LeaseBody>(body).await?.ttl)?;
    let lease = call.service().grant_lease(ttl_ms, &call.options()).await?;
    let mut reply = HttpResponse::Created();
    reply.insert_header((header::LOCATION, format!("/v1/leases/{}", lease.id)));
    json_with(reply, &LeaseOut::from(&lease))
}

async fn list(call: Call) -> HandlerResult {
    let page = page_of(&call, Lease::records())?;
    let (service, options) = (call.service(), call.options());
    let (leases, rest) = match call.query_key("key")? {
        None => service.leases(page.rest.clone(), page.limit, &options).await?,
        Some(key) => {
            call.check_key(&key)?;
            let (key, wanted) = (Space::Txn.key(&call, &key), (page.rest.clone(), page.limit));
            let (lease, rest) = service.lease_of_key(&key, wanted, &options).await?;
            (Vec::from_iter(lease), rest)
        }
    };
    ok(&LeasesOut {
        items: leases.iter().map(LeaseOut::from).collect(),
        next_cursor: page.next_cursor(rest),
    })
}

async fn get(request: HttpRequest, call: Call) -> HandlerResult {
    let lease = call.service().lease(id_of(&request)?, &call.options()).await?;
    ok(&LeaseOut::from(&lease))
}

async fn keepalive(request: HttpRequest, call: Call) -> HandlerResult {
    let lease = call.service().keep_lease(id_of(&request)?, &call.options()).await?;
    ok(&LeaseOut::from(&lease))
}

async fn revoke(request: HttpRequest, call: Call) -> HandlerResult {
    let id = id_of(&request)?;
    let revoked = call.service().revoke_lease(id, &call.options()).await?;
    ok(&RevokedOut { lease: Decimal(id.get()), deleted: revoked.deleted, done: revoked.is_done })
}

async fn keys(request: HttpRequest, call: Call) -> HandlerResult {
    let (id, enc) = (id_of(&request)?, call.enc()?);
    let page = page_of(&call, Lease::bindings(id))?;
    let wanted = (page.rest.clone(), page.limit);
    let (keys, rest) = call.service().lease_keys(id, wanted, &call.options()).await?;
    let next_cursor = page.next_cursor(rest);
    let item = move |key: &Key| LeaseKey { key: BytesOut::key(user_part(key), enc) };
    let show =
        move |keys: Vec<Key>| LeaseKeysOut { items: keys.iter().map(item).collect(), next_cursor };
    json_rows(&call, HttpResponse::Ok(), keys, show).await
}
