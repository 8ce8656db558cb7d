//! Routes, grouped by resource. Each file lists its operations first, followed by their handlers. A
//! handler parses its input, makes one call to the service layer and renders the result.
//!
//! Most data resources exist in both key spaces. Their two operations extend one constant, and a
//! handler that serves both takes a [`Space`](crate::services::space::Space) argument.
//!
//! | file | paths |
//! |---|---|
//! | `params`, `pages` | shared parameters; pagination |
//! | [`key`] | `/v1/{kv,raw}/keys/{key}` |
//! | [`batch`] | `/v1/{kv,raw}/{get,put,delete,touch}` |
//! | [`scan`] | `/v1/{kv,raw}/scan`, also as a stream (export) |
//! | [`take`] | `/v1/kv/take` |
//! | [`query`] | `/v1/query` |
//! | [`indexes`] | `/v1/indexes` |
//! | [`import`] | `/v1/{kv,raw}/import` |
//! | [`range`] | `/v1/{kv,raw}/delete-range`, `/v1/raw/checksum` |
//! | [`cas`], [`history`] | `/v1/raw/cas`, `/v1/kv/history/{key}` |
//! | [`txn`], [`txns`] | `/v1/txn`, `/v1/txns` |
//! | [`watch`], [`diff`] | `/v1/watch`, `/v1/diff` |
//! | [`copies`], [`jobs`] | `/v1/{backups,restores,feeds,flashbacks}`, `/v1/jobs` |
//! | [`modules`] | `/v1/modules` |
//! | [`leases`] | `/v1/leases` |
//! | [`locks`], [`contention`], [`gc`] | `/v1/locks`, `/v1/deadlocks`, `/v1/contention`, `/v1/gc` |
//! | [`cluster`], [`settings`] | `/v1/cluster`, `/v1/stores`, `/v1/ts`, `/v1/config` |
//! | [`geo`] | `/v1/homes`, `/v1/geo`, `/v1/what-if` |
//! | [`schedulers`], [`placement`] | `/v1/schedulers`, `/v1/placement` |
//! | [`regions`], [`operators`] | `/v1/regions`, `/v1/operators` |
//! | [`ranges`] | `/v1/regions/{id}/{split,merge}`, `/v1/regions/history` |
//! | [`boundaries`] | `/v1/boundaries`, `/v1/keep-together` |
//! | [`problems`] | `/v1/problems`, `/v1/old-locks` |
//! | [`check`] | `/v1/regions/{id}/consistency-check` |
//! | [`calls`] | `/v1/requests/txn` |
//! | [`node`], [`traces`] | `/v1/actors`, `/v1/traces` |
//! | [`debug`] | `/v1/actors/{id}/recording`, `/v1/profile` |
//! | [`live`], [`stream`] | `/v1/nodes`, `/v1/requests`, `/v1/log`, `/v1/heatmap`, `/v1/stream` |
//! | [`node_history`], [`can_stop`] | `/v1/nodes/history`, `/v1/nodes/can-stop` |
//! | [`system`], [`docs`], [`ui`] | health, metrics, limits, documentation, the dashboard |
//! | [`auth`], [`joining`], [`audit`] | `/v1/auth`, `/v1/join-tokens`, `/v1/join`, `/v1/audit` |
pub mod audit;
pub(crate) mod auth;
pub mod batch;
pub mod boundaries;
pub mod calls;
pub mod can_stop;
pub mod cas;
pub mod check;
pub mod cluster;
pub mod contention;
pub mod copies;
pub mod debug;
pub mod diff;
pub mod docs;
pub mod gc;
pub mod geo;
pub mod history;
pub mod import;
pub mod indexes;
pub mod jobs;
pub(crate) mod joining;
pub mod key;
pub mod leases;
pub mod live;
pub mod locks;
pub mod modules;
pub mod node;
pub mod node_history;
pub mod operators;
mod pages;
mod params;
pub mod placement;
pub mod problems;
pub mod query;
pub mod range;
pub mod ranges;
pub mod regions;
pub mod scan;
pub mod schedulers;
pub mod settings;
pub mod stream;
pub mod system;
pub mod take;
pub mod traces;
pub mod txn;
pub mod txns;
pub mod ui;
pub mod watch;

