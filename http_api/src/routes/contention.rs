//! `/v1/contention`: the keys on which requests wait and conflict most.
use super::live::{FIRST_NODE, NODES_PER_PAGE, all_nodes, ask, count};
use super::operation::{Audience, Operation, ParamType, READ, Reply, query};
use super::{HandlerResult, ok};
use crate::gate::call::Call;
use crate::json::contention::{ContendedKeyOut, ContentionOut};
use actix_web::web;
use futures::future::join_all;
use std::cmp::Reverse;
use troupe_actors::runtime::observe::contention::{Contention, KEYS_KEPT};
use troupe_actors::runtime::observe::{Query, Report};
use troupe_types::NodeId;
use troupe_types::access::{Level, Need};
use troupe_types::pd::NodeInfo;
use troupe_types::version::Feature;

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/contention",
    name: "contention",
    tag: "txn",
    summary: "List the most contended keys",
    about: "Lists the keys on which requests have waited and conflicted most in the last five to ten seconds. \
            Requests for such a key are served one at a time, oldest first. A key is named only if you may read it.",
    params: &[
        query(
            "limit",
            ParamType::Range(1, KEYS_KEPT as u64),
            "Maximum number of keys, up to 64. Default: 10.",
        ),
        FIRST_NODE,
    ],
    replies: &[Reply::json::<ContentionOut>(200, "The keys.")],
    curl: "curl localhost:20180/v1/contention",
    audience: Audience::Monitors,
    route: || web::to(list),
    ..READ
}];

pub(super) async fn list(call: Call) -> HandlerResult {
    let (limit, own) = (count(&call, "limit", 10)?, call.state.parts.node.id);
    let first = NodeId(call.query.number("first_node", 0, u64::MAX)?.unwrap_or(0));
    let fetch = async |node: NodeInfo| {
        if (node.id == own || node.supports().allows(Feature::Turns))
            && let Ok(Report::Contention(report)) = ask(&call, node.id, Query::Contention).await
        {
            return Ok(report);
        }
        Err(node.id.get())
    };
    let page = all_nodes(&call).into_iter().filter(|node| node.id >= first).take(NODES_PER_PAGE);
    let (mut found, mut silent) = (Vec::new(), Vec::new());
    for report in join_all(page.map(fetch)).await {
        match report {
            Ok(Contention { window_us, keys }) => {
                found.extend(keys.into_iter().map(|figures| (figures, window_us.max(1))));
            }
            Err(node) => silent.push(node),
        }
    }
    found.sort_by_key(|(it, window_us)| Reverse(it.score().saturating_mul(1_000_000) / window_us));
    let caller = call.caller();
    let items = found.iter().take(limit).map(|(figures, window_us)| {
        let may_read = caller.allows(Need::Key(Level::Read, &figures.key));
        ContendedKeyOut::new(figures, *window_us, may_read)
    });
    ok(&ContentionOut { items: items.collect(), silent })
}
