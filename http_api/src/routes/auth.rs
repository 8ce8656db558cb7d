//! `/v1/auth`: users, roles and tokens.
use super::{HandlerResult, json_offloaded, json_with, ok};
use crate::error::Problem;
use crate::gate::audit;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration};
use crate::json::Gateway;
use crate::json::auth::{
    AccessChanged, NewToken, Quota, RoleBody, RoleOut, RolesOut, TokenBody, TokensOut, UserBody,
    UsersOut, WhoamiOut,
};
use crate::json::txn::when::WallTime;
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, schema,
};
use crate::services::pd;
use crate::state::recent::Publication;
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::access::Caller;
use troupe_actors::client::access::TOKEN_PREFIX;
use troupe_actors::transport::tls::secrets;
use troupe_json::convert::Convert;
use troupe_types::access::Role;
use troupe_types::access::{Access, AccessChange, Token, User};
use troupe_types::pd::access::{AccessReply, AccessRequest};
use troupe_types::{Code, UnixMillis, to_millis};

/// How long a change waits for the other nodes to confirm it.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_TOKEN_TTL: Duration = Duration::from_secs(3650 * 24 * 3600);

const NAME: Param = path(
    "name",
    ParamType::Like("^[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}$"),
    "Name of the user or role.",
);

const LIST: Operation = Operation { tag: "auth", errors: &[Code::PdUnavailable], ..READ };
const DELETE: Operation = Operation {
    verb: Verb::Delete,
    params: &[NAME],
    replies: &[Reply::json::<AccessChanged>(200, "The change is stored.")],
    errors: &[Code::NotFound, Code::OperatorConflict, Code::PdUnavailable],
    writes: true,
    ..LIST
};
const PUT: Operation = Operation {
    verb: Verb::Put,
    body: BodyKind::SmallJson,
    errors: &[Code::BadJson, Code::NotFound, Code::OperatorConflict, Code::PdUnavailable],
    ..DELETE
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/auth/whoami",
        name: "auth_whoami",
        summary: "Show who you are",
        about: "Returns the user that the credentials belong to, with its permissions and limits.",
        replies: &[Reply::json::<WhoamiOut>(200, "The user.")],
        errors: &[],
        curl: "curl localhost:20180/v1/auth/whoami",
        audience: Audience::Users,
        route: || web::to(whoami),
        ..LIST
    },
    Operation {
        path: "/v1/auth/roles",
        name: "auth_roles",
        summary: "List roles",
        about: "The roles `admin` and `monitor` are built in.",
        replies: &[Reply::json::<RolesOut>(200, "The roles.")],
        curl: "curl localhost:20180/v1/auth/roles",
        route: || web::to(roles),
        ..LIST
    },
    Operation {
        path: "/v1/auth/roles/{name}",
        name: "auth_role_put",
        summary: "Create or replace a role",
        about: "The change also applies to imports, exports and streams in progress. Other requests that have \
                already begun run to their end.",
        takes: Content::Json(schema::<RoleBody>),
        curl: "curl -X PUT localhost:20180/v1/auth/roles/shop -d \
               '{\"grants\":[{\"space\":\"kv\",\"prefix\":\"shop/\",\"allow\":\"write\"}]}'",
        route: || web::to(put_role),
        ..PUT
    },
    Operation {
        path: "/v1/auth/roles/{name}",
        name: "auth_role_delete",
        summary: "Delete a role",
        about: "Fails while a user has the role.",
        curl: "curl -X DELETE localhost:20180/v1/auth/roles/shop",
        route: || web::to(delete_role),
        ..DELETE
    },
    Operation {
        path: "/v1/auth/users",
        name: "auth_users",
        summary: "List users",
        about: "A new cluster has one user, `admin`.",
        replies: &[Reply::json::<UsersOut>(200, "The users.")],
        curl: "curl localhost:20180/v1/auth/users",
        route: || web::to(users),
        ..LIST
    },
    Operation {
        path: "/v1/auth/users/{name}",
        name: "auth_user_put",
        summary: "Create or change a user",
        about: "The user signs in with a token, or with a certificate whose common name is the user's name.",
        takes: Content::Json(schema::<UserBody>),
        curl: "curl -X PUT localhost:20180/v1/auth/users/ann -d '{\"roles\":[\"monitor\"]}'",
        route: || web::to(put_user),
        ..PUT
    },
    Operation {
        path: "/v1/auth/users/{name}",
        name: "auth_user_delete",
        summary: "Delete a user",
        about: "Also deletes the user's tokens. The last administrator cannot be deleted.",
        curl: "curl -X DELETE localhost:20180/v1/auth/users/ann",
        route: || web::to(delete_user),
        ..DELETE
    },
    Operation {
        path: "/v1/auth/tokens",
        name: "auth_tokens",
        summary: "List tokens",
        about: "Shows each token's id and user. The tokens themselves are not stored.",
        replies: &[Reply::json::<TokensOut>(200, "The tokens.")],
        curl: "curl localhost:20180/v1/auth/tokens",
        route: || web::to(tokens),
        ..LIST
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/auth/tokens",
        name: "auth_token_create",
        summary: "Create a token",
        about: "Send the token as `Authorization: Bearer TOKEN`. It has its user's permissions.",
        params: &[],
        takes: Content::Json(schema::<TokenBody>),
        replies: &[Reply::json::<NewToken>(201, "The token.")],
        curl: "curl localhost:20180/v1/auth/tokens -d '{\"user\":\"admin\",\"ttl\":\"8h\"}'",
        route: || web::to(create_token),
        ..PUT
    },
    Operation {
        path: "/v1/auth/tokens/{id}",
        name: "auth_token_revoke",
        summary: "Revoke a token",
        about: "Also ends the imports, exports and streams that use it.",
        params: &[path("id", ParamType::Like("^[0-9a-f]{16}$"), "Id of the token.")],
        curl: "curl -X DELETE localhost:20180/v1/auth/tokens/3f9a0c1b22d4e5f6",
        route: || web::to(revoke_token),
        ..DELETE
    },
];

