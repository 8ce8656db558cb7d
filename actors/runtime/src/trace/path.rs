//! Finds what a request was waiting for at each moment. Pure.
//!
//! The search starts at the response and goes back in time, from each span to its cause. Replies have
//! no spans of their own, so where the cause is far in the past, it looks for the last work that may
//! have replied.
use super::assemble::{Trace, TraceSpan};
use super::span::SpanKind;
use std::collections::BTreeMap;
pub use troupe_types::report::trace::{Activity, Delay};

/// Bounds the search in a huge trace. Any time that is left counts as unknown.
const MAX_SPANS: usize = 1000;

/// The kind of place of a span that shows a wait for a lock, or for a turn on a busy key.
pub const LOCKS: &str = "locks";

/// A period on the critical path, in microseconds since the trace began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Id of the span that it belongs to.
    pub span: usize,
    pub activity: Activity,
    pub from_us: u64,
    pub to_us: u64,
}

/// Returns whether the span lasts until the work that it caused has replied.
fn encloses(span: &TraceSpan) -> bool {
    matches!(span.kind, SpanKind::Request | SpanKind::Call)
        || (span.kind == SpanKind::Network && span.name == "Request")
}

fn may_reply(span: &TraceSpan) -> bool {
    matches!(span.kind, SpanKind::Call | SpanKind::EngineRead | SpanKind::EngineWrite)
        || matches!(&*span.name, "Answer" | "CommandExecuted")
}

/// Returns the activities before the span's handling began, and during it.
fn activities(span: &TraceSpan) -> (Activity, Activity) {
    match span.kind {
        SpanKind::Call if span.to.place.kind == "pd" => (Activity::Pd, Activity::Pd),
        SpanKind::Request | SpanKind::Call => (Activity::Gateway, Activity::Gateway),
        SpanKind::Network if encloses(span) => (Activity::Network, Activity::Unknown),
        SpanKind::Network => (Activity::Network, Activity::Work),
        SpanKind::LogSync => (Activity::Disk, Activity::Disk),
        SpanKind::Message | SpanKind::Commit | SpanKind::EngineRead | SpanKind::EngineWrite => {
            (Activity::Queue, Activity::Work)
        }
    }
}

struct Search<'a> {
    spans: &'a [TraceSpan],
    is_visited: Vec<bool>,
    /// Everything after this time is explained.
    until: u64,
    /// Latest first.
    steps: Vec<Step>,
}

impl<'a> Search<'a> {
    fn explain(&mut self, span: &TraceSpan, activity: Activity, from_us: u64) {
        if from_us < self.until {
            self.steps.push(Step { span: span.id, activity, from_us, to_us: self.until });
            self.until = from_us;
        }
    }

    /// Returns the last work on the node of `span` that it caused, and that may have replied.
    fn last_reply(&self, span: &TraceSpan) -> Option<&'a TraceSpan> {
        let mut is_effect = vec![false; self.spans.len() + 1];
        is_effect[span.id] = true;
        let effects = self.spans[span.id..].iter().filter(|it| {
            is_effect[it.id] = it.parent.is_some_and(|parent| is_effect[parent]);
            is_effect[it.id]
        });
        let idle_from = if encloses(span) { span.began_us } else { span.done_us };
        effects
            .filter(|it| may_reply(it) || (encloses(span) && it.parent == Some(span.id)))
            .filter(|it| it.to.node == span.to.node && !self.is_visited[it.id])
            .filter(|it| it.to.place.kind != LOCKS)
            .filter(|it| (idle_from..self.until).contains(&it.began_us))
            .max_by_key(|it| (it.done_us.min(self.until), it.began_us))
    }

    /// Explains the time up to `until` as far back as `span` can. `effect` is the span that was
    /// explained before. Returns the next one.
    fn visit(&mut self, span: &'a TraceSpan, effect: &TraceSpan) -> Option<&'a TraceSpan> {
        self.is_visited[span.id] = true;
        let (before, during) = activities(span);
        if let Some(reply) = self.last_reply(span) {
            let between = if encloses(span) { during } else { Activity::Unknown };
            self.explain(span, between, reply.done_us);
            return Some(reply);
        }
        // An actor holds back its output until the end of its batch, or of an earlier sync.
        if effect.kind == SpanKind::LogSync {
            self.explain(effect, Activity::Disk, span.done_us);
        }
        self.explain(span, Activity::Queue, span.done_us);
        self.explain(span, during, span.began_us);
        // A commit counts from the proposal, and the spans since then say more.
        if span.kind != SpanKind::Commit {
            self.explain(span, before, span.sent_us);
        }
        self.spans.get(span.parent? - 1)
    }
}

/// Divides the time of the trace's first request or call into steps, in order and without gaps.
#[must_use]
pub fn critical_path(trace: &Trace) -> Vec<Step> {
    let spans = &trace.spans[..];
    let Some(first) = spans.first().filter(|first| encloses(first)) else { return Vec::new() };
    let is_visited = vec![false; spans.len() + 1];
    let mut search = Search { spans, is_visited, until: first.done_us, steps: Vec::new() };
    let (mut span, mut effect) = (first, first);
    for _ in 0..MAX_SPANS {
        let Some(next) = search.visit(span, effect) else { break };
        (span, effect) = (next, span);
    }
    search.explain(first, Activity::Unknown, first.sent_us);
    search.steps.reverse();
    let mut is_effect = vec![false; spans.len() + 1];
    let is_lock_wait = |it: &&TraceSpan| {
        is_effect[it.id] = it.id == first.id || it.parent.is_some_and(|parent| is_effect[parent]);
        is_effect[it.id] && it.to.place.kind == LOCKS
    };
    spans.iter().filter(is_lock_wait).fold(search.steps, with_wait)
}

/// Replaces what the search has guessed about the time of a known `wait`.
fn with_wait(steps: Vec<Step>, wait: &TraceSpan) -> Vec<Step> {
    // The wait was timed by another node's clock, and may have outlasted the request.
    let (Some(first), Some(last)) = (steps.first(), steps.last()) else { return steps };
    let [from_us, to_us] =
        [wait.sent_us, wait.began_us].map(|us| us.clamp(first.from_us, last.to_us));
    let before = steps.iter().map(|it| Step { to_us: it.to_us.min(from_us), ..*it });
    let after = steps.iter().map(|it| Step { from_us: it.from_us.max(to_us), ..*it });
    let during = Step { span: wait.id, activity: Activity::Queue, from_us, to_us };
    before.chain([during]).chain(after).filter(|it| it.from_us < it.to_us).collect()
}

/// Returns the activity and place that account for the largest part of `path`.
#[must_use]
pub fn longest_delay(trace: &Trace, path: &[Step]) -> Option<Delay> {
    let mut sums = BTreeMap::new();
    for step in path {
        let to = &trace.spans[step.span - 1].to;
        *sums.entry((step.activity, to.node, &to.place.name)).or_default() +=
            step.to_us - step.from_us;
    }
    let ((activity, node, place), us) = sums.into_iter().max_by_key(|(_, us)| *us)?;
    Some(Delay { activity, node: node.map(|it| it.get()), place: place.to_string(), us })
}
