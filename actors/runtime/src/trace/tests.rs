//! Tests of the span ring and the thread-local trace context.
use super::*;
use std::sync::Arc;
use troupe_types::{Moment, NodeId};

fn span(trace: u64, number: u64) -> Span {
    Span {
        id: number,
        causes: TraceTags::start(trace),
        kind: SpanKind::Message,
        name: "M".into(),
        about: "".into(),
        from: None,
        to: "b".into(),
        bytes: 0,
        remote: None,
        sent: Moment(0),
        began: Moment(0),
        done: Moment(0),
    }
}

#[test]
fn the_ring_is_bounded_and_keeps_the_newest_in_order() {
    let ring = TraceRing::new(4, 1);
    (0..10).for_each(|n| ring.push(span(1 + n % 2, n)));
    let ids = |spans: Vec<Arc<Span>>| spans.iter().map(|span| span.id).collect::<Vec<_>>();
    assert_eq!(ids(ring.all()), [6, 7, 8, 9]);
    assert_eq!(ids(ring.trace(2)), [7, 9]);
    let none = TraceRing::new(0, 1);
    none.push(span(1, 1));
    assert!(none.all().is_empty());
}

/// Regression test: if a client used one trace id for all its requests, each query for that trace
/// copied every span on every node.
#[test]
fn a_node_returns_a_limited_number_of_spans_per_trace() {
    let ring = TraceRing::new(20_000, 1);
    let most = MAX_TRACE_SPANS as u64;
    (0..most + 10).for_each(|number| ring.push(span(1, number)));
    let given = ring.trace(1);
    assert_eq!((given.len(), given[0].id, given[given.len() - 1].id), (5000, 10, most + 9));
    let env = crate::real_env::real_env(crate::env::CellOptions::default(), 0);
    let shown = assemble(1, to_wire(&given, NodeId(3), &*env.clock), Vec::new());
    assert_eq!((shown.missing.len(), shown.missing[0].node), (1, Some(NodeId(3))));
    assert_eq!(shown.missing[0].why, "only the newest 5000 spans are shown");
}

#[test]
fn the_trace_context_is_restored_after_a_panic() {
    let outer = Current { actor: ActorId(1), tags: TraceTags::start(5) };
    with(outer, || {
        let inner = Current { actor: ActorId(2), tags: TraceTags::NONE };
        let broken = std::panic::catch_unwind(|| with(inner, || assert_eq!(current().actor.0, 9)));
        assert!(broken.is_err());
        assert_eq!((current().actor, current().tags), (ActorId(1), TraceTags::start(5)));
        with_tags(TraceTags::start(6), || {
            assert_eq!((current().actor, current().tags), (ActorId(1), TraceTags::start(6)));
        });
    });
    assert_eq!(current().actor, ActorId(0));
}

#[test]
fn untraced_work_within_traced_work_has_no_tags_and_restores_them() {
    let seen = || (current().actor, current().tags);
    with(Current { actor: ActorId(7), tags: TraceTags::start(1) }, || {
        with_tags(TraceTags::NONE, || {
            assert_eq!(seen(), (ActorId(7), TraceTags::NONE));
            with_tags(TraceTags::start(2), || assert_eq!(seen().1, TraceTags::start(2)));
            assert_eq!(seen().1, TraceTags::NONE);
        });
        assert_eq!(seen(), (ActorId(7), TraceTags::start(1)));
    });
    assert_eq!(seen(), (ActorId(0), TraceTags::NONE));
}
