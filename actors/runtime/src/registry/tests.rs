//! Tests of registry entries and crash records.
use super::*;
use troupe_types::UnixMillis;

fn record(actor: ActorId, verdict: &'static str) -> RestartRecord {
    RestartRecord {
        at: UnixMillis(1),
        actor,
        kind: "kind",
        name: "name".to_owned(),
        generation: Generation(1),
        verdict,
        panic: "panic".to_owned(),
    }
}

#[test]
fn only_the_newest_crashes_are_kept() {
    let registry = Registry::new();
    for n in 0..300 {
        registry.record_restart(record(ActorId(n), "restart"));
    }
    let kept = registry.restarts();
    assert_eq!(kept.len(), 256);
    assert_eq!((kept[0].actor, kept[255].actor), (ActorId(44), ActorId(299)));
}

#[test]
fn only_restarts_count_as_restarts() {
    let registry = Registry::new();
    let entry = registry.register("kind", "name".to_owned(), ActorId(0), 4);
    for verdict in ["restart", "restart", "quarantine", "escalate"] {
        registry.record_restart(record(entry.id, verdict));
    }
    assert_eq!(entry.restarts(), 2);
}

#[test]
fn a_new_incarnation_starts_with_an_empty_mailbox() {
    let registry = Registry::new();
    let entry = registry.register("kind", "name".to_owned(), ActorId(0), 4);
    entry.depth.store(7, Ordering::Relaxed);
    entry.bytes.store(700, Ordering::Relaxed);
    assert_eq!(entry.next_generation(), Generation(1));
    assert_eq!(entry.next_generation(), Generation(2));
    let waiting = (entry.depth.load(Ordering::Relaxed), entry.bytes.load(Ordering::Relaxed));
    assert_eq!(waiting, (0, 0));
}

#[test]
fn every_actor_state_round_trips() {
    let registry = Registry::new();
    let entry = registry.register("kind", "name".to_owned(), ActorId(0), 4);
    assert_eq!(entry.state(), ActorState::Starting);
    for state in ActorState::ALL {
        entry.set_state(state);
        assert_eq!(entry.state(), state);
    }
}

#[test]
fn forget_quarantined_removes_only_the_matching_entry() {
    let registry = Registry::new();
    let old = registry.register("kind", "name".to_owned(), ActorId(0), 4);
    let new = registry.register("kind", "name".to_owned(), ActorId(0), 4);
    let other = registry.register("kind", "other".to_owned(), ActorId(0), 4);
    old.set_state(ActorState::Quarantined);
    other.set_state(ActorState::Quarantined);
    registry.forget_quarantined("name");
    let left: Vec<_> = registry.list(usize::MAX).iter().map(|entry| entry.id).collect();
    assert_eq!(left, [new.id, other.id]);
}

/// Regression: Prometheus took the drop for a restart of the node, and raised a false alert.
#[test]
fn totals_do_not_fall_when_an_actor_leaves() {
    let registry = Registry::new();
    let [moved, quarantined] = ["a", "b"].map(|name| {
        let entry = registry.register("kind", name.to_owned(), ActorId(0), 4);
        registry.record_restart(record(entry.id, "restart"));
        entry
    });
    quarantined.set_state(ActorState::Quarantined);
    registry.remove(moved.id);
    registry.forget_quarantined("b");
    assert_eq!(registry.totals()["kind"], Totals { restarts: 2, ..Totals::default() });
}

#[test]
fn a_recorder_keeps_the_last_inputs_up_to_its_capacity() {
    for (capacity, expected) in [(0, vec![]), (2, vec!["c", "d"]), (9, vec!["a", "b", "c", "d"])] {
        let recorder = Recorder::new(capacity);
        for input in ["a", "b", "c", "d"] {
            let (at, generation) = (troupe_types::Moment(1), Generation(1));
            recorder.push(crate::cell::recorder::Recorded {
                at,
                generation,
                input,
                detail: [0, 0],
            });
        }
        let lines = recorder.lines();
        assert_eq!(lines.len(), expected.len());
        assert!(lines.iter().zip(expected).all(|(line, input)| line.contains(input)), "{lines:?}");
    }
}
