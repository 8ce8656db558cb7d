//! Sends transactional requests over HTTP and classifies their outcomes.
use super::nodes::{Nodes, Sent};
use reqwest::RequestBuilder;
use serde_json::Value as Json;
use std::time::Duration;
use troupe_tests::workload::txn::Fate;
use troupe_types::Timestamp;

/// How long the client waits beyond the timeout it gives the node.
const MARGIN: Duration = Duration::from_secs(1);

/// Outcome of a request.
#[derive(Clone, Debug)]
pub enum CallOutcome {
    Answer(Json),
    /// Not applied, and never will be.
    Refused,
    /// May have been applied, or may still be in flight.
    Unknown,
}

impl CallOutcome {
    /// Returns the corresponding transaction outcome.
    #[must_use]
    pub fn fate(&self) -> Fate {
        match self {
            Self::Answer(_) => Fate::Committed,
            Self::Refused => Fate::Failed,
            Self::Unknown => Fate::Unknown,
        }
    }
}

/// HTTP client for the transactional key space.
pub struct TxnApi {
    pub nodes: Nodes,
}

impl TxnApi {
    /// Creates a client for the nodes at `urls`.
    #[must_use]
    pub fn new(urls: Vec<String>) -> Self {
        Self { nodes: Nodes::new(urls) }
    }

    /// Sends `POST path` to `node`, with an optional idempotency key.
    pub async fn post(
        &self,
        node: usize,
        path: &str,
        (body, key): (&Json, Option<&str>),
        patience: Duration,
    ) -> CallOutcome {
        let between = if path.contains('?') { '&' } else { '?' };
        let base = self.nodes.url(node);
        let url = format!("{base}{path}{between}timeout={}ms", patience.as_millis());
        let mut request = self
            .nodes
            .client
            .post(url)
            .header("Content-Type", "application/json")
            .body(body.to_string())
            .timeout(patience + MARGIN);
        if let Some(key) = key {
            request = request.header("Idempotency-Key", format!("\"{key}\""));
        }
        self.heard(request).await
    }

    /// Sends `GET path` to `node`.
    pub async fn get(&self, node: usize, path: &str) -> CallOutcome {
        let request = self.nodes.client.get(format!("{}{path}", self.nodes.url(node)));
        self.heard(request.timeout(Duration::from_secs(10))).await
    }

    async fn heard(&self, request: RequestBuilder) -> CallOutcome {
        let (status, body) = match self.nodes.send(request).await {
            Sent::Answer(status, body) => (status, body),
            Sent::NotSent => return CallOutcome::Refused,
            Sent::Broken => return CallOutcome::Unknown,
        };
        let json: Json = serde_json::from_str(&body).unwrap_or_default();
        if status.is_success() {
            return CallOutcome::Answer(json);
        }
        assert!(status.as_u16() != 400, "valid request was rejected: {body}");
        self.nodes.note(json["code"].as_str().unwrap_or("a status without a code"));
        match json["outcome"].as_str() {
            Some("not_applied") => CallOutcome::Refused,
            _ => CallOutcome::Unknown,
        }
    }
}

/// Parses a timestamp field of a reply.
#[must_use]
pub fn timestamp(field: &Json) -> Option<Timestamp> {
    field.as_str()?.parse().ok().map(Timestamp)
}
