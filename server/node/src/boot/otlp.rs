//! Sends traces to an OpenTelemetry collector, if the standard environment variables name one.
use percent_encoding::percent_decode_str;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName};
use serde_json::Value;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use troupe_http_api::Exporter;

/// Number of traces that may wait for a slow collector. Any more are dropped.
const MAX_WAITING: usize = 16;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Where and how to send traces.
#[derive(Debug, PartialEq, Eq)]
struct Collector {
    url: String,
    headers: HeaderMap,
    timeout: Duration,
    service: Option<String>,
}

impl Collector {
    /// Reads the settings through `variable`. Returns `None` if export is off.
    fn configured(variable: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        let get = |name: &str| variable(&format!("OTEL_{name}")).filter(|value| !value.is_empty());
        let setting = |name: &str| {
            get(&format!("EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| get(&format!("EXPORTER_OTLP_{name}")))
        };
        let base = get("EXPORTER_OTLP_ENDPOINT")
            .map(|url| format!("{}/v1/traces", url.trim_end_matches('/')));
        let is_off = get("SDK_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"))
            || get("TRACES_EXPORTER").is_some_and(|it| it == "none");
        let Some(url) = get("EXPORTER_OTLP_TRACES_ENDPOINT").or(base).filter(|_| !is_off) else {
            return Ok(None);
        };
        if !url.starts_with("http://") || setting("PROTOCOL").is_some_and(|it| it == "grpc") {
            return Err("only OTLP over plain HTTP is supported, usually on port 4318".to_owned());
        }
        let headers = headers(&setting("HEADERS").unwrap_or_default())
            .ok_or("OTEL_EXPORTER_OTLP_HEADERS must be a list such as a=1,b=2")?;
        let timeout = setting("TIMEOUT").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
        Ok(Some(Self {
            url,
            headers,
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
            service: get("SERVICE_NAME"),
        }))
    }

    fn send_all(self, traces: mpsc::Receiver<String>) -> reqwest::Result<()> {
        let client = reqwest::blocking::Client::builder()
            .tls_backend_preconfigured(troupe_certs::without_roots())
            .timeout(self.timeout)
            .default_headers(self.headers)
            .build()?;
        let mut was_failing = false;
        for trace in traces {
            let request = client.post(&self.url).header(CONTENT_TYPE, "application/json");
            let sent = request.body(trace).send().and_then(|it| it.error_for_status());
            // The URL may hold a key for the collector.
            let sent = sent.map_err(reqwest::Error::without_url);
            if let (Err(error), false) = (&sent, was_failing) {
                tracing::warn!(%error, "cannot export traces; they are dropped until the collector responds");
            }
            was_failing = sent.is_err();
        }
        Ok(())
    }
}

fn headers(list: &str) -> Option<HeaderMap> {
    let header = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((name.trim().parse::<HeaderName>().ok()?, value.parse().ok()?))
    };
    list.split(',').filter(|pair| !pair.trim().is_empty()).map(header).collect()
}

fn rename(trace: &mut Value, service: &str) {
    for node in trace["resourceSpans"].as_array_mut().into_iter().flatten() {
        node["resource"]["attributes"][0]["value"]["stringValue"] = service.into();
    }
}

fn start(collector: Collector) -> Result<Exporter, String> {
    let (sender, traces) = mpsc::sync_channel(MAX_WAITING);
    let service = collector.service.clone();
    let send = move || {
        collector
            .send_all(traces)
            .inspect_err(|error| tracing::warn!(%error, "cannot export traces"))
    };
    std::thread::Builder::new()
        .name("otlp".to_owned())
        .spawn(send)
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(move |mut trace| {
        service.iter().for_each(|service| rename(&mut trace, service));
        sender.try_send(trace.to_string()).is_ok()
    }))
}

/// Starts the exporter, if one is configured. A node runs without it rather than not at all.
pub(super) fn exporter() -> Option<Exporter> {
    let collector = Collector::configured(|name| std::env::var(name).ok()).transpose()?;
    collector.and_then(start).inspect_err(|why| tracing::warn!(why, "cannot export traces")).ok()
}

#[cfg(test)]
mod tests;
