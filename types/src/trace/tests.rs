//! Hops, causes and merging of trace tags.
use super::*;

fn ids_and_causes(tags: &TraceTags) -> Vec<(u64, u64)> {
    tags.tags().iter().map(|tag| (tag.id, tag.cause)).collect()
}

#[test]
fn a_trace_ends_after_its_hops() {
    let mut tags = TraceTags::start(7);
    for left in (0..TRACE_HOPS).rev() {
        tags = tags.next_hop();
        assert_eq!(tags.tags(), [TraceTag { id: 7, cause: 0, hops_left: left }]);
    }
    assert!(tags.next_hop().is_empty());
}

#[test]
fn merged_tags_are_bounded_and_keep_the_larger_hop_budget() {
    let mut tags = TraceTags::start(1).next_hop();
    tags.merge(&TraceTags::start(1));
    assert_eq!(tags, TraceTags::start(1));
    tags.merge(&TraceTags::start(1).next_hop());
    assert_eq!(tags, TraceTags::start(1));
    for id in 2..=30 {
        tags.merge(&TraceTags::start(id));
    }
    assert_eq!(tags.tags().len(), MAX_TAGS);
}

#[test]
fn a_batch_keeps_every_cause_and_its_output_has_one() {
    let mut batch = TraceTags::start(1).caused_by(10);
    batch.merge(&TraceTags::start(1).caused_by(11));
    batch.merge(&TraceTags::start(2).caused_by(12));
    assert_eq!(ids_and_causes(&batch), [(1, 10), (1, 11), (2, 12)]);
    assert_eq!(ids_and_causes(&batch.caused_by(13)), [(1, 13), (2, 13)]);
}

#[test]
fn a_message_of_a_batch_belongs_to_its_own_traces_only() {
    let mut acting = TraceTags::start(1).caused_by(10);
    acting.merge(&TraceTags::start(2).caused_by(11));
    let mut wanted = TraceTags::start(2).caused_by(5);
    wanted.merge(&TraceTags::start(3).caused_by(6));
    assert_eq!(ids_and_causes(&acting.only(&wanted)), [(2, 11), (3, 6)]);
    assert!(acting.only(&TraceTags::NONE).is_empty());
}
