//! Renders a trace as an OpenTelemetry `ExportTraceServiceRequest` in JSON, with one resource per node.
use crate::json::trace::kind_name;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troupe_actors::runtime::trace::assemble::TraceSpan;
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::runtime::trace::{SpanKind, Trace};

/// The service's name, unless the exporter is configured with another.
const SERVICE: &str = "troupe";

fn text(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn number(key: &str, value: u64) -> Value {
    json!({"key": key, "value": {"intValue": value.to_string()}})
}

const fn kind(kind: SpanKind) -> u8 {
    const INTERNAL: u8 = 1;
    const SERVER: u8 = 2;
    const CONSUMER: u8 = 5;
    match kind {
        SpanKind::Request => SERVER,
        SpanKind::Message | SpanKind::Network => CONSUMER,
        SpanKind::Call
        | SpanKind::LogSync
        | SpanKind::Commit
        | SpanKind::EngineRead
        | SpanKind::EngineWrite => INTERNAL,
    }
}

fn span(context: TraceParent, trace: &Trace, span: &TraceSpan) -> Value {
    let trace_id = format!("{:032x}", context.trace);
    let span_id = |id: usize| format!("{:016x}", context.span_id(id));
    let nanos = |us: u64| (u128::from(trace.started_us + us) * 1000).to_string();
    let caller = context.caller.map(|caller| format!("{caller:016x}"));
    let link = |id: &usize| json!({"traceId": trace_id, "spanId": span_id(*id)});
    let shared: Vec<String> = span.shared_with.iter().map(|id| format!("{id:016x}")).collect();
    json!({
        "traceId": trace_id,
        "spanId": span_id(span.id),
        "parentSpanId": span.parent.map(span_id).or(caller).unwrap_or_default(),
        "name": span.name,
        "kind": kind(span.kind),
        "startTimeUnixNano": nanos(span.began_us),
        "endTimeUnixNano": nanos(span.done_us),
        "links": span.links.iter().map(link).collect::<Vec<_>>(),
        "attributes": [
            text("troupe.kind", kind_name(span.kind)),
            text("troupe.about", &span.about),
            text("troupe.actor.kind", &span.to.place.kind),
            text("troupe.actor.name", &span.to.place.name),
            text("troupe.shared_with", &shared.join(",")),
            number("troupe.wait_us", span.began_us - span.sent_us),
            number("troupe.bytes", span.bytes),
        ],
    })
}

/// Returns the JSON document for `trace`. The first attribute of each resource is `service.name`.
#[must_use]
pub fn to_otlp(context: TraceParent, trace: &Trace) -> Value {
    let mut nodes: BTreeMap<_, Vec<Value>> = BTreeMap::new();
    for it in &trace.spans {
        nodes.entry(it.to.node.unwrap_or_default()).or_default().push(span(context, trace, it));
    }
    let resources = nodes.into_iter().map(|(node, spans)| {
        let attributes = [text("service.name", SERVICE), text("service.instance.id", &format!("node-{node}"))];
        json!({"resource": {"attributes": attributes}, "scopeSpans": [{"scope": {"name": SERVICE}, "spans": spans}]})
    });
    json!({"resourceSpans": resources.collect::<Vec<_>>()})
}
