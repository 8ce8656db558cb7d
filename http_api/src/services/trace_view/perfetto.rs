//! Renders a trace in Chrome's trace event format, which Perfetto opens.
//!
//! A node is a process, an actor is a thread, handling a message is a slice, and a flow leads from
//! each span to those that it caused.
use crate::json::trace::kind_name;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troupe_actors::runtime::trace::Trace;
use troupe_actors::runtime::trace::assemble::TraceSpan;

/// Slices on one track must not overlap, so a place has as many tracks as it needs.
#[derive(Default)]
struct Tracks<'a> {
    /// For each node and place: the id of each track, and when its last slice ends.
    places: BTreeMap<(u64, &'a str), Vec<(usize, u64)>>,
    count: usize,
}

impl<'a> Tracks<'a> {
    /// Returns the process and thread for `span`.
    fn assign(&mut self, span: &'a TraceSpan) -> (u64, usize) {
        let node = span.to.node.unwrap_or_default().get();
        let tracks = self.places.entry((node, &span.to.place.name)).or_default();
        let free = tracks.iter().position(|(_, end)| *end <= span.began_us).unwrap_or_else(|| {
            self.count += 1;
            tracks.push((self.count, 0));
            tracks.len() - 1
        });
        tracks[free].1 = span.done_us.max(span.began_us + 1);
        (node, tracks[free].0)
    }

    fn names(&self) -> impl Iterator<Item = Value> {
        self.places.iter().flat_map(|(&(pid, place), tracks)| {
            let name = move |what, tid, name: String| json!({"ph": "M", "name": what, "pid": pid, "tid": tid, "args": {"name": name}});
            let threads = tracks.iter().map(move |(tid, _)| name("thread_name", *tid, place.to_owned()));
            threads.chain([name("process_name", 0, format!("node {pid}"))])
        })
    }
}

/// Returns the JSON document for `trace`.
#[must_use]
pub fn to_perfetto(trace: &Trace) -> Value {
    let mut tracks = Tracks::default();
    let places: Vec<_> = trace.spans.iter().map(|span| tracks.assign(span)).collect();
    let mut events: Vec<Value> = tracks.names().collect();
    for (span, (pid, tid)) in trace.spans.iter().zip(&places) {
        events.push(json!({
            "ph": "X", "name": span.name, "cat": kind_name(span.kind), "pid": pid, "tid": tid,
            "ts": span.began_us, "dur": (span.done_us - span.began_us).max(1),
            "args": {"about": span.about, "bytes": span.bytes, "waited_us": span.began_us - span.sent_us},
        }));
        let Some(parent) = span.parent else { continue };
        for (phase, at) in [("s", parent), ("f", span.id)] {
            let ((pid, tid), ts) = (places[at - 1], trace.spans[at - 1].began_us);
            events.push(json!({"ph": phase, "bp": "e", "name": "cause", "cat": "cause", "id": span.id, "pid": pid, "tid": tid, "ts": ts}));
        }
    }
    json!({"traceEvents": events})
}
