//! `/v1/contention`: the keys on which requests wait and conflict most.
use super::live::{FIRST_NODE, NODES_PER_PAGE, all_nodes, ask, count};
use super::{HandlerResult, ok};
use crate::gate::call::Call;
use crate::json::bytes::{BytesOut, Enc};
use crate::json::contention::{ContendedKeyOut, ContentionOut};
use crate::json::reply::{Decimal, user_part};
use crate::operation::{Audience, Operation, ParamType, READ, Reply, query};
use actix_web::web;
use futures::future::join_all;
use std::cmp::Reverse;
use troupe_actors::runtime::observe::contention::{ContendedKey, Contention, KEYS_KEPT};
use troupe_actors::runtime::observe::{Query, Report};
use troupe_types::NodeId;
use troupe_types::access::{Level, Need};
use troupe_types::key::keyspace_of;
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
        describe(figures, *window_us, may_read)
    });
    ok(&ContentionOut { items: items.collect(), silent })
}

/// Converts figures that cover `window_us`.
fn describe(figures: &ContendedKey, window_us: u64, may_read: bool) -> ContendedKeyOut {
    let key = may_read.then_some(&figures.key);
    let per_window = |us: u64| {
        let hundredths = us.saturating_mul(100) / window_us.max(1);
        f64::from(u32::try_from(hundredths).unwrap_or(u32::MAX)) / 100.0
    };
    ContendedKeyOut {
        key: key.map(|key| BytesOut::key(user_part(key), Enc::Auto)),
        keyspace: key.and_then(|key| keyspace_of(key)),
        store: figures.store.get(),
        waiting: per_window(figures.waited_us),
        conflicts_per_second: per_window(figures.conflicts.saturating_mul(1_000_000)),
        holder: Decimal(figures.holder.get()),
    }
}
