//! `/v1/problems` and `/v1/old-locks`: what needs attention.
use super::{HandlerResult, json_offloaded};
use crate::gate::call::Call;
use crate::json::Gateway;
use crate::json::problems::{FindingOut, OldLocksOut, ProblemsOut, UncheckedOut};
use crate::json::txn::when::WallTime;
use crate::operation::{Audience, Operation, READ, Reply};
use crate::services::problems;
use crate::services::problems::core::old_lock_limit;
use crate::state::survey::{Finding, Survey};
use actix_web::web;
use troupe_json::convert::Convert;
use troupe_types::Code;

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/problems",
        name: "problems",
        tag: "cluster",
        summary: "List what is wrong with the cluster",
        about: "Lists each problem with its next step. Responds within about three seconds even if the \
                Placement Driver or other nodes do not, and then says what it could not check.",
        replies: &[Reply::json::<ProblemsOut>(200, "The problems, if any.")],
        curl: "curl localhost:20180/v1/problems",
        audience: Audience::Monitors,
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/old-locks",
        name: "old_locks",
        tag: "txn",
        summary: "List the transactions that hold old locks",
        about: "Lists the transactions of all keyspaces that began over 30 seconds ago and still have locks. Unlike \
                `GET /v1/locks`, it asks each Store instead of each Region, and sees only the first 256 such \
                locks on each.",
        replies: &[Reply::json::<OldLocksOut>(200, "The transactions.")],
        errors: &[Code::NotSupported],
        curl: "curl localhost:20180/v1/old-locks",
        route: || web::to(old_locks),
        ..READ
    },
];

pub(super) async fn list(call: Call) -> HandlerResult {
    let survey = problems::current(&call.state).await;
    let is_admin = call.caller().is_admin();
    json_offloaded(&call, move || ProblemsOut::new(&survey, is_admin)).await
}

pub(super) async fn old_locks(call: Call) -> HandlerResult {
    let now = call.service().cluster_time();
    let old = call.service().old_locks(old_lock_limit(now), &call.options()).await?;
    json_offloaded(&call, move || OldLocksOut::new(&old, now)).await
}

impl Convert<(&Survey, bool), Gateway> for ProblemsOut {
    fn convert((survey, is_admin): (&Survey, bool)) -> Self {
        let item = |it: Finding| FindingOut {
            kind: it.kind.name(),
            severity: it.severity.name(),
            title: it.title,
            why: it.why,
            next_step: it.next_step,
            page: it.page.map(|page| format!("/ui/#/{page}")),
            node: it.node.map(|node| node.get()),
            store: it.store.map(|store| store.get()),
            error: it.error.filter(|_| is_admin),
        };
        let unchecked = survey.unchecked.iter().cloned();
        Self {
            checked_at: WallTime(survey.at),
            items: survey.findings.iter().cloned().map(item).collect(),
            unchecked: unchecked.map(|(what, why)| UncheckedOut { what, why }).collect(),
        }
    }
}
