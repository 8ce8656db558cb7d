//! Sends raw key-value operations over HTTP and classifies their outcomes.
use super::nodes::{Nodes, Sent};
use super::text::{number, text};
use reqwest::{RequestBuilder, StatusCode};
use serde_json::{Value as Json, json};
use std::time::Duration;
use troupe_tests::workload::{Op, Outcome};

/// Consistency level of a read. All three levels guarantee linearizability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Served under the leader's lease.
    Leader,
    /// Confirmed by a majority.
    Majority,
    /// Served by any replica that has applied the leader's read index.
    Follower,
}

impl Freshness {
    fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Majority => "linearizable",
            Self::Follower => "follower",
        }
    }
}

/// An operation with its target node and timeout.
#[derive(Clone, Debug)]
pub struct Call {
    /// Zero-based node index.
    pub node: usize,
    pub key: Vec<u8>,
    pub op: Op,
    /// Applies to reads only.
    pub freshness: Freshness,
    /// Timeout sent to the node. The client waits one second longer.
    pub patience: Duration,
}

/// How long the client waits beyond the timeout it gives the node.
const MARGIN: Duration = Duration::from_secs(1);

/// HTTP client for single-key operations.
pub struct Api {
    pub nodes: Nodes,
}

/// Encodes `bytes` as lower-case hex.
fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Api {
    /// Creates a client for the nodes at `urls`.
    #[must_use]
    pub fn new(urls: Vec<String>) -> Self {
        Self { nodes: Nodes::new(urls) }
    }

    /// Performs one operation.
    pub async fn perform(&self, call: &Call) -> Outcome {
        let request = self.request(call).timeout(call.patience + MARGIN);
        match self.nodes.send(request).await {
            Sent::Answer(status, body) => self.read(call.op, status, &body),
            Sent::NotSent => Outcome::Failed,
            Sent::Broken if call.op == Op::Get => Outcome::Failed,
            Sent::Broken => Outcome::Unknown,
        }
    }

    fn request(&self, call: &Call) -> RequestBuilder {
        let (base, key) = (self.nodes.url(call.node), hex(&call.key));
        let timeout = format!("{}ms", call.patience.as_millis());
        let path = format!("{base}/v1/raw/keys/{key}?kenc=hex&timeout={timeout}");
        match call.op {
            Op::Get => {
                self.nodes.client.get(format!("{path}&raw&consistency={}", call.freshness.name()))
            }
            Op::Put(value) => self.nodes.client.put(path).body(text(value)),
            Op::Delete => self.nodes.client.delete(path),
            Op::Cas { expect, new } => {
                let expect = match expect {
                    Some(value) => json!({ "value": text(value) }),
                    None => json!({ "absent": true }),
                };
                let body = json!({ "key": { "hex": key }, "expect": expect, "put": text(new) });
                let path = format!("{base}/v1/raw/cas?timeout={timeout}");
                self.nodes
                    .client
                    .post(path)
                    .header("Content-Type", "application/json")
                    .body(body.to_string())
            }
        }
    }

    fn read(&self, op: Op, status: StatusCode, body: &str) -> Outcome {
        if !status.is_success() {
            return self.refused(op, status, body);
        }
        match op {
            Op::Get => Outcome::Read(Some(number(body))),
            Op::Put(_) | Op::Delete => Outcome::Done,
            Op::Cas { .. } => {
                let answer: Json = serde_json::from_str(body).expect("a reply is JSON");
                Outcome::Swapped {
                    succeeded: answer["succeeded"].as_bool().expect("CAS reply has `succeeded`"),
                    previous: answer["previous"].as_str().map(number),
                }
            }
        }
    }

    fn refused(&self, op: Op, status: StatusCode, body: &str) -> Outcome {
        // The server's HTTP layer rejects slow clients without a problem document. A node that has
        // just resumed from a pause sees many clients as slow.
        let problem: Json = serde_json::from_str(body).unwrap_or_default();
        let Some(code) = problem["code"].as_str() else {
            self.nodes.note(&format!("status {} without a code", status.as_u16()));
            return if op == Op::Get { Outcome::Failed } else { Outcome::Unknown };
        };
        if op == Op::Get && code == "KEY_NOT_FOUND" {
            return Outcome::Read(None);
        }
        self.nodes.note(code);
        assert!(status != StatusCode::BAD_REQUEST, "valid request was rejected: {body}");
        match (op, problem["outcome"].as_str()) {
            (Op::Get, _) | (_, Some("not_applied")) => Outcome::Failed,
            _ => Outcome::Unknown,
        }
    }
}
