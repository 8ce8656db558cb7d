//! The paths of PD's and TiKV's HTTP APIs that TiDB, clients and simple tools use. They are for administrators.
use super::bundles::Bundle;
use super::keyspaces::{self, Which};
use super::records::text;
use super::regions::Lookup;
use super::reports::Report;
use super::{
    VERSION, affinity, gc, labels, members, placement, region_reports, reports, rule_groups,
    schedulers,
};
use crate::call::{Call, Client};
use crate::proto::keyspacepb::{GetAllKeyspacesRequest, KeyspaceState};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::rc::Rc;
use tonic::body::Body;
use tonic::codegen::http::{self, StatusCode, header};
use tonic::{Code, Status};
use troupe_types::StoreId;
use troupe_types::plain_json::PlainJson;

/// A request may have an entry for each of the 8,192 partitions of a table.
const MAX_BODY_BYTES: usize = 2 << 20;

pub(crate) async fn serve_http(
    client: Result<Rc<Client>, Status>,
    request: http::Request<Body>,
) -> http::Response<Body> {
    let served = async {
        let call = client?.begin(None)?;
        call.client.check_admin()?;
        check_origin(&call, &request)?;
        let body = format!("{}\n", answer(&call, request).await?);
        call.reserve(body.len()).map(|()| call.client.outgoing(body.into()))
    };
    let (status, body) = match served.await {
        Ok(body) => (StatusCode::OK, body),
        Err(error) => (status_of(error.code()), format!("{}\n", json!(error.message())).into()),
    };
    let response =
        http::Response::builder().status(status).header(header::CONTENT_TYPE, "application/json");
    response.body(Body::new(Full::new(body))).expect("invariant: the header is valid")
}

fn status_of(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Keeps web pages from reaching a local node, directly or through a name that they control.
fn check_origin(call: &Call, request: &http::Request<Body>) -> Result<(), Status> {
    let host_in = |address: &str| {
        address
            .parse::<http::uri::Authority>()
            .ok()
            .map(|it| it.host().trim_matches(['[', ']']).to_owned())
    };
    let config = &call.shared().parts.config;
    let mut names = config
        .http
        .allowed_hosts
        .iter()
        .map(String::as_str)
        .chain(["localhost", config.node.reachable_grpc()])
        .filter_map(host_in);
    let is_known = |host: String| {
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(&host))
    };
    let has_known_host = request
        .headers()
        .get(header::HOST)
        .is_none_or(|it| it.to_str().ok().and_then(host_in).is_some_and(is_known));
    if has_known_host && !request.headers().contains_key(header::ORIGIN) {
        return Ok(());
    }
    Err(Status::permission_denied("the Host or Origin is not allowed (http.allowed-hosts)"))
}

fn unescape(text: &str) -> Bytes {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).collect()
}

fn pairs(uri: &http::Uri) -> impl Iterator<Item = (&str, &str)> {
    let pairs = uri.query().unwrap_or_default().split('&').filter(|it| !it.is_empty());
    pairs.map(|it| it.split_once('=').unwrap_or((it, "")))
}

fn parameter(uri: &http::Uri, name: &str) -> Option<Bytes> {
    pairs(uri).find(|(key, _)| *key == name).map(|(_, value)| unescape(value))
}

/// Returns the values of a list's only filter. Ignoring another parameter could give a wrong list.
fn filter<'a>(uri: &'a http::Uri, name: &str) -> Result<Vec<&'a str>, Status> {
    let value = |(key, value)| {
        let other = || Status::invalid_argument(format!("this path takes only `{name}`"));
        (key == name).then_some(value).ok_or_else(other)
    };
    pairs(uri).map(value).collect()
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T, Status> {
    text.parse().map_err(|_| missing())
}

/// Returns a parameter that is a number above 0.
fn positive(uri: &http::Uri, name: &str) -> Option<u32> {
    text(&parameter(uri, name)?).parse().ok().filter(|it| *it > 0)
}

