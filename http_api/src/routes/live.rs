//! `/v1/nodes`, `/v1/requests`, `/v1/log` and `/v1/heatmap`: what the cluster is doing now.
use super::params::ENC;
use super::{HandlerResult, json_offloaded};
use crate::error::Problem;
use crate::gate::call::{Call, read_duration};
use crate::json::heat::HeatOut;
use crate::json::live::{LogLineOut, LogOut, NodesOut, RequestOut, RequestsOut};
use crate::operation::{Audience, Operation, Param, ParamType, READ, Reply, query};
use crate::services::pd;
use actix_web::web;
use futures::future::join_all;
use std::cmp::Reverse;
use std::time::Duration;
use troupe_actors::runtime::observe::log::{LINES_KEPT, Level};
use troupe_actors::runtime::observe::pulse::{MAX_ACTORS, Pulse};
use troupe_actors::runtime::observe::requests::{RECORDS_KEPT, Selection};
use troupe_actors::runtime::observe::{self, Query, Report};
use troupe_types::pd::NodeInfo;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::range_change::RegionLoad;
use troupe_types::{Code, NodeId};

/// The most nodes that one request asks.
pub(super) const NODES_PER_PAGE: usize = 32;
/// A node that takes longer counts as silent, so that it does not hold up the others' figures.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long to measure if nobody has asked for figures recently.
const FIRST_WINDOW: Duration = Duration::from_secs(1);
const METRICS: &[&str] = &["requests", "reads", "writes", "bytes"];

pub(super) const NODE: Param =
    query("node", ParamType::Number, "Id of the node to ask. Default: the one that responds.");
pub(super) const FIRST_NODE: Param = query(
    "first_node",
    ParamType::Number,
    "Ask the 32 nodes that start with this id. Default: the first 32.",
);

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/nodes",
        name: "nodes",
        tag: "node",
        summary: "Get live figures of the nodes",
        about: "Returns requests, disk syncs and the work of actors over the last five seconds. Nodes measure \
                only while somebody asks, so the first request takes a second.",
        params: &[
            FIRST_NODE,
            query(
                "actors",
                ParamType::Range(0, MAX_ACTORS as u64),
                "Maximum number of actors to list for each kind and node, up to 200. Default: 0.",
            ),
        ],
        replies: &[Reply::json::<NodesOut>(200, "The nodes.")],
        curl: "curl 'localhost:20180/v1/nodes?actors=3'",
        audience: Audience::Monitors,
        route: || web::to(nodes),
        ..READ
    },
    Operation {
        path: "/v1/requests",
        name: "requests",
        tag: "node",
        summary: "List slow, failed or traced requests",
        about: "Lists recent data requests that took longer than `http.slow-request` or got a status of 500 or \
                above. After such a request, its node traces four requests a second for a minute, and keeps the \
                traces of those that are slow too.",
        params: &[
            query("traced", ParamType::Switch, "List the other traced requests instead."),
            query(
                "limit",
                ParamType::Range(1, RECORDS_KEPT as u64),
                "Maximum number of requests, up to 100. Default: 100.",
            ),
            FIRST_NODE,
        ],
        replies: &[Reply::json::<RequestsOut>(200, "The requests.")],
        curl: "curl localhost:20180/v1/requests",
        audience: Audience::Monitors,
        route: || web::to(requests),
        ..READ
    },
    Operation {
        path: "/v1/log",
        name: "log",
        tag: "node",
        summary: "Get the end of a node's log",
        about: "A process keeps its last 500 warnings and errors, and 500 other lines, as far as `log.level` \
                lets them through.",
        params: &[
            NODE,
            query("level", ParamType::Choice(Level::NAMES), "Only lines at least this severe."),
            query(
                "limit",
                ParamType::Range(1, LINES_KEPT as u64),
                "Maximum number of lines, up to 500. Default: 100.",
            ),
        ],
        replies: &[Reply::json::<LogOut>(200, "The lines.")],
        errors: &[Code::NotFound, Code::NotReady],
        curl: "curl 'localhost:20180/v1/log?level=warn'",
        route: || web::to(log),
        ..READ
    },
    Operation {
        path: "/v1/heatmap",
        name: "heatmap",
        tag: "regions",
        summary: "Get the load on the keys over time",
        about: "The Placement Driver samples the 128 busiest Regions every ten ticks, and keeps the last 360 \
                samples until its leader changes. A response has at most 60 of them.",
        params: &[
            query("metric", ParamType::Choice(METRICS), "What to count. Default: `requests`."),
            query("last", ParamType::Duration, "How far to look back. Default: `10m`."),
            ENC,
        ],
        replies: &[Reply::json::<HeatOut>(200, "The heat map.")],
        errors: &[Code::PdUnavailable],
        curl: "curl 'localhost:20180/v1/heatmap?metric=writes&last=1h'",
        route: || web::to(heatmap),
        ..READ
    },
];

/// Returns a parameter whose range has already been checked.
pub(super) fn count(call: &Call, name: &str, default: usize) -> Result<usize, Problem> {
    let number = call.query.number(name, 0, u64::MAX)?;
    Ok(number.and_then(|number| usize::try_from(number).ok()).unwrap_or(default))
}

