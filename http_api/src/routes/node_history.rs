//! `/v1/nodes/history`: the figures of the last 24 hours.
use super::live::{FIRST_NODE, NODES_PER_PAGE, all_nodes, ask};
use super::{HandlerResult, json_offloaded};
use crate::error::Problem;
use crate::gate::call::{Call, read_duration};
use crate::json::node_history::{Absence, NodesHistoryOut};
use crate::operation::{Audience, Operation, ParamType, READ, Reply, query};
use actix_web::web;
use futures::future::join_all;
use troupe_actors::runtime::observe::history::{Grid, KEPT_FOR, NodeHistory};
use troupe_actors::runtime::observe::{Query, Report};
use troupe_types::pd::NodeInfo;
use troupe_types::version::Feature;
use troupe_types::{Code, NodeId, UnixMillis};

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/nodes/history",
    name: "nodes_history",
    tag: "node",
    summary: "Get the nodes' figures over time",
    about: "Returns requests, disk syncs, CPU and memory as series of up to 240 points. A node samples them every \
            five seconds, keeps that detail for an hour, and keeps periods of two minutes for a day. It forgets them \
            when it restarts.",
    params: &[
        query("last", ParamType::Duration, "How far to look back, up to `24h`. Default: `15m`."),
        query("node", ParamType::Number, "Id of the only node to ask. Default: all."),
        FIRST_NODE,
    ],
    replies: &[Reply::json::<NodesHistoryOut>(200, "The series.")],
    errors: &[Code::NotFound],
    curl: "curl 'localhost:20180/v1/nodes/history?last=1h'",
    audience: Audience::Monitors,
    route: || web::to(history),
    ..READ
}];

async fn history_of(call: &Call, node: &NodeInfo, grid: Grid) -> Result<NodeHistory, Absence> {
    if node.id != call.state.parts.node.id && !node.supports().allows(Feature::NodeHistory) {
        return Err(Absence::TooOld { release: node.release().to_owned() });
    }
    match ask(call, node.id, Query::History(grid)).await.map_err(Absence::Silent)? {
        Report::History(history) => Ok(*history),
        _ => Err(Absence::Silent("unexpected reply".to_owned())),
    }
}

pub(super) async fn history(call: Call) -> HandlerResult {
    let last = read_duration("last", call.query.get("last").unwrap_or("15m"))?;
    if last > KEPT_FOR {
        return Err(Problem::bad_parameter("last", "`last` must be at most 24h"));
    }
    let only = call.query.number("node", 0, u64::MAX)?.map(NodeId);
    let first = NodeId(call.query.number("first_node", 0, u64::MAX)?.unwrap_or(0));
    let mut nodes = all_nodes(&call);
    let total = nodes.len();
    nodes.retain(|node| only.map_or(node.id >= first, |only| node.id == only));
    nodes.truncate(NODES_PER_PAGE);
    if let Some(node) = only.filter(|_| nodes.is_empty()) {
        return Err(Problem::new(Code::NotFound, format!("there is no node {node}")));
    }
    let now = call.state.parts.env.clock.unix();
    let grid = Grid::new(now, last);
    let answer = async |node: &NodeInfo| (node.id, history_of(&call, node, grid).await);
    let answers = join_all(nodes.iter().map(answer)).await;
    let start = UnixMillis(now.get().saturating_sub(grid.age_ms));
    json_offloaded(&call, move || NodesHistoryOut::new(start, grid, &answers, total)).await
}
