//! Assembles a trace from the spans recorded on all nodes. Pure.
//!
//! Spans are ordered by time, but never precede their causes. Each node uses its own wall clock. If
//! a message appears to arrive before it was sent, one of the two clocks is shifted to the midpoint
//! of the range allowed by the messages in both directions.
use super::span::{MAX_TRACE_SPANS, Span, SpanKind, WireSpan, micros_of};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use troupe_types::footprint::ITEM_BYTES;
pub use troupe_types::report::trace::{Missing, Party, TraceSpan};
use troupe_types::{Footprint, NodeId};

/// A cluster-wide trace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// When the trace began, in microseconds of Unix time.
    pub started_us: u64,
    /// Ordered by start time, with causes before effects.
    pub spans: Vec<TraceSpan>,
    /// Nodes whose clocks were corrected, and by how many microseconds.
    pub clocks: Vec<(NodeId, i64)>,
    /// Known gaps in the trace.
    pub missing: Vec<Missing>,
}

impl Footprint for Trace {
    fn footprint(&self) -> u64 {
        // A span holds several names, so its text form is larger than a row's.
        (self.spans.len() + self.missing.len()) as u64 * 4 * ITEM_BYTES
    }
}

/// A span during assembly, with corrected wall-clock times.
struct Draft {
    wire: WireSpan,
    /// Ids of its causes within this trace.
    causes: Vec<u64>,
    times: [i64; 3],
}

/// Builds trace `id` from all nodes' spans. `silent` lists the nodes that did not respond, and why.
#[must_use]
pub fn assemble(id: u64, spans: Vec<WireSpan>, silent: Vec<(NodeId, String)>) -> Trace {
    let clocks = corrections(&spans);
    let bases: BTreeMap<NodeId, i64> = spans
        .iter()
        .map(|wire| (wire.node, wire.clock_us + clocks.get(&wire.node).copied().unwrap_or(0)))
        .collect();
    let mut missing: Vec<Missing> = silent
        .into_iter()
        .map(|(node, why)| Missing { node: Some(node), why: format!("no response: {why}") })
        .collect();
    missing.extend(cut(&spans));
    missing.extend(lost_causes(id, &spans));
    let drafts: Vec<_> = spans.into_iter().map(|wire| draft(id, wire, &bases)).collect();
    let start = drafts.iter().map(|draft| draft.times[0]).min().unwrap_or_default();
    Trace {
        started_us: u64::try_from(start).unwrap_or_default(),
        spans: number(id, start, in_order(drafts)),
        clocks: clocks.into_iter().filter(|(_, by)| *by != 0).collect(),
        missing,
    }
}

/// Keeps only span `root` of trace `id` and what it caused. A client may send several requests in one
/// trace.
pub fn retain_effects(spans: &mut Vec<WireSpan>, id: u64, root: u64) {
    let mut effects: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for wire in spans.iter() {
        causes(id, wire).for_each(|cause| effects.entry(cause).or_default().push(wire.span.id));
    }
    let (mut kept, mut next) = (BTreeSet::new(), vec![root]);
    while let Some(span) = next.pop() {
        kept.insert(span);
        next.extend(effects.remove(&span).unwrap_or_default());
    }
    spans.retain(|wire| kept.contains(&wire.span.id));
}

fn causes(id: u64, wire: &WireSpan) -> impl Iterator<Item = u64> + '_ {
    let tags = wire.span.causes.tags().iter();
    tags.filter(move |tag| tag.id == id && tag.cause != 0).map(|tag| tag.cause)
}

fn draft(id: u64, wire: WireSpan, bases: &BTreeMap<NodeId, i64>) -> Draft {
    let base = bases.get(&wire.node).copied().unwrap_or(wire.clock_us);
    let [mut sent, began, done] =
        [wire.span.sent, wire.span.began, wire.span.done].map(|at| base + micros_of(at));
    if let Some((node, at)) = wire.span.remote
        && let Some(base) = bases.get(&node)
    {
        sent = base + micros_of(at);
    }
    Draft { causes: causes(id, &wire).collect(), wire, times: [sent.min(began), began, done] }
}

