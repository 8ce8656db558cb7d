//! `/v1/nodes/can-stop`: whether the cluster can do without a node.
use super::operators::wait_of;
use super::{HandlerResult, ok};
use crate::gate::call::Call;
use crate::json::can_stop::{CanStopOut, MissingVoterOut, StopReasonOut};
use crate::operation::{Audience, Operation, ParamType, READ, Reply, query};
use actix_web::web;
use std::time::Duration;
use troupe_actors::client::kv_service::CallOptions;
use troupe_actors::client::stop_check::{Missing, Obstacle, Outlook, StopCheck};
use troupe_types::{Code, NodeId};

/// A check may meet a leader transfer or a split. It is repeated for this long even without `wait`.
const SETTLE_WITHIN: Duration = Duration::from_secs(1);
const MIN_PAUSE: Duration = Duration::from_millis(200);

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/nodes/can-stop",
    name: "node_can_stop",
    tag: "node",
    summary: "Check whether a node can stop",
    about: "Says whether the Placement Driver, and every Region with a voter on the node, keeps a majority that is \
            up and caught up without it. It changes and reserves nothing, so stop one node at a time. The status \
            is 200 for any verdict.",
    params: &[
        query("node", ParamType::Number, "Id of the node. Default: the one that responds."),
        query("wait", ParamType::Duration, "How long to wait for the verdict `yes`, e.g. `30s`."),
    ],
    replies: &[Reply::json::<CanStopOut>(200, "The verdict and its reasons.")],
    errors: &[Code::NotFound],
    curl: "curl 'localhost:20180/v1/nodes/can-stop?node=1'",
    audience: Audience::Monitors,
    route: || web::to(can_stop),
    ..READ
}];

async fn can_stop(call: Call) -> HandlerResult {
    let node = call.query.number("node", 0, u64::MAX)?.map_or(call.state.parts.node.id, NodeId);
    let (wait, env, options) = (wait_of(&call)?, &call.state.parts.env, call.options());
    let began = env.now();
    let timeout = options.deadline.since(began);
    loop {
        let asked = env.now();
        let options = CallOptions { deadline: asked.after(timeout), ..options.clone() };
        let check = call.service().check_stop(node, &options).await?;
        let wait = if check.outlook == Outlook::Settling { wait.max(SETTLE_WITHIN) } else { wait };
        let left = began.after(wait).since(env.now());
        if check.is_safe() || left.is_zero() || *call.state.stopping.borrow() {
            return ok(&describe(node, &check));
        }
        // During an upgrade, a check of many Regions keeps PD busy.
        env.spawner.sleep((env.now().since(asked) * 2).max(MIN_PAUSE).min(left)).await;
    }
}

const MAX_REASONS: usize = 20;

/// Converts the result of a `check` of `node`.
fn describe(node: NodeId, check: &StopCheck) -> CanStopOut {
    let missing = |it: &Missing| MissingVoterOut {
        node: it.node.map(|node| node.get()),
        store: it.store.get(),
        state: it.cause.name(),
    };
    let reason = |it: &Obstacle| StopReasonOut {
        text: it.to_string(),
        placement_driver: it.is_pd(),
        regions: it.regions.count,
        first_region: it.regions.first.get(),
        missing: it.missing.iter().map(missing).collect(),
        temporary: it.outlook != Outlook::Lasting,
    };
    let verdict = match (check.is_safe(), check.obstacles.is_empty()) {
        (true, _) => "yes",
        (false, true) => "unknown",
        (false, false) => "no",
    };
    CanStopOut {
        node: node.get(),
        can_stop: check.is_safe(),
        verdict,
        reasons: check.obstacles.iter().take(MAX_REASONS).map(reason).collect(),
        unchecked: check.unknown.clone(),
    }
}
