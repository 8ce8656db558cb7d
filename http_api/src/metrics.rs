//! `/metrics`: metrics for the gateway, for actors by kind, and for the rest of the node.
use crate::routes;
use crate::state::HttpState;
use actix_web::http::StatusCode;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, Opts, Registry};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_actors::runtime::observe::histogram::Counts;
use troupe_actors::runtime::observe::methods::MethodCounts;
use troupe_actors::runtime::registry::Totals;

/// Upper bounds of the latency histogram's buckets, in seconds: 0.1 ms to 10 s.
const BUCKETS: [f64; 12] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 2.0, 10.0];
/// HTTP status classes.
const CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

/// A Prometheus metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleKind {
    Counter,
    Gauge,
}

/// One metric value and its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Counter names end in `_total`.
    pub name: &'static str,
    /// Meaning and unit. Must match across samples with the same name.
    pub help: &'static str,
    /// Must match across samples with the same name.
    pub kind: SampleKind,
    /// Label name and value pairs.
    pub labels: Vec<(&'static str, String)>,
    pub value: f64,
}

/// An operation's metrics, created up front so that requests need no label lookup.
struct Route {
    classes: [IntCounter; 4],
    latency: Histogram,
}

/// A gateway's request metrics.
pub struct Metrics {
    registry: Registry,
    routes: Vec<Route>,
    refused: IntCounterVec,
}

impl Metrics {
    /// Registers the metrics for every operation.
    ///
    /// # Errors
    /// Fails if two metrics have the same name, which is a bug.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let requests = IntCounterVec::new(
            Opts::new("troupe_http_requests_total", "Requests by operation and status class."),
            &["operation", "status"],
        )?;
        let refused = IntCounterVec::new(
            Opts::new(
                "troupe_http_refused_total",
                "Requests that reached no operation, by status.",
            ),
            &["status"],
        )?;
        // A rate needs a sample from before the first failure.
        ["500", "503"].iter().for_each(|status| _ = refused.with_label_values(&[status]));
        let options = HistogramOpts::new(
            "troupe_http_request_seconds",
            "Time from receiving the request headers to sending the response headers.",
        );
        let latency =
            prometheus::HistogramVec::new(options.buckets(BUCKETS.to_vec()), &["operation"])?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(refused.clone()))?;
        registry.register(Box::new(latency.clone()))?;
        let route = |operation: &'static routes::Operation| Route {
            classes: CLASSES.map(|class| requests.with_label_values(&[operation.name, class])),
            latency: latency.with_label_values(&[operation.name]),
        };
        Ok(Self { routes: routes::all().into_iter().map(route).collect(), registry, refused })
    }

    /// Records a response from the operation at `index`.
    pub fn served(&self, index: usize, status: StatusCode, took: Duration) {
        let route = &self.routes[index];
        let class = usize::from(status.as_u16() / 100).saturating_sub(2).min(CLASSES.len() - 1);
        route.classes[class].inc();
        route.latency.observe(took.as_secs_f64());
    }

    /// Records a response to a request that was not matched to an operation.
    pub fn refused(&self, status: StatusCode) {
        self.refused.with_label_values(&[status.as_str()]).inc();
    }

    /// Renders all metrics in the Prometheus text format.
    #[must_use]
    pub fn render(&self, state: &HttpState) -> String {
        let gathered = prometheus::TextEncoder::new().encode_to_string(&self.registry.gather());
        let mut text = gathered.unwrap_or_default();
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
}

/// Writes samples in the Prometheus text format, grouped by name.
fn write_samples(text: &mut String, samples: &[Sample]) {
    let mut by_name: BTreeMap<&str, Vec<&Sample>> = BTreeMap::new();
    for sample in samples {
        by_name.entry(sample.name).or_default().push(sample);
    }
    for (name, samples) in by_name {
        let kind = match samples[0].kind {
            SampleKind::Counter => "counter",
            SampleKind::Gauge => "gauge",
        };
        let _ = write!(text, "# HELP {name} {}\n# TYPE {name} {kind}\n", samples[0].help);
        for sample in samples {
            let _ = writeln!(text, "{name}{} {}", labels(&sample.labels), sample.value);
        }
    }
}

/// Writes one histogram for each value of `label`. The values need no escaping.
fn write_histograms<'a>(
    text: &mut String,
    (name, help): (&str, &str),
    label: &str,
    histograms: impl Iterator<Item = (&'a str, &'a Counts)>,
) {
    let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} histogram\n");
    for (value, counts) in histograms {
        let (label, seconds) = (format!("{label}=\"{value}\""), |us| to_f64(us) / 1e6);
        for us in (6..24).map(|power| 1 << power) {
            let _ = writeln!(
                text,
                "{name}_bucket{{{label},le=\"{}\"}} {}",
                seconds(us),
                counts.below(us)
            );
        }
        let _ = writeln!(text, "{name}_bucket{{{label},le=\"+Inf\"}} {}", counts.total());
        let _ = writeln!(text, "{name}_sum{{{label}}} {}", seconds(counts.sum_us));
        let _ = writeln!(text, "{name}_count{{{label}}} {}", counts.total());
    }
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

fn labels(labels: &[(&'static str, String)]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    let label = |(name, value): &(&str, String)| {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        format!("{name}=\"{value}\"")
    };
    format!("{{{}}}", labels.iter().map(label).collect::<Vec<_>>().join(","))
}

#[expect(clippy::cast_precision_loss, reason = "metrics need not be exact")]
fn to_f64(number: u64) -> f64 {
    number as f64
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
