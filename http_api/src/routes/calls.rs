//! `/v1/requests/txn`: the slow calls of TiKV's clients, by transaction.
use super::live::{all_nodes, ask, count};
use super::{HandlerResult, json_offloaded, path_id};
use crate::gate::call::Call;
use crate::json::calls::TxnCallsOut;
use crate::operation::{Audience, Operation, Param, ParamType, READ, Reply, path, query};
use actix_web::{HttpRequest, web};
use futures::future::join_all;
use troupe_actors::runtime::observe::calls::CALLS_SHOWN;
use troupe_actors::runtime::observe::{Query, Report};
use troupe_types::pd::NodeInfo;
use troupe_types::version::Feature;
use troupe_types::{Code, Timestamp};

const LIMIT: Param = query(
    "limit",
    ParamType::Range(1, CALLS_SHOWN as u64),
    "Maximum number of calls in each list, up to 100. Default: 100.",
);

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/requests/txn",
        name: "txn_calls_recent",
        tag: "node",
        summary: "List the slow calls of all transactions",
        about: "Lists the latest calls of TiDB and other TiKV clients that belong to a transaction, and that took \
                longer than `http.slow-request` or failed.",
        params: &[LIMIT],
        replies: &[Reply::json::<TxnCallsOut>(200, "The calls.")],
        curl: "curl localhost:20180/v1/requests/txn",
        audience: Audience::Monitors,
        route: || web::to(async |call: Call| find(call, None).await),
        ..READ
    },
    Operation {
        path: "/v1/requests/txn/{start_ts}",
        name: "txn_calls",
        tag: "node",
        summary: "List the slow calls of one transaction",
        about: "Asks all nodes for the calls of a TiKV client's transaction that were slow, failed, or met a lock or \
                a conflict, and for the calls that its own locks held up. Once a transaction has held up another, \
                its further writes at that node are listed too.",
        params: &[
            path(
                "start_ts",
                ParamType::Number,
                "Its start timestamp: `Txn_start_ts` in TiDB's slow log.",
            ),
            LIMIT,
        ],
        replies: &[Reply::json::<TxnCallsOut>(200, "The calls, if the nodes still have any.")],
        errors: &[Code::NotFound],
        curl: "curl localhost:20180/v1/requests/txn/471519283145277441",
        audience: Audience::Monitors,
        route: || web::to(one),
        ..READ
    },
];

async fn one(request: HttpRequest, call: Call) -> HandlerResult {
    let txn = Timestamp(path_id(&request, "start_ts", Code::NotFound)?);
    find(call, Some(txn)).await
}

async fn find(call: Call, txn: Option<Timestamp>) -> HandlerResult {
    let (limit, own) = (count(&call, "limit", CALLS_SHOWN)?, call.state.parts.node.id);
    let fetch = async |node: NodeInfo| {
        if (node.id == own || node.supports().allows(Feature::TxnCalls))
            && let Ok(Report::Calls(calls)) = ask(&call, node.id, Query::Calls(txn)).await
        {
            return (node.id, Some(calls));
        }
        (node.id, None)
    };
    let answers = join_all(all_nodes(&call).into_iter().map(fetch)).await;
    let shows_keys = call.caller().is_admin();
    json_offloaded(&call, move || TxnCallsOut::new(txn, answers, limit, shows_keys)).await
}
