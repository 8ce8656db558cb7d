//! Tests of the index of ranges and of the queues of watches.
use super::*;
use bytes::Bytes;
use proptest::prelude::*;
use troupe_types::changes::{Change, ChangeId, TxnChange};
use troupe_types::raw_value::RawValue;
use troupe_types::{KeyRange, RangeSet, Timestamp};

fn ranges() -> impl Strategy<Value = Vec<KeyRange>> {
    let range = (0..40_u8, 1..12_u8)
        .prop_map(|(start, length)| KeyRange::new(vec![start], vec![start + length]));
    prop::collection::vec(range, 0..20)
}

proptest! {
    #[test]
    fn the_index_and_the_sets_agree_with_a_linear_search(mut all in ranges(), others in ranges()) {
        all.sort();
        let index = RangeIndex::new(all.iter().cloned().zip(0..));
        for other in &others {
            let expected = all.iter().zip(0..).filter(|(it, _)| it.intersect(other).is_some());
            prop_assert_eq!(index.overlapping(other), Vec::from_iter(expected.map(|it| it.1)));
        }
        let both = RangeSet::new(all.clone()).intersect(&RangeSet::new(others.clone()));
        for key in (0..60).map(|byte| Bytes::from(vec![byte])) {
            let is_in = |ranges: &[KeyRange]| ranges.iter().any(|it| it.contains(&key));
            prop_assert_eq!(both.contains(&key), is_in(&all) && is_in(&others));
            prop_assert!(!both.contains(&key) || is_in(&both.hulls(2)));
        }
    }
}

fn after(ts: u64) -> ChangeId {
    ChangeId::after(Timestamp(ts))
}

fn put(ts: u64, value: &Bytes) -> TxnChange {
    let new = Some(RawValue { value: value.clone(), expires_at: None });
    Change { id: ChangeId { ts: Timestamp(ts), key: "k".into() }, new, old: None }.into()
}

#[test]
fn a_watch_that_joins_during_a_round_reads_that_round_itself() {
    let (mut hub, value) = (Subscribers::default(), Bytes::new());
    hub.attach(KeyRange::new("a", "b"), Wants::default(), &after(1));
    hub.begin_round(after(10));
    let (late, from) = hub.attach(KeyRange::new("a", "z"), Wants::default(), &after(2));
    assert_eq!(from, after(10));
    hub.deliver(Vec::new(), after(5));
    assert_eq!(hub.begin_round(after(20)).0, after(5)..after(20));
    hub.deliver(vec![put(7, &value), put(11, &value)], after(20));
    assert_eq!(
        hub.take(late),
        Taken { changes: vec![put(11, &value)], position: after(20), is_detached: false }
    );
}

#[test]
fn a_slow_watch_is_detached_at_its_first_unread_change() {
    for (count, value) in [(5000, Bytes::new()), (200, vec![0; 1 << 20].into())] {
        let mut hub = Subscribers::default();
        let [slow, fast] =
            [(); 2].map(|()| hub.attach(KeyRange::new("a", "z"), Wants::default(), &after(0)).0);
        hub.begin_round(after(count));
        for ts in 1..=count {
            hub.deliver(vec![put(ts, &value)], after(ts));
            // It stays one change behind.
            assert!(ts == 1 || !hub.take(fast).changes.is_empty());
        }
        assert_eq!(
            hub.take(slow),
            Taken { changes: Vec::new(), position: put(1, &value).change.id, is_detached: true }
        );
    }
}

#[test]
fn a_round_waits_only_for_patient_watches_that_are_up_to_date() {
    let mut hub = Subscribers::default();
    hub.attach(KeyRange::new("a", "z"), Wants { is_patient: true, ..Wants::default() }, &after(1));
    hub.begin_round(after(10));
    hub.deliver(Vec::new(), after(5));
    assert!(!hub.can_wait());
    hub.deliver(Vec::new(), after(10));
    assert!(hub.can_wait());

    let (urgent, _) = hub.attach(KeyRange::new("b", "c"), Wants::default(), &after(10));
    hub.begin_round(after(10));
    assert!(!hub.can_wait());
    assert_eq!(Vec::from_iter(hub.urgent_keys().iter()), [&KeyRange::new("b", "c")]);
    hub.remove(urgent);
    assert!(hub.can_wait());
}
