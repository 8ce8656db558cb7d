//! Spans: records of a handled message or other work, belonging to one or more traces.
use crate::env::{Clock, Env};
use crate::registry::ActorEntry;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
pub use troupe_types::report::trace::{Place, SpanKind};
use troupe_types::{Moment, NodeId, TraceTags};

impl From<&ActorEntry> for Place {
    fn from(entry: &ActorEntry) -> Self {
        Self { kind: entry.kind.into(), name: entry.name.to_string().into() }
    }
}

/// A step in one or more traces. Times are on the recording node's monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Unique across all nodes.
    pub id: u64,
    /// The traces this span belongs to, and the spans that caused it.
    pub causes: TraceTags,
    pub kind: SpanKind,
    /// Name of the message, request or operation.
    pub name: Cow<'static, str>,
    /// A short description, where the name alone is not enough, e.g. a Raft message type.
    pub about: Cow<'static, str>,
    /// The sender. `None` means the handler of the causing span.
    pub from: Option<Place>,
    pub to: Place,
    /// Size of the message.
    pub bytes: u64,
    /// For a message from another node: that node, and the send time on its clock.
    pub remote: Option<(NodeId, Moment)>,
    pub sent: Moment,
    /// When handling started.
    pub began: Moment,
    pub done: Moment,
}

/// A span as sent to other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireSpan {
    /// The node that recorded the span.
    pub node: NodeId,
    /// Unix time, in microseconds, at which the node's monotonic clock was zero.
    pub clock_us: i64,
    pub span: Span,
}

/// Attaches the node id and clock offset to `spans`, for sending to another node.
#[must_use]
pub fn to_wire(spans: &[Arc<Span>], node: NodeId, clock: &dyn Clock) -> Vec<WireSpan> {
    let (now, unix_us) = (clock.now(), clock.unix_micros());
    let clock_us = i64::try_from(unix_us).unwrap_or(i64::MAX) - micros_of(now);
    spans.iter().map(|span| WireSpan { node, clock_us, span: Span::clone(span) }).collect()
}

/// Returns the microseconds since the monotonic clock's origin.
pub(super) fn micros_of(moment: Moment) -> i64 {
    i64::try_from(moment.0 / 1000).unwrap_or(i64::MAX)
}

/// Maximum number of spans a node returns for one trace. Clients choose trace ids, and may reuse one
/// for all their requests.
pub const MAX_TRACE_SPANS: usize = 5000;

/// A ring buffer of a node's most recent spans.
pub struct TraceRing {
    capacity: usize,
    /// Its lower 32 bits form the upper half of every span id issued here.
    origin: u64,
    given: AtomicU64,
    /// Each span with the [`bit_of`] each of its traces, so that a search reads few of them.
    spans: Mutex<VecDeque<(u64, Arc<Span>)>>,
}

fn bit_of(trace: u64) -> u64 {
    1 << crate::env::spread(trace, 64)
}

impl TraceRing {
    /// Creates a ring of `capacity` spans. `origin` must be random, so ids differ between nodes.
    #[must_use]
    pub fn new(capacity: usize, origin: u64) -> Self {
        Self { capacity, origin, given: AtomicU64::new(0), spans: Mutex::new(VecDeque::new()) }
    }

    fn next_id(&self) -> u64 {
        let number = self.given.fetch_add(1, Ordering::Relaxed) % u64::from(u32::MAX);
        (self.origin << 32) | (number + 1)
    }

    /// Adds a span, evicting the oldest if the ring is full.
    pub fn push(&self, span: Span) {
        if self.capacity == 0 {
            return;
        }
        let span =
            (span.causes.tags().iter().fold(0, |bits, tag| bits | bit_of(tag.id)), Arc::new(span));
        if let Ok(mut spans) = self.spans.lock() {
            if spans.len() >= self.capacity {
                spans.pop_front();
            }
            spans.push_back(span);
        }
    }

    /// Returns the latest [`MAX_TRACE_SPANS`] spans of a trace, in order of completion.
    #[must_use]
    pub fn trace(&self, id: u64) -> Vec<Arc<Span>> {
        let is_in = |span: &Span| span.causes.tags().iter().any(|tag| tag.id == id);
        self.newest(MAX_TRACE_SPANS, |bits, span| bits & bit_of(id) != 0 && is_in(span))
    }

    /// Returns all retained spans, in order of completion.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Span>> {
        self.newest(usize::MAX, |_, _| true)
    }

    /// Clones only `Arc`s while holding the lock, because actors block on it.
    fn newest(&self, limit: usize, wanted: impl Fn(u64, &Span) -> bool) -> Vec<Arc<Span>> {
        let Ok(spans) = self.spans.lock() else { return Vec::new() };
        let newest = spans.iter().rev().filter(|(bits, span)| wanted(*bits, span)).take(limit);
        let mut found: Vec<_> = newest.map(|(_, span)| span.clone()).collect();
        found.reverse();
        found
    }
}

/// A span in progress. Dropping it finishes and records the span.
pub struct OpenSpan {
    clock: Arc<dyn Clock>,
    ring: Arc<TraceRing>,
    /// `done` is set on drop.
    pub span: Span,
    ended: Option<Moment>,
}

impl OpenSpan {
    /// Begins a span, unless `causes` is empty.
    pub fn begin(
        env: &Env,
        causes: &TraceTags,
        kind: SpanKind,
        name: impl Into<Cow<'static, str>>,
        to: impl Into<Place>,
    ) -> Option<Self> {
        if super::IS_COMPILED_OUT || causes.is_empty() {
            return None;
        }
        let now = env.now();
        let span = Span {
            id: env.traces.next_id(),
            causes: causes.clone(),
            kind,
            name: name.into(),
            about: "".into(),
            from: None,
            to: to.into(),
            bytes: 0,
            remote: None,
            sent: now,
            began: now,
            done: now,
        };
        Some(Self { clock: env.clock.clone(), ring: env.traces.clone(), span, ended: None })
    }

    /// Sets the time at which the work was queued.
    #[must_use]
    #[inline]
    pub fn queued_at(mut self, queued: Moment) -> Self {
        self.span.sent = queued;
        self
    }

    /// Records a span for something that has ended earlier.
    pub fn end_at(mut self, ended: Moment) {
        self.ended = Some(ended);
    }

    /// Returns the tags for work caused by this span.
    #[must_use]
    #[inline]
    pub fn tags(&self) -> TraceTags {
        self.span.causes.caused_by(self.span.id)
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        self.span.done = self.ended.unwrap_or_else(|| self.clock.now());
        self.ring.push(self.span.clone());
    }
}

/// Returns the tags for work caused by `span`, or empty tags if there is no span.
#[must_use]
#[inline]
pub fn tags_of(span: Option<&OpenSpan>) -> TraceTags {
    span.map_or(TraceTags::NONE, OpenSpan::tags)
}
