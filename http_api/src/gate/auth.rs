//! Finds out who sends a request, applies their limits, and checks that the operation is for them.
use super::audit;
use crate::error::Problem;
use crate::limits::connection::{Connection, Phase, RequestGuard};
use crate::operation::{Audience, Operation};
use crate::state::HttpState;
use actix_web::HttpRequest;
use actix_web::http::{Version, header};
use std::sync::{Arc, Weak};
use std::time::Duration;
use troupe_actors::client::access::{Account, Caller, Credential};
use troupe_json::error::HOLD;
use troupe_types::Code;
use troupe_types::raw_value::value_hash;

/// Up to this much is added, so that requests that were refused together are not all retried together.
const HOLD_JITTER_MS: u64 = 250;

pub(super) fn credential(request: &HttpRequest, state: &HttpState) -> Credential {
    let authorization = request.headers().get(header::AUTHORIZATION).map(|it| it.as_bytes());
    let connection = Connection::of(request);
    let certificate = connection.as_ref().and_then(|it| it.certificate());
    Credential::new(authorization, certificate, state.parts.tls.is_some())
}

pub(crate) fn caller(state: &HttpState, credential: &Credential) -> Result<Caller, Problem> {
    Ok(state.parts.access.caller(credential, || state.parts.env.clock.unix())?)
}

/// Checks that the client belongs to the operation's audience.
pub(crate) fn authorize(
    state: &HttpState,
    credential: &Credential,
    operation: &Operation,
) -> Result<(), Problem> {
    if operation.audience == Audience::Anyone {
        return Ok(());
    }
    let caller = caller(state, credential)?;
    Ok(operation.audience.need().map_or(Ok(()), |need| caller.check(need))?)
}

/// Returns the current account of a long request, and moves its connection there. Otherwise, once the
/// user's limits have changed, its bytes would go to a meter that no one reads.
pub(crate) fn follow(
    state: &HttpState,
    credential: &Credential,
    connection: &Weak<Connection>,
) -> Option<Arc<Account>> {
    let Ok(Caller::User(account)) = caller(state, credential) else { return None };
    if let Some(connection) = connection.upgrade() {
        connection.billing.follow(&account);
    }
    Some(account)
}

/// Counts the request against the limits of its user, or else of its address. Returns the user.
pub(super) fn throttle(
    request: &HttpRequest,
    state: &HttpState,
    (id, credential): (u64, &Credential),
) -> Result<Option<Arc<Account>>, Problem> {
    let connection = Connection::of(request);
    let connection = connection.as_ref();
    if matches!(credential, Credential::NotRequired) {
        // A proxy may have used this connection for a request with a token.
        connection.map_or(Ok(()), |connection| connection.billing.admit(None))?;
        return Ok(None);
    }
    let address = connection.and_then(|connection| connection.client());
    let account = match caller(state, credential) {
        Ok(Caller::User(account)) => Some(account),
        Ok(Caller::Trusted) => None,
        Ok(Caller::Anonymous) | Err(_) => {
            if let Some(connection) = connection {
                connection.billing.leave_seat();
                // A browser sends one without credentials for each new URL. The request that follows refunds it.
                if state.hosts.is_preflight(request.head()) {
                    connection.note_credential(0);
                }
            }
            if address.is_none_or(|address| state.strangers.admit(address)) {
                return Ok(None);
            }
            let detail = "this address has made too many attempts without valid credentials";
            return Err(Problem::new(Code::RateLimited, detail));
        }
    };
    let tag = if let Credential::Token(digest) = credential {
        value_hash(digest.0.as_bytes()) | 1
    } else {
        2
    };
    let before = connection.map_or(0, |connection| connection.note_credential(tag));
    // Refund the attempt even if the user is over a limit, so that it cannot lock out other clients at its address.
    if before == 0
        && let Some(address) = address
    {
        state.strangers.forgive(address);
    }
    if before != tag {
        audit::sign_in(state, request, (id, credential));
    }
    match (connection, &account) {
        (Some(connection), _) => connection.billing.admit(account.as_ref())?,
        (None, Some(account)) => account.admit(state.parts.env.now())?,
        (None, None) => {}
    }
    Ok(account)
}

/// Refuses HTTP/2 to strangers and to users with limits. Call after [`throttle`].
pub(super) fn check_protocol(
    request: &HttpRequest,
    state: &HttpState,
    credential: &Credential,
) -> Result<(), Problem> {
    let is_limited = || Connection::of(request).is_some_and(|it| it.billing.is_limited());
    if request.version() != Version::HTTP_2 || !is_limited() {
        return Ok(());
    }
    Err(match caller(state, credential)? {
        Caller::User(account) => Problem::new(
            Code::Forbidden,
            format!("user {} has limits, which HTTP/2 cannot enforce; use HTTP/1.1", account.name),
        ),
        Caller::Anonymous | Caller::Trusted => Problem::new(
            Code::Unauthenticated,
            "HTTP/2 requires a token or a client certificate; send one, or use HTTP/1.1",
        ),
    })
}

/// Delays the refusal of request `id`. Meanwhile, another client may take over the connection's slot.
pub(super) async fn hold(state: &HttpState, id: u64, turn: Option<&RequestGuard>) {
    let now = state.parts.env.now();
    if let Some(turn) = turn {
        turn.enter(Phase::Sending { late: now, until: now.after(HOLD * 8) });
    }
    state.parts.env.spawner.sleep(HOLD + Duration::from_millis(id % HOLD_JITTER_MS)).await;
}