fn in_path(request: &HttpRequest, name: &str) -> String {
    request.match_info().get(name).unwrap_or_default().to_owned()
}

async fn access_after(call: &Call, request: AccessRequest) -> Result<Arc<Access>, Problem> {
    let AccessReply::Access(access) = pd::access(call, request).await? else {
        return Err(pd::other());
    };
    Ok(access)
}

/// Stores and publishes `change`.
async fn apply(call: &Call, change: AccessChange) -> Result<Vec<u64>, Problem> {
    let request = AccessRequest::Change(change, call.context.credential.author());
    Ok(publish(call, access_after(call, request).await?).await)
}

/// Makes sure that every node is sent `access` or a later version. Returns those that have not confirmed.
/// Concurrent changes share one publication, since each can take many megabytes.
async fn publish(call: &Call, access: Arc<Access>) -> Vec<u64> {
    let parts = &call.state.parts;
    parts.access.advance(access);
    let applied = parts.env.now();
    let mut last = call.state.publication.lock().await;
    if last.began <= applied {
        let began = parts.env.now();
        let newest = parts.access.load().expect("invariant: a version was just applied");
        let deadline = began.after(PUBLISH_TIMEOUT);
        let pending = call.service().publish_access(&newest, parts.node.id, deadline).await;
        *last = Publication { began, pending_nodes: pending.iter().map(|it| it.get()).collect() };
    }
    last.pending_nodes.clone()
}

async fn respond_to(call: &Call, change: AccessChange) -> HandlerResult {
    ok(&AccessChanged { pending_nodes: apply(call, change).await? })
}

/// PD accepts the deletion of what does not exist, as it may be a retry. A typo must not pass for one.
async fn delete(
    call: &Call,
    missing: &'static str,
    find: impl FnOnce(&Access) -> Option<AccessChange>,
) -> HandlerResult {
    let access = access_after(call, AccessRequest::Get).await?;
    let Some(change) = find(&access) else {
        // An earlier attempt may have stopped before it published the deletion.
        publish(call, access).await;
        return Err(Problem::new(Code::NotFound, missing));
    };
    respond_to(call, change).await
}

async fn whoami(call: Call) -> HandlerResult {
    let credential = call.context.credential.describe();
    let Caller::User(account) = call.caller() else {
        return ok(&WhoamiOut {
            user: None,
            credential,
            roles: Vec::new(),
            limits: Quota::default(),
        });
    };
    let roles =
        account.user.roles.iter().zip(&account.roles).map(|(name, role)| RoleOut::new(name, role));
    let (user, limits) = (Some(account.name.clone()), account.user.limits.into());
    ok(&WhoamiOut { user, credential, roles: roles.collect(), limits })
}

