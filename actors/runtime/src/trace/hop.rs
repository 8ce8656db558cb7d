//! Trace propagation between nodes.
use super::span::{OpenSpan, SpanKind};
use crate::env::Env;
use serde::{Deserialize, Serialize};
use troupe_types::{Moment, NodeId, TraceTags};

/// The trace context sent with a message to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceHeader {
    pub tags: TraceTags,
    node: NodeId,
    /// Send time on the sender's monotonic clock.
    sent: Moment,
}

impl TraceHeader {
    /// Creates the trace header for a message that `node` is about to send.
    #[must_use]
    #[inline]
    pub fn new(env: &Env, node: NodeId, tags: TraceTags) -> Self {
        if tags.is_empty() { Self::default() } else { Self { tags, node, sent: env.now() } }
    }

    /// Opens a span for the arrival of message `name`; it ends when dropped. Returns `None` if the
    /// message is not traced.
    #[must_use]
    #[inline]
    pub fn arrive(&self, env: &Env, name: &'static str, bytes: usize) -> Option<OpenSpan> {
        let mut open = OpenSpan::begin(env, &self.tags, SpanKind::Network, name, "transport")?;
        open.span.remote = Some((self.node, self.sent));
        open.span.bytes = bytes as u64;
        Some(open)
    }
}
