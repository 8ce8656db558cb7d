//! `troupe auth` and `troupe join-token`: each command sends one documented request and prints the response.
use crate::api::{ApiRequest, Body, Client, curl_line, path_segment};
use crate::cli::{AuthCommand, JoinTokenArgs, LimitArgs, RoleCommand, TokenCommand, UserCommand};
use crate::kv::fetch;
use reqwest::Method;
use serde_json::{Value, json};
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{Cell, Column, column, print_list, print_object, write_line};

const ROLES: &[Column] = &[
    column("ROLE", "/name", Cell::Plain),
    column("CLUSTER", "/cluster", Cell::Plain),
    column("KEYS", "/grants", Cell::Grants),
    column("LIMITS", "/limits", Cell::Pairs),
];
const USERS: &[Column] = &[
    column("USER", "/name", Cell::Plain),
    column("ROLES", "/roles", Cell::Plain),
    column("LIMITS", "/limits", Cell::Pairs),
];
const TOKENS: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("USER", "/user", Cell::Plain),
    column("CREATED", "/created_at", Cell::Plain),
    column("EXPIRES", "/expires_at", Cell::Plain),
];
const EVENTS: &[Column] = &[
    column("TIME", "/at", Cell::Plain),
    column("NODE", "/node", Cell::Plain),
    column("USER", "/user", Cell::Plain),
    column("FROM", "/from", Cell::Plain),
    column("CREDENTIAL", "/credential", Cell::Plain),
    column("REQUEST", "/request", Cell::Plain),
    column("STATUS", "/status", Cell::Plain),
    column("DETAIL", "/detail", Cell::Plain),
];

/// Runs a `troupe auth` command.
pub async fn run(client: &ClientArgs, command: &AuthCommand) -> Result<(), CliError> {
    let request = request(command)?.with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let answer = fetch(client, &request).await?;
    for (field, what) in
        [("pending_nodes", "have yet to apply the change"), ("silent", "did not respond")]
    {
        if answer[field].as_array().is_some_and(|nodes| !nodes.is_empty()) {
            eprintln!("troupe: these nodes {what}: {}", answer[field]);
        }
    }
    print(client.output, command, &answer)
}

/// Builds the request for `command`.
fn request(command: &AuthCommand) -> Result<ApiRequest, CliError> {
    let one = |method, list: &str, name: &str| {
        ApiRequest::new(method, format!("/v1/auth/{list}/{}", path_segment(name)))
    };
    Ok(match command {
        AuthCommand::Whoami => ApiRequest::get("/v1/auth/whoami"),
        AuthCommand::Role(RoleCommand::List) => ApiRequest::get("/v1/auth/roles"),
        AuthCommand::Role(RoleCommand::Set { name, read, write, admin, cluster, limits }) => {
            let levels = [("read", read), ("write", write), ("admin", admin)];
            let grants = levels
                .into_iter()
                .flat_map(|(level, all)| all.iter().map(move |it| grant(level, it)));
            let (grants, cluster) =
                (grants.collect::<Result<Vec<_>, _>>()?, cluster.as_deref().unwrap_or("none"));
            let body = json!({ "cluster": cluster, "grants": grants, "limits": limits_of(limits) });
            one(Method::PUT, "roles", name).with_body(Body::Json(body))
        }
        AuthCommand::Role(RoleCommand::Delete { name }) => one(Method::DELETE, "roles", name),
        AuthCommand::User(UserCommand::List) => ApiRequest::get("/v1/auth/users"),
        AuthCommand::User(UserCommand::Set { name, role, limits }) => {
            one(Method::PUT, "users", name)
                .with_body(Body::Json(json!({ "roles": role, "limits": limits_of(limits) })))
        }
        AuthCommand::User(UserCommand::Delete { name }) => one(Method::DELETE, "users", name),
        AuthCommand::Token(TokenCommand::List) => ApiRequest::get("/v1/auth/tokens"),
        AuthCommand::Token(TokenCommand::Create { user, ttl }) => {
            ApiRequest::post("/v1/auth/tokens", json!({ "user": user, "ttl": ttl }))
        }
        AuthCommand::Token(TokenCommand::Revoke { id }) => one(Method::DELETE, "tokens", id),
        AuthCommand::Audit { kind, limit, first_node } => ApiRequest::get("/v1/audit")
            .with_query("kind", kind)
            .with_optional("limit", *limit)
            .with_optional("first_node", *first_node),
    })
}