use crate::error::Problem;
use crate::gate::answer;
use crate::gate::call::Call;
use crate::json::reply::to_body;
use crate::json::strict::shortened;
use crate::operation::Wrap;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, guard, web};
use bytes::Bytes;
use serde::Serialize;
use troupe_actors::client::kv_service::ServedBy;
use troupe_types::{Code, Footprint, Timestamp};

// Earlier paths of items that have moved.
pub use crate::operation::{self, Audience, IndexedOp, Operation, Place, ResourceOps, Verb};

/// Identifies the replica that served the request.
static SERVED_BY: HeaderName = HeaderName::from_static("kv-served-by");
static READ_TS: HeaderName = HeaderName::from_static("kv-read-ts");
/// The commit timestamp of a write.
static VERSION: HeaderName = HeaderName::from_static("kv-version");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The return type of every handler.
pub type HandlerResult = Result<HttpResponse, Problem>;

/// Returns every operation, in the order in which paths are matched.
#[must_use]
pub fn all() -> Vec<&'static Operation> {
    [
        key::OPERATIONS,
        batch::OPERATIONS,
        scan::OPERATIONS,
        take::OPERATIONS,
        query::OPERATIONS,
        indexes::OPERATIONS,
        modules::OPERATIONS,
        import::OPERATIONS,
        range::OPERATIONS,
        cas::OPERATIONS,
        history::OPERATIONS,
        watch::OPERATIONS,
        diff::OPERATIONS,
        copies::OPERATIONS,
        jobs::OPERATIONS,
        txn::OPERATIONS,
        txns::OPERATIONS,
        leases::OPERATIONS,
        locks::OPERATIONS,
        contention::OPERATIONS,
        gc::OPERATIONS,
        cluster::OPERATIONS,
        problems::OPERATIONS,
        settings::OPERATIONS,
        auth::OPERATIONS,
        joining::OPERATIONS,
        audit::OPERATIONS,
        ranges::OPERATIONS,
        regions::OPERATIONS,
        boundaries::OPERATIONS,
        operators::OPERATIONS,
        schedulers::OPERATIONS,
        placement::OPERATIONS,
        geo::OPERATIONS,
        check::OPERATIONS,
        node::OPERATIONS,
        debug::OPERATIONS,
        traces::OPERATIONS,
        calls::OPERATIONS,
        live::OPERATIONS,
        node_history::OPERATIONS,
        can_stop::OPERATIONS,
        stream::OPERATIONS,
        system::OPERATIONS,
        docs::OPERATIONS,
        ui::OPERATIONS,
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Finds the operation for a method and a route pattern, as written in [`Operation::path`].
#[must_use]
pub fn find(path: &str, method: &Method) -> Option<&'static Operation> {
    crate::operation::find(&all(), path, method)
}

/// Registers all routes with an app.
pub fn configure(config: &mut web::ServiceConfig) {
    register(config, &all(), |_, route| route);
}