fn done((): ()) -> Value {
    json!("OK")
}

/// A method, and the segments of a path.
type Route<'a> = (&'a str, &'a [&'a str]);

async fn answer(call: &Call, request: http::Request<Body>) -> Report {
    let (http::request::Parts { method, uri, .. }, body) = request.into_parts();
    let path = Vec::from_iter(uri.path().split('/').skip(1));
    match (method.as_str(), &path[..]) {
        // A Store's status address.
        ("GET", ["status"]) => Ok(json!({ "version": VERSION })),
        ("GET", ["config"]) => Ok(reports::store_config(call)),
        ("POST", ["pd", "api", "v1", "schedulers", name]) => {
            schedulers::pause(call, name, parse(call, body).await?).await.map(done)
        }
        ("POST", ["pd", "api", "v1", "config"]) if parameter(&uri, "ttlSecond").is_some() => {
            let seconds = text(&parameter(&uri, "ttlSecond").unwrap_or_default()).parse();
            let seconds =
                seconds.map_err(|_| Status::invalid_argument("`ttlSecond` must be a number"))?;
            schedulers::configure(call, parse(call, body).await?, seconds).await.map(done)
        }
        ("POST", ["pd", "api", "v1", "config", "schedule"]) => {
            schedulers::confirm(call, parse(call, body).await?).await.map(done)
        }
        // BR goes on after this status.
        ("POST", ["pd", "api", "v1", "admin", "reset-ts"]) => Err(Status::permission_denied(
            "Troupe does not move its clock; restored rows get new timestamps",
        )),
        ("POST", ["config"] | ["pd", "api", "v1", "config"]) => Err(Status::invalid_argument(
            "Troupe has its own settings; change them with `troupe ctl config set`",
        )),
        (method, ["pd", "api", "v1", "config", "region-label", rest @ ..]) => {
            label_rules(call, (method, rest), body).await
        }
        ("GET", ["pd", "api", "v1", rest @ ..]) => report(call, rest, &uri).await,
        (method, ["pd", "api", "v1", "config", rest @ ..]) => {
            change_placement(call, (method, rest), &uri, body).await.map(done)
        }
        (method, ["pd", "api", "v2", "keyspaces", rest @ ..]) => {
            serve_keyspaces(call, (method, rest), &uri, body).await
        }
        (method, ["pd", "api", "v2", "affinity-groups", rest @ ..]) => {
            affinity_groups(call, (method, rest), &uri, body).await
        }
        _ => Err(missing()),
    }
}

