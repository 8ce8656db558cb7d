//! The paths of PD's HTTP API that clients and simple tools read. They are for administrators.
use super::{VERSION, records, reports};
use crate::call::{Call, Client};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::rc::Rc;
use tonic::body::Body;
use tonic::codegen::http::{self, StatusCode, header};
use tonic::{Code, Status};

const MAX_BODY_BYTES: usize = 4 << 10;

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
    let path =
        Vec::from_iter(request.uri.path().strip_prefix("/pd/api/").unwrap_or_default().split('/'));
    let missing = || {
        Status::not_found(
            "not found; this port serves TiKV's protocol, and docs/COMPATIBILITY.md lists its HTTP paths",
        )
    };
    let key = |name| parameter(&request.uri, name);
    let id = |text: &str| text.parse::<u64>().map_err(|_| missing());
    match (request.method.as_str(), &path[..]) {
        ("GET", ["v1", "status" | "version"]) => Ok(json!({ "version": format!("v{VERSION}") })),
        ("GET", ["v1", "config"]) => reports::config(call).await,
        // Regions have no labels.
        ("GET", ["v1", "config", "region-label", "rules"])
        | ("GET", ["v1", "config", "region-label", "rules", "ids"]) => Ok(json!([])),
        ("GET", ["v1", "config", rest @ ..]) => {
            reports::select_rules(&reports::rules(call).await?, rest).ok_or_else(missing)
        }
        ("GET", ["v1", "members"]) => reports::all_members(call).await,
        ("GET", ["v1", "health"]) => reports::health(call).await,
        ("GET", ["v1", "stores"]) => reports::stores(call).await,
        ("GET", ["v1", "store", store]) => reports::one_store(call, id(store)?).await,
        ("GET", ["v1", "regions"] | ["v1", "regions", "key"]) => {
            let limit = String::from_utf8_lossy(&key("limit")).parse().unwrap_or(0);
            reports::regions_in(call, key("key"), &key("end_key"), limit).await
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
        ("POST", ["v2", "keyspaces"]) => create_keyspace(call, body).await,
        _ => Err(missing()),
    }
}

async fn create_keyspace(call: &Call, body: Body) -> Result<Value, Status> {
    let body = Limited::new(body, MAX_BODY_BYTES).collect();
    let body = call.shared().env().within(call.options.deadline, body).await;
    let body: Value =
        body.and_then(|it| serde_json::from_slice(&it.ok()?.to_bytes()).ok()).unwrap_or_default();
    let name = body["name"].as_str().unwrap_or_default();
    Ok(reports::keyspace(records::create_keyspace(call, name).await?))
}
