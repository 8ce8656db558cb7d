//! `/v1/traces`: the messages and work that a request caused.
use super::{HandlerResult, accepts, json_body, json_offloaded, ui};
use crate::error::Problem;
use crate::gate::call::{Call, trace_id};
use crate::json::reply::{Hex64, to_body};
use crate::json::strict::hex64;
use crate::json::trace::{TraceOut, TraceSummary, TracesOut};
use crate::operation::{Audience, Content, Operation, ParamType, READ, Reply, path, query, schema};
use crate::services::trace_view::mermaid::to_mermaid;
use crate::services::trace_view::otlp::to_otlp;
use crate::services::trace_view::perfetto::to_perfetto;
use crate::services::trace_view::text::to_text;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::runtime::trace::{Span, Trace, assemble, micros};
use troupe_types::Code;

const LIMIT_DEFAULT: u64 = 100;
const FORMATS: &[&str] = &["json", "text", "mermaid", "perfetto", "otlp"];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/traces",
        name: "traces",
        tag: "node",
        summary: "List recent traces",
        about: "Lists traces with spans on this node. A request is traced if it has `Kv-Trace: 1` (or \
                `?trace`), or if it is sampled.",
        params: &[query(
            "limit",
            ParamType::Range(1, 1000),
            "Maximum number of traces, up to 1000. Default: 100.",
        )],
        replies: &[Reply::json::<TracesOut>(200, "The traces, newest first.")],
        curl: "curl localhost:20180/v1/traces",
        audience: Audience::Monitors,
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/traces/{id}",
        name: "trace",
        tag: "node",
        summary: "Get a trace",
        about: "Returns everything that a request caused on all nodes, in order: messages between actors and over \
                the network, disk syncs, commits, and storage engine reads and writes. Each span names its \
                cause.",
        params: &[
            path(
                "id",
                ParamType::Like("^([0-9a-fA-F]{16}){1,2}$"),
                "16 hexadecimal digits from the Kv-Trace-Url header, or 32 from traceparent.",
            ),
            query(
                "format",
                ParamType::Choice(FORMATS),
                "`text`: an indented tree with times. `mermaid`: a sequence diagram. `perfetto`: a file for \
                 the Perfetto viewer. `otlp`: OpenTelemetry's JSON. Default: `json`.",
            ),
            query(
                "all",
                ParamType::Switch,
                "In the text or diagram, include messages that only forward other messages.",
            ),
        ],
        replies: &[
            ui::TO_DASHBOARD,
            Reply {
                status: 200,
                about: "The trace. All formats but `json` are sent as plain text.",
                content: Content::OneOf(&[
                    Content::Json(schema::<TraceOut>),
                    Content::Text("text/plain"),
                ]),
            },
        ],
        errors: &[Code::NotFound],
        curl: "curl 'localhost:20180/v1/traces/00f3a1b2c4d5e6f7?format=text'",
        audience: Audience::Monitors,
        route: || web::to(one),
        ..READ
    },
];

async fn list(call: Call) -> HandlerResult {
    let limit = call.query.number("limit", 1, 1000)?.unwrap_or(LIMIT_DEFAULT);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let env = call.state.parts.env.clone();
    let look = move || summaries(&env.traces.all(), env.clock.as_ref(), limit);
    json_offloaded(&call, move || TracesOut { items: look() }).await
}

/// Summarises the newest `limit` traces.
fn summaries(spans: &[Arc<Span>], clock: &dyn Clock, limit: usize) -> Vec<TraceSummary> {
    let (now, unix) = (clock.now(), clock.unix());
    // Each trace's first span and span count.
    let mut traces: BTreeMap<u64, (&Span, usize)> = BTreeMap::new();
    for span in spans.iter().map(Arc::as_ref) {
        let ids: BTreeSet<u64> = span.causes.tags().iter().map(|tag| tag.id).collect();
        for id in ids {
            let (first, count) = traces.entry(id).or_insert((span, 0));
            *count += 1;
            if (span.sent, span.id) < (first.sent, first.id) {
                *first = span;
            }
        }
    }
    let mut traces: Vec<_> = traces.into_iter().collect();
    traces.sort_by_key(|(_, (first, _))| Reverse(first.sent));
    let summary = |(id, (first, spans)): (u64, (&Span, usize))| TraceSummary {
        id: Hex64(id),
        started_ms: unix.get().saturating_sub(micros(now.since(first.sent)) / 1000),
        spans,
        duration_us: micros(first.done.since(first.sent)),
        root: first.name.to_string(),
    };
    traces.into_iter().take(limit).map(summary).collect()
}

async fn one(request: HttpRequest, call: Call) -> HandlerResult {
    let text = request.match_info().get("id").unwrap_or_default();
    let bad = || Problem::bad_parameter("id", "a trace id must be 16 or 32 hexadecimal digits");
    // `traceparent` has the long form, whose lower half is the id within the cluster.
    let halves =
        text.split_at_checked(16).filter(|(high, low)| hex64(high).is_some() && !low.is_empty());
    let id = trace_id(halves.map_or(text, |(_, low)| low)).ok_or_else(bad)?;
    let known = |name: &str| FORMATS.iter().find(|known| **known == name).copied();
    let format = call.query.choice("format", FORMATS, known)?.unwrap_or_default();
    let all = call.query.switch("all")?;
    if format.is_empty() && accepts(&request, "text/html") {
        return Ok(ui::redirect(&format!("#/trace/{id:016x}")));
    }
    let (env, deadline) = (&call.state.parts.env, call.deadline());
    let turn = env.within(deadline, call.state.trace_views.clone().acquire_owned()).await;
    let busy = "other traces kept the node busy until the deadline";
    let turn = turn.ok_or_else(|| Problem::new(Code::ServerBusy, busy))?;
    let (spans, silent) = call.service().gather(id, deadline).await?;
    if spans.is_empty() {
        let detail = "no reachable node has spans for this trace; nodes keep only recent traces";
        return Err(Problem::new(Code::NotFound, detail));
    }
    // The work goes on if the client leaves, so it holds the turn itself.
    let work = move || (render(id, &assemble(id, spans, silent), format, all), turn).0;
    let body =
        web::block(work).await.map_err(|_| Problem::internal("rendering the trace crashed"))??;
    if matches!(format, "" | "json") {
        return Ok(json_body(HttpResponse::Ok(), body));
    }
    Ok(HttpResponse::Ok().content_type("text/plain; charset=utf-8").body(body))
}

fn render(id: u64, trace: &Trace, format: &str, all: bool) -> Result<Bytes, Problem> {
    match format {
        "text" => Ok(to_text(id, trace, all).into()),
        "mermaid" => Ok(to_mermaid(trace, all).into()),
        "perfetto" => to_body(&to_perfetto(trace)),
        "otlp" => to_body(&to_otlp(TraceParent::root(id), trace)),
        _ => to_body(&TraceOut::new(id, trace)),
    }
}
