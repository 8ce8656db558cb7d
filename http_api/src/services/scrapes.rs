//! `/metrics`: metrics for the gateway, for actors by kind, and for the rest of the node.
//!
//! Requests for metrics skip admission control, so they need limits of their own.
use super::problems;
use crate::error::Problem;
use crate::gate::answer::offload_with;
use crate::gate::call::Call;
use crate::limits::MAX_SCRAPES;
use crate::metrics::{Metrics, Sample, SampleKind, to_f64, write_histograms, write_samples};
use crate::state::HttpState;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use troupe_actors::runtime::observe::methods::MethodCounts;
use troupe_actors::runtime::registry::Totals;

/// Renders the metrics on another thread. If too many requests are waiting for that, returns the
/// latest result instead, so that monitoring keeps working during a flood.
pub async fn text(call: &Call) -> Result<Bytes, Problem> {
    let scrapes = &call.state.scrapes;
    let Ok(_place) = scrapes.places.try_acquire() else {
        let busy = || call.state.admission.refuse("requests for metrics", MAX_SCRAPES as u64);
        return scrapes.latest.lock().clone().ok_or_else(busy);
    };
    let state = call.state.clone();
    let work = move || Ok(Bytes::from(render(&state.metrics, &state)));
    let text = offload_with(&scrapes.rendering, call, work).await?;
    *scrapes.latest.lock() = Some(text.clone());
    problems::refresh(&call.state);
    Ok(text)
}

/// Renders `requests` and all other metrics in the Prometheus text format.
pub fn render(requests: &Metrics, state: &HttpState) -> String {
    let mut text = requests.text();
    let mut samples = gate(state);
    samples.extend(actors(&state.parts.env.registry.totals()));
    samples.extend(clocks(state));
    samples.push(relayed_nodes(state));
    samples.extend(state.surveys.samples());
    samples.extend((state.parts.extra_metrics)());
    let methods = state.parts.env.observer.methods.counts();
    samples.extend(methods.iter().flat_map(outcomes));
    write_samples(&mut text, &samples);
    let syncs = state.parts.env.observer.syncs();
    write_histograms(
        &mut text,
        (
            "troupe_raft_log_sync_duration_seconds",
            "Time to write and sync a batch of the Raft log.",
        ),
        "store",
        syncs.iter().map(|(store, syncs)| (store.trim_start_matches("store-"), syncs)),
    );
    write_histograms(
        &mut text,
        ("troupe_tikv_request_seconds", "Time to serve a request of TiKV's protocol."),
        "method",
        methods.iter().map(|it| (it.method, &it.latencies)),
    );
    text
}

fn outcomes(counts: &MethodCounts) -> [Sample; 4] {
    counts.outcomes.map(|(outcome, requests)| Sample {
        name: "troupe_tikv_requests_total",
        help: "Requests of TiKV's protocol by method and outcome.",
        kind: SampleKind::Counter,
        labels: vec![("method", counts.method.to_owned()), ("outcome", outcome.name().to_owned())],
        value: to_f64(requests),
    })
}

fn clocks(state: &HttpState) -> [Sample; 2] {
    let clock = &state.parts.env.clock;
    let seconds = |name, help, ms: f64| Sample {
        name,
        help,
        kind: SampleKind::Gauge,
        labels: Vec::new(),
        value: ms / 1000.0,
    };
    [
        seconds(
            "troupe_clock_offset_seconds",
            "How far this machine's clock is ahead of the cluster's time.",
            clock.cluster().map_or(0, |it| it.status().own_offset_ms) as f64,
        ),
        seconds(
            "troupe_timestamp_shift_seconds",
            "How far timestamps are ahead of the cluster's time.",
            to_f64(clock.shift().ms),
        ),
    ]
}

fn relayed_nodes(state: &HttpState) -> Sample {
    Sample {
        name: "troupe_relayed_nodes",
        help: "Nodes that this one reaches through a relay, because the link is cut, lossy or slow.",
        kind: SampleKind::Gauge,
        labels: Vec::new(),
        value: to_f64(state.parts.env.observer.relays.lock().len() as u64),
    }
}

