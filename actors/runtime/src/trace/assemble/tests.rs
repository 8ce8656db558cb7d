//! Tests of ordering, causes, clock correction and gaps. Times are in microseconds.
use super::*;
use troupe_types::{Moment, TraceTags};

const TRACE: u64 = 7;
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

fn micros(us: u64) -> Moment {
    Moment(us * 1000)
}

/// Returns the id of span `number` on `node`.
fn id(node: NodeId, number: u64) -> u64 {
    (node.get() << 32) | number
}

/// A message that `node` handled from `began` to `done`.
fn message(node: NodeId, number: u64, causes: &[u64], (began, done): (u64, u64)) -> WireSpan {
    let mut tags = TraceTags::NONE;
    causes.iter().for_each(|cause| tags.merge(&TraceTags::start(TRACE).caused_by(*cause)));
    if causes.is_empty() {
        tags = TraceTags::start(TRACE);
    }
    let span = Span {
        id: id(node, number),
        causes: tags,
        kind: SpanKind::Message,
        name: format!("{node}.{number}").into(),
        about: "".into(),
        from: None,
        to: "actor".into(),
        bytes: 0,
        remote: None,
        sent: micros(began),
        began: micros(began),
        done: micros(done),
    };
    WireSpan { node, clock_us: 1_000_000, span }
}

/// A network hop that ends at `node`.
fn hop(node: NodeId, number: u64, cause: u64, from: (NodeId, u64), arrived: u64) -> WireSpan {
    let mut wire = message(node, number, &[cause], (arrived, arrived));
    wire.span.kind = SpanKind::Network;
    wire.span.remote = Some((from.0, micros(from.1)));
    wire
}

fn names(trace: &Trace) -> Vec<&str> {
    trace.spans.iter().map(|span| span.name.as_str()).collect()
}

/// Node 1 sends a request to node 2 at time 100. Handling takes 40, and each hop takes 10.
fn question(clock_of_2: i64) -> Vec<WireSpan> {
    let mut spans = vec![
        message(N1, 1, &[], (100, 101)),
        hop(N2, 1, id(N1, 1), (N1, 100), 110),
        message(N2, 2, &[id(N2, 1)], (110, 150)),
        hop(N1, 2, id(N2, 2), (N2, 150), 160),
        message(N1, 3, &[id(N1, 2)], (161, 162)),
    ];
    for wire in spans.iter_mut().filter(|wire| wire.node == N2) {
        wire.clock_us += clock_of_2;
    }
    spans
}

#[test]
fn spans_are_ordered_by_time_and_follow_their_causes() {
    let mut spans = question(0);
    spans.reverse();
    let trace = assemble(TRACE, spans, Vec::new());
    assert_eq!(names(&trace), ["1.1", "2.1", "2.2", "1.2", "1.3"]);
    let parents: Vec<_> = trace.spans.iter().map(|span| span.parent).collect();
    assert_eq!(parents, [None, Some(1), Some(2), Some(3), Some(4)]);
    let times: Vec<_> = trace.spans.iter().map(|s| (s.sent_us, s.began_us, s.done_us)).collect();
    assert_eq!(times, [(0, 0, 1), (0, 10, 10), (10, 10, 50), (50, 60, 60), (61, 61, 62)]);
    assert_eq!((trace.clocks, trace.missing), (vec![], vec![]));
}

#[test]
fn clock_skew_is_corrected_and_reported() {
    for clock_of_2 in [-1_000_000, -11, 11, 500_000] {
        let trace = assemble(TRACE, question(clock_of_2), Vec::new());
        assert_eq!(names(&trace), ["1.1", "2.1", "2.2", "1.2", "1.3"]);
        let times: Vec<_> = trace.spans.iter().map(|span| (span.sent_us, span.began_us)).collect();
        assert_eq!(times, [(0, 0), (0, 10), (10, 10), (50, 60), (61, 61)], "{clock_of_2}");
        assert_eq!(trace.clocks, [(N2, -clock_of_2)]);
    }
}

#[test]
fn a_clock_is_corrected_relative_to_the_node_it_talks_to() {
    let mut spans = question(5_000);
    // Node 2 calls node 3, whose clock is correct.
    spans.push(hop(N3, 1, id(N2, 2), (N2, 120), 125));
    let trace = assemble(TRACE, spans, Vec::new());
    assert_eq!(names(&trace), ["1.1", "2.1", "2.2", "3.1", "1.2", "1.3"]);
    assert_eq!(trace.clocks, [(N2, -5_000)]);
}

#[test]
fn work_for_several_causes_has_the_last_as_parent_and_links_to_the_others() {
    let spans = vec![
        message(N1, 1, &[], (0, 1)),
        message(N1, 2, &[id(N1, 1)], (10, 11)),
        message(N1, 3, &[id(N1, 1)], (20, 21)),
        message(N1, 4, &[id(N1, 3), id(N1, 2)], (30, 31)),
    ];
    let last = assemble(TRACE, spans, Vec::new()).spans.pop().unwrap();
    assert_eq!((last.parent, last.links), (Some(3), vec![2]));
}

#[test]
fn other_traces_in_a_batch_are_listed() {
    let mut wire = message(N1, 1, &[], (0, 1));
    wire.span.causes.merge(&TraceTags::start(9));
    let trace = assemble(TRACE, vec![wire], Vec::new());
    assert_eq!(trace.spans[0].shared_with, [9]);
}

#[test]
fn missing_spans_are_reported() {
    let mut spans = question(0);
    spans.remove(2);
    spans.push(message(N1, 9, &[id(N3, 5)], (200, 201)));
    let silent = vec![(N3, "no connection".to_owned())];
    let trace = assemble(TRACE, spans, silent);
    assert_eq!(names(&trace), ["1.1", "2.1", "1.2", "1.3", "1.9"]);
    let missing: Vec<_> = trace.missing.iter().map(|m| (m.node, m.why.as_str())).collect();
    let lost = "1 span still in progress or already evicted";
    let gone = "1 span from a node that is unreachable or has restarted";
    assert_eq!(missing, [(Some(N3), "no response: no connection"), (None, gone), (Some(N2), lost)]);
}

#[test]
fn a_non_actor_sender_is_inferred_from_the_parent_span() {
    let mut spans = question(0);
    spans[2].span.to = "store-2/raft_log".into();
    spans[4].span.from = Some("link-2".into());
    let trace = assemble(TRACE, spans, Vec::new());
    let from = |i: usize| (trace.spans[i].from.node, &*trace.spans[i].from.place.name);
    assert_eq!(from(0), (Some(N1), "unknown"));
    assert_eq!(from(1), (Some(N1), "transport"));
    assert_eq!(from(2), (Some(N2), "actor"));
    assert_eq!(from(4), (Some(N1), "link-2"));
}