/// Computes the offset to add to each clock, relative to the node where the trace began.
fn corrections(spans: &[WireSpan]) -> BTreeMap<NodeId, i64> {
    let clocks: BTreeMap<NodeId, i64> = spans.iter().map(|w| (w.node, w.clock_us)).collect();
    // (sender, receiver, send time, receive time), each time by the local clock.
    let hops: Vec<(NodeId, NodeId, i64, i64)> = spans
        .iter()
        .filter_map(|wire| {
            let (from, sent) = wire.span.remote?;
            let sent = clocks.get(&from)? + micros_of(sent);
            Some((from, wire.node, sent, wire.clock_us + micros_of(wire.span.began)))
        })
        .collect();
    let is_first = |wire: &&WireSpan| wire.span.kind == SpanKind::Request;
    let first = spans.iter().find(is_first).or(spans.first()).map(|wire| wire.node);
    let mut moved: BTreeMap<NodeId, i64> = first.into_iter().map(|node| (node, 0)).collect();
    let mut next: VecDeque<NodeId> = first.into_iter().collect();
    while let Some(known) = next.pop_front() {
        for node in clocks.keys() {
            if !moved.contains_key(node)
                && let Some(by) = correction(&hops, (known, moved[&known]), *node)
            {
                moved.insert(*node, by);
                next.push_back(*node);
            }
        }
    }
    moved
}

/// Returns an offset for `node`'s clock such that messages to and from `known` (whose offset is
/// `moved`) arrive after they were sent. Returns `None` if the two exchanged no messages.
fn correction(
    hops: &[(NodeId, NodeId, i64, i64)],
    (known, moved): (NodeId, i64),
    node: NodeId,
) -> Option<i64> {
    let to = hops.iter().filter(|hop| (hop.0, hop.1) == (known, node));
    let from = hops.iter().filter(|hop| (hop.0, hop.1) == (node, known));
    let least = to.map(|(_, _, sent, received)| sent + moved - received).max();
    let most = from.map(|(_, _, sent, received)| received + moved - sent).min();
    match (least, most) {
        (None, None) => None,
        (Some(least), Some(most)) if least <= 0 && most >= 0 => Some(0),
        (Some(least), Some(most)) => Some(least + (most - least) / 2),
        (Some(least), None) => Some(least.max(0)),
        (None, Some(most)) => Some(most.min(0)),
    }
}

/// Reports nodes that reached the span limit and may have more spans.
fn cut(spans: &[WireSpan]) -> impl Iterator<Item = Missing> + use<> {
    let mut by_node: BTreeMap<NodeId, usize> = BTreeMap::new();
    for wire in spans {
        *by_node.entry(wire.node).or_default() += 1;
    }
    let full = by_node.into_iter().filter(|(_, count)| *count >= MAX_TRACE_SPANS);
    full.map(|(node, _)| Missing {
        node: Some(node),
        why: format!("only the newest {MAX_TRACE_SPANS} spans are shown"),
    })
}

/// Reports causes that no node has. The upper half of a span id identifies its node.
fn lost_causes(id: u64, spans: &[WireSpan]) -> Vec<Missing> {
    let origins: BTreeMap<u64, NodeId> =
        spans.iter().map(|wire| (wire.span.id >> 32, wire.node)).collect();
    let kept: BTreeSet<u64> = spans.iter().map(|wire| wire.span.id).collect();
    let lost: BTreeSet<u64> = spans.iter().flat_map(|wire| causes(id, wire)).collect();
    let mut by_node: BTreeMap<Option<NodeId>, usize> = BTreeMap::new();
    for cause in lost.difference(&kept) {
        *by_node.entry(origins.get(&(cause >> 32)).copied()).or_default() += 1;
    }
    let missing = by_node.into_iter().map(|(node, count)| {
        let spans = if count == 1 { "1 span".to_owned() } else { format!("{count} spans") };
        let why = match node {
            Some(_) => format!("{spans} still in progress or already evicted"),
            None => format!("{spans} from a node that is unreachable or has restarted"),
        };
        Missing { node, why }
    });
    missing.collect()
}