fn gate(state: &HttpState) -> Vec<Sample> {
    let admission = &state.admission;
    let sample = |name, help, kind, value| Sample {
        name,
        help,
        kind,
        labels: Vec::new(),
        value: to_f64(value),
    };
    vec![
        sample(
            "troupe_http_in_flight_requests",
            "Requests in progress.",
            SampleKind::Gauge,
            admission.memory.requests(),
        ),
        sample(
            "troupe_http_in_flight_bytes",
            "Bytes held by requests: bodies, rows and responses.",
            SampleKind::Gauge,
            admission.memory.bytes(),
        ),
        sample(
            "troupe_http_admission_refused_total",
            "Requests rejected because too many were in progress.",
            SampleKind::Counter,
            admission.refused(),
        ),
        sample(
            "troupe_http_slow_requests_total",
            "Data requests that failed, or took longer than http.slow-request.",
            SampleKind::Counter,
            state.parts.env.observer.requests.slow_total(),
        ),
        sample(
            "troupe_traces_skipped_total",
            "Traces that were not kept or exported because they were too many or too large.",
            SampleKind::Counter,
            state.parts.env.observer.to_gather.skipped.load(Ordering::Relaxed),
        ),
        sample(
            "troupe_tikv_refused_total",
            "Calls of TiKV's protocol that were not admitted, mostly because of a limit.",
            SampleKind::Counter,
            state.parts.env.observer.methods.refused.load(Ordering::Relaxed),
        ),
        sample(
            "troupe_recorder_bytes",
            "Memory for replicas' recordings. At actors.recorder-bytes, further replicas are not recorded.",
            SampleKind::Gauge,
            state.parts.env.observer.tape_bytes.load(Ordering::Relaxed) as u64,
        ),
    ]
}

type ActorMetric = fn(&Totals) -> u64;

/// Actor metrics, summed by kind.
const ACTOR_METRICS: [(&str, &str, SampleKind, ActorMetric); 11] = [
    ("troupe_actors", "Number of actors.", SampleKind::Gauge, |it| it.actors),
    ("troupe_actors_asleep", "Number of sleeping actors.", SampleKind::Gauge, |it| it.asleep),
    ("troupe_actor_depth", "Messages waiting in mailboxes.", SampleKind::Gauge, |it| it.depth),
    (
        "troupe_actor_queued_bytes",
        "Total size of the messages waiting in mailboxes, in bytes.",
        SampleKind::Gauge,
        |it| it.bytes,
    ),
    ("troupe_actor_handled_total", "Messages handled.", SampleKind::Counter, |it| it.handled),
    ("troupe_actor_dropped_total", "Messages dropped.", SampleKind::Counter, |it| it.dropped),
    ("troupe_actor_refused_total", "Requests rejected as busy.", SampleKind::Counter, |it| {
        it.refused
    }),
    ("troupe_actor_restarts_total", "Restarts.", SampleKind::Counter, |it| it.restarts),
    ("troupe_actor_busy_seconds_total", "Time spent in handlers.", SampleKind::Counter, |it| {
        it.busy_us
    }),
    (
        "troupe_actor_wait_seconds_total",
        "Time that handled messages spent in mailboxes.",
        SampleKind::Counter,
        |it| it.wait_us,
    ),
    (
        "troupe_actor_busy_microseconds_total",
        "Deprecated: use troupe_actor_busy_seconds_total.",
        SampleKind::Counter,
        |it| it.busy_us,
    ),
];

fn actors(kinds: &BTreeMap<&'static str, Totals>) -> Vec<Sample> {
    let mut samples = Vec::new();
    for (name, help, kind, value_of) in ACTOR_METRICS {
        // The registry counts microseconds.
        let scale = if name.ends_with("_seconds_total") { 1e6 } else { 1.0 };
        samples.extend(kinds.iter().map(|(actor_kind, totals)| Sample {
            name,
            help,
            kind,
            labels: vec![("kind", (*actor_kind).to_owned())],
            value: to_f64(value_of(totals)) / scale,
        }));
    }
    samples
}