pub(super) async fn ask(call: &Call, node: NodeId, query: Query) -> Result<Report, String> {
    let parts = &call.state.parts;
    if node == parts.node.id {
        return tokio::select! {
            report = observe::ask(&parts.env, node, query) => report.ok_or_else(|| "the query crashed".into()),
            () = parts.env.spawner.sleep(call.deadline().since(parts.env.now())) => Err("timed out".into()),
        };
    }
    let deadline = call.deadline().min(parts.env.now().after(PATIENCE));
    call.service().inspect(node, query, deadline).await.map_err(|error| error.to_string())
}

/// Returns all nodes by id, including this one even if PD has not listed it yet.
pub(super) fn all_nodes(call: &Call) -> Vec<NodeInfo> {
    let (mut nodes, own) = (call.service().nodes(), &call.state.parts.node);
    if let Err(at) = nodes.binary_search_by_key(&own.id, |node| node.id) {
        nodes.insert(at, own.clone());
    }
    nodes
}

/// Asks the node that the parameter `node` names.
pub(super) async fn ask_one(call: &Call, query: Query) -> Result<(NodeId, Report), Problem> {
    let node = call.query.number("node", 0, u64::MAX)?.map_or(call.state.parts.node.id, NodeId);
    if all_nodes(call).iter().all(|known| known.id != node) {
        return Err(Problem::new(Code::NotFound, format!("there is no node {node}")));
    }
    let silent = |why| Problem::new(Code::NotReady, format!("node {node} did not respond: {why}"));
    Ok((node, ask(call, node, query).await.map_err(silent)?))
}

/// Asks the nodes on the requested page.
pub(super) async fn ask_page(
    call: &Call,
    query: Query,
) -> Result<Vec<(NodeInfo, Result<Report, String>)>, Problem> {
    let first = NodeId(call.query.number("first_node", 0, u64::MAX)?.unwrap_or(0));
    let page = all_nodes(call).into_iter().filter(|node| node.id >= first).take(NODES_PER_PAGE);
    let ask = async |node: NodeInfo| {
        let report = ask(call, node.id, query.clone()).await;
        (node, report)
    };
    Ok(join_all(page.map(ask)).await)
}

pub(super) async fn nodes(call: Call) -> HandlerResult {
    let query = Query::Pulse { actors: count(&call, "actors", 0)? };
    let mut answers = ask_page(&call, query.clone()).await?;
    let is_new = |report: &_| matches!(report, Ok(Report::Pulse(pulse)) if pulse.window_us == 0);
    if answers.iter().any(|(_, report)| is_new(report)) {
        call.state.parts.env.spawner.sleep(FIRST_WINDOW).await;
        answers = ask_page(&call, query).await?;
    }
    let pulse = |report| -> Result<Pulse, String> {
        let Report::Pulse(pulse) = report else { return Err("unexpected reply".to_owned()) };
        Ok(*pulse)
    };
    let answers =
        answers.into_iter().map(|(node, report)| (node, report.and_then(pulse))).collect();
    let total = all_nodes(&call).len();
    json_offloaded(&call, move || NodesOut::new(answers, total)).await
}

pub(super) async fn requests(call: Call) -> HandlerResult {
    let selection = if call.query.switch("traced")? { Selection::Traced } else { Selection::Slow };
    let (mut items, mut silent) = (Vec::new(), Vec::new());
    for (NodeInfo { id, .. }, report) in ask_page(&call, Query::Requests(selection)).await? {
        match report {
            Ok(Report::Requests(all)) => {
                items.extend(all.into_iter().map(|it| RequestOut::new(id, it)))
            }
            Ok(_) | Err(_) => silent.push(id.get()),
        }
    }
    items.sort_by_key(|request| Reverse(request.at.0));
    items.truncate(count(&call, "limit", RECORDS_KEPT)?);
    json_offloaded(&call, move || RequestsOut { items, silent }).await
}

pub(super) async fn log(call: Call) -> HandlerResult {
    let level = call.query.choice("level", Level::NAMES, Level::from_name)?.unwrap_or(Level::Debug);
    let query = Query::Log { level, limit: count(&call, "limit", 100)? };
    let (node, Report::Log(lines)) = ask_one(&call, query).await? else {
        return Err(Problem::internal("unexpected reply from a node"));
    };
    let items = lines.into_iter().map(LogLineOut::from).collect();
    json_offloaded(&call, move || LogOut { node: node.get(), items }).await
}

pub(super) async fn heatmap(call: Call) -> HandlerResult {
    let metric: fn(&RegionLoad) -> u64 = match call.query.get("metric") {
        Some("reads") => |load| load.reads,
        Some("writes") => |load| load.writes,
        Some("bytes") => |load| load.bytes,
        _ => |load| load.reads.saturating_add(load.writes),
    };
    let period = read_duration("last", call.query.get("last").unwrap_or("10m"))?;
    let enc = call.enc()?.or_auto();
    let ScheduleReply::Heat(columns) =
        pd::schedule(&call, ScheduleRequest::Heat { period }).await?
    else {
        return Err(pd::other());
    };
    json_offloaded(&call, move || HeatOut::new(&columns, metric, enc)).await
}