fn grant(level: &str, text: &str) -> Result<Value, CliError> {
    let parts = text.split_once(':').and_then(|(space, prefix)| {
        let (space, keyspace) = space.split_once('@').unwrap_or((space, "0"));
        Some((space, keyspace.parse::<u32>().ok()?, prefix))
    });
    match parts {
        Some((space @ ("kv" | "raw"), keyspace, prefix)) => {
            if prefix.ends_with('*') {
                eprintln!(
                    "troupe: --{level} {text}: a prefix is not a pattern, so the `*` matches only itself"
                );
            }
            let mut grant = json!({ "space": space, "prefix": prefix, "allow": level });
            if keyspace > 0 {
                grant["keyspace"] = keyspace.into();
            }
            Ok(grant)
        }
        Some(_) | None => Err(CliError::Usage(format!(
            "--{level} {text}: expected kv:PREFIX or raw:PREFIX; for the keyspace with id 1, write kv@1:PREFIX"
        ))),
    }
}

fn limits_of(limits: &LimitArgs) -> Value {
    json!({
        "requests_per_second": limits.requests_per_second,
        "bytes_per_second": limits.bytes_per_second.map(|size| size.bytes()),
        "connections": limits.connections,
    })
}

fn print(format: OutputFormat, command: &AuthCommand, answer: &Value) -> Result<(), CliError> {
    match command {
        AuthCommand::Role(RoleCommand::List) => print_list(format, answer, ROLES),
        AuthCommand::User(UserCommand::List) => print_list(format, answer, USERS),
        AuthCommand::Token(TokenCommand::List) => print_list(format, answer, TOKENS),
        AuthCommand::Audit { .. } => print_list(format, answer, EVENTS),
        _ if format != OutputFormat::Table => print_object(format, answer),
        AuthCommand::Whoami if answer["user"].is_null() => {
            write_line(match answer["credential"].as_str() {
                Some("none") => "no credentials are needed; everything is allowed",
                _ => "signed in with a node's certificate; everything is allowed",
            })
        }
        AuthCommand::Whoami => {
            let user = json!({ "user": answer["user"], "credential": answer["credential"], "limits": answer["limits"] });
            print_object(format, &user)?;
            print_list(format, &json!({ "items": answer["roles"] }), ROLES)
        }
        // Print only the token, so that `TROUPE_TOKEN=$(troupe auth token create ann)` works.
        AuthCommand::Token(TokenCommand::Create { .. }) => write_line(text(answer, "token")?),
        AuthCommand::Role(_) | AuthCommand::User(_) | AuthCommand::Token(_) => Ok(()),
    }
}

fn text<'a>(answer: &'a Value, field: &str) -> Result<&'a str, CliError> {
    answer[field].as_str().ok_or_else(|| CliError::BadResponse(format!("`{field}` is missing")))
}

/// Runs `troupe join-token`.
pub async fn join_token(client: &ClientArgs, args: &JoinTokenArgs) -> Result<(), CliError> {
    let request = match args.revoke_all {
        true => ApiRequest::new(Method::DELETE, "/v1/join-tokens"),
        false => ApiRequest::post("/v1/join-tokens", json!({ "ttl": args.ttl })),
    };
    let request = request.with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let reply = Client::new(client)?.send(&request).await?;
    if args.revoke_all {
        return Ok(());
    }
    let answer = reply.json()?;
    if client.output != OutputFormat::Table {
        return print_object(client.output, &answer);
    }
    eprintln!("Run this on one new machine before {}:", text(&answer, "expires_at")?);
    write_line(&format!(
        "troupe start --join {} --token {}",
        text(&answer, "join")?,
        text(&answer, "token")?
    ))
}