async fn roles(call: Call) -> HandlerResult {
    let access = access_after(&call, AccessRequest::Get).await?;
    let show = move || RolesOut {
        items: access.roles.iter().map(|(name, role)| RoleOut::new(name, role)).collect(),
    };
    json_offloaded(&call, show).await
}

async fn put_role(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let role = call.json::<RoleBody>(body).await?.read(&call)?;
    let levels: Vec<_> = role.grants.iter().map(|grant| grant.level).collect();
    call.note_for_audit(&format!("cluster: {:?}; grants: {levels:?}", role.cluster).to_lowercase());
    respond_to(&call, AccessChange::PutRole(in_path(&request, "name"), role)).await
}

async fn delete_role(request: HttpRequest, call: Call) -> HandlerResult {
    let name = in_path(&request, "name");
    let find =
        |access: &Access| access.roles.contains_key(&name).then(|| AccessChange::DeleteRole(name));
    delete(&call, "there is no role with this name", find).await
}

async fn users(call: Call) -> HandlerResult {
    let access = access_after(&call, AccessRequest::Get).await?;
    json_offloaded(&call, move || UsersOut { items: access.users.iter().map(Into::into).collect() })
        .await
}

async fn put_user(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let UserBody { roles, limits } = call.json(body).await?;
    call.note_for_audit(&format!(
        "roles: {}; limits: {}",
        roles.iter().map(|it| audit::shown(it)).collect::<Vec<_>>().join(", "),
        serde_json::json!(limits)
    ));
    let id = u64::from_ne_bytes(secrets::random());
    let user = User { id, roles: roles.into_iter().collect(), limits: limits.into() };
    respond_to(&call, AccessChange::PutUser(in_path(&request, "name"), user)).await
}

async fn delete_user(request: HttpRequest, call: Call) -> HandlerResult {
    let name = in_path(&request, "name");
    let find =
        |access: &Access| access.users.contains_key(&name).then(|| AccessChange::DeleteUser(name));
    delete(&call, "there is no user with this name", find).await
}

async fn tokens(call: Call) -> HandlerResult {
    let (access, now) =
        (access_after(&call, AccessRequest::Get).await?, call.state.parts.env.clock.unix());
    let show = move || {
        let valid = access.tokens.iter().filter(|(_, token)| !token.has_expired(now));
        TokensOut { items: valid.map(Into::into).collect() }
    };
    json_offloaded(&call, show).await
}

/// Returns the time at which a `ttl` of at most `max` ends.
pub(super) fn expiry(call: &Call, ttl: &str, max: Duration) -> Result<UnixMillis, Problem> {
    let ttl = read_duration("ttl", ttl)?;
    if ttl > max {
        return Err(Problem::bad_parameter(
            "ttl",
            format!("`ttl` must be at most {}d", max.as_secs() / (24 * 3600)),
        ));
    }
    Ok(UnixMillis(call.state.parts.env.clock.unix().get() + to_millis(ttl)))
}

/// Responds with a body that holds a secret.
pub(super) fn created_secret(body: &impl serde::Serialize) -> HandlerResult {
    let mut reply = HttpResponse::Created();
    reply.insert_header((header::CACHE_CONTROL, "no-store"));
    json_with(reply, body)
}

async fn create_token(call: Call, body: Body) -> HandlerResult {
    let TokenBody { user, ttl } = call.json(body).await?;
    let expires_at = ttl.map(|ttl| expiry(&call, &ttl, MAX_TOKEN_TTL)).transpose()?;
    let token = secrets::new_secret(TOKEN_PREFIX);
    let digest = secrets::digest(token.as_bytes());
    let id = digest.id().to_owned();
    call.note_for_audit(&format!("token {id} for user {}", audit::shown(&user)));
    let stored = Token { user, created_at: call.state.parts.env.clock.unix(), expires_at };
    let pending_nodes = apply(&call, AccessChange::AddToken(digest, stored)).await?;
    created_secret(&NewToken { token, id, expires_at: expires_at.map(WallTime), pending_nodes })
}

async fn revoke_token(request: HttpRequest, call: Call) -> HandlerResult {
    let id = in_path(&request, "id");
    let find = |access: &Access| {
        access.tokens.keys().find(|it| it.id() == id).cloned().map(AccessChange::DeleteToken)
    };
    delete(&call, "there is no token with this id", find).await
}

impl Convert<(RoleBody, &Call), Gateway> for Result<Role, Problem> {
    fn convert((body, call): (RoleBody, &Call)) -> Self {
        body.read_with(|prefix| call.check_key_size(prefix))
    }
}
