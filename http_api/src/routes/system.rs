//! Health, metrics, limits and version endpoints.
use super::{HandlerResult, accepts, ok, ui};
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::node::{LimitsOut, LiveOut, ReadyOut, RootOut, SickOut, VersionOut};
use crate::operation::{Audience, Content, Operation, ParamType, READ, Reply, query};
use crate::services::scrapes;
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use std::collections::BTreeMap;
use troupe_types::{Code, to_millis};

/// The media type of the Prometheus text format.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const NAME: &str = "troupe";

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/",
        name: "root",
        tag: "system",
        summary: "List useful links",
        about: "Links to the documentation and to the most useful pages.",
        replies: &[Reply::json::<RootOut>(200, "Links."), ui::TO_DASHBOARD],
        curl: "curl localhost:20180/",
        audience: Audience::Anyone,
        route: || web::to(root),
        ..READ
    },
    Operation {
        path: "/livez",
        name: "livez",
        tag: "system",
        summary: "Check liveness",
        about: "Checks only this process, not the cluster. If it fails, restart the process.",
        replies: &[Reply::json::<LiveOut>(200, "The process is alive.")],
        curl: "curl localhost:20180/livez",
        audience: Audience::Anyone,
        route: || web::to(livez),
        ..READ
    },
    Operation {
        path: "/readyz",
        name: "readyz",
        tag: "system",
        summary: "Check readiness",
        about: "Returns 503 and the failing checks if the node is starting, stopping or otherwise not ready.",
        params: &[query("verbose", ParamType::Switch, "List all checks.")],
        replies: &[Reply::json::<ReadyOut>(200, "The node is ready.")],
        errors: &[Code::NotReady],
        curl: "curl 'localhost:20180/readyz?verbose'",
        audience: Audience::Anyone,
        route: || web::to(readyz),
        ..READ
    },
    Operation {
        path: "/metrics",
        name: "metrics",
        tag: "system",
        summary: "Get Prometheus metrics",
        about: "Returns this node's metrics for requests, actors, storage engines and logs.",
        replies: &[Reply {
            status: 200,
            about: "Metrics in the Prometheus text format.",
            content: Content::Text("text/plain"),
        }],
        curl: "curl localhost:20180/metrics",
        audience: Audience::Monitors,
        route: || web::to(metrics),
        ..READ
    },
    Operation {
        path: "/v1/limits",
        name: "limits",
        tag: "system",
        summary: "Get request limits",
        about: "Sizes are in bytes, after decoding.",
        replies: &[Reply::json::<LimitsOut>(200, "The limits.")],
        curl: "curl localhost:20180/v1/limits",
        audience: Audience::Users,
        route: || web::to(limits),
        ..READ
    },
    Operation {
        path: "/v1/version",
        name: "version",
        tag: "system",
        summary: "Get the server version",
        about: "Returns the server version, the API version and the node's gRPC address.",
        replies: &[Reply::json::<VersionOut>(200, "The version.")],
        curl: "curl localhost:20180/v1/version",
        audience: Audience::Users,
        route: || web::to(version),
        ..READ
    },
];

async fn root(request: HttpRequest, call: Call) -> HandlerResult {
    if accepts(&request, "text/html") {
        return Ok(ui::redirect(""));
    }
    let links = [
        ("dashboard", "/ui/"),
        ("docs", "/docs/"),
        ("openapi", "/openapi.json"),
        ("cluster", "/v1/cluster"),
        ("stores", "/v1/stores"),
        ("regions", "/v1/regions"),
        ("schedulers", "/v1/schedulers"),
        ("config", "/v1/config/explain"),
        ("actors", "/v1/actors"),
        ("limits", "/v1/limits"),
        ("metrics", "/metrics"),
        ("ready", "/readyz?verbose"),
    ];
    let version = call.state.parts.node.release().to_owned();
    ok(&RootOut { name: NAME, version, links: BTreeMap::from(links) })
}

async fn livez(_call: Call) -> HandlerResult {
    ok(&LiveOut { live: true })
}

async fn readyz(call: Call) -> HandlerResult {
    let verbose = call.query.switch("verbose")?;
    let checks = (call.state.parts.ready)();
    let failing = |(name, held): &(String, Result<(), String>)| {
        held.as_ref().err().map(|why| format!("{name}: {why}"))
    };
    let failing: Vec<String> = checks.iter().filter_map(failing).collect();
    if !failing.is_empty() {
        let detail = format!("not ready: {}", failing.join("; "));
        return Err(Problem::new(Code::NotReady, detail).with("failing", failing));
    }
    let shown = checks.into_iter().filter(|_| verbose).map(|(name, _)| (name, "ok".to_owned()));
    let parts = &call.state.parts;
    let sick = parts.env.observer.health.sick().into_iter().map(|(store, sickness)| SickOut {
        node: parts.node.id.get(),
        store: store.get(),
        cause: sickness.symptom.name(),
        why: sickness.to_string(),
    });
    ok(&ReadyOut { ready: true, checks: shown.collect(), sick: sick.collect() })
}

async fn metrics(call: Call) -> HandlerResult {
    let text = scrapes::text(&call).await?;
    Ok(HttpResponse::Ok().insert_header((header::CONTENT_TYPE, PROMETHEUS)).body(text))
}

async fn limits(call: Call) -> HandlerResult {
    let limits = &call.state.parts.config.limits;
    ok(&LimitsOut {
        key_bytes: limits.key.bytes(),
        value_bytes: limits.value.bytes(),
        batch_keys: limits.batch_keys,
        batch_bytes: limits.batch_bytes.bytes(),
        read_bytes: limits.read_bytes.bytes(),
        scan_rows_default: limits.scan_rows_default,
        scan_rows_max: limits.scan_rows_max,
        scan_bytes: limits.scan_bytes.bytes(),
        query_rows: limits.query_rows,
        query_bytes: limits.query_bytes.bytes(),
        txn_ops: limits.txn_ops,
        txn_bytes: limits.txn_bytes.bytes(),
        txn_session_bytes: limits.txn_session_bytes.bytes(),
        txn_idle_ms: to_millis(limits.txn_idle),
        txn_idle_max_ms: to_millis(limits.txn_idle_max),
        txn_open: limits.txn_open,
        txn_open_bytes: limits.txn_open_bytes.bytes(),
        body_bytes: limits.body.bytes(),
        import_line_bytes: limits.import_line.bytes(),
        deadline_default_ms: to_millis(limits.deadline_default),
        deadline_max_ms: to_millis(limits.deadline_max),
        body_base_ms: to_millis(limits.body_base),
        body_min_rate: limits.body_min_rate.bytes(),
        export_pause_ms: to_millis(limits.export_pause),
        in_flight_requests: limits.in_flight_requests,
        in_flight_bytes: limits.in_flight_bytes.bytes(),
    })
}

async fn version(call: Call) -> HandlerResult {
    let version = call.state.parts.node.release().to_owned();
    ok(&VersionOut {
        name: NAME,
        version,
        api: "v1",
        grpc: call.state.parts.node.grpc_address.clone(),
    })
}
