//! The paths of PD's and TiKV's HTTP APIs that TiDB, clients and simple tools use. They are for administrators.
use super::placement::{self, items};
use super::{VERSION, labels, records, reports};
use crate::call::{Call, Client};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::rc::Rc;
use tonic::body::Body;
use tonic::codegen::http::{self, StatusCode, header};
use tonic::{Code, Status};
use troupe_types::plain_json::PlainJson;

const MAX_BODY_BYTES: usize = 1 << 20;
/// How many times larger JSON can become when it is parsed.
const JSON_GROWTH: usize = 32;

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
            return store_report(request.uri.path())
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
            placement::select_rules(&placement::rules(call).await?, rest).ok_or_else(missing)
        }
        (method, ["v1", "config", "placement-rule", group @ ..]) => {
            let bundles = bundles_in(call, (method, group), key("partial") == "true", body).await?;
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
            let body = json_in(call, body).await?;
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

/// Serves the paths at a Store's status address. TiDB checks the engine before it deletes a dropped table's data.
fn store_report(path: &str) -> Option<Value> {
    match path {
        "/status" => Some(json!({ "version": VERSION })),
        "/config" => Some(json!({ "storage": { "engine": "raft-kv" } })),
        _ => None,
    }
}

async fn json_in(call: &Call, body: Body) -> Result<Value, Status> {
    let body = Limited::new(body, MAX_BODY_BYTES).collect();
    let body = call.shared().env().within(call.options.deadline, body).await.and_then(Result::ok);
    let body = body.map(|it| it.to_bytes()).unwrap_or_default();
    call.reserve(body.len() * JSON_GROWTH)?;
    PlainJson::parse(&body).ok_or_else(|| {
        Status::invalid_argument(format!("the body must be JSON of at most {MAX_BODY_BYTES} bytes"))
    })
}

async fn bundles_in(
    call: &Call,
    route: (&str, &[&str]),
    is_partial: bool,
    body: Body,
) -> Result<Vec<Value>, Status> {
    match route {
        ("POST", []) if is_partial => match json_in(call, body).await? {
            Value::Array(bundles) => Ok(bundles),
            _ => Err(Status::invalid_argument("the body must be an array of bundles")),
        },
        ("POST", []) => {
            Err(Status::invalid_argument("replacing all rules is not supported; add ?partial=true"))
        }
        ("POST", [group]) => match json_in(call, body).await? {
            bundle if bundle["group_id"] == *group => Ok(vec![bundle]),
            _ => Err(Status::invalid_argument("`group_id` must name the group in the path")),
        },
        ("DELETE", [group]) => Ok(vec![json!({ "group_id": group })]),
        _ => Err(missing()),
    }
}

async fn label_rules(
    call: &Call,
    method: &str,
    path: &[&str],
    body: Body,
) -> Result<Value, Status> {
    let id = |text| [Value::from(percent_encoding::percent_decode_str(text).decode_utf8_lossy())];
    match (method, path) {
        ("GET", ["rules"]) => return Ok(labels::list(call, None).await?.into()),
        ("GET", ["rules", "ids"]) => {
            return Ok(labels::list(call, Some(items(&json_in(call, body).await?))).await?.into());
        }
        ("GET", ["rule", text]) => {
            return labels::list(call, Some(&id(text))).await?.pop().ok_or_else(missing);
        }
        ("PATCH", ["rules"]) => {
            let patch = json_in(call, body).await?;
            labels::change(call, items(&patch["sets"]), items(&patch["deletes"])).await?
        }
        ("POST", ["rule"]) => labels::change(call, &[json_in(call, body).await?], &[]).await?,
        ("DELETE", ["rule", text]) => labels::change(call, &[], &id(text)).await?,
        _ => return Err(missing()),
    }
    Ok(json!("OK"))
}
