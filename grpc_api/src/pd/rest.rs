//! The paths of PD's and TiKV's HTTP APIs that TiDB, clients and simple tools use. They are for administrators.
use super::bundles::Bundle;
use super::{VERSION, labels, placement, records, reports};
use crate::call::{Call, Client};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::rc::Rc;
use tonic::body::Body;
use tonic::codegen::http::{self, StatusCode, header};
use tonic::{Code, Status};
use troupe_types::plain_json::PlainJson;

const MAX_BODY_BYTES: usize = 1 << 20;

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
        Code::AlreadyExists => StatusCode::CONFLICT,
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

fn parameter(uri: &http::Uri, name: &str) -> Bytes {
    let value = uri
        .query()
        .unwrap_or_default()
        .split('&')
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    percent_encoding::percent_decode_str(&value.unwrap_or_default().replace('+', " ")).collect()
}

async fn answer(call: &Call, request: http::Request<Body>) -> Result<Value, Status> {
    let (request, body) = request.into_parts();
    let path = match request.uri.path().strip_prefix("/pd/api/") {
        Some(path) => Vec::from_iter(path.split('/')),
        None => {
            return store_report(call, request.uri.path())
                .filter(|_| request.method == "GET")
                .ok_or_else(missing);
        }
    };
    let key = |name| parameter(&request.uri, name);
    let id = |text: &str| text.parse::<u64>().map_err(|_| missing());
    match (request.method.as_str(), &path[..]) {
        ("GET", ["v1", "status" | "version"]) => Ok(json!({ "version": format!("v{VERSION}") })),
        ("GET", ["v1", "config"]) => reports::config(call).await,
        ("GET", ["v1", "config", "replicate"]) => {
            Ok(reports::config(call).await?["replication"].take())
        }
        (method, ["v1", "config", "region-label", rest @ ..]) => {
            label_rules(call, method, rest, body).await
        }
        ("GET", ["v1", "config", rest @ ..]) => {
            let rules = placement::rules(call).await?;
            placement::select_rules(&rules, rest).ok_or_else(|| match rest {
                ["rule", _, _] | ["rule_group", _] => no_rule(),
                _ => missing(),
            })
        }
        (method, ["v1", "config", "placement-rule", group @ ..]) => {
            let bundles =
                parse_bundles(call, (method, group), key("partial") == "true", body).await?;
            placement::set_bundles(call, &bundles).await.map(|()| json!("OK"))
        }
        ("GET", ["v1", "members"]) => reports::all_members(call).await,
        ("GET", ["v1", "health"]) => reports::health(call).await,
        ("GET", ["v1", "stores"]) => reports::stores(call).await,
        ("GET", ["v1", "store", store]) => reports::one_store(call, id(store)?).await,
        ("GET", ["v1", "regions"] | ["v1", "regions", "key"]) => {
            let limit = String::from_utf8_lossy(&key("limit")).parse().unwrap_or(0);
            reports::regions_in(call, key("key"), &key("end_key"), limit).await
        }
        ("GET", ["v1", "regions", "replicated"]) => {
            placement::progress(call, &key("startKey"), &key("endKey")).await.map(Value::from)
        }
        ("GET", ["v1", "regions", "store", store]) => reports::regions_on(call, id(store)?).await,
        ("GET", ["v1", "region", "id", region]) => reports::one_region(call, id(region)?).await,
        ("GET", ["v1", "stats", "region"]) => {
            reports::totals(call, key("start_key"), &key("end_key")).await
        }
        ("GET", ["v1", "hotspot", "regions", "read"]) => reports::hot(call, |it| it.reads).await,
        ("GET", ["v1", "hotspot", "regions", "write"]) => reports::hot(call, |it| it.writes).await,
        ("GET", ["v1", "min-resolved-ts"]) => Ok(
            json!({ "is_real_time": true, "min_resolved_ts": call.service().resolved_ts().get() }),
        ),
        ("GET", ["v1", "schedulers"]) => reports::schedulers(call).await,
        ("GET", ["v1", "replication_mode", "status"]) => Ok(json!({ "mode": "majority" })),
        ("GET", ["v2", "keyspaces"]) => {
            let all = records::all_keyspaces(call, Default::default()).await?.keyspaces;
            Ok(json!({ "keyspaces": Vec::from_iter(all.into_iter().map(reports::keyspace)) }))
        }
        ("POST", ["v2", "keyspaces"]) => {
            let PlainJson(body) = parse(call, body).await?;
            Ok(reports::keyspace(
                records::create_keyspace(call, body["name"].as_str().unwrap_or_default()).await?,
            ))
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

/// Serves the paths at a Store's status address. TiDB checks the engine before it deletes a dropped table's data.
fn store_report(call: &Call, path: &str) -> Option<Value> {
    let api_version = if call.view().0 == troupe_config::TikvApi::V2 { 2 } else { 1 };
    match path {
        "/status" => Some(json!({ "version": VERSION })),
        "/config" => {
            Some(json!({ "storage": { "engine": "raft-kv", "api-version": api_version } }))
        }
        _ => None,
    }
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
    route: (&str, &[&str]),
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

async fn label_rules(
    call: &Call,
    method: &str,
    path: &[&str],
    body: Body,
) -> Result<Value, Status> {
    let id = |text| vec![percent_encoding::percent_decode_str(text).decode_utf8_lossy().into()];
    let patch = match (method, path) {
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
    labels::change(call, patch).await.map(|()| json!("OK"))
}