async fn report(call: &Call, path: &[&str], uri: &http::Uri) -> Report {
    let key = |name| parameter(uri, name).unwrap_or_default();
    match path {
        ["status" | "version"] => Ok(json!({ "version": format!("v{VERSION}") })),
        ["config"] => reports::config(call).await,
        ["config", "cluster-version"] => Ok(VERSION.into()),
        ["config", "schedule"] => schedulers::config(call).await,
        ["config", "replicate"] => Ok(reports::config(call).await?["replication"].take()),
        ["config", rest @ ..] => {
            let (rules, groups) = (placement::rules(call).await?, rule_groups::all(call).await?);
            placement::select_rules(&rules, &groups, rest).ok_or_else(|| match rest {
                ["rule", _, _] | ["rule_group", _] => no_rule(),
                _ => missing(),
            })
        }
        ["cluster"] => {
            let view = members::cluster(call).await?;
            Ok(json!({ "id": view.cluster, "max_peer_count": view.replicas }))
        }
        ["cluster", "status"] => {
            Ok(json!({ "is_initialized": members::cluster(call).await?.bootstrapped }))
        }
        ["members"] => reports::all_members(call).await,
        ["leader"] => Ok(reports::all_members(call).await?["leader"].take()),
        ["health"] => reports::health(call).await,
        ["stores"] => reports::stores(call, &filter(uri, "state")?).await,
        ["store", id] => reports::one_store(call, number(id)?).await,
        ["regions"] | ["regions", "key"] => {
            let limit = positive(uri, "limit").map(|it| it as usize);
            region_reports::list(call, (key("key"), &key("end_key")), limit, &|_| true).await
        }
        ["regions", "replicated"] => {
            placement::progress(call, &key("startKey"), &key("endKey")).await.map(Value::from)
        }
        ["regions", "store", id] => {
            let store = StoreId(number(id)?);
            region_reports::all(call, &|it| it.region.peer_on(store).is_some()).await
        }
        ["regions", "check", "empty-region"] => {
            region_reports::all(call, &|it| it.approximate_keys == 0).await
        }
        ["region", "id", id] => region_reports::one(call, Lookup::Id(number(id)?)).await,
        ["region", "key", key] => region_reports::one(call, Lookup::Key(unescape(key))).await,
        ["stats", "region"] => {
            region_reports::totals(call, key("start_key"), &key("end_key")).await
        }
        ["hotspot", "regions", "read"] => region_reports::hot(call, |it| it.reads).await,
        ["hotspot", "regions", "write"] => region_reports::hot(call, |it| it.writes).await,
        ["min-resolved-ts"] => reports::resolved_ts(call, &text(&key("scope"))).await,
        ["schedulers"] => schedulers::list(call, &filter(uri, "status")?).await,
        ["gc", "safepoint"] => gc::report(call).await,
        ["replication_mode", "status"] => Ok(json!({ "mode": "majority" })),
        _ => Err(missing()),
    }
}

async fn change_placement(
    call: &Call,
    route: Route<'_>,
    uri: &http::Uri,
    body: Body,
) -> Result<(), Status> {
    match route {
        (method, ["placement-rule", group @ ..]) => {
            let is_partial = parameter(uri, "partial").is_some_and(|it| it == "true");
            let bundles = parse_bundles(call, (method, group), is_partial, body).await?;
            placement::set_bundles(call, bundles).await
        }
        ("POST", ["rule"]) => placement::edit(call, vec![parse(call, body).await?]).await,
        ("POST", ["rules"] | ["rules", "batch"]) => {
            placement::edit(call, parse::<Option<_>>(call, body).await?.unwrap_or_default()).await
        }
        ("DELETE", ["rule", group, id]) => {
            let edit = json!({ "action": "del", "group_id": group, "id": id });
            placement::edit(call, vec![PlainJson(edit)]).await
        }
        ("POST", ["rule_group"]) => rule_groups::set(call, parse(call, body).await?).await,
        ("DELETE", ["rule_group", id]) => rule_groups::delete(call, id).await,
        _ => Err(missing()),
    }
}

async fn serve_keyspaces(call: &Call, route: Route<'_>, uri: &http::Uri, body: Body) -> Report {
    let keyspace = match route {
        ("GET", []) => {
            let start_id = positive(uri, "page_token").unwrap_or(0);
            let request = GetAllKeyspacesRequest { start_id, ..Default::default() };
            let mut rest = keyspaces::all(call, request).await?.keyspaces.into_iter();
            let limit = positive(uri, "limit").unwrap_or(u32::MAX) as usize;
            let page = Vec::from_iter(rest.by_ref().take(limit).map(reports::keyspace));
            let next = rest.next().map(|it| it.id().to_string()).unwrap_or_default();
            return Ok(json!({ "keyspaces": page, "next_page_token": next }));
        }
        ("GET", [name]) => keyspaces::get(call, Which::Name(name)).await,
        ("GET", ["id", id]) => keyspaces::get(call, Which::Id(number(id)?)).await,
        ("POST", []) => keyspaces::create(call, parse(call, body).await?).await,
        ("PATCH", [name, "config"]) => {
            keyspaces::configure(call, name, parse(call, body).await?).await
        }
        ("PUT", [name, "state"]) => {
            let PlainJson(body) = parse(call, body).await?;
            let state = body["state"].as_str().unwrap_or_default().to_uppercase();
            keyspaces::set_state(call, Which::Name(name), KeyspaceState::from_str_name(&state))
                .await
        }
        _ => Err(missing()),
    };
    keyspace.map(reports::keyspace)
}

