//! Tests for which values are valid after a sequence of writes.
use super::Ledger;

fn write(ledger: &mut Ledger, id: u64, (started, ended): (u64, u64)) {
    let receipt = ledger.begin(0, id, started);
    ledger.acknowledged(receipt, ended);
}

#[test]
fn a_superseded_write_cannot_be_the_last() {
    let mut ledger = Ledger::default();
    write(&mut ledger, 1, (10, 20));
    write(&mut ledger, 2, (30, 40));
    let allows = ledger.checker();
    assert!(allows(0, Some(2)));
    assert!(!allows(0, Some(1)), "write 2 was lost");
    assert!(!allows(0, None), "both were lost");
    assert!(!allows(0, Some(3)), "write 3 never happened");
}

#[test]
fn either_of_two_overlapping_writes_may_be_the_last() {
    let mut ledger = Ledger::default();
    write(&mut ledger, 1, (10, 25));
    write(&mut ledger, 2, (15, 20));
    let allows = ledger.checker();
    assert!(allows(0, Some(1)) && allows(0, Some(2)));
}

#[test]
fn an_unacknowledged_write_may_take_effect_at_any_time() {
    let mut ledger = Ledger::default();
    ledger.begin(0, 1, 10);
    assert!(ledger.checker()(0, None) && ledger.checker()(0, Some(1)));
    write(&mut ledger, 2, (20, 30));
    let allows = ledger.checker();
    assert!(allows(0, Some(1)) && allows(0, Some(2)) && !allows(0, None));
}

#[test]
fn a_preloaded_value_stays_until_it_is_overwritten() {
    let mut ledger = Ledger::default();
    ledger.preloaded(100);
    write(&mut ledger, 1, (10, 20));
    let allows = ledger.checker();
    assert!(allows(0, Some(1)) && !allows(0, Some(100)));
    assert!(allows(7, Some(107)) && !allows(7, Some(108)) && !allows(7, None));
}

#[test]
fn ledgers_of_several_clients_can_be_merged() {
    let (mut one, mut other) = (Ledger::default(), Ledger::default());
    write(&mut one, 1, (10, 20));
    write(&mut other, 2, (30, 40));
    one.merge(other);
    let allows = one.checker();
    assert!(allows(0, Some(2)) && !allows(0, Some(1)));
    assert!(allows(1, None) && !allows(1, Some(2)));
}
