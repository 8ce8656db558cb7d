//! The paths of PD's HTTP API that clients and simple tools read. They are for administrators.
use super::{VERSION, members, records, regions};
use crate::call::{Call, Client};
use crate::proto::keyspacepb::KeyspaceMeta;
use crate::proto::metapb::{Peer, Region, Store};
use crate::proto::pdpb::{GetRegionByIdRequest, Member};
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
        Ok::<_, Status>(call.client.outgoing(format!("{}\n", answer(&call, request).await?).into()))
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
    Ok(match (request.method.as_str(), &path[..]) {
        ("GET", ["v1", "status" | "version"]) => json!({ "version": format!("v{VERSION}") }),
        ("GET", ["v1", "config"]) => {
            json!({ "replication": { "max-replicas": members::cluster(call).await?.replicas } })
        }
        ("GET", ["v1", "members"]) => {
            let all = Vec::from_iter(members::members(call).await?.into_iter().map(member));
            json!({ "header": { "cluster_id": call.shared().parts.cluster }, "leader": all.first(), "members": all })
        }
        ("GET", ["v1", "stores"]) => {
            let stores = Vec::from_iter(members::stores(call).await?.into_iter().map(store));
            json!({ "count": stores.len(), "stores": stores })
        }
        ("GET", ["v1", "store", id]) => store(
            members::stores(call)
                .await?
                .into_iter()
                .find(|it| id.parse() == Ok(it.id))
                .ok_or_else(|| Status::not_found(format!("there is no Store {id}")))?,
        ),
        ("GET", ["v1", "regions"] | ["v1", "regions", "key"]) => {
            let [start, end, limit] =
                ["key", "end_key", "limit"].map(|name| parameter(&request.uri, name));
            let found = regions::scan_regions(
                call,
                start,
                &end,
                String::from_utf8_lossy(&limit).parse().unwrap_or(0),
            )
            .await?;
            json!({ "count": found.len(), "regions": Vec::from_iter(found.into_iter().filter_map(|it| Some(region(it.region?, it.leader)))) })
        }
        ("GET", ["v1", "region", "id", id]) => {
            let found = regions::by_id(
                call,
                GetRegionByIdRequest {
                    header: None,
                    region_id: id.parse().map_err(|_| missing())?,
                },
            )
            .await?;
            region(
                found
                    .region
                    .ok_or_else(|| Status::not_found(format!("there is no Region {id}")))?,
                found.leader,
            )
        }
        ("GET", ["v2", "keyspaces"]) => {
            json!({ "keyspaces": Vec::from_iter(records::all_keyspaces(call, Default::default()).await?.keyspaces.into_iter().map(keyspace)) })
        }
        ("POST", ["v2", "keyspaces"]) => {
            let body = call
                .shared()
                .env()
                .within(call.options.deadline, Limited::new(body, MAX_BODY_BYTES).collect())
                .await;
            let body: Value = body
                .and_then(|it| serde_json::from_slice(&it.ok()?.to_bytes()).ok())
                .unwrap_or_default();
            keyspace(
                records::create_keyspace(call, body["name"].as_str().unwrap_or_default()).await?,
            )
        }
        _ => return Err(missing()),
    })
}

fn member(member: Member) -> Value {
    json!({ "name": member.name, "member_id": member.member_id, "client_urls": member.client_urls, "peer_urls": member.peer_urls })
}

fn store(store: Store) -> Value {
    let labels =
        Vec::from_iter(store.labels.iter().map(|it| json!({ "key": it.key, "value": it.value })));
    json!({ "store": {
        "id": store.id, "address": store.address, "labels": labels, "version": store.version,
        "state": store.state, "state_name": store.state().as_str_name(),
    } })
}

fn region(region: Region, leader: Option<Peer>) -> Value {
    let peer = |it: Peer| json!({ "id": it.id, "store_id": it.store_id, "role_name": it.role().as_str_name() });
    json!({
        "id": region.id,
        "start_key": hex::encode_upper(region.start_key),
        "end_key": hex::encode_upper(region.end_key),
        "epoch": region.region_epoch.map(|it| json!({ "conf_ver": it.conf_ver, "version": it.version })),
        "peers": Vec::from_iter(region.peers.into_iter().map(peer)),
        "leader": leader.map(peer),
    })
}

fn keyspace(keyspace: KeyspaceMeta) -> Value {
    json!({ "id": keyspace.id, "name": keyspace.name, "state": "ENABLED" })
}
