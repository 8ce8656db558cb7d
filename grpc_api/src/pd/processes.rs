//! Whether the nodes' processes run, when they started, and what they may use.
use super::{VERSION, members, stores};
use crate::call::Call;
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::Status;
use troupe_actors::runtime::observe::history::{Grid, NodeHistory};
use troupe_actors::runtime::observe::{self, Query, Report};
use troupe_types::pd::{ClusterView, NodeInfo};
use troupe_types::version::Feature;
use troupe_types::{Moment, NodeId};

const MAX_AGE: Duration = Duration::from_secs(5);
/// How long a node may hold up a list of Stores.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long a node has to show that it runs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Estimates this close belong to the same start. BR takes any change for a restart.
const TOLERANCE_SECONDS: u64 = 2;
const WITHOUT_SAMPLES: Query = Query::History(Grid { age_ms: 0, step_ms: 0, points: 0 });

/// When each node last started, in Unix seconds.
#[derive(Default)]
pub(super) struct StartTimes {
    asked: Option<Moment>,
    by_node: BTreeMap<NodeId, u64>,
}

/// Returns `None` for a node that does not keep a history.
fn history(report: Report) -> Option<NodeHistory> {
    match report {
        Report::History(history) if history.uptime_ms > 0 => Some(*history),
        _ => None,
    }
}

fn own_history(call: &Call) -> Option<NodeHistory> {
    history(observe::answer(call.shared().env(), call.shared().parts.node, &WITHOUT_SAMPLES))
}

fn start_of(call: &Call, history: &NodeHistory) -> u64 {
    call.service().cluster_time().get().saturating_sub(history.uptime_ms) / 1000
}

async fn ask(call: &Call, cluster: &ClusterView, node: &NodeInfo) -> Option<(NodeId, u64)> {
    let is_running =
        cluster.stores.iter().any(|it| it.info.node == node.id && stores::is_reporting(call, it));
    let history = if node.id == call.shared().parts.node {
        own_history(call)?
    } else if is_running && node.supports().allows(Feature::NodeHistory) {
        let deadline = call.options.deadline.min(call.shared().env().now().after(PATIENCE));
        history(call.service().inspect(node.id, WITHOUT_SAMPLES, deadline).await.ok()?)?
    } else {
        return None;
    };
    Some((node.id, start_of(call, &history)))
}

async fn responds(call: &Call, node: &NodeInfo) -> bool {
    let deadline = call.options.deadline.min(call.shared().env().now().after(PROBE_TIMEOUT));
    node.id == call.shared().parts.node
        || node.supports().allows(Feature::NodeHistory)
            && call.service().inspect(node.id, WITHOUT_SAMPLES, deadline).await.is_ok()
}

/// Returns the nodes with a Store that reports to PD. A new leader of PD has no reports yet, so
/// the nodes that it has not heard from are asked.
pub(super) async fn running_nodes(call: &Call, cluster: &ClusterView) -> BTreeSet<NodeId> {
    let check = async |node: &NodeInfo| {
        let own = || cluster.stores.iter().filter(|it| it.info.node == node.id);
        let is_running = own().any(|it| stores::is_reporting(call, it))
            || own().any(|it| it.silent_ms.is_none()) && responds(call, node).await;
        is_running.then_some(node.id)
    };
    join_all(cluster.nodes.iter().map(check)).await.into_iter().flatten().collect()
}

/// Returns the nodes that have been killed, but that PD has not yet found silent.
///
/// A node that has hung up may be alive: after its greeting, it connects only if it has something to send.
pub(super) async fn killed_nodes(call: &Call, cluster: &ClusterView) -> BTreeSet<NodeId> {
    let heard = cluster.stores.iter().filter(|it| !stores::has_gone_silent(call, it));
    let heard = BTreeSet::from_iter(heard.map(|it| it.info.node));
    let check = async |node: &NodeInfo| {
        let is_suspect = heard.contains(&node.id) && call.service().has_hung_up(node.id);
        (is_suspect && !responds(call, node).await).then_some(node.id)
    };
    join_all(cluster.nodes.iter().map(check)).await.into_iter().flatten().collect()
}

/// Returns the start times that are known. A node that does not respond keeps its last one.
pub(super) async fn start_times(call: &Call, cluster: &ClusterView) -> BTreeMap<NodeId, u64> {
    let (env, mut times) = (call.shared().env(), call.shared().pd.start_times.lock().await);
    if times.asked.is_none_or(|at| env.now().since(at) >= MAX_AGE) {
        let answers = join_all(cluster.nodes.iter().map(|node| ask(call, cluster, node))).await;
        for (node, start) in answers.into_iter().flatten() {
            let known = times.by_node.entry(node).or_insert(start);
            if known.abs_diff(start) > TOLERANCE_SECONDS {
                *known = start;
            }
        }
        times.asked = Some(env.now());
    }
    times.by_node.clone()
}

pub(super) fn status(call: &Call) -> Value {
    let start = own_history(call).map(|it| start_of(call, &it));
    json!({ "version": format!("v{VERSION}"), "start_timestamp": start })
}

/// Returns the few metrics of TiKV that its tools read. Troupe's own are on the HTTP port.
pub(super) async fn metrics(call: &Call) -> Result<String, Status> {
    let history = own_history(call).ok_or_else(|| Status::unavailable("the node is starting"))?;
    // TiDB multiplies the quota by the number of Stores.
    let (node, stores) = (call.shared().parts.node, members::cluster(call).await?.stores);
    let stores = stores.iter().filter(|it| it.info.node == node).count().max(1);
    let cores = history.capacity.millicores as f64 / 1000.0 / stores as f64;
    let gauges = [
        ("tikv_server_cpu_cores_quota", "The cores of this node for each of its Stores.", cores),
        ("process_start_time_seconds", "When this node started.", start_of(call, &history) as f64),
    ];
    let lines = gauges.map(|(name, about, value)| {
        format!("# HELP {name} {about}\n# TYPE {name} gauge\n{name} {value}\n")
    });
    Ok(lines.concat())
}