async fn affinity_groups(call: &Call, route: Route<'_>, uri: &http::Uri, body: Body) -> Report {
    match route {
        ("GET", []) => affinity::list(call).await,
        ("GET", [id]) => {
            affinity::list(call).await?["affinity_groups"].get(id).cloned().ok_or_else(no_rule)
        }
        ("POST", []) if parameter(uri, "delete").is_some() => {
            affinity::delete(call, parse(call, body).await?).await.map(done)
        }
        ("POST", []) => affinity::create(call, parse(call, body).await?).await,
        ("DELETE", [id]) => {
            affinity::delete(call, affinity::Deletion { ids: [id.to_string()].into() })
                .await
                .map(done)
        }
        _ => Err(missing()),
    }
}

fn missing() -> Status {
    Status::not_found(
        "not found; this port serves TiKV's protocol, and docs/COMPATIBILITY.md lists its HTTP paths",
    )
}

fn no_rule() -> Status {
    Status::not_found("the rule or group does not exist")
}

async fn parse<T: DeserializeOwned>(call: &Call, body: Body) -> Result<T, Status> {
    let body = Limited::new(body, MAX_BODY_BYTES).collect();
    let body = call.shared().env().within(call.options.deadline, body).await.and_then(Result::ok);
    let body = body.map(|it| it.to_bytes()).ok_or_else(|| {
        Status::invalid_argument(format!(
            "the body is incomplete, or exceeds {MAX_BODY_BYTES} bytes"
        ))
    })?;
    call.reserve(PlainJson::parsed_bytes(&body))?;
    serde_json::from_slice(&body).map_err(|error| {
        Status::invalid_argument(format!("the JSON body is not valid: {:.300}", error.to_string()))
    })
}

async fn parse_bundles(
    call: &Call,
    route: Route<'_>,
    is_partial: bool,
    body: Body,
) -> Result<Vec<Bundle>, Status> {
    match route {
        ("POST", []) if is_partial => Ok(parse::<Option<_>>(call, body).await?.unwrap_or_default()),
        ("POST", []) => {
            Err(Status::invalid_argument("replacing all rules is not supported; add ?partial=true"))
        }
        ("POST", [group]) => match parse::<Bundle>(call, body).await? {
            bundle if bundle.group_id == *group => Ok(vec![bundle]),
            _ => Err(Status::invalid_argument("`group_id` must name the group in the path")),
        },
        ("DELETE", [group]) => Ok(vec![Bundle::empty(group)]),
        _ => Err(missing()),
    }
}

async fn label_rules(call: &Call, route: Route<'_>, body: Body) -> Report {
    let id = |text| vec![percent_encoding::percent_decode_str(text).decode_utf8_lossy().into()];
    let patch = match route {
        ("GET", ["rules"]) => return Ok(labels::list(call, None).await?.into()),
        ("GET", ["rules", "ids"]) => {
            let ids = parse::<Option<_>>(call, body).await?.unwrap_or_default();
            return Ok(labels::list(call, Some(ids)).await?.into());
        }
        ("GET", ["rule", text]) => {
            return labels::list(call, Some(id(text))).await?.pop().ok_or_else(no_rule);
        }
        ("PATCH", ["rules"]) => parse(call, body).await?,
        ("POST", ["rule"]) => {
            labels::Patch { sets: Some(vec![parse(call, body).await?]), deletes: None }
        }
        ("DELETE", ["rule", text]) => labels::Patch { sets: None, deletes: Some(id(text)) },
        _ => return Err(missing()),
    };
    labels::change(call, patch).await.map(done)
}