/// Sorts spans by start time, keeping each after its causes.
fn in_order(drafts: Vec<Draft>) -> Vec<Draft> {
    let ids: BTreeSet<u64> = drafts.iter().map(|draft| draft.wire.span.id).collect();
    let mut waits: BTreeMap<u64, usize> = BTreeMap::new();
    let mut effects: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut all = BTreeMap::new();
    for mut draft in drafts {
        let id = draft.wire.span.id;
        draft.causes.retain(|cause| ids.contains(cause));
        waits.insert(id, draft.causes.len());
        for cause in &draft.causes {
            effects.entry(*cause).or_default().push(id);
        }
        all.insert(id, draft);
    }
    let key = |all: &BTreeMap<u64, Draft>, id: u64| (all[&id].times[1], all[&id].wire.node, id);
    let free = waits.iter().filter(|(_, waits)| **waits == 0);
    let mut ready: BTreeSet<(i64, NodeId, u64)> = free.map(|(id, _)| key(&all, *id)).collect();
    let mut ordered = Vec::with_capacity(all.len());
    while let Some((_, _, id)) = ready.pop_first() {
        for effect in effects.remove(&id).unwrap_or_default() {
            let Some(waits) = waits.get_mut(&effect) else { continue };
            *waits -= 1;
            if *waits == 0 {
                ready.insert(key(&all, effect));
            }
        }
        ordered.extend(all.remove(&id));
    }
    ordered
}

fn number(id: u64, start: i64, drafts: Vec<Draft>) -> Vec<TraceSpan> {
    let since = |at: i64| u64::try_from(at - start).unwrap_or_default();
    let numbers: BTreeMap<u64, usize> =
        drafts.iter().enumerate().map(|(i, draft)| (draft.wire.span.id, i + 1)).collect();
    let mut spans: Vec<TraceSpan> = Vec::with_capacity(drafts.len());
    for Draft { wire: WireSpan { node, span, .. }, causes, times } in drafts {
        // The latest cause triggered the span, so it becomes the parent.
        let mut links: Vec<usize> = causes.iter().map(|cause| numbers[cause]).collect();
        links.sort_unstable();
        let parent = links.pop();
        let others = span.causes.tags().iter().map(|tag| tag.id).filter(|other| *other != id);
        let from = sender(&spans, node, &span, parent);
        spans.push(TraceSpan {
            id: spans.len() + 1,
            parent,
            links,
            shared_with: others.collect::<BTreeSet<u64>>().into_iter().collect(),
            kind: span.kind,
            name: span.name.into_owned(),
            about: span.about.into_owned(),
            from,
            to: Party { node: Some(node), place: span.to },
            bytes: span.bytes,
            sent_us: since(times[0]),
            began_us: since(times[1]),
            done_us: since(times[2]),
        });
    }
    spans
}

/// Returns the sender of a span on `node`. A non-actor sender is inferred from the parent span.
fn sender(spans: &[TraceSpan], node: NodeId, span: &Span, parent: Option<usize>) -> Party {
    if span.kind == SpanKind::Request {
        return Party { node: None, place: "client".into() };
    }
    if let Some((remote, _)) = span.remote {
        return Party { node: Some(remote), place: "transport".into() };
    }
    let parent = parent.and_then(|parent| spans.get(parent - 1));
    let busy = parent.filter(|parent| parent.to.node == Some(node)).map(|p| p.to.place.clone());
    let place = span.from.clone().or(busy).unwrap_or_else(|| "unknown".into());
    Party { node: Some(node), place }
}

#[cfg(test)]
mod tests;
