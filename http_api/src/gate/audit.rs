//! Turns administration, sign-ins and refusals into events for the audit log.
use super::{RequestContext, auth, matched};
use crate::error::{Problem, status_of};
use crate::json::reply::Hex64;
use crate::limits::connection::Connection;
use crate::operation::{Audience, Operation, ParamType, Place, Verb, shown_path};
use crate::state::HttpState;
use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use regex::Regex;
use std::sync::Arc;
use troupe_actors::client::access::{Caller, Credential};
use troupe_actors::runtime::observe::audit::{AuditEvent, AuditKind, AuditLog};
use troupe_types::Code;

const MAX_DETAIL_CHARS: usize = 1000;

/// Administration in progress. It is recorded when dropped, so also if the client leaves early.
pub(super) struct Pending {
    log: Option<Arc<dyn AuditLog>>,
    event: AuditEvent,
}

impl Pending {
    pub(super) fn begin(
        state: &HttpState,
        request: &HttpRequest,
        context: &RequestContext,
        operation: &Operation,
    ) -> Option<Self> {
        let kind = match operation.audience {
            _ if operation.verb == Verb::Get => return None,
            Audience::Admins => AuditKind::Admin,
            Audience::KeyAdmins => AuditKind::KeyAdmin,
            Audience::Anyone | Audience::Users | Audience::Monitors => return None,
        };
        let log = state.parts.env.observer.audit.clone()?;
        let mut event = event(state, request, (context.id, &context.credential), kind);
        event.request = format!("{} {}", operation.verb.as_str(), named_path(operation, request));
        Some(Self { log: Some(log), event })
    }

    pub(super) fn describe(&mut self, detail: &str) {
        self.event.detail = detail.chars().take(MAX_DETAIL_CHARS).collect();
    }

    pub(super) fn discard(mut self) {
        self.log = None;
    }

    pub(super) fn end(mut self, status: StatusCode) {
        self.event.status = Some(status.as_u16());
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(log) = &self.log {
            log.record(self.event.clone());
        }
    }
}

/// Records a change to the cluster that needs no administrator's credentials.
pub(crate) fn change(
    state: &HttpState,
    request: &HttpRequest,
    context: &RequestContext,
    detail: String,
) {
    let event = event(state, request, (context.id, &context.credential), AuditKind::Admin);
    record(state, AuditEvent { detail, status: Some(200), ..event });
}

pub(super) fn sign_in(state: &HttpState, request: &HttpRequest, client: (u64, &Credential)) {
    if let Some(log) = &state.parts.env.observer.audit {
        state.sign_ins.record_once(
            event(state, request, client, AuditKind::SignIn),
            &**log,
            state.parts.env.now(),
        );
    }
}

/// Records `problem` if it is about who the client is.
pub(crate) fn refusal(
    state: &HttpState,
    request: &HttpRequest,
    client: (u64, &Credential),
    problem: &Problem,
) {
    if let Code::Unauthenticated | Code::Forbidden | Code::PrefixForbidden | Code::RateLimited =
        problem.code
    {
        let (detail, status) = (problem.to_string(), Some(status_of(problem.code).as_u16()));
        record(
            state,
            AuditEvent { detail, status, ..event(state, request, client, AuditKind::Refusal) },
        );
    }
}

fn record(state: &HttpState, event: AuditEvent) {
    if let Some(log) = &state.parts.env.observer.audit {
        log.record(event);
    }
}

fn event(
    state: &HttpState,
    request: &HttpRequest,
    (id, credential): (u64, &Credential),
    kind: AuditKind,
) -> AuditEvent {
    let user = match auth::caller(state, credential) {
        Ok(Caller::User(account)) => Some(account.name.clone()),
        Ok(Caller::Trusted | Caller::Anonymous) | Err(_) => None,
    };
    let pattern = |it: &Operation| format!("{} {}", it.verb.as_str(), shown_path(it.path));
    AuditEvent {
        at_ms: state.parts.env.clock.unix(),
        kind,
        user,
        credential: credential.describe(),
        from: Connection::of(request).and_then(|connection| connection.client()),
        request: matched(request, state).map(pattern).unwrap_or_default(),
        detail: String::new(),
        status: None,
        request_id: Hex64(id).to_string(),
        skipped: 0,
    }
}

/// Fills the operation's path with the ids and names in `request`. A part is shown only if it has the
/// declared form of one, so free text, such as a key, is hidden without its route having to ask.
fn named_path(operation: &Operation, request: &HttpRequest) -> String {
    let path = shown_path(operation.path);
    request.match_info().iter().fold(path, |path, (name, value)| {
        let param = operation.params.iter().find(|it| it.place == Place::Path && it.name == name);
        let is_name = match param.map(|it| it.holds) {
            Some(ParamType::Number | ParamType::Range(..)) => value.parse::<u64>().is_ok(),
            Some(ParamType::Like(form)) => Regex::new(form).is_ok_and(|it| it.is_match(value)),
            Some(ParamType::Choice(names)) => names.contains(&value),
            Some(_) | None => false,
        };
        path.replace(&format!("{{{name}}}"), if is_name { shown(value) } else { "…" })
    })
}

/// Hides what cannot be a name, such as a token that was pasted in its place.
pub(crate) fn shown(name: &str) -> &str {
    if name.len() <= 64 { name } else { "…" }
}