pub(crate) fn register(config: &mut web::ServiceConfig, table: &[&'static Operation], wrap: Wrap) {
    for operations in by_path(table) {
        let mut resource = web::resource(operations.path());
        for route in operations.all() {
            let verb = route.operation.verb;
            let method = guard::fn_guard(move |request| verb.answers(&request.head().method));
            resource =
                resource.route(wrap(route.operation, (route.operation.route)()).guard(method));
        }
        let resource = resource.app_data(operations).default_service(web::to(other_method));
        config.service(resource);
    }
    config.default_service(web::to(other_path));
}

fn by_path(table: &[&'static Operation]) -> Vec<ResourceOps> {
    let mut groups: Vec<(&str, Vec<IndexedOp>)> = Vec::new();
    for (index, operation) in table.iter().copied().enumerate() {
        let route = IndexedOp { index, operation };
        match groups.iter_mut().find(|(path, _)| *path == operation.path) {
            Some((_, group)) => group.push(route),
            None => groups.push((operation.path, vec![route])),
        }
    }
    groups.into_iter().map(|(_, group)| ResourceOps::new(group)).collect()
}

/// Handles OPTIONS and any method that the path does not support.
async fn other_method(request: HttpRequest) -> HttpResponse {
    let allow = request.app_data::<ResourceOps>().map(ResourceOps::allow).unwrap_or_default();
    if *request.method() == Method::OPTIONS {
        return HttpResponse::NoContent().insert_header((header::ALLOW, allow)).finish();
    }
    let detail =
        format!("method {} is not allowed for this path; allowed: {allow}", request.method());
    let problem = Problem::new(Code::MethodNotAllowed, detail);
    let mut reply = HttpResponse::from_error(problem);
    if let Ok(allow) = HeaderValue::try_from(allow) {
        reply.headers_mut().insert(header::ALLOW, allow);
    }
    reply
}

async fn other_path(request: HttpRequest) -> HandlerResult {
    let detail = format!(
        "no resource exists at {}; GET / lists the main resources",
        shortened(request.path())
    );
    Err(Problem::new(Code::NotFound, detail))
}

fn json<T: Serialize>(status: StatusCode, reply: &T) -> HandlerResult {
    json_with(HttpResponse::build(status), reply)
}

/// Builds a JSON response with the status and headers in `builder`.
fn json_with<T: Serialize>(builder: HttpResponseBuilder, reply: &T) -> HandlerResult {
    Ok(json_body(builder, to_body(reply)?))
}

/// Builds a JSON response from `show(rows)`, for results that may be large.
async fn json_rows<R: Footprint + Send + 'static, T: Serialize>(
    call: &Call,
    builder: HttpResponseBuilder,
    rows: R,
    show: impl FnOnce(R) -> T + Send + 'static,
) -> HandlerResult {
    let body = answer::make(call, rows, |rows| to_body(&show(rows))).await?;
    // Hex encoding doubles the size, so a response up to twice the memory held for its rows is always
    // sent. A larger one is subject to the usual memory limit.
    let (memory, bytes) = (&call.context.memory, body.len() as u64);
    if bytes > memory.bytes() && bytes / 2 <= memory.bytes() {
        memory.hold(bytes);
    }
    Ok(json_body(builder, body))
}

/// Builds a JSON response from `look`, which may take long and so runs on another thread.
async fn json_offloaded<T: Serialize>(
    call: &Call,
    look: impl FnOnce() -> T + Send + 'static,
) -> HandlerResult {
    let body = answer::offload(call, move || to_body(&look())).await?;
    Ok(json_body(HttpResponse::Ok(), body))
}

fn json_body(mut builder: HttpResponseBuilder, body: Bytes) -> HttpResponse {
    builder.insert_header((header::CONTENT_TYPE, JSON)).body(body)
}

fn ok<T: Serialize>(reply: &T) -> HandlerResult {
    json(StatusCode::OK, reply)
}

/// Formats a timestamp as a header value.
fn decimal(ts: Timestamp) -> HeaderValue {
    HeaderValue::from(ts.get())
}

fn served_by(builder: &mut HttpResponseBuilder, by: ServedBy) {
    let text = format!("store={};region={}", by.store, by.region);
    if let Ok(text) = HeaderValue::try_from(text) {
        builder.insert_header((SERVED_BY.clone(), text));
    }
}

/// Returns whether the `Accept` header explicitly lists `media`.
fn accepts(request: &HttpRequest, media: &str) -> bool {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    accept.is_some_and(|accept| accept.split([',', ';']).any(|part| part.trim() == media))
}

fn path_id(request: &HttpRequest, name: &'static str, missing: Code) -> Result<u64, Problem> {
    let text = request.match_info().get(name).unwrap_or_default();
    if text.is_empty() || !text.bytes().all(|c| c.is_ascii_digit()) {
        let detail = format!("`{name}` must be a decimal number, not `{}`", shortened(text));
        return Err(Problem::bad_parameter(name, detail));
    }
    text.parse().map_err(|_| Problem::new(missing, "the id is too large"))
}
