//! Tests prewrites that add or have conditions, especially when they are delivered again.
use super::*;
use crate::engine::counting::CountingSnapshot;
use troupe_types::txn::formula::{Decline, Effect, Formula};
use troupe_types::txn::session::{Comparison, Condition};

/// Takes 3 from `key` if it holds at least 3.
fn withdraw(key: &Key, start_ts: u64, try_one_pc: bool) -> TxnCommand {
    let conditions = vec![Condition::Int(Comparison::Ge, 3)];
    let op = MutationOp::Formula(Box::new(Formula { conditions, effect: Effect::Add(-3) }));
    TxnCommand::Prewrite(Prewrite { try_one_pc, ..prewrite(vec![mutation(key, op)], start_ts) })
}

fn sum(result: TxnResult) -> Bytes {
    let Ok(TxnReply::Evaluated { sums, .. }) = &result else { panic!("{result:?}") };
    sums[0].value.clone()
}

#[test]
fn every_delivery_returns_the_first_sum() {
    for try_one_pc in [false, true] {
        let (mut world, a) = (World::default(), key("a"));
        world.store(put_value(&a, "4"), 1, 2);
        let command = withdraw(&a, 10, try_one_pc);
        let first = world.run(&command);
        assert_eq!(sum(first.clone()), "1");
        assert_eq!(world.run(&command), first);
        world.run(&commit(&a, 10, 11)).unwrap();
        assert_eq!(world.run(&command), first);
        assert_eq!(world.value(&a, 15).unwrap(), "1");

        world.store(put_value(&a, "text"), 20, 21);
        assert_eq!(world.run(&command), first);
        world.run(&TxnCommand::Prewrite(prewrite(vec![put(&a)], 30))).unwrap();
        assert_eq!(world.run(&command), first);
    }
}

#[test]
fn a_false_condition_stays_false() {
    let (mut world, a) = (World::default(), key("a"));
    world.store(put_value(&a, "2"), 1, 2);
    let (command, unmet) = (withdraw(&a, 10, true), Ok(TxnReply::Declined(Decline::Unmet)));
    assert_eq!(command.read_ts(), Timestamp(10), "later commits must stay above the snapshot");
    let before = world.stored(&a);
    assert_eq!(world.run(&command), unmet);
    assert_eq!(world.stored(&a), before);
    world.store(put_value(&a, "9"), 8, 11);
    assert_eq!(world.run(&command), unmet);
}

#[test]
fn a_lock_that_may_commit_within_the_snapshot_hides_the_condition() {
    let (mut world, a) = (World::default(), key("a"));
    world.run(&TxnCommand::Prewrite(prewrite(vec![put_value(&a, "9")], 5))).unwrap();
    let command = withdraw(&a, 10, true);
    assert!(matches!(world.run(&command), Ok(TxnReply::Blocked(_))));
    world.run(&commit(&a, 5, 6)).unwrap();
    assert_eq!(sum(world.run(&command)), "6");
}

#[test]
fn a_commit_after_the_snapshot_is_a_conflict() {
    let (mut world, a) = (World::default(), key("a"));
    world.store(put_value(&a, "4"), 1, 2);
    world.store(put_value(&a, "0"), 8, 11);
    assert!(matches!(world.run(&withdraw(&a, 10, true)), Err(TxnError::WriteConflict { .. })));
}

#[test]
fn a_formula_and_its_prewrite_read_the_key_once() {
    let (mut world, a) = (World::default(), key("a"));
    world.store(put_value(&a, "4"), 1, 2);
    let snapshot = CountingSnapshot::new(world.engine.snapshot());
    let (max_ts, gc_safe_point) = Default::default();
    let memory = &world.memory;
    let context =
        TxnContext { snapshot: &snapshot, memory, max_ts, may_remember: false, gc_safe_point };
    assert_eq!(sum(execute(&withdraw(&a, 10, false), &context).unwrap().result.unwrap()), "1");
    assert_eq!((snapshot.gets.into_inner(), snapshot.scans.into_inner()), (1, 1));
}

#[test]
fn a_value_is_found_below_any_number_of_other_records() {
    for (before, after) in [(0, 3), (0, 4), (0, 9), (1, 0), (9, 3), (9, 9)] {
        let (mut world, a) = (World::default(), key("a"));
        world.store(put_value(&a, "4"), 1, 2);
        for start_ts in (10..10 + before).chain(30..30 + after) {
            world.run(&rollback(&a, start_ts)).unwrap();
        }
        assert_eq!(sum(world.run(&withdraw(&a, 20, false))), "1", "{before} and {after}");
    }
}
