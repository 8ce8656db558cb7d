//! `/v1/audit`: the latest events in the audit logs of all nodes.
use super::live::{FIRST_NODE, ask_page};
use super::{HandlerResult, json_offloaded};
use crate::gate::call::Call;
use crate::json::auth::{AuditEventOut, AuditOut};
use crate::operation::{Operation, ParamType, READ, Reply, query};
use actix_web::web;
use std::cmp::Reverse;
use troupe_actors::runtime::observe::audit::AuditKind;
use troupe_actors::runtime::observe::{Query, Report};

const MAX_EVENTS: u64 = 500;

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/audit",
    name: "audit",
    tag: "auth",
    summary: "List audit events",
    about: "Gathers the latest events from the nodes. Each node keeps more in `audit/` in its first data directory.",
    params: &[
        query("kind", ParamType::Choice(AuditKind::NAMES), "Default: `admin`."),
        query("limit", ParamType::Range(1, MAX_EVENTS), "Maximum number of events. Default: 100."),
        FIRST_NODE,
    ],
    replies: &[Reply::json::<AuditOut>(200, "The events.")],
    curl: "curl 'localhost:20180/v1/audit?kind=refusal'",
    route: || web::to(list),
    ..READ
}];

async fn list(call: Call) -> HandlerResult {
    let kind = call
        .query
        .choice("kind", AuditKind::NAMES, AuditKind::from_name)?
        .unwrap_or(AuditKind::Admin);
    let limit = call.query.number("limit", 1, MAX_EVENTS)?.map_or(100, |limit| limit as usize);
    let (mut items, mut silent) = (Vec::new(), Vec::new());
    for (node, report) in ask_page(&call, Query::Audit { kind, limit }).await? {
        match report {
            Ok(Report::Audit(events)) => {
                items.extend(events.into_iter().map(|it| AuditEventOut::new(node.id, it)))
            }
            Ok(_) | Err(_) => silent.push(node.id.get()),
        }
    }
    items.sort_by_key(|event| Reverse(event.at.0));
    items.truncate(limit);
    json_offloaded(&call, move || AuditOut { items, silent }).await
}
