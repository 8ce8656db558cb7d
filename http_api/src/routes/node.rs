//! `/v1/actors` and `/v1/clocks`: the actors on this node, and its view of the time.
use super::live::{NODE, ask_one};
use super::{HandlerResult, json_offloaded, ok, path_id};
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::clock::ClocksOut;
use crate::json::node::{ActorDetail, ActorsOut, RestartOut, RestartsOut};
use crate::operation::{Audience, Operation, ParamType, READ, Reply, path, query};
use actix_web::{HttpRequest, web};
use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use troupe_actors::runtime::observe::pulse::ActorPulse;
use troupe_actors::runtime::observe::{Query, Report};
use troupe_actors::runtime::registry::{ActorEntry, ActorState};
use troupe_types::Code;

const LIMIT_DEFAULT: u64 = 200;
const LIMIT_MAX: u64 = 10_000;
const STATES: &[&str] = &["starting", "running", "asleep", "backing_off", "quarantined", "stopped"];
const ORDERS: &[&str] = &["depth", "restarts", "handled", "max_wait"];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/actors",
        name: "actors",
        tag: "node",
        summary: "List actors",
        about: "Lists the actors on this node, with their state and mailbox statistics. Idle replicas are \
                `asleep`; sorting considers only the `limit` of them with the lowest ids.",
        params: &[
            query("kind", ParamType::Text, "Only actors of this kind, e.g. `region_peer`."),
            query("state", ParamType::Choice(STATES), "Only actors in this state."),
            query(
                "sort",
                ParamType::Choice(ORDERS),
                "Sort by this statistic, largest first. Default: by id.",
            ),
            query(
                "limit",
                ParamType::Range(1, 10_000),
                "Maximum number of actors, up to 10000. Default: 200.",
            ),
        ],
        replies: &[Reply::json::<ActorsOut>(200, "The actors.")],
        curl: "curl 'localhost:20180/v1/actors?sort=depth&limit=10'",
        audience: Audience::Monitors,
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/actors/restarts",
        name: "actor_restarts",
        tag: "node",
        summary: "List actor crashes",
        about: "Lists recent crashes on this node, with their panic messages.",
        replies: &[Reply::json::<RestartsOut>(200, "The crashes, newest last.")],
        curl: "curl localhost:20180/v1/actors/restarts",
        audience: Audience::Monitors,
        route: || web::to(restarts),
        ..READ
    },
    Operation {
        path: "/v1/actors/{id}",
        name: "actor",
        tag: "node",
        summary: "Get an actor",
        about: "Returns the actor and its most recent inputs.",
        params: &[path("id", ParamType::Number, "Id of the actor on its node."), NODE],
        replies: &[Reply::json::<ActorDetail>(200, "The actor.")],
        errors: &[Code::NotFound, Code::NotReady],
        curl: "curl localhost:20180/v1/actors/1",
        audience: Audience::Monitors,
        route: || web::to(one),
        ..READ
    },
    Operation {
        path: "/v1/clocks",
        name: "clocks",
        tag: "node",
        summary: "Compare clocks",
        about: "Shows the cluster's time, and how far the wall clocks of this node and up to seven others are \
                from it. Works without the Placement Driver.",
        replies: &[Reply::json::<ClocksOut>(200, "The clocks.")],
        curl: "curl localhost:20180/v1/clocks",
        audience: Audience::Monitors,
        route: || web::to(clocks),
        ..READ
    },
];

async fn clocks(call: Call) -> HandlerResult {
    ok(&ClocksOut::new(call.state.parts.node.id, &*call.state.parts.env.clock))
}

async fn list(call: Call) -> HandlerResult {
    let kind = call.query.get("kind").map(str::to_owned);
    let state = call.query.choice("state", STATES, |name| {
        Some(name).filter(|n| STATES.contains(n)).map(str::to_owned)
    })?;
    let sort = call.query.choice("sort", ORDERS, order)?;
    let limit = call.query.number("limit", 1, LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let (registry, node) = (call.state.parts.env.registry.clone(), call.state.parts.node.id.get());
    let look = move || {
        let is_kind = |it: &str| kind.as_ref().is_none_or(|kind| it == kind);
        let is_state = |it: ActorState| state.as_ref().is_none_or(|state| it.as_str() == state);
        let mut all = registry.list(limit);
        all.retain(|actor| is_kind(actor.kind) && is_state(actor.state()));
        let kinds = registry.totals().into_iter();
        let kinds = kinds.filter(|(kind, _)| is_kind(kind) && is_state(ActorState::Asleep));
        let unlisted: usize = kinds
            .map(|(_, it)| usize::try_from(it.asleep).unwrap_or(usize::MAX).saturating_sub(limit))
            .sum();
        if let Some(sort_key) = sort {
            // The statistics can change during the sort, so read each one only once.
            all.sort_by_cached_key(|actor| Reverse(sort_key(actor)));
        }
        let items = all.iter().take(limit).map(|actor| ActorPulse::from(&**actor).into()).collect();
        ActorsOut { node, items, total: all.len() + unlisted }
    };
    json_offloaded(&call, look).await
}

/// Returns the sort key called `name`.
fn order(name: &str) -> Option<fn(&ActorEntry) -> u64> {
    match name {
        "depth" => Some(|actor| actor.depth.load(Ordering::Relaxed) as u64),
        "restarts" => Some(ActorEntry::restarts),
        "handled" => Some(|actor| actor.handled.load(Ordering::Relaxed)),
        "max_wait" => Some(|actor| actor.max_wait_us.load(Ordering::Relaxed)),
        _ => None,
    }
}

async fn one(request: HttpRequest, call: Call) -> HandlerResult {
    show(call, path_id(&request, "id", Code::NotFound)?).await
}

pub(super) async fn show(call: Call, id: u64) -> HandlerResult {
    let (node, Report::Actor(Some(found))) = ask_one(&call, Query::Actor(id)).await? else {
        return Err(Problem::new(Code::NotFound, format!("there is no actor {id} on that node")));
    };
    let (actor, recording) = *found;
    ok(&ActorDetail { node: node.get(), actor: actor.into(), recording })
}

async fn restarts(call: Call) -> HandlerResult {
    let all = call.state.parts.env.registry.restarts();
    ok(&RestartsOut { items: all.iter().map(RestartOut::from).collect() })
}
