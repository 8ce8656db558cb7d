//! The gateway's request metrics, and the Prometheus text format.
use crate::operation::Operation;
use actix_web::http::StatusCode;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, Opts, Registry};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;
use troupe_actors::runtime::observe::histogram::Counts;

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
    /// Registers the metrics for `operations`.
    ///
    /// # Errors
    /// Fails if two metrics have the same name, which is a bug.
    pub(crate) fn of(operations: &[&Operation]) -> Result<Self, prometheus::Error> {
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
        let route = |operation: &&Operation| Route {
            classes: CLASSES.map(|class| requests.with_label_values(&[operation.name, class])),
            latency: latency.with_label_values(&[operation.name]),
        };
        Ok(Self { routes: operations.iter().map(route).collect(), registry, refused })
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

    /// Renders the request metrics in the Prometheus text format.
    pub(crate) fn text(&self) -> String {
        prometheus::TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }
}

/// Writes samples in the Prometheus text format, grouped by name.
pub(crate) fn write_samples(text: &mut String, samples: &[Sample]) {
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
pub(crate) fn write_histograms<'a>(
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
pub(crate) fn to_f64(number: u64) -> f64 {
    number as f64
}
