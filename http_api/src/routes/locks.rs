//! `/v1/locks` and `/v1/deadlocks`: the locks that transactions hold and wait for.
use super::pages::{CURSOR, LIMIT, Page};
use super::params::{END, PREFIX, QUERY_KENC, START};
use super::{HandlerResult, json_rows, ok};
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::txn::locks::{
    DeadlockOut, DeadlocksOut, EdgeOut, LockOut, LocksOut, ResolvedOut, WaitOut,
};
use crate::json::txn::request::ResolveBody;
use crate::operation::{
    Audience, BodyKind, Content, Operation, ParamType, READ, Reply, Verb, query, schema,
};
use crate::services::range::{Bounds, BoundsIn};
use crate::services::space::Space;
use crate::services::txn::moment;
use actix_web::{HttpResponse, web};
use troupe_json::cursor::{ListingParams, flags};
use troupe_types::Code;
use troupe_types::txn::LockInfo;

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/locks",
        name: "locks",
        tag: "txn",
        summary: "List locks",
        about: "Lists transaction locks in key order, including pessimistic locks that a leader holds only \
                in memory. `GET /v1/deadlocks` shows which transactions are waiting for them.",
        params: &[
            PREFIX,
            START,
            END,
            QUERY_KENC,
            query(
                "began_by",
                ParamType::Time,
                "Only locks of transactions that began at or before this time: a timestamp, an \
                 RFC 3339 time, or an age such as `-10s`.",
            ),
            LIMIT,
            CURSOR,
        ],
        replies: &[Reply::json::<LocksOut>(200, "A page.")],
        errors: &[Code::BadRange, Code::BadCursor, Code::BadEncoding, Code::TooLarge],
        curl: "curl 'localhost:20180/v1/locks?began_by=-10s'",
        data: true,
        audience: Audience::KeyAdmins,
        route: || web::to(list),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/locks/resolve",
        name: "locks_resolve",
        tag: "txn",
        summary: "Resolve locks left by finished transactions",
        about: "Commits or rolls back the locks of finished and expired transactions. Locks of live \
                transactions are kept. Requests resolve any stale lock they encounter, so this is only needed \
                for ranges that are not being read.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<ResolveBody>),
        replies: &[Reply::json::<ResolvedOut>(
            200,
            "How many locks were resolved, and how many were kept.",
        )],
        errors: &[
            Code::BadJson,
            Code::BadRange,
            Code::BadEncoding,
            Code::TooLarge,
            Code::PdUnavailable,
        ],
        curl: "curl localhost:20180/v1/locks/resolve -d '{\"began_by\":\"-10s\"}'",
        writes: true,
        data: true,
        audience: Audience::KeyAdmins,
        route: || web::to(resolve),
        ..READ
    },
    Operation {
        path: "/v1/deadlocks",
        name: "deadlocks",
        tag: "txn",
        summary: "List lock waits and deadlocks",
        about: "Lists transactions that are waiting for locks, and recent deadlocks.",
        replies: &[Reply::json::<DeadlocksOut>(200, "Lock waits and deadlocks.")],
        errors: &[Code::RegionUnavailable],
        curl: "curl localhost:20180/v1/deadlocks",
        route: || web::to(deadlocks),
        ..READ
    },
];

async fn list(call: Call) -> HandlerResult {
    let range = Bounds::from_query(&call)?.stored(&call, Space::Txn)?;
    let page = Page::requested(&call, ListingParams { range, flags: flags::LOCKS })?;
    let options = call.options();
    let text = call.query.get("began_by");
    let max_ts = moment::optional(&call, "began_by", text, &options).await?;
    let (locks, rest) =
        call.service().txn_locks(page.range(), max_ts, page.limit, &options).await?;
    let now = call.service().cluster_time();
    let next_cursor = page.next_cursor(rest);
    let show = move |locks: Vec<LockInfo>| LocksOut {
        items: locks.iter().map(|lock| LockOut::new(lock, now)).collect(),
        next_cursor,
    };
    json_rows(&call, HttpResponse::Ok(), locks, show).await
}

async fn resolve(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<ResolveBody>(body).await?;
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let range = Bounds::from_body(bounds)?.stored(&call, Space::Txn)?;
    let options = call.options();
    let max_ts = moment::optional(&call, "began_by", body.began_by.as_deref(), &options).await?;
    let done = call.service().txn_resolve_locks(range, max_ts, &options).await?;
    ok(&ResolvedOut { resolved: done.resolved, alive: done.alive })
}

pub(super) async fn deadlocks(call: Call) -> HandlerResult {
    let options = call.options();
    let known = call.service().deadlocks(&options).await?;
    let (waits, has_more_waits) = call.service().lock_waits(&options).await?;
    let show = move |(waits, (edges, recent)): (Vec<_>, (Vec<_>, Vec<_>))| DeadlocksOut {
        waits: waits.iter().map(WaitOut::from).collect(),
        has_more_waits,
        edges: edges.iter().map(EdgeOut::from).collect(),
        recent: recent.iter().map(DeadlockOut::from).collect(),
    };
    json_rows(&call, HttpResponse::Ok(), (waits, known), show).await
}
