//! The spans of an assembled trace, and what a request has waited for.
use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// What a span measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpanKind {
    /// An HTTP request, until its response is ready.
    Request,
    /// A call within a node, until it returns.
    Call,
    /// A message between actors, until it is handled.
    Message,
    /// A hop between nodes. For a request, the span lasts until the response is ready.
    Network,
    /// A sync of the Raft log.
    LogSync,
    /// An entry reaching a majority. `sent` is when it was proposed.
    Commit,
    /// A read from the engine.
    EngineRead,
    /// Applying committed entries and writing them to the engine.
    EngineWrite,
}

/// A sender or handler: an actor or another component of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// Kind, such as `region_peer` or `raft_log`.
    pub kind: Cow<'static, str>,
    /// Name on its node, such as `store-1/region-7`.
    pub name: Cow<'static, str>,
}

impl From<&'static str> for Place {
    fn from(name: &'static str) -> Self {
        Self { kind: name.into(), name: name.into() }
    }
}

/// Names a component of the actor's Store, e.g. `store-1/engine` for `store-1` or `store-1/apply`.
impl<'a, Actor> From<(&'a Actor, &'static str)> for Place
where
    &'a Actor: Into<Self>,
{
    fn from((actor, kind): (&'a Actor, &'static str)) -> Self {
        let actor: Self = actor.into();
        let store = actor.name.split('/').next().unwrap_or_default();
        Self { kind: kind.into(), name: format!("{store}/{kind}").into() }
    }
}

/// The sender or handler in a span. Clients have no node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Party {
    pub node: Option<NodeId>,
    pub place: Place,
}

/// A span of a trace. Times are in microseconds since the trace began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSpan {
    /// Position in the trace, starting at 1.
    pub id: usize,
    /// The span that caused this one.
    pub parent: Option<usize>,
    /// Other spans that this one served or waited for.
    pub links: Vec<usize>,
    /// Other traces that contain this span.
    pub shared_with: Vec<u64>,
    pub kind: SpanKind,
    /// Name of the message, request or operation.
    pub name: String,
    /// A short description, where the name alone is not enough.
    pub about: String,
    pub from: Party,
    pub to: Party,
    /// Size of the message.
    pub bytes: u64,
    pub sent_us: u64,
    /// When handling started.
    pub began_us: u64,
    pub done_us: u64,
}

/// A gap in a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// The node that should have the missing spans, if known.
    pub node: Option<NodeId>,
    pub why: String,
}

/// What time was spent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Activity {
    /// A handler or the storage engine was running.
    Work,
    /// The gateway was running, or pausing between attempts.
    Gateway,
    /// Waiting in a mailbox, for the end of a batch, for a thread, or for a lock.
    Queue,
    Network,
    /// Waiting for a sync of the Raft log.
    Disk,
    /// Waiting for a timestamp or a route.
    Pd,
    /// No span covers this time.
    Unknown,
}

impl Activity {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Work => "work",
            Self::Gateway => "gateway",
            Self::Queue => "queue",
            Self::Network => "network",
            Self::Disk => "disk",
            Self::Pd => "pd",
            Self::Unknown => "unknown",
        }
    }
}

/// The time that a request spent on one activity in one place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delay {
    pub activity: Activity,
    pub node: Option<u64>,
    /// Name of the actor or component.
    pub place: String,
    pub us: u64,
}
