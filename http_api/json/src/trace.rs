//! Response bodies for traces.
use crate::convert::Convert;
use crate::live::DelayOut;
use crate::reply::Hex64;
use serde::Serialize;
use troupe_types::NodeId;
use troupe_types::report::trace::{Missing, Party, SpanKind, TraceSpan};
use utoipa::ToSchema;

/// A trace with spans on this node.
#[derive(Debug, Serialize, ToSchema)]
pub struct TraceSummary {
    #[schema(value_type = String)]
    pub id: Hex64,
    /// When its first span began, in Unix milliseconds.
    pub started_ms: u64,
    /// Number of its spans on this node.
    pub spans: usize,
    /// Duration of its first span, in microseconds.
    pub duration_us: u64,
    /// Name of its first span.
    pub root: String,
}

/// Recent traces.
#[derive(Debug, Serialize, ToSchema)]
pub struct TracesOut {
    /// Newest first.
    pub items: Vec<TraceSummary>,
}

/// Sender or receiver of a message.
#[derive(Debug, Serialize, ToSchema)]
pub struct PartyOut {
    /// Kind of actor, or `client`, `http`, `grpc`, `kv_service`, `pd`, `transport`, `raft_log`, `engine`,
    /// `locks`.
    pub kind: String,
    /// Name on its node.
    pub name: String,
    /// Id of the node; absent for a client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Id of the Store, if it belongs to one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<u64>,
    /// Id of the Region, if it is a replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<u64>,
}

impl From<&Party> for PartyOut {
    fn from(party: &Party) -> Self {
        let Party { node, place } = party;
        // A Store's actors have names such as `store-1/region-7`.
        let number = |kind: &str| {
            let mut parts = place.name.split('/');
            parts.find_map(|part| part.strip_prefix(kind)?.strip_prefix('-')?.parse().ok())
        };
        Self {
            kind: place.kind.to_string(),
            name: place.name.to_string(),
            node: node.map(NodeId::get),
            store: number("store"),
            region: number("region"),
        }
    }
}

/// A span: one message, or work done on its behalf.
#[derive(Debug, Serialize, ToSchema)]
pub struct SpanOut {
    /// Position in the trace.
    pub id: usize,
    /// Id of the span that caused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<usize>,
    /// Ids of other spans that it also served.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<usize>,
    /// Other traces that it also served. For example, one disk sync serves many writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub shared_with: Vec<Hex64>,
    /// `request`, `call`, `message`, `network`, `log_sync`, `commit`, `engine_read` or
    /// `engine_write`.
    pub kind: &'static str,
    /// Name of the message, request or work.
    pub name: String,
    /// Additional details.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// Sender.
    pub from: PartyOut,
    /// Receiver.
    pub to: PartyOut,
    /// Size of the message in bytes.
    pub bytes: u64,
    /// When it was sent, in microseconds since the trace began.
    pub sent_us: u64,
    /// When work on it began, in microseconds since the trace began.
    pub began_us: u64,
    /// When work on it finished, in microseconds since the trace began.
    pub done_us: u64,
    /// Use `id`.
    #[schema(deprecated, required = false)]
    pub seq: usize,
    /// Use `name`.
    #[schema(deprecated, required = false)]
    pub message: String,
    /// Use `began_us` minus `sent_us`.
    #[schema(deprecated, required = false)]
    pub wait_us: u64,
    /// Use `done_us` minus `began_us`.
    #[schema(deprecated, required = false)]
    pub work_us: u64,
    /// Use `to.node`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(deprecated)]
    pub node: Option<u64>,
}

impl From<&TraceSpan> for SpanOut {
    fn from(span: &TraceSpan) -> Self {
        Self {
            id: span.id,
            parent: span.parent,
            links: span.links.clone(),
            shared_with: span.shared_with.iter().copied().map(Hex64).collect(),
            kind: kind_name(span.kind),
            name: span.name.clone(),
            about: span.about.clone(),
            from: (&span.from).into(),
            to: (&span.to).into(),
            bytes: span.bytes,
            sent_us: span.sent_us,
            began_us: span.began_us,
            done_us: span.done_us,
            seq: span.id,
            message: span.name.clone(),
            wait_us: span.began_us.saturating_sub(span.sent_us),
            work_us: span.done_us.saturating_sub(span.began_us),
            node: span.to.node.or(span.from.node).map(NodeId::get),
        }
    }
}

/// Returns the name of `kind` in the API.
#[must_use]
pub const fn kind_name(kind: SpanKind) -> &'static str {
    match kind {
        SpanKind::Request => "request",
        SpanKind::Call => "call",
        SpanKind::Message => "message",
        SpanKind::Network => "network",
        SpanKind::LogSync => "log_sync",
        SpanKind::Commit => "commit",
        SpanKind::EngineRead => "engine_read",
        SpanKind::EngineWrite => "engine_write",
    }
}

/// A node whose clock was corrected because messages appeared to arrive before they were sent.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClockOut {
    /// Id of the node.
    pub node: u64,
    /// Microseconds added to the node's timestamps.
    pub corrected_us: i64,
}

/// Spans that are missing from the trace.
#[derive(Debug, Serialize, ToSchema)]
pub struct MissingOut {
    /// The node that should have them, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Why they are missing.
    pub why: String,
}

impl From<&Missing> for MissingOut {
    fn from(missing: &Missing) -> Self {
        Self { node: missing.node.map(NodeId::get), why: missing.why.clone() }
    }
}

/// A period in which the request was waiting for one thing.
#[derive(Debug, Serialize, ToSchema)]
pub struct PathStep {
    /// Id of the span that it belongs to.
    pub span: usize,
    /// `work` (of a handler or the storage engine), `gateway` (including pauses between attempts), `queue`
    /// (for a mailbox, the end of a batch, a thread or a lock), `network`, `disk`, `pd` or `unknown`.
    pub activity: &'static str,
    /// Its start, in microseconds since the trace began.
    pub from_us: u64,
    /// Its end.
    pub to_us: u64,
}

/// A trace.
#[derive(Debug, Serialize, ToSchema)]
pub struct TraceOut {
    #[schema(value_type = String)]
    pub id: Hex64,
    /// When it began, in Unix milliseconds.
    pub started_ms: u64,
    /// The critical path: what the first request was waiting for, from its start to its end.
    pub path: Vec<PathStep>,
    /// The largest part of `path`.
    pub delay: Option<DelayOut>,
    /// Spans, ordered by start time. A span always follows its cause.
    pub spans: Vec<SpanOut>,
    /// Nodes whose clocks were corrected.
    pub clocks: Vec<ClockOut>,
    /// Spans that are known to be missing.
    pub missing: Vec<MissingOut>,
}

impl TraceOut {
    /// Converts an assembled trace.
    #[must_use]
    pub fn new<Trace, Via>(id: u64, trace: Trace) -> Self
    where
        Self: Convert<(u64, Trace), Via>,
    {
        Self::convert((id, trace))
    }
}
