//! Tests for which values are valid after a sequence of writes.
use super::Ledger;

#[test]
fn a_superseded_write_cannot_be_the_last() {
    let mut ledger = Ledger::new(1);
    ledger.begin(0, 1, 10);
    ledger.acknowledged(0, 1, 20);
    ledger.begin(0, 2, 30);
    ledger.acknowledged(0, 2, 40);
    assert!(ledger.allows(0, Some(2)));
    assert!(!ledger.allows(0, Some(1)), "write 2 was lost");
    assert!(!ledger.allows(0, None), "both were lost");
    assert!(!ledger.allows(0, Some(3)), "write 3 never happened");
}

#[test]
fn either_of_two_overlapping_writes_may_be_the_last() {
    let mut ledger = Ledger::new(1);
    ledger.begin(0, 1, 10);
    ledger.begin(0, 2, 15);
    ledger.acknowledged(0, 2, 20);
    ledger.acknowledged(0, 1, 25);
    assert!(ledger.allows(0, Some(1)) && ledger.allows(0, Some(2)));
}

#[test]
fn an_unacknowledged_write_may_take_effect_at_any_time() {
    let mut ledger = Ledger::new(1);
    ledger.begin(0, 1, 10);
    assert!(ledger.allows(0, None) && ledger.allows(0, Some(1)));
    ledger.begin(0, 2, 20);
    ledger.acknowledged(0, 2, 30);
    assert!(ledger.allows(0, Some(1)) && ledger.allows(0, Some(2)) && !ledger.allows(0, None));
}

#[test]
fn ledgers_of_several_clients_can_be_merged() {
    let (mut one, mut other) = (Ledger::new(2), Ledger::new(2));
    one.begin(0, 1, 10);
    one.acknowledged(0, 1, 20);
    other.begin(0, 2, 30);
    other.acknowledged(0, 2, 40);
    one.merge(other);
    assert!(one.allows(0, Some(2)) && !one.allows(0, Some(1)));
    assert!(!one.is_written(1) && one.allows(1, None));
}
