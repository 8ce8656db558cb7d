//! Tests of checking faults and adding them up.
use super::*;
use serde_json::{Value, json};

fn fault(body: Value) -> Result<Fault, Refusal> {
    Fault::new(serde_json::from_value(body).unwrap(), 3)
}

fn add(faults: &mut Faults, body: Value) -> Result<u64, Refusal> {
    faults.add(fault(body)?, &[1, 2, 3])
}

#[test]
fn a_wrong_fault_names_its_field() {
    for (field, body) in [
        ("node", json!({"kind": "kill"})),
        ("node", json!({"kind": "kill", "node": 4})),
        ("node", json!({"kind": "cut_link", "peer": 1})),
        ("peer", json!({"kind": "kill", "node": 1, "peer": 2})),
        ("peer", json!({"kind": "cut_link", "node": 1, "peer": 1})),
        ("delay", json!({"kind": "cut_link", "node": 1, "delay": "1s"})),
        ("delay", json!({"kind": "slow_disk", "delay": "0s"})),
        ("rate", json!({"kind": "thin_link", "node": 1})),
        ("rate", json!({"kind": "thin_link", "node": 1, "rate": "10"})),
        ("loss_percent", json!({"kind": "thin_link", "node": 1, "loss_percent": 100})),
        ("shift", json!({"kind": "shift_clock", "node": 1, "shift": "-99999d"})),
        ("count", json!({"kind": "lose_reply", "count": 0})),
        ("actor", json!({"kind": "crash_actor", "node": 1})),
        ("duration", json!({"kind": "fill_disk", "duration": "soon"})),
    ] {
        let refusal = fault(body.clone()).unwrap_err();
        assert!(matches!(&refusal, Refusal::Invalid(it, _) if it == field), "{body}: {refusal:?}");
    }
}

#[test]
fn overlapping_faults_add_up_and_end_one_by_one() {
    let mut faults = Faults::default();
    let kill = add(&mut faults, json!({"kind": "kill", "node": 2})).unwrap();
    for body in [
        json!({"kind": "pause", "node": 2}),
        json!({"kind": "slow_disk", "delay": "1s"}),
        json!({"kind": "slow_disk", "node": 2, "delay": "2s"}),
        json!({"kind": "shift_clock", "node": 2, "shift": "-1s"}),
        json!({"kind": "delay_link", "node": 3, "delay": "1s"}),
        json!({"kind": "cut_link", "node": 1, "peer": 3}),
    ] {
        add(&mut faults, body).unwrap();
    }
    let (power, second) = faults.of_node(2);
    assert_eq!(
        (power, second.sync_delay.as_secs(), second.clock_shift_ms),
        (Power::Killed, 3, -1000)
    );
    assert_eq!(
        (faults.of_node(1).0, faults.of_node(1).1.sync_delay.as_secs()),
        (Power::Running, 1)
    );
    let link = |a, b| (faults.of_link(a, b).is_cut, faults.of_link(a, b).delay.as_secs());
    assert_eq!([link(1, 2), link(2, 3), link(3, 1)], [(false, 0), (false, 1), (true, 1)]);
    faults.remove(kill);
    assert_eq!(faults.of_node(2).0, Power::Paused);
}

#[test]
fn one_node_is_left_to_undo_the_faults() {
    let mut faults = Faults::default();
    add(&mut faults, json!({"kind": "kill", "node": 1})).unwrap();
    assert!(faults.add(fault(json!({"kind": "pause", "node": 2})).unwrap(), &[1, 2]).is_err());
    add(&mut faults, json!({"kind": "pause", "node": 2})).unwrap();
    assert!(add(&mut faults, json!({"kind": "kill", "node": 3})).is_err());
    assert_eq!(faults.of_node(3).0, Power::Running);
    add(&mut faults, json!({"kind": "kill", "node": 3, "duration": "1s"})).unwrap();
    add(&mut faults, json!({"kind": "restart", "node": 3})).unwrap();
}

#[test]
fn replies_are_lost_until_their_count_is_used_up() {
    let mut faults = Faults::default();
    let id = add(&mut faults, json!({"kind": "lose_reply", "node": 1, "count": 2})).unwrap();
    let lost = [2, 1, 1, 1].map(|node| faults.lose_reply(node));
    assert_eq!(lost, [None, Some((id, false)), Some((id, true)), None]);
    let id = add(&mut faults, json!({"kind": "lose_reply", "duration": "1m"})).unwrap();
    assert_eq!([1, 2, 3].map(|node| faults.lose_reply(node)), [Some((id, false)); 3]);
}
